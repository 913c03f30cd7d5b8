//! Calls to AI providers.

use std::time::Duration;

use serde::Deserialize;
use tollgate_api::FieldError;

use super::checks::in_range;
use super::duration;

/// `llm`: calls to AI providers. Without caching, deduplication and retries, they are only limited.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(default, deny_unknown_fields, expecting = "a map of the settings of calls to AI providers")]
pub struct Llm {
    /// True if answers are kept for calls that ask the same.
    pub cache: bool,
    /// Size of all answers that a node keeps, in MiB: 1 to 100000.
    pub cache_mb: u64,
    /// The most answers that a node keeps, 1 to 10000000.
    pub cache_entries: u64,
    /// True if identical calls at the same time are one.
    pub deduplication: bool,
    /// Time after an answer in which identical calls get it, too; up to a minute.
    #[serde(deserialize_with = "duration::deserialize")]
    pub deduplication_window: Duration,
    /// True if calls that fail are made again.
    pub retries: bool,
    /// Time for which records of calls are kept, an hour to a year.
    #[serde(deserialize_with = "duration::deserialize")]
    pub retention: Duration,
}

impl Default for Llm {
    fn default() -> Self {
        Self {
            cache: true,
            cache_mb: 100,
            cache_entries: 1_000,
            deduplication: true,
            deduplication_window: Duration::from_secs(1),
            retries: true,
            retention: Duration::from_secs(86_400),
        }
    }
}

impl Llm {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        in_range("cache_mb", &self.cache_mb, &(1..=100_000))?;
        in_range("cache_entries", &self.cache_entries, &(1..=10_000_000))?;
        in_range("deduplication_window", &self.deduplication_window, &(Duration::ZERO..=Duration::from_secs(60)))?;
        in_range("retention", &self.retention, &(Duration::from_secs(3_600)..=Duration::from_secs(366 * 86_400)))
    }
}
