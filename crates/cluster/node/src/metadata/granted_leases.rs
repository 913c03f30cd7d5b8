//! Tracks the leases that this node grants as metadata leader.

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;
use tollgate_peers::groups::MetaGroup;
use tollgate_peers::lease::LeaseTable;

/// The leases granted by the metadata leader.
#[derive(Default)]
pub(crate) struct GrantedLeases {
    table: Mutex<LeaseTable>,
    pub(crate) changed: watch::Sender<()>,
}

impl GrantedLeases {
    pub(crate) fn table(&self) -> MutexGuard<'_, LeaseTable> {
        self.table.lock()
    }

    /// Waits until no node enforces limits older than `version`.
    pub(crate) async fn wait_until_enforced(&self, group: &MetaGroup, version: u64) {
        let mut changes = self.changed.subscribe();
        loop {
            changes.mark_unchanged();
            // A removed node stays in the Raft group until its lease expires.
            let mut nodes = group.members();
            group.state().read(|state| nodes.extend(state.nodes().keys()));
            let Some(until) = self.table().outdated_until(&nodes, version, Instant::now()) else { return };
            tokio::select! {
                _ = changes.changed() => {}
                () = tokio::time::sleep_until(until) => {}
            }
        }
    }
}
