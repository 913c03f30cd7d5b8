//! Size and timing options for the on-disk storage.

use std::time::Duration;

/// Disk and memory settings for [`DiskStorage`](crate::DiskStorage). The defaults suit production; tests use smaller
/// values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskOptions {
    /// The size in bytes above which a log file is rotated.
    pub log_file_bytes: u64,

    /// The log size in bytes above which old files are reclaimed. Must be at least `log_file_bytes`. An additional 50%
    /// is preallocated, so that a synced append overwrites existing blocks instead of growing a file.
    ///
    /// With the defaults, append files use at most 24 MiB. Rewrite files use up to 4 MiB plus any entries that groups
    /// have not purged. With large snapshots, the log can grow to six times their size, up to about a third of the free
    /// space.
    pub log_reclaim_bytes: u64,

    /// The snapshot read cache size in bytes. Snapshots are read rarely and in full, so a large cache helps little.
    pub snapshot_cache_bytes: u64,

    /// The delay between write retries on a full disk.
    pub retry_interval: Duration,

    /// How long a write without entries stays buffered while the writer is idle. An append or sync flushes it earlier.
    /// This avoids a separate disk write when Raft saves its commit position.
    pub linger: Duration,
}

impl Default for DiskOptions {
    fn default() -> Self {
        Self {
            log_file_bytes: 4 << 20,
            log_reclaim_bytes: 16 << 20,
            snapshot_cache_bytes: 1 << 20,
            retry_interval: Duration::from_millis(100),
            linger: Duration::from_millis(20),
        }
    }
}
