//! The settings that are fixed when a cluster is created.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::NodeId;

/// The identity of a cluster, created once at bootstrap.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Identity {
    /// Unique id of the cluster.
    pub cluster: u128,
    /// Signs reservations.
    pub secret: [u8; 32],
    /// Number of shards. It never changes.
    pub shards: u32,
    /// Number of job groups. It never changes.
    pub job_groups: u32,
    /// Number of replicas with which each shard and job group began. Stored logs depend on it.
    pub replication: u32,
    /// The founding nodes. Each derives the same initial members of every group from this list.
    pub founders: BTreeMap<NodeId, String>,
}
