//! The `metrics` section and its validation.

use std::time::Duration;

use serde::Deserialize;
use tollgate_api::FieldError;

use super::checks::in_range;
use super::duration;

/// Prometheus metrics and usage history.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(deny_unknown_fields, default, expecting = "a map of metrics settings")]
pub struct Metrics {
    /// Whether to also export metrics under the names that the legacy services and envoyproxy/ratelimit use.
    /// Default: `true`.
    pub legacy_names: bool,
    /// How long to retain the usage history that `tollgate analytics` reports, `1d` to `3650d`. Default: `30d`.
    #[serde(deserialize_with = "duration::deserialize")]
    pub retention: Duration,
    /// Whether to keep up to 15 minutes (6 MiB) of decisions with their labels in memory, for the console and
    /// `tollgate what-if`. Default: `true`.
    pub record_decisions: bool,
}

impl Default for Metrics {
    fn default() -> Self {
        Self { legacy_names: true, retention: 30 * DAY, record_decisions: true }
    }
}

const DAY: Duration = Duration::from_secs(86_400);

impl Metrics {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        in_range("retention", &self.retention, &(DAY..=3_650 * DAY))
    }
}
