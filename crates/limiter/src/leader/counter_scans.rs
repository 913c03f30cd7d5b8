//! Finds plain counters without their names, a part of the shard at a time.
//!
//! # Invariants
//!
//! - A position is a [`Key::rank`], which no replica's layout affects. Another leader can therefore continue a scan.
//! - A whole scan visits each counter once if it was committed at the start, and still exists at its turn.

use super::Leader;
use super::plain_counters::FULL_ENTRY_COUNTERS;
use crate::plain_counter::is_expired;
use crate::table::arc_of;
use crate::{CounterFilter, Key, ShardTime, State};

/// A part has at most this many counters, so that their deletions fit in an entry beside other writes.
const PART_COUNTERS: usize = FULL_ENTRY_COUNTERS / 2;

/// One part of a scan.
#[derive(Debug, Default, Eq, PartialEq)]
pub struct CounterScan {
    /// The number of counters in the filter's databases.
    pub total: u64,
    /// The counters that the filter selects, with their expiries.
    pub selected: Vec<(Key, Option<i64>)>,
    /// The position of the next part; `None` after the last.
    pub next: Option<u64>,
}

impl Leader {
    /// Scans the part at position `first`, which is 0 at the start. As for [`Leader::counter`], call
    /// [`Leader::write_counters`] before reporting the result.
    pub fn scan_counters(&self, state: &State, now: ShardTime, filter: CounterFilter, first: u64) -> CounterScan {
        let mut last = first.saturating_add(arc_of(PART_COUNTERS, state.counters().len()));
        let mut part = Vec::from_iter(state.counters().range(first..=last));
        // After deletions, the rest of the shard is denser than its average.
        if part.len() > PART_COUNTERS {
            last = part.select_nth_unstable_by_key(PART_COUNTERS - 1, |(key, ..)| key.rank()).1.0.rank();
            part.retain(|(key, ..)| key.rank() <= last);
        }

        let mut scan = CounterScan { next: last.checked_add(1), ..CounterScan::default() };
        for (key, database, expires_ms) in part {
            let (database, expires_ms) = match self.counters.written(key) {
                None => (database, expires_ms),
                Some(Some(record)) => (record.database, record.counter.expires_ms),
                Some(None) => continue,
            };
            if filter.covers(database) && !is_expired(expires_ms, now.millis()) {
                scan.total += 1;
                scan.selected.extend(filter.is_outlived(expires_ms, now.millis()).then_some((key, expires_ms)));
            }
        }
        scan
    }
}
