//! The types of a node's cluster status report.

use tollgate_limiter::ShardId;
use tollgate_metadata::location::Location;
use tollgate_metadata::state::Duty;
use tollgate_raft::NodeId;

/// State of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterStatus {
    /// All nodes, ordered by ID.
    pub nodes: Vec<NodeStatus>,
    /// All shards.
    pub shards: Vec<ShardStatus>,
    /// The metadata leader, if known.
    pub leader: Option<NodeId>,
    /// The Raft term of the metadata group.
    pub term: u64,
    /// Whether the reporting node holds a lease, so its limits are current.
    pub has_lease: bool,
    /// Whether the reporting node is ready to enforce the cluster's limits.
    pub ready: bool,
    /// Whether the cluster was restored from a backup, and has not been resumed.
    pub is_paused: bool,
}

/// A hash of a replica's state at one log index. Replicas at the same index must have equal fingerprints.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Fingerprint {
    /// The group ID: 0 is the metadata group, and the groups of shards and jobs follow.
    pub group: u32,
    /// The index of the last applied entry.
    pub index: u64,
    /// A hash of the state and of that entry's leader ID.
    pub bits: u128,
}

/// State of a node.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeStatus {
    /// The node ID.
    pub id: NodeId,
    /// The HTTP API address, or `None` until the node has registered.
    pub http: Option<String>,
    /// The peer address.
    pub peer: String,
    /// Whether the node and the reporting node have each received a message from the other within the last second.
    pub alive: bool,
    /// The number of shards that the node leads.
    pub leads: usize,
    /// Whether the node is serving, draining or leaving.
    pub duty: Duty,
    /// The node's committed region and zone.
    pub location: Location,
}

/// State of a shard.
#[derive(Clone, Debug, PartialEq)]
pub struct ShardStatus {
    /// The shard ID.
    pub id: ShardId,
    /// The shard's leader, if known.
    pub leader: Option<NodeId>,
    /// Whether the reporting node is the leader.
    pub leads: bool,
    /// The shard's replicas, as reported by its leader.
    pub replicas: Vec<NodeId>,
    /// The shard's Raft term.
    pub term: u64,
    /// False if the local replica has stopped, for example after a disk failure. True if there is no local replica.
    pub running: bool,
}
