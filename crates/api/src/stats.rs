//! Wire types for a node's rolling statistics.

use serde::{Deserialize, Serialize};

use crate::SizeReason;

/// The response to `GET /v1/stats`: rolling statistics for the responding node, or for one endpoint on it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the statistics of a node")]
pub struct StatsAnswer {
    /// The requested endpoint, or `null` if the statistics cover the whole node.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub endpoint: Option<String>,
    /// ID of the node.
    pub node: u64,
    /// Statistics by window.
    pub windows: StatsWindows,
    /// State of the node's fullest request queue.
    pub queue: QueueStats,
    /// The node's circuit breaker.
    pub breaker: BreakerStats,
    /// Mode of the cluster.
    pub mode: NodeMode,
    /// Batching statistics for the endpoint, since its current node began managing it. Omitted if no endpoint was
    /// requested or it had no batches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub lane: Option<LaneStats>,
    /// Up to 100 limits with the most denials on this node in the last minute, in descending order.
    pub limits: Vec<LimitDenials>,
    /// Up to 64 keys with the most denials on this node in the last minute, in descending order.
    pub denied_keys: Vec<KeyDenials>,
}

/// Statistics for rolling windows that end at the current time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the windows of statistics")]
pub struct StatsWindows {
    /// The last minute, at a resolution of one second.
    #[serde(rename = "1m")]
    pub one_minute: WindowStats,
    /// The last 15 minutes, at a resolution of ten seconds.
    #[serde(rename = "15m")]
    pub fifteen_minutes: WindowStats,
    /// The last 24 hours, at a resolution of five minutes.
    #[serde(rename = "24h")]
    pub one_day: WindowStats,
}

/// Statistics of a window.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the statistics of a window")]
pub struct WindowStats {
    /// Seconds of data in the window. This is less than the full window if the node started recently.
    pub seconds: u64,
    /// Total number of requests: allowed, denied and failed.
    pub requests: u64,
    /// Number of allowed requests.
    pub allowed: u64,
    /// Number of denied requests.
    pub denied: u64,
    /// Number of requests that the node could not decide.
    pub failed: u64,
    /// Number of requests that were decided or rejected without a quorum.
    pub degraded: u64,
    /// Average request rate: `requests` divided by `seconds`.
    pub requests_per_second: f64,
    /// Fraction of requests that failed, 0 to 1. It is 0 if there were no requests.
    pub error_rate: f64,
    /// Decision latency percentiles, in milliseconds.
    pub latency_ms: LatencyStats,
    /// Batch counts by outcome. Granted items count as succeeded unless a report says otherwise. They are tracked per node, so this is `null` for an endpoint.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub batches: Option<BatchStats>,
}

/// Decision latency percentiles, each `null` if there were no decisions. They are estimated from a histogram, so they
/// are exact only at its boundaries. Latencies above one second count as one second.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "quantiles of latencies")]
pub struct LatencyStats {
    /// Median latency, in milliseconds.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub p50: Option<f64>,
    /// 95th percentile latency, in milliseconds.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub p95: Option<f64>,
    /// 99th percentile latency, in milliseconds.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub p99: Option<f64>,
}

/// Batch counts by outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the statistics of batches")]
pub struct BatchStats {
    /// Number of batches in which all items succeeded.
    pub successful: u64,
    /// Number of batches in which only some items succeeded.
    pub partial: u64,
    /// Number of batches in which no item succeeded.
    pub failed: u64,
}

/// Batch and upstream call statistics for one endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the statistics of batches for an endpoint")]
pub struct LaneStats {
    /// Recommended number of items per upstream call.
    pub batch_size: u64,
    /// The reason for the recommended batch size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub batch_size_reason: Option<SizeReason>,
    /// Recommended number of concurrent upstream calls, across all callers.
    pub concurrency: u64,
    /// Numbers of batches that succeeded fully, partly or not at all.
    pub batches: BatchStats,
    /// Number of reported upstream calls.
    pub calls: u64,
    /// Number of reported upstream calls that failed.
    pub failed_calls: u64,
    /// Number of batches with calls that were not reported within ten minutes.
    pub unreported: u64,
}

/// The state of the fullest request queue.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the state of a queue")]
pub struct QueueStats {
    /// Number of queued requests.
    pub length: u64,
    /// Maximum number of queued requests.
    pub limit: u64,
    /// Fraction of the queue's capacity in use, 0 to 1.
    pub utilization: f64,
}

/// A circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the state of a circuit breaker")]
pub struct BreakerStats {
    /// State of the circuit breaker.
    pub state: BreakerState,
    /// Number of times that the breaker has opened since the node started.
    pub trips: u64,
}

/// State of a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum BreakerState {
    /// Calls are allowed.
    Closed,
    /// A few probe calls are allowed, to test whether the upstream has recovered.
    HalfOpen,
    /// Calls are rejected.
    Open,
}

/// The operating mode, which reduces traffic while upstream calls are failing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum NodeMode {
    /// Limits apply as configured.
    Normal,
    /// Adaptive limits and batch sizes are lowered, and the lowest priority is rejected.
    Reduced,
    /// Adaptive limits and batch sizes are lowered further, and priorities 3 to 5 are rejected.
    Emergency,
}

/// The denial count of a limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the denials of a limit")]
pub struct LimitDenials {
    /// Name of the limit.
    pub name: String,
    /// A lower bound on the number of denials.
    pub denials: u64,
}

/// The denial count of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the denials of a key")]
pub struct KeyDenials {
    /// Name of the limit that denied the requests.
    pub limit: String,
    /// The values of the limit's `by` labels, with `-` for a missing label. Without `by`, as in a ban, the values of the
    /// labels that it matches, or of all labels for an inline limit. Truncated to 256 bytes.
    pub key: String,
    /// A lower bound on the number of denials. It is an estimate when many different keys are denied.
    pub denials: u64,
}
