//! Changes of the cluster's own state, as callers see them.

use serde::{Deserialize, Serialize};
use tollgate_alerts::{Applied as Ledgered, MAX_SILENCES, MAX_SILENCES_BYTES};
use tollgate_auth::MAX_TOKENS;
use tollgate_llm::{MAX_PROVIDERS, MAX_ROUTES};

use crate::state::{Applied, MAX_LIMITS, MAX_NODES};

/// Why a limit or a node was not changed, or is not known to be.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ChangeError {
    /// There is no limit of this name.
    #[error("there is no limit of this name")]
    UnknownLimit,
    /// The cluster has as many limits as it may.
    #[error("the cluster has {MAX_LIMITS} limits already")]
    TooManyLimits,
    /// There are as many inline limits as `inline_limits` allows.
    #[error("requests carry as many different limits as `inline_limits` allows")]
    TooManyInlineLimits,
    /// There is no node of this number.
    #[error("there is no node of this number")]
    UnknownNode,
    /// The cluster has as many nodes as it may.
    #[error("the cluster has {MAX_NODES} nodes already")]
    TooManyNodes,
    /// A node of this number has other data.
    #[error("a node of this number has other data")]
    OtherData,
    /// Another node has this address.
    #[error("another node has this address")]
    AddressTaken,
    /// The node has said itself that it is elsewhere.
    #[error("the node is in the cluster already, at another address, which it says itself when it is started")]
    ElsewhereAlready,
    /// No other node serves.
    #[error("no other node serves: the last one cannot leave")]
    LastNode,
    /// There is no silence of this number that still lasts.
    #[error("there is no silence of this number, or it is over")]
    UnknownSilence,
    /// The cluster has as many silences as it may.
    #[error(
        "no room for this silence: the cluster keeps at most {MAX_SILENCES}, with {MAX_SILENCES_BYTES} bytes of text in all"
    )]
    TooManySilences,
    /// Another change came first, and this one does not follow from it.
    #[error("another change came first")]
    Superseded,
    /// The join token has expired, or let another node in.
    #[error("the join token has expired, or another node has used it")]
    TokenSpent,
    /// The token of its author is revoked.
    #[error("the token by which this was asked for is revoked")]
    TokenRevoked,
    /// There is no token of this id.
    #[error("there is no token of this id")]
    UnknownToken,
    /// The cluster has as many tokens as it may.
    #[error("the cluster has {MAX_TOKENS} tokens already")]
    TooManyTokens,
    /// There is no provider of this id.
    #[error("there is no provider of this id")]
    UnknownProvider,
    /// There is no route of this name.
    #[error("there is no route of this name")]
    UnknownRoute,
    /// The cluster has as many providers or routes as it may.
    #[error("the cluster has {MAX_PROVIDERS} providers or {MAX_ROUTES} routes already")]
    TooManyProviders,
    /// It was not committed in time, or does not hold everywhere yet; it may still.
    #[error("the change could not be made: {0}")]
    Unavailable(ChangeFailure),
}

/// Why nobody has made a change, or it is not known to be made.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum ChangeFailure {
    /// To be asked of the leader of group 0.
    #[error("this node does not lead group 0")]
    NotLeader,
    /// No node leads group 0.
    #[error("group 0, which holds the limits, has no leader")]
    NoLeader,
    /// The leader of group 0 has not answered in time, or with something else.
    #[error("the leader of group 0 has not answered")]
    NoAnswer,
    /// The node that leads group 0 is starting or stopping.
    #[error("the node is starting or stopping")]
    NotRunning,
    /// As many changes wait as may.
    #[error("too many changes of the limits wait already")]
    TooManyWaiting,
    /// It is committed, and some node may still count by what was before.
    #[error("it does not hold on every node yet")]
    NotEverywhere,
    /// The group has stopped on the node that leads it, whose disk has failed.
    #[error("group 0 has stopped on the node that leads it")]
    GroupStopped,
    /// A member may not be able to decode the change. This is never sent to another node.
    #[error("the first `max_loss` can be set only while every node is up and runs a version that knows it")]
    OlderPeer,
}

/// The applied change, unless it had no effect.
pub fn checked(applied: Applied) -> Result<Applied, ChangeError> {
    match applied {
        Applied::Done | Applied::Created | Applied::Alerts(Ledgered::Done | Ledgered::Silenced(_)) => Ok(applied),
        // To a caller a silence that ended just now and one that never was are the same.
        Applied::Alerts(Ledgered::Unknown | Ledgered::Stale) => Err(ChangeError::UnknownSilence),
        Applied::Alerts(Ledgered::TooMany) => Err(ChangeError::TooManySilences),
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
    }
}
