//! State of a cluster, as one of its nodes reports it.

use tollgate_limiter::ShardId;
use tollgate_metadata::state::Duty;
use tollgate_raft::NodeId;

/// State of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterStatus {
    /// Its nodes, in the order of their numbers.
    pub nodes: Vec<NodeStatus>,
    /// Its shards, all of them.
    pub shards: Vec<ShardStatus>,
    /// Leader of group 0, which holds the limits and the nodes; `None` while nobody is known to lead it.
    pub leader: Option<NodeId>,
    /// The Raft term of group 0.
    pub term: u64,
    /// True if the node that is asked knows that its limits are the latest.
    pub has_lease: bool,
    /// True if the node that is asked answers by the cluster's limits.
    pub ready: bool,
}

/// A replica of a group at one position of its log. Replicas at equal positions have equal fingerprints, or a promise is broken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Fingerprint {
    /// The group; 0 is the cluster's own, shard `n` is group `n + 1`.
    pub group: u32,
    /// The index of the last entry that is applied.
    pub index: u64,
    /// Hash of the state, with the leadership of that entry.
    pub bits: u128,
}

/// State of a node.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeStatus {
    /// Its number.
    pub id: NodeId,
    /// Where its HTTP API is; `None` until it has said so.
    pub http: Option<String>,
    /// Where the other nodes reach it.
    pub peer: String,
    /// The node is connected in both directions: each has heard from the other within the last second.
    pub alive: bool,
    /// Shards that it leads.
    pub leads: usize,
    /// Duty of the node.
    pub duty: Duty,
}

/// State of a shard.
#[derive(Clone, Debug, PartialEq)]
pub struct ShardStatus {
    /// The shard.
    pub id: ShardId,
    /// Leader of the shard; `None` while nobody is known to lead it.
    pub leader: Option<NodeId>,
    /// True if that is the node that is asked.
    pub leads: bool,
    /// Replicas of the shard, as its leader says.
    pub replicas: Vec<NodeId>,
    /// Its Raft term.
    pub term: u64,
    /// True if its group runs here, if it is kept here; one whose disk failed does not.
    pub running: bool,
}
