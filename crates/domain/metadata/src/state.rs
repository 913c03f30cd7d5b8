//! The state machine of the metadata group: the cluster's identity, nodes and limits.

mod succession;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use serde::{Deserialize, Serialize};
use tollgate_alerts::{Applied as Ledgered, Entry, Ledger, Silence};
use tollgate_auth::{Token, Tokens};
pub use tollgate_limiter::MAX_LIMITS;
use tollgate_limiter::{Limit, LimitName, Limits, Planted, ShardId};
use tollgate_llm::Catalog;

pub use self::succession::Successor;
use crate::NodeId;
use crate::audit::{Audit, Before, BucketCorrection, BucketName, Signed};
use crate::change::checked;
use crate::guard::{Guard, GuardEntry};
use crate::header::Header;
use crate::history::History;
pub use crate::identity::Identity;
use crate::inline_limits::{InlineLimitUse, InlineLimits};
use crate::join_tokens::{JoinTokenUse, UsedJoinTokens};
use crate::limit_files::{LimitFile, LimitFiles, holds_as};
use crate::location::Location;
use crate::provider_change::{ProviderChange, Refusal};
use crate::sharing::Sharing;
use crate::topology::{Replicas, Topology};

/// Maximum number of nodes in a cluster. Each node connects to all others.
pub const MAX_NODES: usize = 64;

/// Number of recent changes retained to deduplicate retries. It exceeds the number that can be in flight.
const REMEMBERED_CHANGES: usize = 4_096;

/// A node of the cluster.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Member {
    /// The address for connections from other nodes.
    pub peer: String,
    /// The address of its HTTP API; `None` until the node announces it.
    pub http: Option<String>,
    /// Unique id of its data directory; `None` until the node announces it.
    pub instance: Option<u128>,
    /// Whether the node is serving, draining or leaving.
    pub duty: Duty,
}

/// A node's role in hosting and leading shards.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Duty {
    /// The node hosts shards and may lead them.
    #[default]
    Serving,
    /// An operator has drained the node: it hosts shards but should lead none.
    Draining,
    /// The node is removed from the cluster once its shards have moved.
    Leaving,
}

/// A log entry of the metadata group.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Command {
    /// Sets the cluster's identity and founding nodes, unless they are already set.
    Found(Identity),
    /// A change with a caller-assigned id, which deduplicates retries.
    Change(u128, Change),
    /// Removes a leaving node whose shards have all moved.
    Forget(NodeId),
    /// Updates the alert ledger.
    Alerts(Box<Entry>),
    /// Like [`Command::Found`], with shards that share groups from the start. This is part of encoding extension 9.
    FoundShared(Identity),
}

/// A change that a caller can request.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Change {
    /// Creates or replaces a limit.
    PutLimit(Limit),
    /// Removes a limit.
    DeleteLimit(LimitName),
    /// Applies the limits of a node's configuration file: see [`crate::limit_files`].
    ApplyFile(NodeId, LimitFile),
    /// Announces a node's addresses and instance id. An unknown node joins the cluster.
    Introduce { node: NodeId, peer: String, http: String, instance: u128 },
    /// Registers a node that will introduce itself later.
    AddNode(NodeId, String),
    /// Starts removing a node.
    RemoveNode(NodeId),
    /// Starts or ends the drain of a node.
    SetDraining(NodeId, bool),
    /// Silences alerts. Carries the request time in Unix milliseconds.
    PutSilence(Silence, i64),
    /// Ends the silence with this id. Carries the request time in Unix milliseconds.
    EndSilence(u64, i64),
    /// Changes the cluster mode or a lane's circuit breaker.
    Guard(GuardEntry),
    /// Registers the use of an inline limit.
    UseInlineLimit(InlineLimitUse),
    /// Redeems a join token.
    UseJoinToken(JoinTokenUse),
    /// Adds an API token with this id.
    AddToken(String, Box<Token>),
    /// Revokes the API token with this id.
    RevokeToken(String),
    /// Records when a token was last used, in Unix milliseconds.
    NoteTokenUse(String, i64),
    /// Records the creation of a join token in the audit log, and changes nothing else.
    NoteJoinToken(u128),
    /// Records a bucket reset in the audit log, and changes nothing else.
    NoteReset(BucketName),
    /// Changes the LLM providers or routes.
    Provider(ProviderChange),
    /// A change with its author, for the audit log.
    Signed(Box<Signed>),
    /// Announces the location of the member with this data directory. This is part of encoding extension 7.
    Locate { node: NodeId, instance: u128, location: Location },
    /// Makes a leaving node serve again. This is encoding extension 8.
    CancelRemoval(NodeId),
    /// Enables shared groups and colocated limits, and cannot be undone. This is part of encoding extension 9.
    ShareGroups,
    /// Changes the number of replicas of each shard and job group. This is part of encoding extension 10.
    SetReplication(u32),
    /// Records a complete full backup that began at this Unix millisecond. This is part of encoding extension 10.
    NoteBackup(i64),
    /// Records a correction in the audit log, and changes nothing else. This is part of encoding extension 10.
    NoteCorrection(Box<BucketCorrection>),
}

impl Change {
    /// True if the change affects decisions or authorization. It then completes only once no node uses the old state.
    pub fn is_of_rules(&self) -> bool {
        match self {
            Self::Provider(ProviderChange::Invalidate(_)) => !Planted::OldAnswersLinger.is_made(),
            Self::PutLimit(_) | Self::DeleteLimit(_) | Self::ApplyFile(..) | Self::Provider(_) => true,
            Self::Signed(signed) => signed.change.is_of_rules(),
            Self::AddToken(..) | Self::RevokeToken(_) => !Planted::RevokedTokensLinger.is_made(),
            // Adaptive limits follow the mode and the load.
            Self::Guard(GuardEntry::Ruled { .. } | GuardEntry::Chosen { .. } | GuardEntry::Load(_)) => true,
            Self::Introduce { .. }
            | Self::Locate { .. }
            | Self::AddNode(..)
            | Self::RemoveNode(_)
            | Self::CancelRemoval(_)
            | Self::ShareGroups
            | Self::SetReplication(_)
            | Self::NoteBackup(_)
            | Self::NoteCorrection(_)
            | Self::SetDraining(..)
            | Self::PutSilence(..)
            | Self::EndSilence(..)
            | Self::UseJoinToken(_)
            | Self::UseInlineLimit(_)
            | Self::NoteTokenUse(..)
            | Self::NoteReset(_)
            | Self::NoteJoinToken(_)
            | Self::Guard(GuardEntry::Breaker { .. } | GuardEntry::Sizes { .. } | GuardEntry::Bounds { .. }) => false,
        }
    }
}

/// Result of applying a [`Command`].
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Applied {
    /// The change was applied.
    Done,
    /// The change created a new object, such as a limit or node.
    Created,
    /// No limit has this name.
    UnknownLimit,
    /// The cluster has reached [`MAX_LIMITS`].
    TooManyLimits,
    /// The inline limit registry is full.
    TooManyInlineLimits,
    /// No node has this id.
    UnknownNode,
    /// The cluster has reached [`MAX_NODES`].
    TooManyNodes,
    /// The node id is registered with a different data directory.
    OtherData,
    /// Another node has this address.
    AddressTaken,
    /// The node has already announced a different address.
    ElsewhereAlready,
    /// The last node cannot be removed.
    LastNode,
    /// The change was based on stale state.
    Superseded,
    /// The join token has expired, or another node has used it.
    TokenSpent,
    /// The author's token has been revoked.
    TokenRevoked,
    /// No token has this id.
    UnknownToken,
    /// The cluster has reached [`MAX_TOKENS`](tollgate_auth::MAX_TOKENS).
    TooManyTokens,
    /// No provider has this id.
    UnknownProvider,
    /// No route has this name.
    UnknownRoute,
    /// The cluster has reached [`MAX_PROVIDERS`](tollgate_llm::MAX_PROVIDERS) or
    /// [`MAX_ROUTES`](tollgate_llm::MAX_ROUTES).
    TooManyProviders,
    /// The result of an alert ledger entry, including silences.
    Alerts(Ledgered),
}

/// The replicated state of the metadata group.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct ClusterState {
    header: Header,
    nodes: BTreeMap<NodeId, Member>,
    limits: Limits,
    files: LimitFiles,
    /// Results of the latest changes, which deduplicate repeated messages and retries.
    made: VecDeque<(u128, Applied)>,
    alerts: Ledger,
    guard: Guard,
    join_tokens: UsedJoinTokens,
    inline_limits: InlineLimits,
    tokens: Tokens,
    catalog: Catalog,
    audit: Audit,
}

impl ClusterState {
    /// Returns whether a change alters how existing buckets count usage.
    pub fn reshapes(&self, change: &Change) -> bool {
        // Only the algorithm and its parameters affect counting. Flags and labels do not.
        let differs = |limit: &Limit| {
            let known = self.limits.get(limit.name.as_str());
            let algorithm = limit.clone().at_load(self.guard.permille()).algorithm;
            known.is_some_and(|(_, known)| known.algorithm != algorithm)
        };

        match change {
            Change::Signed(signed) => self.reshapes(&signed.change),
            Change::PutLimit(limit) => differs(limit),
            Change::ApplyFile(_, file) => file.limits.iter().any(differs),
            Change::Provider(change) => change.limits().iter().any(differs),
            Change::Guard(GuardEntry::Ruled { .. } | GuardEntry::Chosen { .. } | GuardEntry::Load(_)) => {
                self.limits.iter().any(|(_, limit)| limit.adaptive.is_some())
            }
            Change::DeleteLimit(_)
            | Change::Introduce { .. }
            | Change::Locate { .. }
            | Change::AddNode(..)
            | Change::RemoveNode(_)
            | Change::CancelRemoval(_)
            | Change::ShareGroups
            | Change::SetReplication(_)
            | Change::NoteBackup(_)
            | Change::NoteCorrection(_)
            | Change::SetDraining(..)
            | Change::PutSilence(..)
            | Change::EndSilence(..)
            | Change::UseJoinToken(_)
            | Change::UseInlineLimit(_)
            | Change::AddToken(..)
            | Change::RevokeToken(_)
            | Change::NoteTokenUse(..)
            | Change::NoteReset(_)
            | Change::NoteJoinToken(_)
            | Change::Guard(GuardEntry::Breaker { .. } | GuardEntry::Sizes { .. } | GuardEntry::Bounds { .. }) => false,
        }
    }

    /// The cluster's identity; `None` until it is founded.
    pub fn identity(&self) -> Option<&Identity> {
        self.header.identity.as_ref()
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

    /// A version that increases with every change to the limits, tokens or providers.
    pub fn version(&self) -> u64 {
        self.limits.version() + self.tokens.version() + self.catalog.version()
    }

    /// The audit trail.
    pub fn audit(&self) -> &Audit {
        &self.audit
    }

    /// Returns whether a node has applied its configuration file before.
    pub fn has_file_of(&self, node: NodeId) -> bool {
        self.files.has(node)
    }

    /// Returns a limit of a node's last applied configuration file.
    pub(crate) fn in_file(&self, node: NodeId, name: &LimitName) -> Option<&Limit> {
        self.files.recorded(node, name)
    }

    /// Returns the limits of a node's last applied configuration file that still exist.
    pub fn limits_of_file(&self, node: NodeId) -> impl Iterator<Item = &Limit> {
        let existing = self.files.names(node).filter(|name| self.limits.get(name.as_str()).is_some());
        existing.filter_map(move |name| self.files.recorded(node, name))
    }

    /// Returns whether a limit is as a node's last applied configuration file defines it.
    pub fn enforces_file(&self, node: NodeId, name: &LimitName) -> bool {
        let both = self.in_file(node, name).zip(self.limits.get(name.as_str()));
        both.is_some_and(|(written, (_, held))| holds_as(written, held))
    }

    /// Returns the limit names in a node's last applied configuration file.
    pub(crate) fn names_in_file(&self, node: NodeId) -> impl Iterator<Item = &LimitName> {
        self.files.names(node)
    }

    /// Returns whether any node's configuration file matches the limit's current definition.
    pub fn is_from_file(&self, limit: &Limit) -> bool {
        self.files.define(limit)
    }

    /// Inline limits that are registered.
    pub fn inline_limits(&self) -> &InlineLimits {
        &self.inline_limits
    }

    /// The mode, and the circuit breakers.
    pub fn guard(&self) -> &Guard {
        &self.guard
    }

    /// Returns the alert ledger.
    pub fn alerts(&self) -> &Ledger {
        &self.alerts
    }

    /// Returns whether the change with this id was applied recently.
    pub fn has_made(&self, id: u128) -> bool {
        self.made.iter().rev().any(|(made, _)| *made == id)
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

    /// Applies the next command of the log.
    pub fn apply(&mut self, command: &Command) -> Applied {
        let staying = self.topology().is_used().then(|| self.staying());
        let applied = match command {
            Command::Found(identity) => self.found(identity, Sharing::Off),
            Command::FoundShared(identity) => self.found(identity, Sharing::SinceFounding),
            Command::Change(id, change) => self.change_once(*id, change),
            Command::Forget(node) => self.forget(*node),
            Command::Alerts(entry) => Applied::Alerts(self.alerts.apply(entry)),
        };
        if staying.is_some_and(|before| before != self.staying()) {
            self.replan();
        }
        applied
    }

    fn change_once(&mut self, id: u128, change: &Change) -> Applied {
        if let Some((_, applied)) = self.made.iter().find(|(made, _)| *made == id) {
            return *applied;
        }
        let applied = self.change(change);
        if self.made.len() >= REMEMBERED_CHANGES {
            self.made.pop_front();
        }
        self.made.push_back((id, applied));
        debug_assert!(self.made.len() <= REMEMBERED_CHANGES, "{} changes are remembered", self.made.len());
        applied
    }

    fn change(&mut self, change: &Change) -> Applied {
        match change {
            Change::PutLimit(limit) => self.put(limit),
            // Every node applies the entry, so no arm may fail. Each reports its outcome as a value.
            Change::DeleteLimit(name) if self.limits.remove(name) => Applied::Done,
            Change::DeleteLimit(_) => Applied::UnknownLimit,
            Change::ApplyFile(node, file) => self.apply_file(*node, file),
            Change::Introduce { node, peer, http, instance } => self.introduce(*node, peer, http, *instance),
            Change::Locate { node, instance, location } => self.locate(*node, *instance, location),
            Change::AddNode(node, peer) => self.add_node(*node, peer),
            Change::RemoveNode(node) => self.set_duty(*node, Duty::Leaving),
            Change::CancelRemoval(node) => self.cancel_removal(*node),
            Change::ShareGroups if self.header.sharing == Sharing::Off => {
                self.set_sharing(Sharing::Converted);
                Applied::Created
            }
            Change::ShareGroups => Applied::Done,
            Change::SetReplication(replication) => self.set_replication(*replication),
            Change::NoteBackup(taken_ms) => {
                self.header.history.last_backup_ms = Some(*taken_ms);
                Applied::Done
            }
            Change::SetDraining(node, true) => self.set_duty(*node, Duty::Draining),
            Change::SetDraining(node, false) => self.set_duty(*node, Duty::Serving),
            Change::Guard(entry) => {
                if !self.guard.apply(entry) {
                    return Applied::Superseded;
                }
                self.cut_limits();
                Applied::Done
            }
            Change::UseInlineLimit(used) if self.inline_limits.register(*used) => Applied::Done,
            Change::UseInlineLimit(_) => Applied::TooManyInlineLimits,
            Change::UseJoinToken(used) if self.join_tokens.let_in(used) => Applied::Done,
            Change::UseJoinToken(_) => Applied::TokenSpent,
            Change::AddToken(id, token) if self.tokens.add(id, Token::clone(token)) => Applied::Created,
            Change::AddToken(..) => Applied::TooManyTokens,
            Change::RevokeToken(id) if self.tokens.revoke(id) => Applied::Done,
            Change::RevokeToken(_) => Applied::UnknownToken,
            Change::NoteReset(_) | Change::NoteCorrection(_) | Change::NoteJoinToken(_) => Applied::Done,
            Change::Signed(signed) => self.change_signed(signed),
            Change::Provider(change) => match change.apply(&mut self.catalog, &mut self.limits, MAX_LIMITS) {
                Ok(true) => Applied::Created,
                Ok(false) => Applied::Done,
                Err(Refusal::TooManyLimits) => Applied::TooManyLimits,
                Err(Refusal::TooManyProviders) => Applied::TooManyProviders,
                Err(Refusal::UnknownProvider) => Applied::UnknownProvider,
                Err(Refusal::UnknownRoute) => Applied::UnknownRoute,
                Err(Refusal::Superseded) => Applied::Superseded,
            },
            Change::NoteTokenUse(id, at_ms) => {
                self.tokens.note_use(id, *at_ms);
                Applied::Done
            }
            Change::PutSilence(silence, at_ms) => {
                let entry = Entry::Silence { silence: silence.clone(), at_ms: *at_ms };
                Applied::Alerts(self.alerts.apply(&entry))
            }
            Change::EndSilence(silence, at_ms) => {
                Applied::Alerts(self.alerts.apply(&Entry::EndSilence { silence: *silence, at_ms: *at_ms }))
            }
        }
    }

    /// Applies a change and records it in the audit log.
    fn change_signed(&mut self, Signed { author, at_ms, change }: &Signed) -> Applied {
        // The node that accepted the request may have been partitioned when the token was revoked.
        if author.token.as_ref().is_some_and(|token| !self.tokens.has(token)) {
            return Applied::TokenRevoked;
        }

        let before = Before::new(self, change);
        let applied = self.change(change);
        if checked(applied).is_ok() {
            for event in before.events(self) {
                self.audit.add(author, *at_ms, event);
            }
        }
        applied
    }

    fn found(&mut self, identity: &Identity, sharing: Sharing) -> Applied {
        if self.header.identity.is_none() {
            self.header.identity = Some(identity.clone());
            self.set_sharing(sharing);
            for (node, peer) in &identity.founders {
                self.nodes.insert(*node, Member { peer: peer.clone(), ..Member::default() });
            }
        }
        Applied::Done
    }

    /// Older releases know neither shared groups nor colocated limits, so both start together.
    fn set_sharing(&mut self, sharing: Sharing) {
        self.header.sharing = sharing;
        if sharing != Sharing::Off {
            self.limits.colocate_new_limits();
        }
    }

    fn introduce(&mut self, node: NodeId, peer: &str, http: &str, instance: u128) -> Applied {
        let applied = match self.nodes.get(&node) {
            Some(member) if member.instance.is_some_and(|known| known != instance) => return Applied::OtherData,
            Some(_) => Applied::Done,
            None if self.nodes.len() >= MAX_NODES => return Applied::TooManyNodes,
            None => Applied::Created,
        };
        let member = self.nodes.entry(node).or_default();
        member.peer = peer.to_owned();
        member.http = Some(http.to_owned());
        member.instance = Some(instance);
        applied
    }

    fn locate(&mut self, node: NodeId, instance: u128, location: &Location) -> Applied {
        let (Some(identity), Some(member)) = (&self.header.identity, self.nodes.get(&node)) else {
            return Applied::UnknownNode;
        };
        if member.instance != Some(instance) {
            return Applied::OtherData;
        }
        if !self.header.topology.locate(node, location, identity.shards) {
            return Applied::Superseded;
        }
        self.replan();
        Applied::Done
    }

    fn replan(&mut self) {
        let (replicas, staying) = (self.replicas(), self.staying());
        self.header.topology.replan(replicas, &staying);
    }

    fn set_replication(&mut self, replication: u32) -> Applied {
        if replication == self.replication() {
            return Applied::Done;
        }
        self.header.history.replication = Some(replication);
        self.replan();
        Applied::Created
    }

    /// Registers an expected node, or updates its address if it has not introduced itself yet.
    fn add_node(&mut self, node: NodeId, peer: &str) -> Applied {
        if self.nodes.iter().any(|(other, member)| *other != node && member.peer == peer) {
            return Applied::AddressTaken;
        }

        // A node that has introduced itself keeps its address.
        if let Some(member) = self.nodes.get_mut(&node) {
            if member.instance.is_some() && member.peer != peer {
                return Applied::ElsewhereAlready;
            }

            member.peer = peer.to_owned();
            return Applied::Done;
        }

        if self.nodes.len() >= MAX_NODES {
            return Applied::TooManyNodes;
        }

        self.nodes.insert(node, Member { peer: peer.to_owned(), ..Member::default() });
        debug_assert!(self.nodes.len() <= MAX_NODES, "{} nodes", self.nodes.len());
        Applied::Created
    }

    fn set_duty(&mut self, node: NodeId, duty: Duty) -> Applied {
        let others = self.staying().into_iter().any(|other| other != node);
        match self.nodes.get_mut(&node) {
            None => Applied::UnknownNode,
            Some(_) if duty == Duty::Leaving && !others => Applied::LastNode,
            Some(member) => {
                // Starting or ending a drain does not cancel a removal.
                let leaves = member.duty == Duty::Leaving;
                member.duty = if leaves { Duty::Leaving } else { duty };
                Applied::Done
            }
        }
    }

    fn cancel_removal(&mut self, node: NodeId) -> Applied {
        let Some(member) = self.nodes.get_mut(&node) else { return Applied::UnknownNode };
        if !Planted::CancelledNodeLeaves.is_made() {
            member.duty = Duty::Serving;
        }
        Applied::Done
    }

    fn forget(&mut self, node: NodeId) -> Applied {
        // The removal was cancelled after the leader had planned this entry.
        if self.staying().contains(&node) {
            return Applied::Superseded;
        }
        self.files.forget(node);
        self.header.topology.forget(node);
        if self.nodes.remove(&node).is_some() { Applied::Done } else { Applied::UnknownNode }
    }

    /// Scales each adaptive limit according to the mode and the load.
    fn cut_limits(&mut self) {
        let permille = self.guard.permille();
        let adaptive = self.limits.iter().map(|(_, limit)| limit).filter(|limit| limit.adaptive.is_some());
        let cut = adaptive.map(|limit| (Limit::clone(limit).at_load(permille), limit.algorithm));
        let changed: Vec<Limit> = cut.filter(|(cut, now)| cut.algorithm != *now).map(|(cut, _)| cut).collect();
        changed.into_iter().for_each(|limit| self.limits.put(limit));
    }

    fn put(&mut self, limit: &Limit) -> Applied {
        let limit = &limit.clone().at_load(self.guard.permille());
        match self.limits.get(limit.name.as_str()) {
            // An identical limit leaves the version unchanged, so nodes need not reload the limits.
            Some((_, present)) if **present == limit.clone().in_place_of(present) => return Applied::Done,
            Some(_) => {
                self.limits.put(limit.clone());
                return Applied::Done;
            }
            None => {}
        }

        if self.limits.len() >= MAX_LIMITS {
            return Applied::TooManyLimits;
        }

        self.limits.put(limit.clone());
        debug_assert!(self.limits.len() <= MAX_LIMITS, "{} limits", self.limits.len());
        Applied::Created
    }

    fn apply_file(&mut self, node: NodeId, file: &LimitFile) -> Applied {
        let Some(changes) = self.files.apply(node, file, &self.limits) else { return Applied::Superseded };
        for name in &changes.removed {
            self.limits.remove(name);
        }

        let mut full = false;
        for limit in &changes.put {
            full |= self.put(limit) == Applied::TooManyLimits;
        }
        if full { Applied::TooManyLimits } else { Applied::Done }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Found(_) | Self::FoundShared(_) => f.write_str("bootstrap the cluster"),
            Self::Change(_, change) => write!(f, "{change}"),
            Self::Forget(node) => write!(f, "forget node {node}"),
            Self::Alerts(_) => f.write_str("update the alert ledger"),
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PutLimit(limit) => write!(f, "put limit {}", limit.name),
            Self::DeleteLimit(name) => write!(f, "delete limit {name}"),
            Self::ApplyFile(node, file) => write!(f, "apply the {} limits of node {node}'s file", file.limits.len()),
            Self::Introduce { node, .. } => write!(f, "introduce node {node}"),
            Self::Locate { node, location, .. } => write!(f, "set the location of node {node} to {location}"),
            Self::AddNode(node, _) => write!(f, "add node {node}"),
            Self::RemoveNode(node) => write!(f, "remove node {node}"),
            Self::ShareGroups => f.write_str("let shards share groups"),
            Self::SetReplication(replication) => write!(f, "set the replication factor to {replication}"),
            Self::NoteBackup(_) => f.write_str("record a full backup"),
            Self::NoteCorrection(noted) => write!(f, "record bucket correction for limit {}", noted.bucket.limit),
            Self::CancelRemoval(node) => write!(f, "cancel the removal of node {node}"),
            Self::SetDraining(node, true) => write!(f, "drain node {node}"),
            Self::SetDraining(node, false) => write!(f, "end the drain of node {node}"),
            Self::PutSilence(..) => f.write_str("put a silence"),
            Self::EndSilence(silence, _) => write!(f, "end silence {silence}"),
            Self::Guard(_) => f.write_str("change the mode or a circuit breaker"),
            Self::UseJoinToken(_) => f.write_str("redeem a join token"),
            Self::AddToken(id, _) => write!(f, "add token {id}"),
            Self::RevokeToken(id) => write!(f, "revoke token {id}"),
            Self::NoteJoinToken(token) => write!(f, "record creation of join token {token:032x}"),
            Self::NoteReset(bucket) => write!(f, "record bucket reset for limit {}", bucket.limit),
            Self::Provider(change) => write!(f, "{change}"),
            Self::Signed(signed) => write!(f, "{} for {}", signed.change, signed.author.name),
            Self::NoteTokenUse(id, _) => write!(f, "record use of token {id}"),
            Self::UseInlineLimit(_) => f.write_str("register an inline limit"),
        }
    }
}

#[cfg(test)]
mod tests {
    use tollgate_adaptive::Mode;
    use tollgate_limiter::{Algorithm, Pace};

    use super::*;
    use crate::audit::{AuditEvent, Author};
    use crate::guard::ModeChoice;

    fn limit(name: &str, burst: u64) -> Limit {
        Limit::new(
            LimitName::new(name).expect("a valid name"),
            Algorithm::TokenBucket(Pace::new(1, 1_000, burst).expect("a legal pace")),
        )
    }

    fn bursts(state: &ClusterState) -> Vec<(String, u64)> {
        state.limits().iter().map(|(_, limit)| (limit.name.to_string(), limit.algorithm.capacity())).collect()
    }

    /// A change with a fresh id.
    fn new(change: Change) -> Command {
        Command::Change(fastrand::u128(..), change)
    }

    fn file(node: NodeId, limits: &[Limit]) -> Command {
        new(Change::ApplyFile(node, limits.to_vec().into()))
    }

    fn by(labels: &[&str]) -> Limit {
        Limit { by: labels.iter().map(|label| (*label).to_owned()).collect(), ..limit("a", 1) }
    }

    fn put(limit: Limit) -> Command {
        new(Change::PutLimit(limit))
    }

    fn delete(name: &str) -> Command {
        new(Change::DeleteLimit(LimitName::new(name).expect("a valid name")))
    }

    fn introduce(node: NodeId, instance: u128) -> Command {
        let (peer, http) = (format!("host{node}:9101"), format!("host{node}:8080"));
        new(Change::Introduce { node, peer, http, instance })
    }

    fn founded(nodes: impl IntoIterator<Item = NodeId>) -> ClusterState {
        let mut state = ClusterState::default();
        let founders = nodes.into_iter().map(|node| (node, format!("host{node}:9101"))).collect();
        state.apply(&Command::Found(Identity {
            cluster: 1,
            secret: [0; 32],
            shards: 16,
            job_groups: 0,
            replication: 3,
            founders,
        }));
        state
    }

    #[test]
    fn a_limit_that_a_call_changed_survives_a_restart_with_the_same_file() {
        let mut state = ClusterState::default();
        let limits = [limit("a", 1), limit("b", 1)];
        state.apply(&file(1, &limits));
        assert_eq!(state.apply(&put(limit("a", 5))), Applied::Done);
        assert_eq!(state.apply(&delete("b")), Applied::Done);
        assert_eq!(state.apply(&put(limit("c", 3))), Applied::Created);
        state.apply(&file(1, &limits));
        assert_eq!(bursts(&state), [("a".to_owned(), 5), ("c".to_owned(), 3)]);
    }

    #[test]
    fn adaptive_limits_hold_at_the_part_that_the_mode_leaves_however_they_came() {
        let adaptive = |name, burst| {
            let limit = limit(name, burst);
            Limit { adaptive: Some(Box::new(limit.algorithm)), ..limit }
        };

        let mut state = ClusterState::default();
        state.apply(&file(1, &[adaptive("a", 100), limit("b", 100)]));
        let choose = |mode| {
            let choice = ModeChoice { until_ms: 1, by: String::new() };
            new(Change::Guard(GuardEntry::Chosen { mode, choice, at_ms: 0 }))
        };
        let named = |figures: [(&str, u64); 3]| figures.map(|(name, burst)| (name.to_owned(), burst));
        state.apply(&choose(Mode::Emergency));
        state.apply(&put(adaptive("c", 50)));
        assert_eq!(bursts(&state), named([("a", 10), ("b", 100), ("c", 5)]));
        let version = state.limits().version();
        state.apply(&file(1, &[adaptive("a", 100), limit("b", 100)]));
        assert_eq!(state.limits().version(), version, "an unchanged file changes nothing");
        state.apply(&choose(Mode::Normal));
        assert_eq!(bursts(&state), named([("a", 100), ("b", 100), ("c", 50)]));
    }

    #[test]
    fn a_limit_keeps_its_buckets_when_only_the_order_of_its_labels_changes() {
        let key = |state: &ClusterState| {
            let (_, held) = state.limits().get("a").expect("it is there");
            held.key("app", |label| ["org", "user", "team"].into_iter().find(|known| *known == label))
        };
        for (mut change, keeps_buckets, is_from_file) in [
            (Change::PutLimit(by(&["user", "org"])), true, true),
            (Change::PutLimit(Limit { shadow: true, ..by(&["user", "org"]) }), true, false),
            (Change::ApplyFile(1, vec![by(&["user", "org"])].into()), true, true),
            (Change::PutLimit(by(&["user", "team"])), false, false),
            (Change::PutLimit(by(&["user", "org", "team"])), false, false),
            (Change::PutLimit(by(&["user"])), false, false),
        ] {
            let mut state = ClusterState::default();
            state.apply(&file(1, &[by(&["org", "user"])]));
            let before = key(&state);
            state.keep_buckets(&mut change);
            state.apply(&new(change.clone()));
            let (_, held) = state.limits().get("a").expect("it is there");
            assert_eq!((key(&state) == before, state.is_from_file(held)), (keeps_buckets, is_from_file), "{change:?}");
        }
    }

    #[test]
    fn a_file_with_reordered_labels_that_is_applied_again_undoes_no_call() {
        let apply_reordered = |state: &mut ClusterState| {
            let mut change = Change::ApplyFile(1, vec![by(&["user", "org"])].into());
            state.keep_buckets(&mut change);
            state.apply(&new(change));
        };
        for (call, held) in [(delete("a"), None), (put(by(&["user"])), Some(by(&["user"])))] {
            let mut state = ClusterState::default();
            state.apply(&file(1, &[by(&["org", "user"])]));
            apply_reordered(&mut state);
            state.apply(&call);
            apply_reordered(&mut state);
            assert_eq!(state.limits().get("a").map(|(_, limit)| &**limit), held.as_ref(), "{call}");
        }
    }

    #[test]
    fn what_changes_in_the_file_takes_effect() {
        let mut state = ClusterState::default();
        state.apply(&file(1, &[limit("a", 1), limit("b", 1), limit("c", 1)]));
        state.apply(&put(limit("a", 5)));
        state.apply(&file(1, &[limit("a", 2), limit("c", 1), limit("d", 4)]));
        let expected = [("a".to_owned(), 2), ("c".to_owned(), 1), ("d".to_owned(), 4)];
        assert_eq!(bursts(&state), expected);
    }

    #[test]
    fn an_old_file_on_one_node_does_not_undo_a_new_one_on_another() {
        let mut state = ClusterState::default();
        let old = [limit("a", 1), limit("b", 1)];
        for node in 1..=3 {
            state.apply(&file(node, &old));
        }
        state.apply(&file(1, &[limit("a", 9)]));
        state.apply(&file(2, &old));
        assert_eq!(bursts(&state), [("a".to_owned(), 9)]);
        state.apply(&file(2, &[limit("a", 9)]));
        assert_eq!(bursts(&state), [("a".to_owned(), 9)]);
    }

    #[test]
    fn the_file_of_a_node_that_joins_adds_what_is_missing_and_changes_nothing() {
        let mut state = ClusterState::default();
        state.apply(&file(1, &[limit("a", 1)]));
        state.apply(&put(limit("a", 5)));
        let version = state.limits().version();
        state.apply(&file(2, &[limit("a", 1)]));
        assert_eq!(state.limits().version(), version, "nothing has changed");
        state.apply(&file(3, &[limit("a", 1), limit("b", 2)]));
        assert_eq!(bursts(&state), [("a".to_owned(), 5), ("b".to_owned(), 2)]);
    }

    #[test]
    fn a_file_older_than_one_applied_before_changes_nothing_unless_it_is_forced() {
        let mut state = ClusterState::default();
        for (claim, node, written, modified_ms, applied, burst) in [
            ("the first file", 1, 1, Some(10), Applied::Done, 1),
            ("its copy", 2, 1, Some(9), Applied::Done, 1),
            ("older than the node's own", 1, 7, Some(5), Applied::Superseded, 1),
            ("an edit", 1, 3, Some(30), Applied::Done, 3),
            ("older than another node's", 2, 2, Some(20), Applied::Superseded, 3),
            ("touched, and not edited", 2, 1, Some(99), Applied::Done, 3),
            ("an earlier copy of the edit", 2, 3, Some(29), Applied::Done, 3),
            ("an edit within the same millisecond", 2, 4, Some(30), Applied::Done, 4),
            ("by a clock that is ahead", 2, 5, Some(999), Applied::Done, 5),
            ("a variable has changed", 1, 6, Some(30), Applied::Done, 6),
            ("forced", 2, 2, None, Applied::Done, 2),
            ("an edit after that", 1, 8, Some(40), Applied::Done, 8),
        ] {
            let file = LimitFile { limits: vec![limit("a", written)], modified_ms };
            assert_eq!(state.apply(&new(Change::ApplyFile(node, file))), applied, "{claim}");
            assert_eq!(bursts(&state), [("a".to_owned(), burst)], "{claim}");
        }
    }

    #[test]
    fn an_identity_is_given_once() {
        let mut state = founded([1, 2, 3]);
        let before = state.identity().cloned();
        let founders = BTreeMap::new();
        state.apply(&Command::Found(Identity {
            cluster: 2,
            secret: [1; 32],
            shards: 4,
            job_groups: 0,
            replication: 1,
            founders,
        }));
        assert_eq!(state.identity(), before.as_ref());
        assert_eq!(state.staying(), BTreeSet::from([1, 2, 3]));
    }

    #[test]
    fn a_number_belongs_to_the_data_that_had_it_first_until_its_node_is_forgotten() {
        let mut state = founded([1, 2]);
        let steps = [
            (introduce(1, 10), Applied::Done),
            (introduce(1, 10), Applied::Done),
            (introduce(1, 11), Applied::OtherData),
            (introduce(3, 30), Applied::Created),
            (new(Change::RemoveNode(3)), Applied::Done),
            (introduce(3, 31), Applied::OtherData),
            (Command::Forget(3), Applied::Done),
            (introduce(3, 31), Applied::Created),
        ];
        for (step, (command, expected)) in steps.into_iter().enumerate() {
            assert_eq!(state.apply(&command), expected, "step {step}: {command}");
        }
    }

    #[test]
    fn an_operator_says_where_a_node_will_be_and_the_node_where_it_is() {
        let mut state = founded([1]);
        let add = |peer: &str| new(Change::AddNode(2, peer.to_owned()));
        let peer = |state: &ClusterState| state.nodes()[&2].peer.clone();
        assert_eq!(state.apply(&add("wrong:1")), Applied::Created);
        assert_eq!(state.apply(&add("right:1")), Applied::Done);
        assert_eq!(peer(&state), "right:1");
        state.apply(&introduce(2, 20));
        assert_eq!(state.apply(&add("wrong:1")), Applied::ElsewhereAlready);
        assert_eq!(state.apply(&add("host2:9101")), Applied::Done);
        assert_eq!(state.apply(&add("host1:9101")), Applied::AddressTaken);
        assert_eq!(peer(&state), "host2:9101");
    }

    #[test]
    fn the_last_node_cannot_leave_and_one_that_leaves_does_not_stay() {
        let mut state = founded([1, 2]);
        let steps = [
            (new(Change::RemoveNode(7)), Applied::UnknownNode),
            (new(Change::SetDraining(1, true)), Applied::Done),
            (new(Change::RemoveNode(2)), Applied::Done),
            (new(Change::SetDraining(2, false)), Applied::Done),
            (new(Change::RemoveNode(1)), Applied::LastNode),
        ];
        for (step, (command, expected)) in steps.into_iter().enumerate() {
            assert_eq!(state.apply(&command), expected, "step {step}: {command}");
        }
        assert_eq!(state.staying(), BTreeSet::from([1]));
    }

    #[test]
    fn a_cancelled_removal_keeps_the_node_even_if_its_last_step_was_planned() {
        let mut state = founded([1, 2]);
        for (command, expected) in [
            (new(Change::RemoveNode(2)), Applied::Done),
            (new(Change::CancelRemoval(2)), Applied::Done),
            (Command::Forget(2), Applied::Superseded),
            (new(Change::CancelRemoval(3)), Applied::UnknownNode),
        ] {
            assert_eq!(state.apply(&command), expected, "{command}");
        }
        assert_eq!(state.staying(), BTreeSet::from([1, 2]));
    }

    #[test]
    fn a_ban_keeps_the_algorithm_and_an_unedited_one_undoes_no_call() {
        let quota = tollgate_limiter::Quota::new(3, 1_000).expect("a legal quota");
        let window = Limit { algorithm: Algorithm::SlidingWindow(quota), ..limit("a", 1) };
        let ban = Limit { is_ban: true, ..limit("a", 1) };
        let ban_by_file = Change::ApplyFile(1, vec![ban.clone()].into());
        let mut state = ClusterState::default();
        state.apply(&file(1, std::slice::from_ref(&window)));
        for (mut change, expected) in [
            (Change::PutLimit(ban), (true, window.algorithm)),
            (Change::PutLimit(window.clone()), (false, window.algorithm)),
            (ban_by_file.clone(), (true, window.algorithm)),
            (Change::PutLimit(limit("a", 7)), (false, limit("a", 7).algorithm)),
            (ban_by_file, (false, limit("a", 7).algorithm)),
        ] {
            state.keep_buckets(&mut change);
            state.apply(&new(change.clone()));
            let (_, held) = state.limits().get("a").expect("it is there");
            assert_eq!((held.is_ban, held.algorithm), expected, "{change}");
        }
    }

    #[test]
    fn a_change_that_is_asked_for_again_is_not_made_again_and_answered_alike() {
        let mut state = ClusterState::default();
        let (first, delete) = (Command::Change(1, Change::PutLimit(limit("a", 1))), delete("a"));
        assert_eq!(state.apply(&first), Applied::Created);
        state.apply(&put(limit("a", 2)));
        assert_eq!(state.apply(&first), Applied::Created);
        assert_eq!(bursts(&state), [("a".to_owned(), 2)], "what came later holds");
        assert_eq!([state.apply(&delete), state.apply(&delete)], [Applied::Done; 2]);
        for _ in 0..2 * REMEMBERED_CHANGES {
            state.apply(&put(limit("a", 2)));
        }
        assert_eq!(state.made.len(), REMEMBERED_CHANGES);
    }

    #[test]
    fn what_somebody_changes_is_written_down_with_him_and_what_it_was_before() {
        let mut state = ClusterState::default();
        let signed = |name: &str, change| {
            let author = Author { name: name.to_owned(), address: None, token: None };
            new(Change::Signed(Box::new(Signed { author, at_ms: 7, change })))
        };
        state.apply(&signed("file", Change::ApplyFile(1, vec![limit("a", 1), limit("b", 1)].into())));
        state.apply(&signed("ann", Change::PutLimit(limit("a", 5))));
        state.apply(&signed("ann", Change::PutLimit(limit("a", 5))));
        state.apply(&signed("bob", Change::DeleteLimit(LimitName::new("c").expect("a valid name"))));
        state.apply(&put(limit("d", 1)));
        state.apply(&signed("file", Change::ApplyFile(1, vec![limit("a", 1)].into())));
        state.apply(&signed("bob", Change::RemoveNode(7)));
        let revoked = Author { name: "eve".to_owned(), address: None, token: Some("revoked".to_owned()) };
        let change = Change::Signed(Box::new(Signed { author: revoked, at_ms: 7, change: Change::RemoveNode(1) }));
        assert_eq!(state.apply(&new(change)), Applied::TokenRevoked);
        let burst = |limit: &Option<Box<Limit>>| limit.as_ref().map_or(0, |limit| limit.algorithm.capacity());
        let told: Vec<_> = state
            .audit()
            .entries()
            .map(|entry| {
                let AuditEvent::Limit { name, before, after } = &entry.event else { panic!("{entry:?}") };
                (entry.number, entry.author.name.as_str(), name.as_str(), burst(before), burst(after))
            })
            .collect();
        assert_eq!(
            told,
            [(1, "file", "a", 0, 1), (2, "file", "b", 0, 1), (3, "ann", "a", 1, 5), (4, "file", "b", 1, 0)]
        );
    }

    #[test]
    fn removing_a_limit_that_is_not_there_is_told() {
        assert_eq!(ClusterState::default().apply(&delete("a")), Applied::UnknownLimit);
    }
}
