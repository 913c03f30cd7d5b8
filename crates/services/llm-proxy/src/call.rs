//! Calls of clients.

use std::time::Duration;

use tollgate_api::Labels;
use tollgate_gateway::NotDecided;
use tollgate_limiter::TenantId;
use tollgate_llm::{CacheControl, CallBodyError, CallFailure, Operation, ResolveError};
use tollgate_node::Verdict;

/// A call of a client.
#[derive(Debug)]
pub struct Call<'a> {
    /// Its kind.
    pub operation: Operation,
    /// Its body.
    pub body: &'a [u8],
    /// Ids of the providers that may be asked, in their order, and the name by which limits know them as a route. `None`: the model finds its own.
    pub among: Option<(&'a str, &'a [String])>,
    /// Headers that mean something to the provider.
    pub headers: Vec<(&'static str, String)>,
    /// Namespace by which limits know it.
    pub prefix: String,
    /// Labels by which limits know it.
    pub labels: Labels<'static>,
    /// The caller as records show it.
    pub tenant: String,
    /// Distinguishes callers of one `tenant` that must not share responses, such as two tokens with the same name.
    pub owner: String,
    /// Context of the call, such as the function that makes it; may be empty.
    pub context: String,
    /// Tags by which its answers can be invalidated.
    pub tags: Vec<String>,
    /// Wishes for an answer that others may have got before.
    pub cache: CacheControl,
    /// It comes from a client that may use some prefixes or labels only: it changes no mode, which holds for all.
    pub is_bound: bool,
    /// 1, the highest, to 5; `None` for a call that is made in every mode of the cluster.
    pub priority: Option<u8>,
    /// Longest time for all of it; `None` for that of its route.
    pub patience: Option<Duration>,
    /// Attempts to be made.
    pub attempts: Attempts,
}

impl Call<'_> {
    /// The key of everything that is cached, deduplicated or budgeted for the caller.
    pub(crate) fn entitled(&self) -> String {
        [&self.tenant, "\n", &self.owner].concat()
    }

    /// The tenant whose share of buckets and reservations the call uses.
    pub(crate) fn tenant_id(&self) -> Option<TenantId> {
        self.is_bound.then(|| TenantId::of((&self.tenant, &self.owner)))
    }

    /// True if its caller tries again itself.
    pub(crate) fn is_single(&self) -> bool {
        matches!(self.attempts, Attempts::Single { .. })
    }
}

/// Attempts of a call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Attempts {
    /// As many as the route allows, with its waits for limits and its pauses.
    OfRoute,
    /// One at most at each provider, without a pause, for a caller that tries again itself.
    Single {
        /// Longest wait for a limit, where no other provider is left.
        limit_wait: Duration,
    },
}

/// Why a call has no answer of a provider. Names providers by their ids, and never a key or an address.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The body is no call.
    #[error(transparent)]
    Body(#[from] CallBodyError),
    /// The model leads to no provider.
    #[error(transparent)]
    Model(#[from] ResolveError),
    /// No provider of the route speaks the client's form.
    #[error("the providers of `{0}` speak OpenAI's form alone: call it by /openai/v1")]
    Form(String),
    /// A limit denies it.
    #[error("denied by a limit")]
    Denied(Box<Verdict>),
    /// The limits were not asked.
    #[error(transparent)]
    NotDecided(#[from] NotDecided),
    /// No node can read the provider's key.
    #[error(
        "the provider `{0}` needs reconfiguration: its key cannot be read with this node's master key (`secrets.master_key_file`)"
    )]
    NeedsReconfiguration(String),
    /// The provider refuses the key that is stored for it.
    #[error("the provider `{0}` refuses the key that is stored for it")]
    KeyRefused(String),
    /// The provider was not reached, or closed the connection.
    #[error("the provider `{0}` was not reached, or closed the connection")]
    Unreachable(String),
    /// The mode of the cluster admits no call of its priority.
    #[error("providers fail, and calls of this priority are not made: `tollgate mode` shows for how long")]
    Mode,
    /// The node stops.
    #[error("the node stops: ask again, at another one")]
    Stopping,
    /// The provider has asked to be left alone.
    #[error("the provider `{0}` has no units left at present: ask again in {seconds} s", seconds = .1.as_secs() + 1)]
    Paused(String, Duration),
    /// The provider fails so often that it is not called.
    #[error("the provider `{0}` fails, and is not called for {seconds} s", seconds = .1.as_secs() + 1)]
    Open(String, Duration),
    /// The provider has answered with an error in the place of a stream.
    #[error("the provider `{0}` has answered with an error")]
    Failing(String),
    /// The provider has not answered in time.
    #[error("the provider `{0}` has not answered in time")]
    Timeout(String),
    /// The provider has answered with something else than JSON.
    #[error("the provider `{0}` has answered with something else than JSON: is its `base_url` right?")]
    Garbled(String),
    /// The provider leads elsewhere, where its key must not go.
    #[error("the provider `{0}` redirects, which is not followed: give the `base_url` that it leads to")]
    Redirected(String),
}

impl CallError {
    /// True if no provider was asked.
    pub(crate) fn is_before_call(&self) -> bool {
        matches!(self, Self::Denied(_) | Self::NotDecided(_) | Self::Paused(..) | Self::Open(..) | Self::Mode)
    }

    /// Time before a provider that was not asked can be; `None` for other errors.
    pub(crate) fn left(&self) -> Option<Duration> {
        match self {
            Self::Denied(verdict) => Some(verdict.wait()),
            Self::Paused(_, left) | Self::Open(_, left) => Some(*left),
            _ => None,
        }
    }

    /// Its class in records.
    pub(crate) fn class(&self) -> CallFailure {
        match self {
            Self::Body(_) | Self::Model(_) | Self::Form(_) | Self::NotDecided(NotDecided::Invalid(_)) => {
                CallFailure::Invalid
            }
            Self::Denied(_)
            | Self::Mode
            | Self::Paused(..)
            | Self::NotDecided(NotDecided::Refused(_) | NotDecided::TooManyLimits) => CallFailure::Limited,
            Self::Timeout(_) => CallFailure::Timeout,
            Self::Stopping
            | Self::NeedsReconfiguration(_)
            | Self::KeyRefused(_)
            | Self::Unreachable(_)
            | Self::Failing(_)
            | Self::Open(..)
            | Self::Garbled(_)
            | Self::Redirected(_) => CallFailure::Provider,
        }
    }
}
