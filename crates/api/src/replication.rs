//! Wire types for the replication factor.

use serde::{Deserialize, Serialize};

/// The body of `PUT /v1/cluster/replication`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object with `replication`")]
pub struct ReplicationRequest {
    /// The number of replicas of each shard and job group, 1 to 7.
    pub replication: u32,
    /// Confirms a reduction below 3, after which the cluster does not survive the failure of a node.
    #[serde(default)]
    pub force: bool,
}

/// The cluster's replication factor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a replication factor")]
pub struct ReplicationAnswer {
    /// The number of replicas of each shard and job group. A cluster with fewer nodes has one on every node.
    pub replication: u32,
    /// False while replicas have yet to move.
    pub is_balanced: bool,
}
