//! Measurements of a node over days.
//!
//! Nodes read what earlier versions wrote in this form, so a new field needs a default.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{BatchStats, GuardEvent, LaneStats, LatencyStats, NodeMode};

/// Version of the form of reports. It grows when a field changes its meaning or goes.
pub const ANALYTICS_SCHEMA: u32 = 1;

/// The answer to `GET /v1/analytics`: what a node measured, in intervals of five minutes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the measurements of a node")]
pub struct AnalyticsAnswer {
    /// Version of this form: 1.
    pub schema_version: u32,
    /// The number of the node.
    pub node: u64,
    /// The intervals, the oldest first; the last one may not be over yet. At most 288, which is a day.
    pub intervals: Vec<AnalyticsInterval>,
    /// `from_ms` of the request for the intervals after these; absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub next_ms: Option<i64>,
}

/// Measurements of an interval.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the measurements of an interval")]
pub struct AnalyticsInterval {
    /// When it began, in Unix milliseconds.
    pub from_ms: i64,
    /// When it ended, in Unix milliseconds.
    pub until_ms: i64,
    /// All requests.
    pub requests: RequestStats,
    /// Requests by endpoint, of those that limits name, and `other` for the rest; without those that had none.
    pub endpoints: BTreeMap<String, RequestStats>,
    /// Batches by how much of them was granted.
    pub batches: BatchStats,
    /// Batches and calls by prefix and endpoint, such as `app:embeddings`, for which the node decided; of the 100 with the most calls.
    pub lanes: BTreeMap<String, LaneStats>,
    /// Calls to AI providers by provider and model, such as `openai/gpt-5`; without those that had none.
    #[serde(default)]
    pub models: BTreeMap<String, ModelCalls>,
    /// Highest fill level of a queue, 0 to 1.
    pub queue_utilization: f64,
    /// Number of times that circuit breakers opened.
    pub breaker_trips: u64,
    /// Mode of the cluster at the end.
    pub mode: NodeMode,
    /// Changes of the mode, of circuit breakers and of sizing, the first one first.
    pub changes: Vec<GuardEvent>,
}

/// Calls to a model of an AI provider.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "counts of calls")]
pub struct ModelCalls {
    /// All calls.
    pub calls: u64,
    /// Calls without an answer.
    pub failed_calls: u64,
    /// Tokens that the provider has counted.
    pub tokens: u64,
    /// Tokens of answers that cost nothing, because they were there already.
    pub tokens_saved: u64,
    /// Price in millionths of a dollar, as far as prices are known.
    pub cost_micros: u64,
}

/// Requests by what became of them.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "counts of requests")]
pub struct RequestStats {
    /// Requests that may pass.
    pub allowed: u64,
    /// Requests that may not.
    pub denied: u64,
    /// Requests that the node could not decide.
    pub failed: u64,
    /// Of the decided ones, those that were decided without their shard.
    pub degraded: u64,
    /// Latencies of decisions.
    pub latency_ms: LatencyStats,
}
