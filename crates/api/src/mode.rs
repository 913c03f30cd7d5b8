//! The mode of a cluster, and whether its sizes of calls adapt.

use serde::{Deserialize, Serialize};

use crate::{FieldError, NodeMode, integer};

/// Longest time for which a mode can be chosen, in milliseconds: a week.
const MAX_CHOICE_MS: u64 = 604_800_000;

/// Time for which a mode is chosen that names none, in milliseconds: an hour.
const DEFAULT_CHOICE_MS: u64 = 3_600_000;

/// Chooses a mode, which the rules then leave alone; the body of `PUT /v1/mode`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct ModeRequest {
    /// The mode.
    pub mode: NodeMode,
    /// For how long, in milliseconds, at most a week; then the rules decide at once. 0 ends a choice.
    #[serde(default = "default_choice_ms", deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 3_600_000, maximum = 604_800_000))]
    pub ttl_ms: u64,
    /// Author of the choice, for the history.
    #[serde(default)]
    pub by: String,
}

impl ModeRequest {
    /// Checks the time and the author.
    ///
    /// # Errors
    /// The first field that is not allowed.
    pub fn validate(&self) -> Result<(), FieldError> {
        if self.ttl_ms > MAX_CHOICE_MS {
            return Err(FieldError::new("ttl_ms", "must be at most 604800000 (a week)"));
        }
        check_author(&self.by)
    }
}

/// Freezes the sizes of calls, or has them adapt again; the body of `PUT /v1/sizing`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct SizingRequest {
    /// True if each endpoint keeps the size that it has; one for which another node begins to decide has the first size.
    pub frozen: bool,
    /// Author of the change, for the history.
    #[serde(default)]
    pub by: String,
}

impl SizingRequest {
    /// Checks the author.
    ///
    /// # Errors
    /// An author that is too long, or has control characters.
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

/// The answer to `GET /v1/mode`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "the mode of a cluster")]
pub struct ModeAnswer {
    /// The mode.
    pub mode: NodeMode,
    /// When it began, in Unix milliseconds; absent if it was never changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub since_ms: Option<i64>,
    /// When the choice of it ends, in Unix milliseconds; absent where the rules decide.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub chosen_until_ms: Option<i64>,
    /// True if the sizes of calls are frozen.
    pub sizes_frozen: bool,
    /// The latest changes of the mode, of circuit breakers and of sizing, the last one first.
    pub history: Vec<GuardEvent>,
}

/// Subject of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum GuardSubject {
    /// The mode: `normal`, `reduced` or `emergency`.
    Mode,
    /// A circuit breaker: `closed`, `open` or `half_open`.
    Breaker,
    /// The sizes of calls: `adaptive` or `frozen`.
    Sizing,
}

/// A change of the mode, of a circuit breaker, or of sizing.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(expecting = "a change of the mode, of a circuit breaker, or of sizing")]
pub struct GuardEvent {
    /// When it was made, in Unix milliseconds.
    pub at_ms: i64,
    /// Subject of the change.
    pub subject: GuardSubject,
    /// Prefix and endpoint of the circuit breaker, such as `app:pay`; absent for others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub breaker: Option<String>,
    /// State before.
    pub from: String,
    /// State after.
    pub to: String,
    /// Calls to upstreams that it followed from.
    pub calls: u64,
    /// Those of them that failed.
    pub failed_calls: u64,
    /// Author of a choice; absent for a change by the rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub by: Option<String>,
}

fn default_choice_ms() -> u64 {
    DEFAULT_CHOICE_MS
}

/// Name of a state as JSON has it, such as `half_open`; empty for a value that has none.
pub fn json_name(state: impl Serialize) -> String {
    serde_json::to_value(state).ok().and_then(|name| name.as_str().map(str::to_owned)).unwrap_or_default()
}
