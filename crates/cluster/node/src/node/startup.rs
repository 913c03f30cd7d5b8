//! The rule by which a starting node founds a cluster, its checks of the configuration, and its report of what it waits for.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tollgate_limiter::{Limit, Limits};
use tollgate_llm::Catalog;
use tollgate_peers::founding::FoundingQuorum;
use tollgate_raft::NodeId;

use crate::node::fixed_settings::FixedSettings;

/// Delay of the first log message while startup is blocked, which a normal election stays below, and of later ones.
const LOG_AFTER: Duration = Duration::from_secs(2);
const LOG_EVERY: Duration = Duration::from_secs(5);

/// Settings and status of a node that has yet to join its cluster. Clones share the status.
#[derive(Clone, Debug, Default)]
pub struct Startup {
    /// The founders that must respond before they create a cluster.
    pub quorum: FoundingQuorum,
    /// What the node waits for. Empty until it first waits.
    pub cause: watch::Sender<String>,
    /// The stated settings that must match the cluster's.
    pub fixed: FixedSettings,
    /// The name that the node reports to its peers: that of its last accepted configuration.
    pub cluster_name: watch::Sender<Option<String>>,
    /// What the review remembers of that configuration. A full backup carries it to the restored node.
    pub config_outline: watch::Sender<Vec<u8>>,
    /// The cluster version that the node reports, if not this release's. With it, tests stand in for the previous release.
    pub supported_version: Option<u32>,
    /// Whether the node holds back a region that is probably a mistake.
    pub checks_region: bool,
    /// Decides whether the configured limits are applied. Without it, they always are.
    pub review: Option<Arc<dyn FileReview>>,
}

/// Decides whether a starting node applies its configuration.
pub trait FileReview: Debug + Send + Sync {
    /// Called once. If the node has applied a configuration before, its metadata is current by then.
    fn accepts(&self, applied: &AppliedConfig) -> bool;
}

/// The cluster's definitions, and what a node's last configuration has contributed to them.
#[derive(Debug)]
pub struct AppliedConfig {
    /// The node's ID.
    pub node: NodeId,
    /// Its data directory, if it has joined a running cluster.
    pub joined_as: Option<u128>,
    /// All limits.
    pub limits: Arc<Limits>,
    /// The limits of the node's last applied file that still exist.
    pub limits_of_file: Vec<Limit>,
    /// All providers and routes, with the record of each node's configuration.
    pub catalog: Arc<Catalog>,
    /// The `cluster.name` of each other member that has one and responds.
    pub peer_names: Vec<String>,
}

impl Startup {
    /// Begins a step that may wait indefinitely.
    pub fn wait(&self) -> StartupWait<'_> {
        StartupWait { cause: &self.cause, next_log: Instant::now() + LOG_AFTER }
    }
}

/// One step of the startup that waits for other nodes.
#[derive(Debug)]
pub struct StartupWait<'a> {
    cause: &'a watch::Sender<String>,
    next_log: Instant,
}

impl StartupWait<'_> {
    /// Publishes the current cause of the wait, and logs it every few seconds.
    pub fn report(&mut self, cause: &str) {
        if Instant::now() >= self.next_log {
            self.next_log = Instant::now() + LOG_EVERY;
            tracing::warn!("{cause}");
        }
        if *self.cause.borrow() != cause {
            self.cause.send_replace(cause.to_owned());
        }
    }
}
