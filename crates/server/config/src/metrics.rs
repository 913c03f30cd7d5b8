//! Which metrics to serve, and how long measurements are kept.

use std::time::Duration;

use serde::Deserialize;
use tollgate_api::FieldError;

use super::checks::in_range;
use super::duration;

/// `metrics`: which metrics to serve, and how long measurements are kept.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of the settings of metrics")]
pub struct Metrics {
    /// True if the names of the older systems are served beside our own.
    pub legacy_names: bool,
    /// Time for which the intervals of `tollgate analytics` are kept: 1 to 3650 days.
    #[serde(deserialize_with = "duration::deserialize")]
    pub retention: Duration,
}

impl Default for Metrics {
    fn default() -> Self {
        Self { legacy_names: true, retention: 30 * DAY }
    }
}

const DAY: Duration = Duration::from_secs(86_400);

impl Metrics {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        in_range("retention", &self.retention, &(DAY..=3_650 * DAY))
    }
}
