//! The changes of marks that have not committed. They overlay the replicated state.
//!
//! # Invariants
//!
//! - An entry carries all changes from before its proposal. A mark thus commits no later than the usage that follows it.

use std::collections::BTreeMap;

use crate::state::{Mark, MarkRecord, MarkWrites};
use crate::{Key, ShardTime, State};

/// The uncommitted marks of a leader. `None` deletes a mark.
#[derive(Debug, Default)]
pub(super) struct MarkOverlay {
    queued: BTreeMap<Key, Option<MarkRecord>>,
    in_flight: BTreeMap<Key, Option<MarkRecord>>,
}

impl MarkOverlay {
    /// Returns the latest mark, whether or not it has committed.
    #[inline]
    pub(super) fn get(&self, state: &State, key: Key, now: ShardTime) -> Option<Mark> {
        match self.uncommitted(key) {
            Some(record) => record.as_ref()?.unexpired(now),
            None => state.marks().get(key, now),
        }
    }

    pub(super) fn is_uncommitted(&self, key: Key) -> bool {
        self.uncommitted(key).is_some()
    }

    #[inline]
    fn uncommitted(&self, key: Key) -> Option<&Option<MarkRecord>> {
        self.queued.get(&key).or_else(|| self.in_flight.get(&key))
    }

    pub(super) fn set(&mut self, key: Key, mark: Mark, expires: ShardTime) {
        self.queued.insert(key, Some(MarkRecord { mark, expires }));
    }

    pub(super) fn remove(&mut self, key: Key) {
        self.queued.insert(key, None);
    }

    /// Returns whether the next entry has marks.
    pub(super) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Takes the changes for the next entry. They stay readable until [`MarkOverlay::committed`].
    pub(super) fn propose(&mut self) -> MarkWrites {
        assert!(self.in_flight.is_empty(), "an entry was proposed while marks are in flight");
        self.in_flight = std::mem::take(&mut self.queued);
        MarkWrites(self.in_flight.iter().map(|(key, record)| (*key, *record)).collect())
    }

    pub(super) fn committed(&mut self) {
        self.in_flight.clear();
    }
}
