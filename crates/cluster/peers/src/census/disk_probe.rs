//! Judges this node's disk. The saves of the census write to it twice a second, even in an idle cluster.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use tollgate_metadata::disk_fault::DiskFault;
use tollgate_storage::StorageHealth;

use super::Census;

/// A disk hangs if a write takes this long. It is several election timeouts, so a slow sync does not reach it.
pub const DISK_STALL: Duration = Duration::from_secs(3);

/// Probes share one write for this long, so that polling the cluster's status does not multiply the syncs.
const WRITE_LIFETIME: Duration = Duration::from_millis(500);

impl Census {
    /// Returns the fault of this node's disk, as far as earlier writes and checks have shown it.
    pub fn disk_fault(&self) -> Option<DiskFault> {
        match self.storage.health() {
            StorageHealth::Full { reason } => Some(DiskFault::Full(reason)),
            StorageHealth::Failed { reason } => Some(DiskFault::Failed(reason)),
            StorageHealth::Healthy => {
                let since = self.known.lock().saving_since;
                since.filter(|since| since.elapsed() >= DISK_STALL).map(|_| DiskFault::Stalled)
            }
        }
    }

    /// Like [`Census::disk_fault`], but first checks the directory and its free space, and waits for a recent
    /// write. Takes up to [`DISK_STALL`].
    pub async fn probe_disk(&self) -> Option<DiskFault> {
        let deadline = self.known.lock().saving_since.unwrap_or_else(Instant::now) + DISK_STALL;
        let probe = async {
            // An error shows in the storage's health.
            drop(self.storage.refresh_health().await);
            if !self.storage.health().is_healthy() {
                return;
            }
            if self.claim_write() {
                drop(self.save().await);
            } else {
                // The shared write may still be in flight.
                drop(self.saving.lock().await);
            }
        };
        let has_timed_out = timeout_at(deadline, probe).await.is_err();
        self.disk_fault().or(has_timed_out.then_some(DiskFault::Stalled))
    }

    /// Makes the next save write, unless a recent probe has done that. Returns whether the caller must save.
    fn claim_write(&self) -> bool {
        let (mut known, now) = (self.known.lock(), Instant::now());
        let is_due = known.probed_at.is_none_or(|at| now - at >= WRITE_LIFETIME);
        if is_due {
            known.probed_at = Some(now);
            known.saving_since.get_or_insert(now);
        }
        is_due
    }
}
