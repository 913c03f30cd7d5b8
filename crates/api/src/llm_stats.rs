//! Statistics of calls to AI providers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{GuardEvent, NodeMode};

/// Answer to `GET /v1/llm/stats`: the calls at this node since it was started.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LlmStatsAnswer {
    /// Number of the node.
    pub node: u64,
    /// Mode of the cluster.
    pub mode: NodeMode,
    /// Share of the calls that got an answer that was kept, or made for another call, 0 to 1.
    pub hit_rate: f64,
    /// Models that were called, by provider and name.
    pub models: Vec<LlmModelStats>,
    /// Latest changes of the mode and of circuit breakers, with the calls that they followed from.
    pub changes: Vec<GuardEvent>,
}

/// Calls of a model.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LlmModelStats {
    /// Id of the provider; empty for calls that reached none.
    pub provider: String,
    /// The model, as clients name it.
    pub model: String,
    /// Calls.
    pub calls: u64,
    /// Calls without an answer, by their error classes: `invalid`, `limited`, `provider`, `timeout`, `broken_off`, `abandoned`.
    pub errors: BTreeMap<String, u64>,
    /// Calls by the origin of their answers: `provider`, `shared`, `cache`, `stale_cache`.
    pub sources: BTreeMap<String, u64>,
    /// Tokens that the provider has counted.
    pub tokens: u64,
    /// Tokens of answers that cost nothing.
    pub tokens_saved: u64,
    /// Price in millionths of a dollar, as far as prices are known.
    pub cost_micros: u64,
    /// Attempts after the first.
    pub retries: u64,
    /// Calls that were answered after a retry.
    pub rescued: u64,
    /// Average latency of the last few calls, in milliseconds.
    pub recent_latency_ms: f64,
    /// Average latency of the last hundreds of calls, in milliseconds.
    pub usual_latency_ms: f64,
    /// True while calls take much longer than usual.
    pub degraded: bool,
}

/// Answer to `POST /v1/llm/cleanup`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LlmCleanupAnswer {
    /// Files of records that were removed, each of an hour.
    pub removed: usize,
}
