//! An entry of `rate_limits`.

use serde::Deserialize;
use tollgate_api::{FieldError, TierDocument};
use tollgate_limit_spec::limit_from_tier;
use tollgate_limiter::Limit;

/// A tier. It extends [`TierDocument`], which cannot gain a field without breaking code that constructs it.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a tier: requests_per_minute and burst_limit")]
pub(crate) struct Tier {
    /// Refill rate of each user's bucket, in requests per minute. A value of 0 bans all requests in the tier.
    #[serde(deserialize_with = "tollgate_api::integer::whole")]
    requests_per_minute: u64,
    /// Capacity of each user's bucket, in requests. If omitted, it equals `requests_per_minute`.
    #[serde(default, deserialize_with = "tollgate_api::integer::some_whole")]
    burst_limit: Option<u64>,
    /// If true, lowers the rate and burst under load and in the `reduced` and `emergency` modes. Default: `false`.
    #[serde(default)]
    adaptive: bool,
}

impl Tier {
    /// Converts the tier to a limit.
    pub(crate) fn to_limit(&self, name: &str) -> Result<Limit, FieldError> {
        let Self { requests_per_minute, burst_limit, adaptive } = *self;
        let limit = limit_from_tier(name, &TierDocument { requests_per_minute, burst_limit })?;
        Ok(Limit { adaptive: adaptive.then(|| Box::new(limit.algorithm)), ..limit })
    }
}
