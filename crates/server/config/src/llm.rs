//! The `llm` section and its validation.

use std::time::Duration;

use serde::Deserialize;
use tollgate_api::FieldError;

use super::checks::in_range;
use super::duration;

/// Caching, deduplication, retries, budgets, timeouts and call records of the LLM proxy.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(default, deny_unknown_fields, expecting = "a map of LLM proxy settings")]
pub struct Llm {
    /// Whether to cache responses and reuse them for identical calls. Default: `true`.
    pub cache: bool,
    /// Maximum size of each node's response cache, 1 to 100,000 MiB. Default: `100`.
    pub cache_mb: u64,
    /// Maximum number of cached responses on each node, 1 to 10,000,000. Default: `1000`.
    pub cache_entries: u64,
    /// Whether identical concurrent calls share one provider call. Default: `true`.
    pub deduplication: bool,
    /// How long identical calls still share a response after it completes, `0s` to `60s`. Default: `1s`.
    #[serde(deserialize_with = "duration::deserialize")]
    pub deduplication_window: Duration,
    /// Whether to retry failed provider calls. Default: `true`.
    pub retries: bool,
    /// How long to retain call records, `1h` to `366d`. Default: `1d`.
    #[serde(deserialize_with = "duration::deserialize")]
    pub retention: Duration,
    /// Whether to add a `max_tokens` that fits the remaining budget to a call that has none. Default: `true`.
    pub cap_output: bool,
    /// The lowest `max_tokens` that Tollgate adds to a call if its budget can pay for that, 16 to 10,000,000. Provider batches
    /// and translations also use it if the model's maximum is unknown. Default: `4096`.
    pub default_max_tokens: u64,
    /// Whether to read a response to its end after the client disconnects, so that budgets are charged its actual
    /// usage. Default: `true`.
    pub finish_abandoned_calls: bool,
    /// Maximum silence in a stream, `100ms` to `1h`. A provider's `idle_timeout_ms` overrides it. If omitted, only the
    /// provider's `timeout_ms` applies.
    #[serde(deserialize_with = "duration::deserialize_some")]
    pub stream_idle_timeout: Option<Duration>,
    /// How long a stopping node waits for LLM calls in flight, `0s` to `1h`. Default: `120s`.
    #[serde(deserialize_with = "duration::deserialize")]
    pub drain_timeout: Duration,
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
            cap_output: true,
            default_max_tokens: 4_096,
            finish_abandoned_calls: true,
            stream_idle_timeout: None,
            drain_timeout: Duration::from_secs(120),
        }
    }
}

impl Llm {
    pub(super) fn check(&self) -> Result<(), FieldError> {
        in_range("cache_mb", &self.cache_mb, &(1..=100_000))?;
        in_range("cache_entries", &self.cache_entries, &(1..=10_000_000))?;
        in_range("deduplication_window", &self.deduplication_window, &(Duration::ZERO..=Duration::from_secs(60)))?;
        in_range("default_max_tokens", &self.default_max_tokens, &(16..=10_000_000))?;
        if let Some(idle) = &self.stream_idle_timeout {
            in_range("stream_idle_timeout", idle, &(Duration::from_millis(100)..=Duration::from_secs(3_600)))?;
        }
        in_range("drain_timeout", &self.drain_timeout, &(Duration::ZERO..=Duration::from_secs(3_600)))?;
        in_range("retention", &self.retention, &(Duration::from_secs(3_600)..=Duration::from_secs(366 * 86_400)))
    }
}
