//! The errors of an LLM call, and how clients should react to them.

use std::time::Duration;

use tollgate_api_service::NotDecided;
use tollgate_limiter::Limit;
use tollgate_llm::{CallBodyError, CallFailure, ResolveError, Untranslatable};
use tollgate_node::{AcquireError, Verdict};

/// Clients are asked not to retry if the wait is longer. Some SDKs would otherwise sleep for days.
pub(crate) const LONGEST_CLIENT_WAIT: Duration = Duration::from_secs(60);

/// An agent can sleep this long for a quota of requests.
const LONGEST_QUOTA_WAIT: Duration = Duration::from_secs(300);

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
    #[error("the providers of `{0}` support only the OpenAI API; use /openai/v1, or a route with `translate: true`")]
    Form(String),
    /// No provider of this name or route has a batch API that Tollgate can use.
    #[error("`{0}` has no provider of the kind `openai` or `anthropic`, which a queue with `batch_api` needs")]
    NoBatchApi(String),
    /// The request cannot be expressed in the provider's API format.
    #[error("cannot translate the request for the provider `{0}`: {1}")]
    Untranslatable(String, Box<Untranslatable>),
    /// A money limit applies, but the call has no known price.
    #[error(
        "the limit `{limit}` counts money, but the model `{model}` has no price for this call; set dollars per million \
         tokens with `tollgate prices set {provider} {model} --input PRICE --output PRICE`, or 0 for a free model"
    )]
    Unpriced {
        /// The money limit.
        limit: String,
        /// The provider's ID.
        provider: String,
        /// The provider's name for the model.
        model: String,
    },
    /// Tollgate rejected the call for another reason.
    #[error("{message}")]
    Rejected {
        /// The HTTP status.
        status: u16,
        /// The request field that caused the error, if any.
        field: Option<String>,
        /// The reason.
        message: String,
    },
    /// A limit denied the call.
    #[error("denied by a limit")]
    Denied(Box<Verdict>),
    /// The worst case of the call does not fit in a budget. Holds advice for the client.
    #[error("denied by a budget: {1}")]
    OverBudget(Box<Verdict>, String),
    /// A batch message must wait until earlier ones have refunded their worst cases to this budget.
    #[error("running calls hold half of what is unspent in the budget `{0}`, and the rest is kept for live calls")]
    NoBatchRoom(String),
    /// A batch message must wait this long, because it would leave too little of this provider's limit.
    #[error("waiting for the limit `{0}`, of which up to a quarter is kept for live calls")]
    KeptForLiveCalls(String, Duration),
    /// A provider failed with this error, and another could not take over for this reason.
    #[error("{0}; no failover: {1}")]
    NoFailover(Box<CallError>, String),
    /// The call's worst case could not be reserved from its [`CostLimit`](crate::CostLimit).
    #[error("the call's worst case does not fit in the rest of the maximum cost")]
    OverMaxCost,
    /// A [`CostLimit`](crate::CostLimit) applies, but this provider has no price for this model.
    #[error(
        "a maximum cost needs a price for the model `{1}`; set dollars per million tokens with \
         `tollgate prices set {0} {1} --input PRICE --output PRICE`"
    )]
    UnpricedMaxCost(String, String),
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
    #[error("the provider `{0}` rejected the stored API key: {1}")]
    KeyRefused(String, String),
    /// The provider was unreachable or closed the connection.
    #[error("the provider `{0}` is unreachable or closed the connection: {1}")]
    Unreachable(String, String),
    /// The cluster's mode rejects calls of this priority.
    #[error("the cluster's current mode rejects calls of this priority; see `tollgate mode`")]
    Mode,
    /// The node is shutting down.
    #[error("the node is shutting down; retry on another node")]
    Stopping,
    /// The provider's `Retry-After` delay has not elapsed, or it has reported too little left for the model.
    #[error("the provider `{0}` is rate limiting requests; retry in {seconds} s", seconds = .1.as_secs() + 1)]
    Paused(String, Duration),
    /// The provider's circuit breaker is open.
    #[error("the circuit breaker of provider `{0}` is open; retry in {seconds} s", seconds = .1.as_secs() + 1)]
    Open(String, Duration),

    /// The provider timed out.
    #[error("the provider `{0}` timed out")]
    Timeout(String),
    /// The provider processed the call, but its response cannot be forwarded.
    #[error("the provider `{0}` returned a response that {1}")]
    Garbled(String, String),
    /// The provider returned a redirect. Following it could leak the key.
    #[error("the provider `{0}` returned a redirect, which is not followed; set its `base_url` to the target")]
    Redirected(String),
}

impl CallError {
    /// The HTTP status for the client.
    pub fn status(&self) -> u16 {
        match self {
            Self::Rejected { status, .. } => *status,
            Self::NoFailover(error, _) => error.status(),
            Self::Body(_) | Self::Form(_) | Self::Untranslatable(..) | Self::Unpriced { .. } => 400,
            Self::NotDecided(NotDecided::Invalid(_)) | Self::UnpricedMaxCost(..) | Self::NoBatchApi(_) => 400,
            Self::Model(_) => 404,
            Self::NotDecided(NotDecided::Refused(AcquireError::NeverFits { .. } | AcquireError::TooManyMatches(_))) => {
                422
            }
            Self::Denied(_) | Self::OverBudget(..) | Self::OverMaxCost | Self::NoBatchRoom(_) | Self::Paused(..) => 429,
            Self::KeptForLiveCalls(..) => 429,
            Self::KeyRefused(..) | Self::Unreachable(..) | Self::Garbled(..) | Self::Redirected(_) => 502,
            Self::NotDecided(_) | Self::Open(..) | Self::Mode | Self::Stopping | Self::NeedsReconfiguration(_) => 503,
            Self::Timeout(_) => 504,
        }
    }

    /// The request field that caused the error, if any.
    pub fn field(&self) -> Option<&str> {
        match self {
            Self::Rejected { field, .. } => field.as_deref(),
            Self::Body(error) => error.field(),
            Self::Untranslatable(_, error) => Some(&error.field),
            Self::Model(_) | Self::Unpriced { .. } => Some("model"),
            _ => None,
        }
    }

    /// The verdict, if a limit denied the call.
    pub fn verdict(&self) -> Option<&Verdict> {
        match self {
            Self::Denied(verdict) | Self::OverBudget(verdict, _) => Some(verdict),
            _ => None,
        }
    }

    /// How the client can make a denied call fit.
    pub fn advice(&self) -> Option<&str> {
        if let Self::OverBudget(_, advice) = self { Some(advice) } else { None }
    }

    /// Time until a limit or a skipped provider admits the call, or `None` for other errors.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Paused(_, left) | Self::Open(_, left) | Self::KeptForLiveCalls(_, left) => Some(*left),
            Self::NoFailover(error, _) => error.retry_after(),
            _ => self.verdict().map(Verdict::wait),
        }
    }

    /// Returns `false` if an SDK's automatic retry would wait too long, or repeat a failure that is not transient.
    pub fn should_retry(&self) -> bool {
        match self {
            Self::KeyRefused(..) | Self::Garbled(..) | Self::Redirected(_) => false,
            Self::NoFailover(error, _) => error.should_retry(),
            _ => self.retry_after().is_none_or(|wait| wait <= LONGEST_CLIENT_WAIT),
        }
    }

    /// Returns whether a denial lasts so long that an agent should stop, instead of sleeping as for a rate limit.
    pub fn is_spent_quota(&self) -> bool {
        // After a large call, the debt of a limit per minute can take long too.
        let is_long_term = |limit: &Limit| limit.is_ban || limit.is_long_term();
        match self {
            Self::OverBudget(verdict, _) => verdict.wait() > LONGEST_CLIENT_WAIT,
            Self::Denied(verdict) => {
                verdict.wait() > LONGEST_QUOTA_WAIT && verdict.denying().any(|denied| is_long_term(&denied.limit))
            }
            _ => false,
        }
    }

    /// Returns whether the call was rejected before it was sent to a provider.
    pub(crate) fn is_before_call(&self) -> bool {
        !matches!(self.status(), 502 | 504)
    }

    /// Returns the error class for call records.
    pub(crate) fn class(&self) -> CallFailure {
        match (self, self.status()) {
            (Self::Mode | Self::NotDecided(NotDecided::Refused(_) | NotDecided::TooManyLimits), _) => {
                CallFailure::Limited
            }
            (Self::Timeout(_), _) => CallFailure::Timeout,
            (Self::NoFailover(error, _), _) => error.class(),
            (_, status) => class_of(status),
        }
    }
}

/// Maps an HTTP error status to an error class.
pub(crate) fn class_of(status: u16) -> CallFailure {
    match status {
        429 => CallFailure::Limited,
        400..=499 => CallFailure::Invalid,
        _ => CallFailure::Provider,
    }
}
