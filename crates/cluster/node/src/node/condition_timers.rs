//! Tracks how long a condition has been continuously true for each key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

/// For each key, the time when a condition became true or was last reported.
#[derive(Debug)]
pub(crate) struct Lasting<K> {
    since: BTreeMap<K, Instant>,
}

impl<K> Default for Lasting<K> {
    fn default() -> Self {
        Self { since: BTreeMap::new() }
    }
}

impl<K: Copy + Ord> Lasting<K> {
    /// Records that the condition is now true for exactly these keys.
    pub(crate) fn note(&mut self, keys: &BTreeSet<K>, now: Instant) {
        self.since.retain(|key, _| keys.contains(key));
        for key in keys {
            self.since.entry(*key).or_insert(now);
        }
        debug_assert_eq!(self.since.len(), keys.len(), "each key has an instant, and no other");
    }

    /// Returns whether the condition has been true for `key` for at least `span`.
    pub(crate) fn has_lasted(&self, key: K, span: Duration, now: Instant) -> bool {
        self.since.get(&key).is_some_and(|since| now.saturating_duration_since(*since) >= span)
    }

    /// Calls [`Lasting::note`], then returns the keys that have lasted for `span` and restarts their timers.
    pub(crate) fn take_due(&mut self, keys: &BTreeSet<K>, span: Duration, now: Instant) -> Vec<K> {
        self.note(keys, now);
        let due: Vec<K> = keys.iter().copied().filter(|key| self.has_lasted(*key, span, now)).collect();
        self.since.extend(due.iter().map(|key| (*key, now)));
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_is_reported_when_it_has_lasted_and_again_after_as_long() {
        let (mut lasting, start) = (Lasting::default(), Instant::now());
        let span = Duration::from_secs(2);

        // Seconds since the start, the keys of which it holds, and those that are due.
        let looks: [(u64, &[u32], &[u32]); 8] = [
            (0, &[1, 2], &[]),
            (1, &[1, 2, 3], &[]),
            (2, &[1, 3], &[1]),
            (3, &[1, 2, 3], &[3]),
            (4, &[1, 2, 3], &[1]),
            (5, &[1, 2], &[2]),
            (6, &[], &[]),
            (7, &[1, 2], &[]),
        ];
        for (seconds, keys, expected) in looks {
            let now = start + Duration::from_secs(seconds);
            let due = lasting.take_due(&keys.iter().copied().collect(), span, now);
            assert_eq!(due, expected, "after {seconds} s");
        }
    }
}
