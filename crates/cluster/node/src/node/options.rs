//! The options with which a node starts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tollgate_alerts::AlertOptions;
use tollgate_counters::ScriptRunner;
use tollgate_metadata::limit_files::LimitFile;
use tollgate_metadata::location::Location;
use tollgate_raft::NodeId;
use tollgate_transport::{Inbound, Transport};

use crate::node::identity::NodeIdentity;
use crate::node::startup::Startup;

/// Maximum number of job groups.
pub const MAX_JOB_GROUPS: u32 = 64;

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
    /// Number of job groups, at most [`MAX_JOB_GROUPS`]; 0 disables batch jobs and the ledger. Fixed at cluster creation.
    pub job_groups: u32,
    /// Number of replicas per shard in a new cluster, at least 1.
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
    /// Runs scripts for the shards that this node leads; `None` rejects them.
    pub scripts: Option<Arc<dyn ScriptRunner>>,
}

/// A node's network connection to its peers.
pub struct Link {
    /// Sends messages to peers.
    pub transport: Arc<dyn Transport>,
    /// Receives messages from peers.
    pub inbound: Inbound,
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
