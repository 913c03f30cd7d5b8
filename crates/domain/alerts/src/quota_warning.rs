//! Notifications that a key has reached a percentage of its quota. Unlike an alert, each is sent once and never resolves.

use serde::{Deserialize, Serialize};

use crate::{Labels, Severity};

/// A key that has reached one of the percentages in its limit's `warn_at`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct QuotaWarning {
    /// The limit's name, and the labels that identify the key and its plan.
    pub labels: Labels,
    /// The percentage from `warn_at`.
    pub percent: u8,
    /// The units that the key had used.
    pub used: u64,
    /// The key's quota, with its credits.
    pub quota: u64,
    /// The unit that the limit counts.
    pub unit: String,
    /// When the usage was seen, in Unix milliseconds.
    pub at_ms: i64,
    /// The end of the window, in Unix milliseconds.
    pub until_ms: i64,
}

/// Identifies a queued warning by its number and time. The number alone may recur in a restored cluster.
pub type WarningId = (u64, i64);

impl QuotaWarning {
    /// The name by which routes and silences match warnings.
    pub const RULE: &str = "quota_warning";

    /// The label by which routes and silences match the percentage.
    pub const PERCENT_LABEL: &str = "percent";

    /// The lowest severity, so that warnings never delay an alert.
    pub const SEVERITY: Severity = Severity::Info;

    /// Returns the labels that routes and silences match.
    #[must_use]
    pub fn routing_labels(&self) -> Labels {
        let mut labels = self.labels.clone();
        labels.insert(Self::PERCENT_LABEL.to_owned(), self.percent.to_string());
        labels
    }
}
