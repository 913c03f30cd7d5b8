//! Decides when a replica takes a snapshot, so that its log can be purged.

use openraft::async_runtime::WatchReceiver;

use super::Replica;
use crate::incoming_snapshot::drop_abandoned;

/// The log growth that triggers a snapshot. If the state is larger, its size is the threshold instead. This keeps
/// restarts fast without writing more bytes for snapshots than for the log.
pub const SNAPSHOT_LOG_BYTES: u64 = 4 << 20;

/// Minimum log growth since the last purge before a storage request triggers a snapshot.
const MIN_SNAPSHOT_LOG_BYTES: u64 = 64 << 10;

impl Replica {
    /// Takes a snapshot if the log has grown enough, so that old entries can be purged. Snapshots earlier if the
    /// storage requested a purge (`is_requested`) or the state needs one.
    pub async fn compact(&self, is_requested: bool) {
        drop_abandoned(&self.incoming_snapshot);
        let state_bytes = self.state.encoded_bytes() as u64;
        let grown = self.log.bytes_since_purge();
        let threshold = if is_requested { MIN_SNAPSHOT_LOG_BYTES } else { self.snapshot_log_bytes.max(state_bytes) };
        if grown > threshold && self.has_applied_since_snapshot() || self.state.needs_snapshot() {
            self.trigger_snapshot().await;
        }
    }

    /// A snapshot retains the latest entries. If they are large, the log stays above the threshold without a purge.
    fn has_applied_since_snapshot(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.last_applied > metrics.snapshot
    }

    async fn trigger_snapshot(&self) {
        if let Err(error) = self.raft.trigger().snapshot().await {
            tracing::warn!(group = %self.id, %error, "failed to trigger snapshot");
        }
    }
}
