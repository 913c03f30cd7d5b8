//! Tracks the leases that this node grants as metadata leader.

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;
use tollgate_peers::groups::MetaGroup;
use tollgate_peers::lease::LeaseTable;

/// The leases granted by the metadata leader.
#[derive(Default)]
pub(crate) struct GivenLeases {
    given: Mutex<LeaseTable>,
    pub(crate) changed: watch::Sender<()>,
}

impl GivenLeases {
    pub(crate) fn given(&self) -> MutexGuard<'_, LeaseTable> {
        self.given.lock()
    }

    /// Waits until no node enforces limits older than `version`.
    pub(crate) async fn wait_until_all_count_by(&self, group: &MetaGroup, version: u64) {
        let mut changes = self.changed.subscribe();
        loop {
            changes.mark_unchanged();
            // A removed node stays in the Raft group until its lease expires.
            let mut nodes = group.members();
            group.state().read(|state| nodes.extend(state.nodes().keys()));
            let Some(until) = self.given().outdated_until(&nodes, version, Instant::now()) else { return };
            tokio::select! {
                _ = changes.changed() => {}
                () = tokio::time::sleep_until(until) => {}
            }
        }
    }
}
