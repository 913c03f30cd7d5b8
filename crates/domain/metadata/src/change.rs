//! The errors that metadata changes return to callers.

use serde::{Deserialize, Serialize};
use tollgate_alerts::{Applied as AlertsApplied, MAX_SILENCES, MAX_SILENCES_BYTES};
use tollgate_auth::MAX_TOKENS;
use tollgate_llm::{MAX_PROVIDERS, MAX_ROUTES};

use crate::state::{Applied, MAX_LIMITS, MAX_NODES};

/// Why a metadata change failed or has an unknown outcome.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ChangeError {
    /// No limit has this name.
    #[error("no such limit")]
    UnknownLimit,
    /// The cluster has the maximum number of limits.
    #[error("the cluster has reached the maximum of {MAX_LIMITS} limits")]
    TooManyLimits,
    /// The number of inline limits has reached `inline_limits`.
    #[error("the number of distinct inline limits has reached `inline_limits`")]
    TooManyInlineLimits,
    /// No node has this id.
    #[error("no such node")]
    UnknownNode,
    /// The cluster has the maximum number of nodes.
    #[error("the cluster has reached the maximum of {MAX_NODES} nodes")]
    TooManyNodes,
    /// The node id is registered with a different data directory.
    #[error("this node id is already registered with a different data directory")]
    OtherData,
    /// Another node has this address.
    #[error("another node has this address")]
    AddressTaken,
    /// The node has already announced a different address.
    #[error("the node is already a member at another address; restart it with the new address to change that")]
    ElsewhereAlready,
    /// The last node cannot be removed.
    #[error("cannot remove the last node of the cluster")]
    LastNode,
    /// No active silence has this id.
    #[error("no such silence, or it has already ended")]
    UnknownSilence,
    /// The silences have reached their maximum number or size.
    #[error("too many silences: the maximum is {MAX_SILENCES}, with {MAX_SILENCES_BYTES} bytes of text in total")]
    TooManySilences,
    /// The change conflicts with one that was applied first.
    #[error("a conflicting change was applied first")]
    Superseded,
    /// The join token has expired, or another node has used it.
    #[error("the join token has expired, or another node has used it")]
    TokenSpent,
    /// The author's token has been revoked.
    #[error("the token that authorized this change has been revoked")]
    TokenRevoked,
    /// No token has this id.
    #[error("no such token")]
    UnknownToken,
    /// The cluster has the maximum number of tokens.
    #[error("the cluster has reached the maximum of {MAX_TOKENS} tokens")]
    TooManyTokens,
    /// No provider has this id.
    #[error("no such provider")]
    UnknownProvider,
    /// No route has this name.
    #[error("no such LLM route")]
    UnknownRoute,
    /// The cluster has the maximum number of providers or routes.
    #[error("the cluster has reached the maximum of {MAX_PROVIDERS} providers or {MAX_ROUTES} routes")]
    TooManyProviders,
    /// Limits would replace each other in a cycle.
    #[error("`replaces` would form a cycle with the cluster's other limits; see `tollgate limits list`")]
    ReplacementCycle,
    /// The change did not commit or reach every node in time. It may still take effect.
    #[error("failed to complete the change: {0}")]
    Unavailable(ChangeFailure),
}

/// Why the metadata group did not confirm a change.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum ChangeFailure {
    /// The change must be sent to the metadata leader.
    #[error("this node is not the metadata leader")]
    NotLeader,
    /// The metadata group has no leader.
    #[error("the metadata group has no leader")]
    NoLeader,
    /// The metadata leader timed out or sent an unexpected response.
    #[error("the metadata leader did not respond")]
    NoAnswer,
    /// The metadata leader is starting or stopping.
    #[error("the node is starting or stopping")]
    NotRunning,
    /// The queue of pending changes is full.
    #[error("too many metadata changes are pending")]
    TooManyWaiting,
    /// The change is committed, but some node may still use the old metadata.
    #[error("the change is committed, but not yet applied on every node")]
    NotEverywhere,
    /// The metadata group has stopped on its leader after a disk failure.
    #[error("the metadata group has stopped on its leader")]
    GroupStopped,
    /// A member may not be able to decode the change. This is never sent to another node.
    #[error("the first `max_loss` can be set only while every node is up and runs a version that supports it")]
    OlderPeer,
    /// A member may not be able to decode the provider or route. This is never sent to another node.
    #[error(
        "`prices`, `other_models`, `proxy`, `stream_usage`, `idle_timeout_ms`, `translate` and a route provider's `model` can first be set only while every node is up and runs a version that supports them"
    )]
    OlderLlmPeer,
    /// A member may not be able to decode size bounds. This is never sent to another node.
    #[error("batch size bounds require every node to run a version that supports them")]
    OlderSizingPeer,
    /// A member may not be able to decode a regional limit. This is never sent to another node.
    #[error("`scope: region` requires every node to run a version that supports it")]
    OlderRegionPeer,
    /// A member may not be able to decode the cancellation of a removal. This is never sent to another node.
    #[error("the node is leaving, and cancelling that requires every node to run a version that supports it")]
    OlderRemovalPeer,
    /// A member may not be able to read shared groups. This is never sent to another node.
    #[error("node {0} is down or runs an older version; start or upgrade it, then finalize again")]
    OlderSharingPeer(crate::NodeId),
    /// A member may not be able to read encoding extension 10, or a joining node extension 13.
    #[error("this operation requires every node to run a version that supports it; upgrade or remove the others")]
    OlderRecoveryPeer,
    /// A member may not be able to read encoding extension 12. This is never sent to another node.
    #[error(
        "`except`, `replaces`, networks and routes such as `/search` require every node to run version 0.4.0 or later; upgrade or start the others"
    )]
    OlderMatchingPeer,
    /// A member cannot store the shards that would move to it. This is never sent to another node.
    #[error("node {0} cannot write to its disk; `tollgate cluster` shows why; repair it, then finalize again")]
    FaultyDisk(crate::NodeId),
}

/// Converts the result of a rejected change into an error.
pub fn checked(applied: Applied) -> Result<Applied, ChangeError> {
    match applied {
        Applied::Done | Applied::Created | Applied::Alerts(AlertsApplied::Done | AlertsApplied::Silenced(_)) => {
            Ok(applied)
        }
        // Callers need not distinguish an ended silence from an unknown one.
        Applied::Alerts(AlertsApplied::Unknown | AlertsApplied::Stale) => Err(ChangeError::UnknownSilence),
        Applied::Alerts(AlertsApplied::TooMany) => Err(ChangeError::TooManySilences),
        Applied::UnknownLimit => Err(ChangeError::UnknownLimit),
        Applied::TooManyLimits => Err(ChangeError::TooManyLimits),
        Applied::TooManyInlineLimits => Err(ChangeError::TooManyInlineLimits),
        Applied::UnknownNode => Err(ChangeError::UnknownNode),
        Applied::TooManyNodes => Err(ChangeError::TooManyNodes),
        Applied::OtherData => Err(ChangeError::OtherData),
        Applied::AddressTaken => Err(ChangeError::AddressTaken),
        Applied::ElsewhereAlready => Err(ChangeError::ElsewhereAlready),
        Applied::LastNode => Err(ChangeError::LastNode),
        Applied::Superseded => Err(ChangeError::Superseded),
        Applied::TokenSpent => Err(ChangeError::TokenSpent),
        Applied::TokenRevoked => Err(ChangeError::TokenRevoked),
        Applied::UnknownToken => Err(ChangeError::UnknownToken),
        Applied::TooManyTokens => Err(ChangeError::TooManyTokens),
        Applied::UnknownProvider => Err(ChangeError::UnknownProvider),
        Applied::UnknownRoute => Err(ChangeError::UnknownRoute),
        Applied::TooManyProviders => Err(ChangeError::TooManyProviders),
        Applied::ReplacementCycle => Err(ChangeError::ReplacementCycle),
    }
}
