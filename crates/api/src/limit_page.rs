//! The response to a search for limits.

use serde::{Deserialize, Serialize};

use crate::LimitDocument;

/// The response to `GET /v1/limit_search`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a page of limits")]
pub struct LimitPage {
    /// The requested range of the results.
    pub limits: Vec<LimitDocument>,
    /// Number of results on all pages.
    pub total: u64,
}
