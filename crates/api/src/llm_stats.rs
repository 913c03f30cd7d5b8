//! Wire types for LLM call statistics.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{GuardEvent, NodeMode};

/// The response to `GET /v1/llm/stats`, which covers the calls of this node or of all nodes since they started.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LlmStatsAnswer {
    /// ID of the node.
    pub node: u64,
    /// Mode of the cluster.
    pub mode: NodeMode,
    /// Fraction of calls served from the cache or from an identical in-flight call, 0 to 1.
    pub hit_rate: f64,
    /// Statistics for each model that was called, ordered by provider and name.
    pub models: Vec<LlmModelStats>,
    /// Recent mode and circuit breaker changes, with the call counts that caused them.
    pub changes: Vec<GuardEvent>,
}

/// Call statistics for one model.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LlmModelStats {
    /// ID of the provider. Empty for calls that reached no provider.
    pub provider: String,
    /// The model name that clients use, or the provider's model if a route chooses it.
    pub model: String,
    /// Total number of calls. A call that fails over counts at each provider that it tried.
    pub calls: u64,
    /// Failed calls by error class: `invalid`, `limited`, `provider`, `timeout`, `broken_off` or `abandoned`.
    pub errors: BTreeMap<String, u64>,
    /// Calls by response source: `provider`, `shared`, `cache` or `stale_cache`.
    pub sources: BTreeMap<String, u64>,
    /// Token usage reported by the provider.
    pub tokens: u64,
    /// Tokens saved by reusing responses.
    pub tokens_saved: u64,
    /// Cost in millionths of a dollar. Calls without a configured price are excluded.
    pub cost_micros: u64,
    /// Number of retries.
    pub retries: u64,
    /// Number of calls that succeeded after a retry.
    pub rescued: u64,
    /// Number of calls in which a fallback provider failed or was skipped.
    #[serde(default)]
    pub failed_fallbacks: u64,
    /// The reason for the latest of those.
    #[serde(default)]
    pub last_fallback_error: Option<String>,
    /// Average latency of the last few calls, in milliseconds.
    pub recent_latency_ms: f64,
    /// Average latency of the last few hundred calls, in milliseconds.
    pub usual_latency_ms: f64,
    /// Whether recent latency is much higher than usual.
    pub degraded: bool,
}

/// The response to `POST /v1/llm/cleanup`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LlmCleanupAnswer {
    /// Number of call record files that were deleted. Each file covers one hour.
    pub removed: usize,
}
