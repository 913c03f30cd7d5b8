//! Stops a replica, and reports one that has failed.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;

use super::Replica;
use crate::events::{Events, GroupEvent};
use crate::planted::Planted;

/// Timeout for stopping a group, which would otherwise wait for a full disk.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

impl Replica {
    /// Emits an event when the group fails permanently.
    pub(crate) fn watch_failure(&self, events: Arc<dyn Events>) {
        let (mut server, metrics, group) = (self.raft.server_metrics(), self.raft.metrics(), self.id.0);
        let has_ended = Arc::clone(&self.has_ended);
        tokio::spawn(async move {
            // The full metrics change several times for each entry. This channel is quiet, and closes when Raft ends.
            while server.changed().await.is_ok() {}
            has_ended.store(true, Ordering::Relaxed);

            // Openraft publishes the reason for every end except a panic.
            let reason = metrics.borrow_watched().running_state.clone().err();
            match reason.unwrap_or(Fatal::Panicked) {
                // A requested shutdown is not a failure.
                Fatal::Stopped => {}
                _ if Planted::FailedGroupUntold.is_made() => {}
                fatal => {
                    tracing::error!(group, %fatal, "a Raft group has stopped");
                    events.on(group, GroupEvent::Failed);
                }
            }
        });
    }

    /// Returns whether the replica is running.
    pub fn is_running(&self) -> bool {
        !self.has_ended.load(Ordering::Relaxed) && self.raft.metrics().borrow_watched().running_state.is_ok()
    }

    /// Stops the replica for process shutdown. Times out if the replica is blocked on a full disk.
    pub async fn stop(&self) {
        if tokio::time::timeout(STOP_TIMEOUT, self.shut_down()).await.is_err() {
            tracing::warn!(group = %self.id, "timed out stopping Raft group: blocked on disk");
        }
    }

    /// Stops the replica and waits for its writes to finish. Do not reopen the log before this returns.
    pub(crate) async fn shut_down(&self) {
        // Use a separate task: cancelling this wait would panic other tasks that wait for openraft's core to stop.
        let raft = self.raft.clone();
        let stopping = tokio::spawn(async move { raft.shutdown().await });
        if let Ok(Err(error)) | Err(error) = stopping.await {
            tracing::warn!(group = %self.id, %error, "failed to stop Raft group cleanly");
        }
        self.log.save_commit_position();
    }
}
