//! The answer to an acquire: may it pass, and how every limit stands.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::SliceAnswer;

/// The decision on one request. Its figures are those of the most restrictive limit that matched.
///
/// The body of a 200; a 429 says the same and adds a problem document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "an answer to an acquire")]
pub struct AcquireAnswer {
    /// True if the request may pass. If not, nothing was taken from any limit.
    pub allowed: bool,
    /// Units that could be taken at once after this; `null` when no limit matched, so that none
    /// applies.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub remaining: Option<u64>,
    /// When to ask again, in milliseconds from now, rounded up: alone, the same request is then
    /// allowed. 0 if allowed; absent if a ban denies (a limit whose rate is 0). A request with
    /// `cost: 0` takes nothing and is answered as one of a single unit would be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub retry_after_ms: Option<u64>,
    /// When the most restrictive limit would be unspent again if nothing more were taken, in
    /// milliseconds from now, rounded up. Others may take longer: see `limits`.
    pub reset_after_ms: u64,
    /// True if a limit decided on its own because its group could not be reached
    /// (`on_unavailable`).
    pub degraded: bool,
    /// Every limit that matched, shadows too; empty if none did.
    pub limits: Vec<LimitAnswer>,
    /// Names what was reserved, for `POST /v1/settle`; absent unless something was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reservation: Option<String>,
    /// Lifetime of the reservation, in milliseconds from now; then it counts as spent
    /// in full.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Units for further requests, which the client decides by itself. Only if it asked for them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub slice: Option<SliceAnswer>,
}

/// State of one limit after the decision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the state of a limit")]
pub struct LimitAnswer {
    /// Name of the limit.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub name: Arc<str>,
    /// Unit of the figures below; absent for requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, nullable = false))]
    pub unit: Option<Arc<str>>,
    /// True if this limit had room for the request. In a denied answer, `false` says who denied.
    pub allowed: bool,
    /// Most units that the limit ever gives at once: its burst, or the quota of its window.
    pub limit: u64,
    /// Units that could be taken at once after this. In a denied answer, for a limit that did not
    /// deny, what its bucket has. A leaky bucket lets one request pass at a time, so while it
    /// drains nothing can be taken at once.
    pub remaining: u64,
    /// When this limit would allow the request, in milliseconds from now, rounded up; 0 if it does,
    /// absent for a ban.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub retry_after_ms: Option<u64>,
    /// When this limit would be unspent again, in milliseconds from now, rounded up.
    pub reset_after_ms: u64,
    /// The shard that holds the bucket: its leader (`GET /v1/cluster`) answers soonest.
    pub shard: u32,
    /// True if the limit only watches: it is counted and reported but never denies. Absent when
    /// `false`.
    #[serde(default, skip_serializing_if = "is_false")]
    pub shadow: bool,
    /// The bucket did not answer in time, so its figures are unknown. Only shadow limits, which deny nothing, are listed like this.
    /// Absent when `false`.
    #[serde(default, skip_serializing_if = "is_false")]
    pub undecided: bool,
}

fn is_false(value: &bool) -> bool {
    !value
}
