//! Wire types for the list of adaptive batching lanes.

use serde::{Deserialize, Serialize};

use crate::{BreakerStats, LaneStats, MissingNode, QueueStats};

/// The response to `GET /v1/lanes`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LaneList {
    /// ID of the responding node.
    pub node: u64,
    /// The members whose lanes are not included.
    pub missing: Vec<MissingNode>,
    /// Whether batch sizes are frozen.
    pub sizes_frozen: bool,
    /// The lanes, ordered by name. Each node lists up to 500, preferring open circuit breakers and then the most calls.
    pub lanes: Vec<LaneAnswer>,
    /// Number of lanes that were omitted.
    pub more: u64,
}

/// The batch size, queue and circuit breaker of one upstream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LaneAnswer {
    /// Prefix and endpoint, such as `app:embeddings`.
    pub name: String,
    /// Prefix (namespace) of the requests. LLM providers have the prefix `llm`.
    pub prefix: String,
    /// Endpoint of the requests. A tenant's own lane ends with `@` and the tenant's ID.
    pub endpoint: String,
    /// ID of the node that manages the lane.
    pub node: u64,
    /// The sizing algorithm, as named in the configuration.
    pub law: String,
    /// Minimum number of items per upstream call.
    pub min_size: u32,
    /// Maximum number of items per upstream call.
    pub max_size: u32,
    /// Successful items per second, averaged over about ten seconds.
    pub goodput: f64,
    /// The lane's circuit breaker.
    pub breaker: BreakerStats,
    /// The lane's request queue.
    pub queue: QueueStats,
    /// The advised sizes, and counts since the node began managing the lane.
    pub stats: LaneStats,
}
