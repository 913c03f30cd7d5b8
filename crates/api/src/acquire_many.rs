//! Several acquire requests in one call, each decided independently.

use serde::{Deserialize, Serialize};

use crate::{AcquireAnswer, AcquireRequest, FieldError, Problem, QuotaExceeded, object};

/// Maximum number of requests in one `acquire_many` call.
pub const MAX_REQUESTS: usize = 1000;

/// The body of `POST /v1/acquire_many`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct AcquireManyRequest<'a> {
    /// Up to 1,000 requests. The results have the same order.
    #[serde(borrow, deserialize_with = "object::list")]
    #[cfg_attr(feature = "openapi", schema(max_items = 1000))]
    pub requests: Vec<AcquireRequest<'a>>,
}

impl AcquireManyRequest<'_> {
    /// Validates the number of requests. Each request is validated later by [`AcquireRequest::validate`], so that an
    /// invalid one does not fail the others.
    ///
    /// # Errors
    /// Fails if `requests` has too many entries.
    pub fn validate(&self) -> Result<(), FieldError> {
        let count = self.requests.len();
        if count <= MAX_REQUESTS {
            return Ok(());
        }
        Err(FieldError::new("requests", format!("has {count} requests, at most {MAX_REQUESTS} are allowed")))
    }
}

/// The response to `POST /v1/acquire_many`. The status is 200 even if requests are denied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "an acquire_many response")]
pub struct AcquireManyAnswer {
    /// One result per request, in request order.
    pub results: Vec<AcquireResult>,
}

/// The result of one request. Its `status` is the HTTP status that `POST /v1/acquire` would have returned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(untagged, expecting = "an acquire response or a problem document")]
pub enum AcquireResult {
    /// The request is denied (status 429).
    Denied(QuotaExceeded),
    /// The request is allowed (status 200).
    Allowed(AnswerWithStatus),
    /// The request could not be decided and was not charged.
    Failed(Problem),
}

/// The decision for an allowed request, with its HTTP status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AnswerWithStatus {
    /// Always 200.
    pub status: u16,
    /// The decision. Its fields are at the same level as `status`.
    #[serde(flatten)]
    pub answer: AcquireAnswer,
}

impl From<AcquireAnswer> for AcquireResult {
    fn from(answer: AcquireAnswer) -> Self {
        if answer.allowed {
            Self::Allowed(AnswerWithStatus { status: 200, answer })
        } else {
            Self::Denied(QuotaExceeded::from(answer))
        }
    }
}

impl From<Problem> for AcquireResult {
    fn from(problem: Problem) -> Self {
        Self::Failed(problem)
    }
}
