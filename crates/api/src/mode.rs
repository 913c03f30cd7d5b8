//! Wire types for the cluster's operating mode and for freezing adaptive batch sizes.

use serde::{Deserialize, Serialize};

use crate::{FieldError, NodeMode, integer};

/// Maximum duration of a mode override, in milliseconds (one week).
const MAX_CHOICE_MS: u64 = 604_800_000;

/// Default duration of a mode override, in milliseconds (one hour).
const DEFAULT_CHOICE_MS: u64 = 3_600_000;

/// The body of `PUT /v1/mode`, which temporarily overrides automatic mode selection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct ModeRequest {
    /// The mode to set.
    pub mode: NodeMode,
    /// Duration of the override in milliseconds, up to 604,800,000 (one week). Automatic selection then resumes
    /// immediately. A value of 0 ends the current override.
    #[serde(default = "default_choice_ms", deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 3_600_000, maximum = 604_800_000))]
    pub ttl_ms: u64,
    /// Author to record in the history, up to 64 bytes.
    #[serde(default)]
    pub by: String,
}

impl ModeRequest {
    /// Validates the duration and the author.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        if self.ttl_ms > MAX_CHOICE_MS {
            return Err(FieldError::new("ttl_ms", "must be at most 604800000 (a week)"));
        }
        check_author(&self.by)
    }
}

/// The body of `PUT /v1/sizing`, which freezes or resumes adaptive batch sizing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct SizingRequest {
    /// If `true`, each endpoint keeps its current batch size. An endpoint that moves to another node returns to the
    /// initial size.
    pub frozen: bool,
    /// Author to record in the history, up to 64 bytes.
    #[serde(default)]
    pub by: String,
}

impl SizingRequest {
    /// Validates the author.
    ///
    /// # Errors
    /// Fails if `by` is too long or contains control characters.
    pub fn validate(&self) -> Result<(), FieldError> {
        check_author(&self.by)
    }
}

fn check_author(by: &str) -> Result<(), FieldError> {
    if by.len() > 64 || by.chars().any(char::is_control) {
        return Err(FieldError::new("by", "must be at most 64 bytes without control characters"));
    }
    Ok(())
}

/// The response to `GET /v1/mode`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the mode of a cluster")]
pub struct ModeAnswer {
    /// The current mode.
    pub mode: NodeMode,
    /// Time when the mode started, in Unix milliseconds. Omitted if the mode has never changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub since_ms: Option<i64>,
    /// Time when the manual override ends, in Unix milliseconds. Omitted if there is no override.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub chosen_until_ms: Option<i64>,
    /// Whether batch sizes are frozen.
    pub sizes_frozen: bool,
    /// Recent mode, circuit breaker and sizing changes, newest first.
    pub history: Vec<GuardEvent>,
}

/// The component whose state changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum GuardSubject {
    /// The mode: `normal`, `reduced` or `emergency`.
    Mode,
    /// A circuit breaker: `closed`, `open` or `half_open`.
    Breaker,
    /// Batch sizing: `adaptive` or `frozen`.
    Sizing,
}

/// A mode, circuit breaker or batch sizing change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a change of the mode, of a circuit breaker, or of sizing")]
pub struct GuardEvent {
    /// Time of the change, in Unix milliseconds.
    pub at_ms: i64,
    /// The component whose state changed.
    pub subject: GuardSubject,
    /// Prefix and endpoint of the circuit breaker, such as `app:pay`. Omitted for other subjects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub breaker: Option<String>,
    /// State before the change.
    pub from: String,
    /// State after the change.
    pub to: String,
    /// Number of upstream calls that the change was based on.
    pub calls: u64,
    /// Number of failures among `calls`.
    pub failed_calls: u64,
    /// Author of a manual change. Omitted for an automatic change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub by: Option<String>,
}

fn default_choice_ms() -> u64 {
    DEFAULT_CHOICE_MS
}

/// Returns the JSON name of a state, such as `half_open`, or an empty string if it does not serialize as a string.
pub fn json_name(state: impl Serialize) -> String {
    serde_json::to_value(state).ok().and_then(|name| name.as_str().map(str::to_owned)).unwrap_or_default()
}
