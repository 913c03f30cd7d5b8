//! The state machine of the metadata group: the cluster's identity, nodes and limits.
//!
//! [`ClusterState::apply`] applies a [`Command`] (`apply`), and delegates to `membership` and `limits`. This file holds
//! the state and its accessors.
//!
//! # Invariants
//!
//! - Applying a command cannot fail. It reports a rejection as an [`Applied`], which is the same on every replica.
//! - A change whose id is among the last 4,096 is not applied again. It returns its first result.
//! - A signed change is rejected if its author's token has been revoked.
//! - No command replaces the identity. Only a recovery does ([`ClusterState::succeed`]).
//! - The cluster version never falls.
//! - No command pauses the cluster. Only a restore does.
//! - A node id belongs to one data directory until the node is removed.
//! - The last staying node cannot leave, and only a leaving node is removed.
//! - No change adds a node beyond [`MAX_NODES`], or a limit beyond [`MAX_LIMITS`].

mod apply;
mod command;
mod limits;
mod member;
mod membership;
mod succession;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use tollgate_alerts::{Ledger, WarningId};
use tollgate_auth::Tokens;
pub use tollgate_limiter::MAX_LIMITS;
use tollgate_limiter::{Limits, Planted, ShardId};
use tollgate_llm::Catalog;

pub use self::command::{Applied, Change, Command};
pub use self::member::{Duty, Member};
pub use self::membership::MAX_NODES;
pub use self::succession::Successor;
use crate::NodeId;
use crate::audit::Audit;
use crate::guard::Guard;
use crate::header::Header;
use crate::history::History;
pub use crate::identity::Identity;
use crate::join_tokens::UsedJoinTokens;
use crate::limit_files::LimitFiles;
use crate::pause::Pause;
use crate::sharing::Sharing;
use crate::topology::{Replicas, Topology};

/// The replicated state of the metadata group.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct ClusterState {
    header: Header,
    nodes: BTreeMap<NodeId, Member>,
    limits: Limits,
    files: LimitFiles,
    /// Results of the latest changes, which deduplicate repeated messages and retries.
    recent_changes: VecDeque<(u128, Applied)>,
    alerts: Ledger,
    guard: Guard,
    join_tokens: UsedJoinTokens,
    tokens: Tokens,
    catalog: Catalog,
    audit: Audit,
}

impl ClusterState {
    /// The cluster's identity; `None` until it is founded.
    pub fn identity(&self) -> Option<&Identity> {
        self.header.identity.as_ref()
    }

    /// The [cluster version](crate::version); 0 until the cluster is founded.
    pub fn cluster_version(&self) -> u32 {
        self.header.version
    }

    /// Whether the cluster has this release's version, so that no node can be rolled back.
    pub fn is_finalized(&self) -> bool {
        self.cluster_version() >= crate::version::CLUSTER_VERSION
    }

    /// The nodes' locations, and the placement that follows from them.
    pub fn topology(&self) -> &Topology {
        &self.header.topology
    }

    /// Whether shards share groups.
    pub fn sharing(&self) -> Sharing {
        self.header.sharing
    }

    /// What has happened to the cluster since its creation.
    pub fn history(&self) -> History {
        self.header.history
    }

    /// The pause after the latest restore, even if it has ended.
    pub fn pause(&self) -> Option<Pause> {
        self.header.pause
    }

    /// Whether the cluster was restored from a backup, and has not been resumed.
    pub fn is_paused(&self) -> bool {
        self.pause().is_some_and(Pause::is_active)
    }

    /// The number of replicas that each shard and job group has once there are as many nodes; 0 until the cluster is
    /// founded.
    pub fn replication(&self) -> u32 {
        self.header.history.replication.or(self.identity().map(|identity| identity.replication)).unwrap_or(0)
    }

    pub(crate) fn replicas(&self) -> Replicas {
        let Some(identity) = self.identity() else { return Replicas::default() };
        let replication = if Planted::ReplicationIgnored.is_made() { identity.replication } else { self.replication() };
        Replicas { groups: identity.shards + identity.job_groups, replication: replication as usize }
    }

    /// Returns the shards of a region's buckets. The list is empty until a node registers there, and then never changes.
    pub fn home_shards(&self, region: &str) -> &[ShardId] {
        self.topology().homes().of(region)
    }

    /// The nodes.
    pub fn nodes(&self) -> &BTreeMap<NodeId, Member> {
        &self.nodes
    }

    /// The nodes that are not leaving, and so can host shards.
    pub fn staying(&self) -> BTreeSet<NodeId> {
        let stays = |(_, member): &(&NodeId, &Member)| member.duty != Duty::Leaving;
        self.nodes.iter().filter(stays).map(|(node, _)| *node).collect()
    }

    /// The current limits.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The API tokens.
    pub fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    /// The LLM providers and routes.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// A version that increases with every change to the limits, tokens or providers, and at the end of a pause.
    pub fn version(&self) -> u64 {
        let is_resumed = self.pause().is_some_and(|pause| !pause.is_active());
        self.limits.version() + self.tokens.version() + self.catalog.version() + u64::from(is_resumed)
    }

    /// The audit trail.
    pub fn audit(&self) -> &Audit {
        &self.audit
    }

    /// The mode, and the circuit breakers.
    pub fn guard(&self) -> &Guard {
        &self.guard
    }

    /// Returns the alert ledger.
    pub fn alerts(&self) -> &Ledger {
        &self.alerts
    }

    /// Returns the last quota warning whose messages have entered the outbox.
    pub fn last_warning(&self) -> Option<WarningId> {
        self.header.last_warning
    }

    /// Returns the approximate snapshot size in bytes.
    pub fn encoded_bytes(&self) -> usize {
        /// Estimated size of a limit or token.
        const BYTES_PER_LIMIT: usize = 256;

        /// Estimated size of a provider or route.
        const BYTES_PER_PROVIDER: usize = 2_048;
        let texts = self.limits.len() + self.tokens.entries();
        let providers = self.catalog.providers().len() + self.catalog.routes().len();
        let records = self.audit.encoded_bytes() + self.alerts.encoded_bytes();
        texts * BYTES_PER_LIMIT + providers * BYTES_PER_PROVIDER + records
    }
}

#[cfg(test)]
mod tests;
