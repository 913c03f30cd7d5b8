//! The health of a node and its components.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The response to `GET /health`. The status is 200, or 503 if the node cannot serve requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the health of a node")]
pub struct Health {
    /// Overall health of the node.
    pub status: HealthStatus,
    /// Health by component: `raft`, `store` and, if configured, `redis`.
    pub components: BTreeMap<String, ComponentHealth>,
}

/// The health of one component of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the health of a component")]
pub struct ComponentHealth {
    /// Health of the component.
    pub status: HealthStatus,
    /// Human-readable description of the problem. Omitted if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// The health of a node or component.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum HealthStatus {
    /// Fully operational.
    Ok,
    /// Operational but impaired, for example because Redis is unreachable or limits use their local fallback.
    Degraded,
    /// Not operational.
    Unavailable,
}
