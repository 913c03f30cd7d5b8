//! A client's LLM call and the errors that it can return.

use std::time::Duration;

use tollgate_api::Labels;
use tollgate_gateway::NotDecided;
use tollgate_limiter::TenantId;
use tollgate_llm::{CacheControl, CallBodyError, CallFailure, Operation, ResolveError};
use tollgate_node::Verdict;

/// A client's LLM call.
#[derive(Debug)]
pub struct Call<'a> {
    /// The API operation.
    pub operation: Operation,
    /// The request body.
    pub body: &'a [u8],
    /// A route name for limits to match, and the provider IDs to try in order. If `None`, the model selects the route.
    pub among: Option<(&'a str, &'a [String])>,
    /// Headers to forward to the provider.
    pub headers: Vec<(&'static str, String)>,
    /// The prefix that limits match on.
    pub prefix: String,
    /// The labels that limits match on.
    pub labels: Labels<'static>,
    /// The caller's name in call records.
    pub tenant: String,
    /// Distinguishes callers of one `tenant` that must not share responses, such as two tokens with the same name.
    pub owner: String,
    /// The call's context, such as the calling function. May be empty.
    pub context: String,
    /// Tags for invalidating the cached response.
    pub tags: Vec<String>,
    /// The cache directives.
    pub cache: CacheControl,
    /// Whether the client is bound to certain prefixes or labels. Such calls do not affect the cluster's mode.
    pub is_bound: bool,
    /// The priority, from 1 (highest) to 5. With `None`, every cluster mode admits the call.
    pub priority: Option<u8>,
    /// Overall timeout, or `None` for the route's.
    pub patience: Option<Duration>,
    /// The retry behavior.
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

    /// Returns whether the caller handles retries itself.
    pub(crate) fn is_single(&self) -> bool {
        matches!(self.attempts, Attempts::Single { .. })
    }
}

/// The retry behavior of a call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Attempts {
    /// Use the route's attempts, backoff and limit waits.
    OfRoute,
    /// Try each provider at most once, without backoff. For callers that retry on their own.
    Single {
        /// Maximum wait for a limit when no fallback provider remains.
        limit_wait: Duration,
    },
}

/// Why a call has no provider response. Messages contain provider IDs, but never keys or URLs.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The request body is invalid.
    #[error(transparent)]
    Body(#[from] CallBodyError),
    /// The model could not be resolved to a provider.
    #[error(transparent)]
    Model(#[from] ResolveError),
    /// No provider of the route supports the client's API format.
    #[error("the providers of `{0}` support only the OpenAI API; use /openai/v1")]
    Form(String),
    /// A limit denied the call.
    #[error("denied by a limit")]
    Denied(Box<Verdict>),
    /// The limits could not be checked.
    #[error(transparent)]
    NotDecided(#[from] NotDecided),
    /// This node cannot decrypt the provider's key.
    #[error(
        "the provider `{0}` needs reconfiguration: this node's master key (`secrets.master_key_file`) \
         cannot decrypt its API key"
    )]
    NeedsReconfiguration(String),
    /// The provider rejected the stored key.
    #[error("the provider `{0}` rejected the stored API key")]
    KeyRefused(String),
    /// The provider was unreachable or closed the connection.
    #[error("the provider `{0}` is unreachable or closed the connection")]
    Unreachable(String),
    /// The cluster's mode rejects calls of this priority.
    #[error("the cluster's current mode rejects calls of this priority; see `tollgate mode`")]
    Mode,
    /// The node is shutting down.
    #[error("the node is shutting down; retry on another node")]
    Stopping,
    /// The provider's `Retry-After` delay has not elapsed.
    #[error("the provider `{0}` is rate limiting requests; retry in {seconds} s", seconds = .1.as_secs() + 1)]
    Paused(String, Duration),
    /// The provider's circuit breaker is open.
    #[error("the circuit breaker of provider `{0}` is open; retry in {seconds} s", seconds = .1.as_secs() + 1)]
    Open(String, Duration),
    /// The provider returned an error in a 2xx response, or a transient error that is not JSON.
    #[error("the provider `{0}` returned an error")]
    Failing(String),
    /// The provider timed out.
    #[error("the provider `{0}` timed out")]
    Timeout(String),
    /// The provider's response is not JSON.
    #[error("the provider `{0}` returned a response that is not JSON; check its `base_url`")]
    Garbled(String),
    /// The provider returned a redirect. Following it could leak the key.
    #[error("the provider `{0}` returned a redirect, which is not followed; set its `base_url` to the target")]
    Redirected(String),
}

impl CallError {
    /// Returns whether the call was rejected before it was sent to a provider.
    pub(crate) fn is_before_call(&self) -> bool {
        matches!(self, Self::Denied(_) | Self::NotDecided(_) | Self::Paused(..) | Self::Open(..) | Self::Mode)
    }

    /// Time until a skipped provider becomes available, or `None` for other errors.
    pub(crate) fn left(&self) -> Option<Duration> {
        match self {
            Self::Denied(verdict) => Some(verdict.wait()),
            Self::Paused(_, left) | Self::Open(_, left) => Some(*left),
            _ => None,
        }
    }

    /// Returns the error class for call records.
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
