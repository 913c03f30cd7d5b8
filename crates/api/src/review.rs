//! Reviews of limits against recent requests.

use serde::{Deserialize, Serialize};

use crate::{LimitDocument, RecordingCoverage};

/// The body of `POST /v1/limit_review`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "a review request: an object with `limits`")]
pub struct ReviewRequest {
    /// The limits to review together. Each takes the place of the limit with the same name, if there is one.
    pub limits: Vec<LimitDocument>,
}

/// The response to `POST /v1/limit_review`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ReviewAnswer {
    /// The recorded traffic that the limits were compared with.
    pub coverage: RecordingCoverage,
    /// Number of requests in that traffic.
    pub requests: u64,
    /// The review of each limit, in the order of the request.
    pub limits: Vec<LimitReview>,
}

/// How one limit relates to recent requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LimitReview {
    /// Name of the limit.
    pub name: String,
    /// Number of requests that the limit applies to.
    pub matched: u64,
    /// The result in words, such as `matches 12 of the 340 requests of the last 15m`.
    pub summary: String,
    /// Why similar requests do not match. Omitted if the limit matches a request, or if no request is similar.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub near_miss: Option<ReviewFinding>,
    /// Other signs that the limit does not do what its author meant.
    pub warnings: Vec<ReviewFinding>,
}

/// A likely error in a valid limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ReviewFinding {
    /// The field of the limit, such as `match.endpoint` or `by`.
    pub field: String,
    /// What is wrong. It can quote the labels of requests, in which secrets are hidden.
    pub problem: String,
}
