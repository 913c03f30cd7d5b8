//! Wire types for programs that call LLM providers themselves and cache the responses in their own process.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::sizes::validate_label_value;
use crate::{FieldError, NodeMode, validate_endpoint, validate_prefix};

/// Maximum number of tags of a call.
const MAX_TAGS: usize = 64;

/// Maximum number of rows in a report.
const MAX_ROWS: usize = 500;

/// The body of `POST /v1/llm/programs/check`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct LlmCheckRequest {
    /// Prefix of the program's calls.
    pub prefix: String,
    /// Context of the call.
    #[serde(default)]
    pub context: String,
    /// Tags of the call, up to 64.
    #[serde(default)]
    pub tags: Vec<String>,
}

impl LlmCheckRequest {
    /// Validates the prefix and the number of tags.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        if self.tags.len() > MAX_TAGS {
            return Err(FieldError::new("tags", format!("must have at most {MAX_TAGS} entries")));
        }
        validate_prefix(&self.prefix)
    }
}

/// The response to `POST /v1/llm/programs/check`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LlmCheckAnswer {
    /// A cached response is valid only if its call started in this epoch. Omitted if the node has no quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub epoch: Option<String>,
    /// Mode of the cluster.
    pub mode: NodeMode,
}

/// The body of `POST /v1/llm/programs`: the statistics of one process.
// Nodes exchange this type in a positional encoding, so its fields and those of its rows are fixed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct LlmProgramReport {
    /// Prefix of the program's calls.
    pub prefix: String,
    /// Unique ID of the process, up to 256 bytes.
    pub program: String,
    /// Number of the report. It replaces the program's reports with lower numbers.
    pub sequence: u64,
    /// Number of cached responses.
    pub cache_entries: u64,
    /// Size of the cached responses.
    pub cache_bytes: u64,
    /// Call counts by period and function, up to 500 rows.
    pub rows: Vec<LlmCallCounts>,
}

impl LlmProgramReport {
    /// Validates the names and the number of rows.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        validate_prefix(&self.prefix)?;
        validate_label_value(&self.program).map_err(|problem| FieldError::new("program", problem))?;
        if self.rows.len() > MAX_ROWS {
            return Err(FieldError::new("rows", format!("must have at most {MAX_ROWS} entries")));
        }
        self.rows.iter().try_for_each(|row| validate_endpoint(&row.endpoint)).map_err(|error| error.within("rows"))
    }
}

/// The calls of one function in one period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct LlmCallCounts {
    /// Name of the function.
    pub endpoint: String,
    /// End of the period's last call, in Unix milliseconds.
    pub at_ms: u64,
    /// Total number of calls.
    pub calls: u64,
    /// Calls that ended with an error.
    pub errors: u64,
    /// Calls served from the cache.
    pub cached: u64,
    /// Calls served by an identical call.
    pub shared: u64,
    /// Calls that were retried.
    pub retried: u64,
    /// Calls that succeeded after a retry.
    pub rescued: u64,
    /// Total duration of the calls that were neither cached nor shared.
    pub duration_ms: u64,
}

/// The response to `POST /v1/llm/programs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LlmReportAnswer {
    /// Changes when an epoch may have changed, so that an idle program can free its invalidated responses.
    pub version: u64,
}

/// The latest report of a program.
// Nodes exchange this type in a positional encoding, so its fields are fixed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LlmProgram {
    /// The labels that the program's token is bound to.
    pub labels: BTreeMap<String, String>,
    /// Time since the report arrived.
    pub age_ms: u64,
    /// The report.
    pub report: LlmProgramReport,
}

/// The response to `GET /v1/llm/programs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LlmProgramList {
    /// The programs that reported in the last 24 hours.
    pub programs: Vec<LlmProgram>,
    /// The nodes that did not respond. Reports that only they hold are missing.
    pub missing_nodes: Vec<u64>,
}
