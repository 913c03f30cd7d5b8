//! Configuration of the LLM proxy.

use std::path::PathBuf;
use std::time::Duration;

/// Configuration of the LLM proxy. With all features disabled, it only enforces limits.
#[derive(Clone, Debug)]
pub struct ProxyOptions {
    /// Maximum bytes and number of cached responses per node, or `None` to disable the cache.
    pub cache: Option<(u64, u64)>,
    /// How long after a response identical calls still share it, or `None` to disable deduplication.
    pub deduplication: Option<Duration>,
    /// Whether failed calls are retried.
    pub retries: bool,
    /// Storage settings for call records.
    pub records: RecordOptions,
}

/// Storage settings for call records.
#[derive(Clone, Debug)]
pub struct RecordOptions {
    /// The directory of the record files.
    pub folder: PathBuf,
    /// How long records are retained.
    pub retention: Duration,
}
