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
    #[error("the cluster would exceed its maximum of {MAX_LIMITS} limits")]
    TooManyLimits,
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
    #[error("the cluster would exceed its maximum of {MAX_TOKENS} tokens")]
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
    /// The format of the cluster's version cannot hold the change, so it was not proposed.
    #[error(
        "this change needs the new release on every node; finish the upgrade, and check it with `tollgate cluster finalize`"
    )]
    UpgradePending,
    /// The node that registers does not support the cluster's version.
    #[error("this node runs a release that is too old for the cluster; upgrade it")]
    NodeTooOld,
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
