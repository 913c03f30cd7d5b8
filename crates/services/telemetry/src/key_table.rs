//! Counts the most frequent keys of many threads in bounded memory.

use std::cmp::Reverse;

use parking_lot::Mutex;

use crate::space_saving::SpaceSaving;

/// Keys per set of a table. Small sets keep the scan short and the locks uncontended.
const SET_SIZE: usize = 8;

/// A report lists the highest counts of a table, up to this fraction of its capacity.
pub(super) const REPORTED_ONE_IN: usize = 16;

/// Space-Saving summaries, of which a key's hash selects one.
pub(super) struct KeyTable<K>(Vec<Mutex<SpaceSaving<K>>>);

impl<K: Clone + Default> KeyTable<K> {
    /// Creates a table of `capacity` keys. Beyond these, the most frequent are retained.
    pub(super) fn new(capacity: usize) -> Self {
        Self((0..capacity / SET_SIZE).map(|_| Mutex::new(SpaceSaving::new(SET_SIZE))).collect())
    }

    /// Counts a key `weight` times. If it is new, `write` must store it in a slot, whose buffers it can reuse.
    pub(super) fn offer(&self, hash: u64, weight: u64, write: impl FnOnce(&mut K)) {
        self.0[(hash % self.0.len() as u64) as usize].lock().offer(hash, weight, write);
    }

    /// Resets the table. Returns its highest counts, and the number that a count may lack.
    pub(super) fn take(&self) -> (Vec<(K, u64)>, u64) {
        let (mut counts, mut error) = (Vec::new(), 0);
        for set in &self.0 {
            let mut set = set.lock();
            error = set.error().max(error);
            counts.extend(set.reset().map(|(key, count)| (key.clone(), count)));
        }

        let reported = self.0.len() * SET_SIZE / REPORTED_ONE_IN;
        counts.sort_by_key(|(_, count)| Reverse(*count));
        let highest_omitted = counts.drain(reported.min(counts.len())..).next().map_or(0, |(_, count)| count);
        counts.shrink_to_fit();
        (counts, error.max(highest_omitted))
    }
}
