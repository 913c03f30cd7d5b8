//! Configuration of the LLM proxy.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::Spans;

/// Configuration of the LLM proxy. With all features disabled, it only enforces limits.
#[derive(Clone)]
pub struct ProxyOptions {
    /// Maximum bytes and number of cached responses per node, or `None` to disable the cache.
    pub cache: Option<(u64, u64)>,
    /// How long after a response identical calls still share it, or `None` to disable deduplication.
    pub deduplication: Option<Duration>,
    /// Whether failed calls are retried.
    pub retries: bool,
    /// Whether a call without `max_tokens` is capped to fit its budgets.
    pub cap_output: bool,
    /// The lowest cap that Tollgate adds if a budget can pay for it.
    pub default_max_tokens: u64,
    /// Whether a call under a budget is read to its end after its client leaves.
    pub finish_abandoned_calls: bool,
    /// Maximum silence in a stream, or `None` for the provider's timeout.
    pub stream_idle_timeout: Option<Duration>,
    /// The exporter of OpenTelemetry spans, if enabled.
    pub spans: Option<Arc<Spans>>,
    /// Storage settings for call records.
    pub records: RecordOptions,
    /// The directory that has a folder of [journals](crate::Journal) for each kind of work.
    pub journals: PathBuf,
}

/// Storage settings for call records.
#[derive(Clone, Debug)]
pub struct RecordOptions {
    /// The directory of the record files.
    pub folder: PathBuf,
    /// How long records are retained.
    pub retention: Duration,
}
