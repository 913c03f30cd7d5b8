//! The log entries of the metadata group, and their results.
//!
//! They are stored and sent by the position of their variants and fields, so neither may be reordered.

use std::fmt;

use serde::{Deserialize, Serialize};
use tollgate_alerts::{Applied as AlertsApplied, Entry, Message, Silence, WarningId};
use tollgate_auth::Token;
use tollgate_limiter::{Limit, LimitName, Planted};

use crate::NodeId;
use crate::audit::{BucketCorrection, BucketName, Signed};
use crate::guard::GuardEntry;
use crate::identity::Identity;
use crate::join_tokens::JoinTokenUse;
use crate::limit_files::LimitFile;
use crate::location::Location;
use crate::provider_change::ProviderChange;
use crate::sharing::Sharing;

/// A log entry of the metadata group.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[expect(clippy::large_enum_variant, reason = "nearly every command is a change")]
pub enum Command {
    /// Sets the cluster's identity and founding nodes, unless they are already set.
    Found { identity: Identity, sharing: Sharing, version: u32 },
    /// A change with a caller-assigned id, which deduplicates retries.
    Change(u128, Change),
    /// Removes a leaving node whose shards have all moved.
    Forget(NodeId),
    /// Updates the alert ledger.
    Alerts(Box<Entry>),
    /// Adds the messages of the quota warnings up to `last` to the outbox, unless another follows `after` already.
    Warn { after: Option<WarningId>, last: WarningId, messages: Vec<Message> },
}

impl Command {
    /// Returns the command that creates a cluster of this version.
    pub fn found(identity: Identity, version: u32) -> Self {
        Self::Found { identity, sharing: Sharing::SinceFounding, version }
    }

    /// Returns the cluster version to which the command rises, if it has one.
    pub fn version(&self) -> Option<u32> {
        match self {
            Self::Found { version, .. } => Some(*version),
            Self::Change(_, change) => change.version(),
            Self::Forget(_) | Self::Alerts(_) | Self::Warn { .. } => None,
        }
    }
}

/// A change that a caller can request.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[expect(clippy::large_enum_variant, reason = "changes are rare, and few exist at a time")]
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
    /// Announces the location of the member with this data directory.
    Locate { node: NodeId, instance: u128, location: Location },
    /// Makes a leaving node serve again.
    CancelRemoval(NodeId),
    /// Raises the cluster version to this one. Shards that have a group each then begin to share groups.
    RaiseVersion(u32),
    /// Changes the number of replicas of each shard and job group.
    SetReplication(u32),
    /// Records a complete full backup that began at this Unix millisecond.
    NoteBackup(i64),
    /// Records a correction in the audit log, and changes nothing else.
    NoteCorrection(Box<BucketCorrection>),
    /// Ends the pause of a restored cluster at this Unix millisecond.
    Resume(i64),
    /// Creates or replaces all of these limits in order, or none.
    PutLimits(Vec<Limit>),
    /// Adds all of these API tokens with their ids, or none.
    AddTokens(Vec<(String, Token)>),
}

impl Change {
    /// Returns the cluster version to which the change raises the cluster.
    pub fn version(&self) -> Option<u32> {
        match self {
            Self::RaiseVersion(version) => Some(*version),
            Self::Signed(signed) => signed.change.version(),
            _ => None,
        }
    }

    /// True if the change affects decisions or authorization. It then completes only once no node uses the old state.
    pub fn affects_decisions(&self) -> bool {
        match self {
            Self::Provider(ProviderChange::Invalidate(_)) => !Planted::OldAnswersLinger.is_made(),
            Self::PutLimit(_) | Self::PutLimits(_) | Self::DeleteLimit(_) | Self::ApplyFile(..) => true,
            Self::Provider(_) | Self::Resume(_) => true,
            Self::Signed(signed) => signed.change.affects_decisions(),
            Self::AddToken(..) | Self::AddTokens(_) | Self::RevokeToken(_) => !Planted::RevokedTokensLinger.is_made(),
            // Adaptive limits follow the mode and the load.
            Self::Guard(GuardEntry::Ruled { .. } | GuardEntry::Chosen { .. } | GuardEntry::Load(_)) => true,
            Self::Introduce { .. }
            | Self::Locate { .. }
            | Self::AddNode(..)
            | Self::RemoveNode(_)
            | Self::CancelRemoval(_)
            | Self::RaiseVersion(_)
            | Self::SetReplication(_)
            | Self::NoteBackup(_)
            | Self::NoteCorrection(_)
            | Self::SetDraining(..)
            | Self::PutSilence(..)
            | Self::EndSilence(..)
            | Self::UseJoinToken(_)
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
    /// The cluster has reached [`MAX_LIMITS`](super::MAX_LIMITS).
    TooManyLimits,
    /// No node has this id.
    UnknownNode,
    /// The cluster has reached [`MAX_NODES`](super::MAX_NODES).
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
    Alerts(AlertsApplied),
    /// Limits would replace each other in a cycle.
    ReplacementCycle,
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Found { .. } => f.write_str("bootstrap the cluster"),
            Self::Change(_, change) => write!(f, "{change}"),
            Self::Forget(node) => write!(f, "forget node {node}"),
            Self::Alerts(_) => f.write_str("update the alert ledger"),
            Self::Warn { .. } => f.write_str("queue quota warnings"),
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PutLimit(limit) => write!(f, "put limit {}", limit.name),
            Self::PutLimits(limits) => write!(f, "put {} limits", limits.len()),
            Self::DeleteLimit(name) => write!(f, "delete limit {name}"),
            Self::ApplyFile(node, file) => write!(f, "apply the {} limits of node {node}'s file", file.limits.len()),
            Self::Introduce { node, .. } => write!(f, "introduce node {node}"),
            Self::Locate { node, location, .. } => write!(f, "set the location of node {node} to {location}"),
            Self::AddNode(node, _) => write!(f, "add node {node}"),
            Self::RemoveNode(node) => write!(f, "remove node {node}"),
            Self::RaiseVersion(version) => write!(f, "raise the cluster version to {version}"),
            Self::SetReplication(replication) => write!(f, "set the replication factor to {replication}"),
            Self::NoteBackup(_) => f.write_str("record a full backup"),
            Self::Resume(_) => f.write_str("resume the cluster"),
            Self::NoteCorrection(noted) => write!(f, "record bucket correction for limit {}", noted.bucket.limit),
            Self::CancelRemoval(node) => write!(f, "cancel the removal of node {node}"),
            Self::SetDraining(node, true) => write!(f, "drain node {node}"),
            Self::SetDraining(node, false) => write!(f, "end the drain of node {node}"),
            Self::PutSilence(..) => f.write_str("put a silence"),
            Self::EndSilence(silence, _) => write!(f, "end silence {silence}"),
            Self::Guard(_) => f.write_str("change the mode or a circuit breaker"),
            Self::UseJoinToken(_) => f.write_str("redeem a join token"),
            Self::AddToken(id, _) => write!(f, "add token {id}"),
            Self::AddTokens(tokens) => write!(f, "add {} tokens", tokens.len()),
            Self::RevokeToken(id) => write!(f, "revoke token {id}"),
            Self::NoteJoinToken(token) => write!(f, "record creation of join token {token:032x}"),
            Self::NoteReset(bucket) => write!(f, "record bucket reset for limit {}", bucket.limit),
            Self::Provider(change) => write!(f, "{change}"),
            Self::Signed(signed) => write!(f, "{} for {}", signed.change, signed.author.name),
            Self::NoteTokenUse(id, _) => write!(f, "record use of token {id}"),
        }
    }
}
