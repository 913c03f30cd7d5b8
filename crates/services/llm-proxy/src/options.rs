//! Settings of calls to providers.

use std::path::PathBuf;
use std::time::Duration;

/// Settings of calls to providers. Each feature can be off; without all of them, calls are only limited.
#[derive(Clone, Debug)]
pub struct ProxyOptions {
    /// Bytes of all answers that a node keeps, and the most answers; `None` to keep none.
    pub cache: Option<(u64, u64)>,
    /// Time after an answer in which identical calls get it, too; `None` to make each call.
    pub deduplication: Option<Duration>,
    /// True if calls that fail are made again.
    pub retries: bool,
    /// Records of calls.
    pub records: RecordOptions,
}

/// Settings of the records on disk.
#[derive(Clone, Debug)]
pub struct RecordOptions {
    /// Folder of their files.
    pub folder: PathBuf,
    /// Time for which they are kept.
    pub retention: Duration,
}
