//! Alert severity levels.

use serde::{Deserialize, Serialize};

/// The severity of an alert, in ascending order. The levels match PagerDuty's.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Informational. No action is needed.
    Info,
    /// A problem that may soon cause failures.
    Warning,
    /// A failure that needs attention.
    Error,
    /// A failure that needs immediate action.
    Critical,
}

impl Severity {
    /// All severities, in ascending order.
    pub const ALL: [Self; 4] = [Self::Info, Self::Warning, Self::Error, Self::Critical];

    /// Its name, as in the configuration.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Error => "error",
            Self::Critical => "critical",
        }
    }
}
