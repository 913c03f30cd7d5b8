//! Tracks when each log entry arrived in this process, until the entry is applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::group_state::SnapshotSource;

/// Reads the node's clock.
pub type ReadClock<R> = Arc<dyn Fn() -> R + Send + Sync>;

/// When and how a command arrived in this process.
#[derive(Clone, Copy, Debug)]
pub struct Arrival<R> {
    /// The clock reading on arrival.
    pub at: R,
    /// Whether this command or an earlier one came from the leader that proposed it. If so, this process was running at
    /// the time of the proposal. Entries from a later leader may be arbitrarily old.
    pub is_from_proposer: bool,
    /// Reading of the clock when the process opened the group.
    pub opened: R,
}

impl<R: Copy> Arrival<R> {
    /// Inherits `is_from_proposer` from an earlier arrival, because the process has run continuously since then.
    pub(crate) fn after(self, earlier: Option<Self>) -> Self {
        let is_from_proposer = self.is_from_proposer || earlier.is_some_and(|earlier| earlier.is_from_proposer);
        Self { is_from_proposer, ..self }
    }
}

/// Records when log entries arrive.
pub(crate) trait RecordArrivals: Send + Sync {
    /// Records the arrival of entries. Each item is an index, and whether the entry came from the leader that proposed
    /// it.
    fn arrived(&self, entries: &[(u64, bool)]);

    /// Discards the arrivals of truncated entries, starting at `index`.
    fn truncated_from(&self, index: u64);
}

/// Arrivals of entries that are not applied yet. Entries that were in the log when it was opened have none.
pub(crate) struct Arrivals<R> {
    clock: ReadClock<R>,
    opened: R,
    by_index: Mutex<BTreeMap<u64, Arrival<R>>>,
}

impl<R: Copy + Send + Sync> Arrivals<R> {
    pub(crate) fn new(clock: ReadClock<R>) -> Self {
        let opened = clock();
        Self { clock, opened, by_index: Mutex::default() }
    }

    /// Creates an arrival with the current time.
    pub(crate) fn now(&self, is_from_proposer: bool) -> Arrival<R> {
        Arrival { at: (self.clock)(), is_from_proposer, opened: self.opened }
    }

    /// Returns the arrival of a snapshot that is installed now.
    pub(crate) fn of_snapshot(&self, source: SnapshotSource) -> Option<Arrival<R>> {
        (source == SnapshotSource::Leader).then(|| self.now(false))
    }

    /// Removes and returns an entry's arrival. Call it for each entry, in log order.
    pub(crate) fn take(&self, index: u64) -> Option<Arrival<R>> {
        let mut by_index = self.by_index.lock();
        while by_index.first_key_value().is_some_and(|(first, _)| *first < index) {
            by_index.pop_first();
        }
        by_index.remove(&index)
    }
}

impl<R: Copy + Send + Sync> RecordArrivals for Arrivals<R> {
    fn arrived(&self, entries: &[(u64, bool)]) {
        debug_assert!(entries.is_sorted_by_key(|(index, _)| *index), "entries arrive in the order of the log");
        let now = self.now(false);
        let arrivals = entries.iter().map(|(index, is_from_proposer)| {
            let is_from_proposer = *is_from_proposer;
            (*index, Arrival { is_from_proposer, ..now })
        });
        self.by_index.lock().extend(arrivals);
    }

    fn truncated_from(&self, index: u64) {
        drop(self.by_index.lock().split_off(&index));
    }
}
