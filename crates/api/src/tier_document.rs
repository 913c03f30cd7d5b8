//! Tier definitions, as written in the configuration file.

use serde::{Deserialize, Serialize};

use crate::integer;

/// A tier in `rate_limits`. It matches requests whose `tier` label is the tier's name, and has a token bucket for each
/// `user`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "a tier: requests_per_minute and burst_limit")]
pub struct TierDocument {
    /// Refill rate of each user's bucket, in requests per minute. A value of 0 bans all requests in the tier.
    #[serde(deserialize_with = "integer::whole")]
    pub requests_per_minute: u64,
    /// Capacity of each user's bucket, in requests. If omitted, it equals `requests_per_minute`.
    #[serde(default, deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub burst_limit: Option<u64>,
}
