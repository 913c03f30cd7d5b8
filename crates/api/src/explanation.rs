//! The response of `POST /v1/explain`: why each limit does or does not match a request.

use serde::{Deserialize, Serialize};

/// Why each limit does or does not match a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Explanation {
    /// The limits that match, then the others, each sorted by name. Limits that the caller's API token can never match
    /// are omitted.
    pub limits: Vec<ExplainedLimit>,
    /// Likely mistakes in the request, such as a misspelled label. The wording may change between releases.
    pub warnings: Vec<String>,
}

/// Why one limit does or does not match a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ExplainedLimit {
    /// The limit's name.
    pub name: String,
    /// Whether the request counts against the limit.
    pub matched: bool,
    /// For a match, the conditions that hold and the labels that select the bucket. Otherwise, every condition that
    /// fails. The wording may change between releases.
    pub reasons: Vec<String>,
}
