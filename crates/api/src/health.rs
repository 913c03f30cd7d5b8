//! State of a node, part by part.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The answer to `GET /health`: a 200, or a 503 when the node cannot serve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the health of a node")]
pub struct Health {
    /// The node as a whole.
    pub status: HealthStatus,
    /// Its parts by name: `raft`, `store`, and `redis` where one is configured.
    pub components: BTreeMap<String, ComponentHealth>,
}

/// State of one part of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the health of a component")]
pub struct ComponentHealth {
    /// True if it works.
    pub status: HealthStatus,
    /// Description of the problem, for people; absent when there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// True if something works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum HealthStatus {
    /// It does.
    Ok,
    /// It does, with less than it should have: Redis gone, or limits deciding on their own.
    Degraded,
    /// It does not.
    Unavailable,
}
