//! Settings of a node, and why it does not start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tollgate_alerts::AlertOptions;
use tollgate_limiter::ShardId;
use tollgate_metadata::change::{ChangeError, ChangeFailure};
use tollgate_metadata::limit_files::LimitFile;
use tollgate_peers::census::OutdatedData;
use tollgate_raft::{GroupStartError, NodeId};
use tollgate_transport::{Inbound, Transport};

use crate::node::identity::{IdentityError, NodeIdentity};

/// The most groups of jobs.
pub const MAX_JOB_GROUPS: u32 = 64;

/// Deadline for the groups of a node that is alone to lead.
pub(crate) const START_DEADLINE: Duration = Duration::from_secs(30);

/// Why a node is not ready.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum NotReady {
    /// Its disk refuses every write. Its leaderships take seconds to end, and decide nothing new meanwhile.
    #[error("the disk has failed; /health says how")]
    DiskFailed,
    /// It may not count by the limits that it has: they may have changed.
    #[error("the leader of group 0 is not heard, so the limits may have changed")]
    NoLease,
    /// A shard that is kept here has no leader.
    #[error("shard {0} has no leader that answers")]
    NoLeader(ShardId),
    /// The limits of its configuration file do not hold yet.
    #[error("the limits of the configuration are not applied yet")]
    NotApplied,
    /// The quorum has just returned.
    #[error("it waits for its peers to charge what they admitted without a quorum")]
    Charging,
}

/// Settings of a node.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// Identity, kept across restarts.
    pub identity: NodeIdentity,
    /// Way into a cluster, for a node that takes part in none yet.
    pub forming: Bootstrap,
    /// Identity of that cluster, if it is new: see [`cluster_of`](crate::cluster_of).
    pub cluster: u128,
    /// Where the other nodes reach it.
    pub peer: String,
    /// Configured addresses of nodes. A node that restarts tries them instead of those that it has stored.
    pub addresses: BTreeMap<NodeId, String>,
    /// Where its HTTP API is.
    pub http: String,
    /// Number of shards of a new cluster, 1 to [`MAX_SHARDS`](tollgate_limiter::MAX_SHARDS). An existing one keeps what it has.
    pub shards: u32,
    /// Number of groups over which a new cluster spreads the queues of jobs, at most [`MAX_JOB_GROUPS`]; 0 for a cluster without jobs. An existing
    /// one keeps what it has.
    pub job_groups: u32,
    /// On how many nodes a new cluster keeps each shard, at least 1. An existing one keeps what it has.
    pub replication: u32,
    /// Period ahead of now for which buckets may be spent without asking the group: what each may lose in a failover.
    pub horizon_lead: Duration,
    /// Time that a request waits for its shard. One that is not decided by then is refused, or, where the shard's quorum is absent,
    /// decided as the limit's `on_unavailable` says.
    pub deadline: Duration,
    /// For how long no quorum of a group may be heard until it counts as absent; five times as long while a majority of its members talk with
    /// this node, which then are overloaded or elect a leader.
    pub quorum_timeout: Duration,
    /// The most buckets that the node holds.
    pub max_buckets: u64,
    /// The most bytes that they take.
    pub max_memory: u64,
    /// By how many bytes a group's log grows, at least, before a snapshot lets its beginning be purged: see [`SNAPSHOT_LOG_BYTES`](crate::SNAPSHOT_LOG_BYTES).
    pub snapshot_log_bytes: u64,
    /// The limits of the configuration file.
    pub limits: LimitFile,
    /// By which rules it raises alarms, and whom it tells.
    pub alerts: AlertOptions,
}

/// The way to other nodes.
pub struct Link {
    /// Sends.
    pub transport: Arc<dyn Transport>,
    /// Calls of other nodes.
    pub inbound: Inbound,
}

/// Why a node could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Data cannot be read, or a group could not begin.
    #[error(transparent)]
    Group(#[from] GroupStartError),
    /// Group 0 could not give the cluster its identity.
    #[error("the cluster cannot be founded: {0}")]
    Founding(ChangeFailure),
    /// A group has no leader in time.
    #[error("{0} does not lead within {START_DEADLINE:?}")]
    NoLeader(&'static str),
    /// The configuration asks for another number of shards than the cluster has.
    #[error("cluster.shards is {asked}, but this cluster was created with {created}, which cannot be changed")]
    OtherShards {
        /// Number that the options ask for.
        asked: u32,
        /// Number that the cluster has.
        created: u32,
    },
    /// No cluster can be formed with this node: too many others refuse it.
    #[error("this node cannot be part of the cluster: {}", refusals(.0))]
    Refused(BTreeMap<NodeId, String>),
    /// Its number is another node's.
    #[error(
        "node {0} is known in the cluster with other data: give this node a number of its own, or, if its directory was replaced, remove node {0} from the cluster first"
    )]
    OtherData(NodeId),
    /// The cluster does not take the node, or the limits of its configuration file.
    #[error("the cluster does not take this node or its limits: {0}")]
    NotTaken(#[from] ChangeError),
    /// The node's identity cannot be kept.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The data was put back from a copy.
    #[error(transparent)]
    Outdated(#[from] OutdatedData),
    /// An actor could not begin.
    #[error("an actor could not start: {0}")]
    Actor(#[from] ractor::SpawnErr),
}

fn refusals(refusals: &BTreeMap<NodeId, String>) -> String {
    let each: Vec<String> = refusals.iter().map(|(node, refusal)| format!("node {node} says: {refusal}")).collect();
    each.join("; ")
}

/// Way into a cluster, for a node that takes part in none yet.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Bootstrap {
    /// It is a cluster of its own, which others may join.
    Alone,
    /// It forms one with these, itself among them, each at its address.
    Founders(BTreeMap<NodeId, String>),
    /// It joins a running one.
    Join {
        /// A node of it.
        contact: NodeId,
        /// Where that is.
        address: String,
    },
}
