//! `POST /v1/outcomes`: the outcomes of admitted requests, for an endpoint's circuit breaker.

use serde::{Deserialize, Serialize};

use crate::{DEFAULT_PREFIX, FieldError, validate_endpoint, validate_prefix};

/// Maximum number of outcomes in one report.
pub const MAX_OUTCOMES: usize = 1_000;

/// The body of `POST /v1/outcomes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct OutcomesRequest {
    /// Namespace of the requests.
    #[serde(default = "default_prefix")]
    #[cfg_attr(feature = "openapi", schema(default = "app"))]
    pub prefix: String,
    /// Endpoint of the requests.
    pub endpoint: String,
    /// Whether each request failed, in the order in which they ended. 1 to 1,000 entries.
    #[cfg_attr(feature = "openapi", schema(min_items = 1, max_items = 1_000))]
    pub failed: Vec<bool>,
}

impl OutcomesRequest {
    /// Validates the names and the number of outcomes.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        validate_prefix(&self.prefix)?;
        validate_endpoint(&self.endpoint)?;
        if !(1..=MAX_OUTCOMES).contains(&self.failed.len()) {
            return Err(FieldError::new("failed", format!("must have 1 to {MAX_OUTCOMES} entries")));
        }
        Ok(())
    }
}

/// The response to `POST /v1/outcomes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "an outcomes response")]
pub struct OutcomesAnswer {
    /// Number of outcomes that were recorded.
    pub recorded: u64,
}

fn default_prefix() -> String {
    DEFAULT_PREFIX.to_owned()
}
