//! The response to an acquire request: the decision and the state of each matching limit.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::SliceAnswer;

/// The decision for one request. The top-level values are those of the most restrictive matching limit.
///
/// This is the body of a 200 response. A 429 response has the same fields, plus problem details.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "an acquire response")]
pub struct AcquireAnswer {
    /// Whether the request is allowed. A denied request is not charged to any limit.
    pub allowed: bool,
    /// Units still available after this request, or `null` if no limit matched.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub remaining: Option<u64>,
    /// Milliseconds to wait before a retry, rounded up. The retry succeeds unless other requests take the units first.
    /// It is 0 if the request is allowed, and omitted if a ban (a limit with a rate of 0) denies it. A request with
    /// `cost: 0` is not charged, and gets the decision for a cost of 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub retry_after_ms: Option<u64>,
    /// Milliseconds until the most restrictive bucket is full if nothing more is charged, rounded up. Other buckets may
    /// take longer: see `limits`.
    pub reset_after_ms: u64,
    /// Whether a limit was decided without a quorum, according to its `on_unavailable` policy.
    pub degraded: bool,
    /// All matching limits, including shadow limits. Empty if no limit matched.
    pub limits: Vec<LimitAnswer>,
    /// The reservation to pass to `POST /v1/settle`. Omitted if nothing was reserved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reservation: Option<String>,
    /// Milliseconds until the reservation expires. An expired reservation counts as fully spent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Units that the client can spend locally on further requests. Present only if it requested a slice.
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
    /// Unit of `limit` and `remaining`. Omitted if the unit is `requests`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, nullable = false))]
    pub unit: Option<Arc<str>>,
    /// Whether this limit had capacity for the request. In a denial, `false` marks the limits that were exceeded.
    pub allowed: bool,
    /// Capacity of the bucket in units: the burst, or the window's quota.
    pub limit: u64,
    /// Units still available after this request. If another limit denied the request, its cost is not subtracted. A
    /// leaky bucket admits one request at a time, so it reports 0 while it drains.
    pub remaining: u64,
    /// Units in use, up to the capacity. Only the response to a request with a cost of 0 has this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub used: Option<u64>,
    /// Milliseconds until this limit would allow the request, rounded up. It is 0 if the limit allows it now, and
    /// omitted for a ban.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub retry_after_ms: Option<u64>,
    /// Milliseconds until the bucket is full, rounded up.
    pub reset_after_ms: u64,
    /// The shard that hosts the bucket. Requests to its leader (see `GET /v1/cluster`) have the lowest latency.
    pub shard: u32,
    /// Whether this is a shadow limit, which counts and reports but never denies. Omitted if `false`.
    #[serde(default, skip_serializing_if = "is_false")]
    pub shadow: bool,
    /// Whether the bucket's state is unknown because its shard did not respond in time. Only shadow limits can be
    /// undecided. Omitted if `false`.
    #[serde(default, skip_serializing_if = "is_false")]
    pub undecided: bool,
}

fn is_false(value: &bool) -> bool {
    !value
}
