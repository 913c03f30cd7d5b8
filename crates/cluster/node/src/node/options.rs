//! Node options, and startup and readiness errors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tollgate_alerts::AlertOptions;
use tollgate_limiter::ShardId;
use tollgate_metadata::change::{ChangeError, ChangeFailure};
use tollgate_metadata::limit_files::LimitFile;
use tollgate_metadata::location::Location;
use tollgate_peers::census::OutdatedData;
use tollgate_raft::{GroupStartError, NodeId};
use tollgate_transport::{Inbound, Transport};

use crate::node::identity::{IdentityError, NodeIdentity};
use crate::node::startup::Startup;

/// Maximum number of job groups.
pub const MAX_JOB_GROUPS: u32 = 64;

/// Timeout for a standalone node to become leader of its groups.
pub(crate) const START_DEADLINE: Duration = Duration::from_secs(30);

/// Why a node is not ready.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum NotReady {
    /// The disk rejects all writes. The node's leaderships take seconds to end, and make no new decisions meanwhile.
    #[error("the disk has failed; see /health for details")]
    DiskFailed,
    /// The node has no metadata lease, so its limits may be stale.
    #[error("no lease from the metadata leader, so limits may be stale")]
    NoLease,
    /// A hosted shard has no leader.
    #[error("shard {0} has no reachable leader")]
    NoLeader(ShardId),
    /// The limits in the configuration file are not in effect yet.
    #[error("configured limits are not applied yet")]
    NotApplied,
    /// The quorum has just returned, and peers have yet to charge their local fallback usage.
    #[error("waiting for peers to charge the usage that they admitted without a quorum")]
    Charging,
    /// A limit has `scope: region`, and the node cannot select its buckets yet.
    #[error("waiting for the cluster to commit this node's region")]
    RegionPending,
    /// A replica still lacks entries that were committed before this node started.
    #[error("the replica of group {0} is catching up with its leader")]
    CatchingUp(ShardId),
}

/// Settings of a node.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// The node's persistent identity.
    pub identity: NodeIdentity,
    /// How the node enters a cluster, if it is not yet a member.
    pub forming: Bootstrap,
    /// The founding rule, the checks of the configuration, and the channel for the startup status.
    pub startup: Startup,
    /// The ID for a new cluster: see [`cluster_of`](crate::cluster_of).
    pub cluster: u128,
    /// The address advertised to peers.
    pub peer: String,
    /// Configured peer addresses. On a restart, they override the stored ones.
    pub addresses: BTreeMap<NodeId, String>,
    /// The address of the HTTP API.
    pub http: String,
    /// The node's region and zone.
    pub location: Location,
    /// Number of shards, 1 to [`MAX_SHARDS`](tollgate_limiter::MAX_SHARDS). Fixed at cluster creation.
    pub shards: u32,
    /// Number of job groups, at most [`MAX_JOB_GROUPS`]; 0 disables batch jobs. Fixed at cluster creation.
    pub job_groups: u32,
    /// Number of replicas per shard, at least 1. Fixed at cluster creation.
    pub replication: u32,
    /// How far ahead a leader may spend without a commit. Each bucket can lose this much refill in a failover.
    pub horizon_lead: Duration,
    /// Maximum time that a request waits for its shard. It is then rejected, or follows the limit's `on_unavailable` if
    /// the shard has lost its quorum. `None` derives it from the round trip.
    pub deadline: Option<Duration>,
    /// The round trip between nodes that timeouts allow for. `None` measures it.
    pub round_trip: Option<Duration>,
    /// Time without contact after which a group's quorum counts as lost. It is five times longer while a majority of
    /// the members is reachable, which indicates overload or an election.
    pub quorum_timeout: Duration,
    /// Maximum number of buckets on this node.
    pub max_buckets: u64,
    /// Maximum memory for buckets, in bytes.
    pub max_memory: u64,
    /// Size of the largest snapshot that the node receives into memory.
    pub max_snapshot_bytes: u64,
    /// Minimum log growth, in bytes, before a group takes a snapshot and truncates its log: see
    /// [`SNAPSHOT_LOG_BYTES`](crate::SNAPSHOT_LOG_BYTES).
    pub snapshot_log_bytes: u64,
    /// The limits of the configuration file.
    pub limits: LimitFile,
    /// Alert rules and notification policy.
    pub alerts: AlertOptions,
}

/// A node's network connection to its peers.
pub struct Link {
    /// Sends messages to peers.
    pub transport: Arc<dyn Transport>,
    /// Receives messages from peers.
    pub inbound: Inbound,
}

/// Why a node could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A group failed to start or to read its data.
    #[error(transparent)]
    Group(#[from] GroupStartError),
    /// The metadata group failed to commit the cluster's identity.
    #[error("failed to create cluster: {0}")]
    Founding(ChangeFailure),
    /// A group did not elect a leader in time.
    #[error("timed out after {START_DEADLINE:?} waiting for {0} to elect a leader")]
    NoLeader(&'static str),
    /// A setting that is fixed at the cluster's creation has another value.
    #[error(
        "{key} is {configured}, but this cluster was created with {created}, which cannot be changed: set it to {created}, or omit it"
    )]
    OtherSetting {
        /// The setting.
        key: &'static str,
        /// The configured value.
        configured: u32,
        /// The cluster's value.
        created: u32,
    },
    /// The contact node, or too many founders, rejected this node.
    #[error("failed to join cluster: {}", describe_rejections(.0))]
    Refused(BTreeMap<NodeId, String>),
    /// The node number is registered with another data directory.
    #[error(
        "node {0} is registered with another data directory; use a different node number or, if the directory was replaced, remove node {0} from the cluster first"
    )]
    OtherData(NodeId),
    /// The cluster did not accept the node or its configured limits.
    #[error("failed to register this node or apply its limits: {0}")]
    Registration(#[from] ChangeError),
    /// The node's identity cannot be persisted.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The data directory was restored from an old copy.
    #[error(transparent)]
    Outdated(#[from] OutdatedData),
    /// An actor failed to start.
    #[error("failed to start actor: {0}")]
    Actor(#[from] ractor::SpawnErr),
}

fn describe_rejections(rejections: &BTreeMap<NodeId, String>) -> String {
    let each: Vec<String> =
        rejections.iter().map(|(node, rejection)| format!("rejected by node {node}: {rejection}")).collect();
    each.join("; ")
}

/// How a node enters a cluster on its first start.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Bootstrap {
    /// Start a standalone cluster, which other nodes may join.
    Alone,
    /// Found a cluster with these node IDs and addresses, which include this node's.
    Founders(BTreeMap<NodeId, String>),
    /// Join a running cluster.
    Join {
        /// The ID of an existing member.
        contact: NodeId,
        /// That member's peer address.
        address: String,
    },
}
