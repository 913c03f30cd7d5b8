//! One node's view of the cluster's membership and shards.

use serde::{Deserialize, Serialize};

/// The response to `GET /v1/cluster` and to every membership change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the state of a cluster")]
pub struct ClusterAnswer {
    /// The nodes, ordered by ID.
    pub nodes: Vec<NodeAnswer>,
    /// The shards, ordered by ID.
    pub shards: Vec<ShardAnswer>,
    /// Whether the responding node is ready to enforce the cluster's limits. If not, this response may be stale.
    pub ready: bool,
    /// Whether the cluster was restored from a backup, and runs no jobs and sends no notifications until
    /// `POST /v1/cluster/resume`. Omitted if `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// Whether the cluster version has risen to that of the responding node's release. Omitted if `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub finalized: bool,
    /// The failures that the present placement survives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survives: Option<SurvivalAnswer>,
}

/// The further failures after which every shard, every job group and the metadata group still have a quorum. Nodes that
/// are down count as already lost. The three numbers are alternatives and do not add up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the failures that a cluster survives")]
pub struct SurvivalAnswer {
    /// Number of nodes that can fail at once, whichever they are.
    pub nodes: u32,
    /// Number of zones that can fail at once. A region without zones counts as one zone.
    pub zones: u32,
    /// Number of regions that can fail at once.
    pub regions: u32,
    /// Whether every replica is on its assigned node and every shard in its group, so that no move is pending.
    pub is_balanced: bool,
    /// One sentence for each weakness of the placement. The wording may change.
    pub risks: Vec<String>,
}

/// One node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the state of a node")]
pub struct NodeAnswer {
    /// ID of the node, at least 1.
    pub id: u64,
    /// Address of the node's HTTP API as `host:port`, or `null` until the node announces it.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub http: Option<String>,
    /// Address at which the other nodes reach this node, as `host:port`.
    pub peer: String,
    /// Whether this node and the responding node each received a message from the other within the last second.
    pub alive: bool,
    /// Number of shards that the node leads.
    pub leads: u64,
    /// Whether the node is serving, draining or leaving.
    pub duty: NodeDuty,
    /// The node's `cluster.region`, if it has registered one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// The node's `cluster.zone`, if it has registered one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// A node's membership state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum NodeDuty {
    /// The node hosts shards and can lead them.
    Serving,
    /// The node hosts shards but transfers their leadership to other nodes.
    Draining,
    /// The node's shards are moving to other nodes. It then leaves the cluster.
    Leaving,
}

/// One shard of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the state of a shard")]
pub struct ShardAnswer {
    /// ID of the shard, starting at 0.
    pub id: u32,
    /// ID of the leader, which makes the decisions for the shard's buckets, or `null` if no leader is known.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub leader: Option<u64>,
    /// IDs of the nodes that host a replica, as reported by the leader.
    pub replicas: Vec<u64>,
    /// The Raft term of the shard's group. It increases with every election, and changes when the shard moves.
    pub term: u64,
}
