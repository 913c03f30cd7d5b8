//! Tracks how long a condition has been continuously true for each key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

/// For each key, the time when a condition became true or was last reported.
#[derive(Debug)]
pub(crate) struct ConditionTimers<K> {
    since: BTreeMap<K, Instant>,
}

impl<K> Default for ConditionTimers<K> {
    fn default() -> Self {
        Self { since: BTreeMap::new() }
    }
}

impl<K: Copy + Ord> ConditionTimers<K> {
    /// Records that the condition is now true for exactly these keys.
    pub(crate) fn note(&mut self, keys: &BTreeSet<K>, now: Instant) {
        self.since.retain(|key, _| keys.contains(key));
        for key in keys {
            self.since.entry(*key).or_insert(now);
        }
        debug_assert_eq!(self.since.len(), keys.len(), "each key has an instant, and no other");
    }

    /// Returns whether the condition has been true for `key` for at least `duration`.
    pub(crate) fn has_lasted(&self, key: K, duration: Duration, now: Instant) -> bool {
        self.since.get(&key).is_some_and(|since| now.saturating_duration_since(*since) >= duration)
    }

    /// Calls [`ConditionTimers::note`], then returns the keys that have lasted for `duration` and restarts their timers.
    pub(crate) fn take_due(&mut self, keys: &BTreeSet<K>, duration: Duration, now: Instant) -> Vec<K> {
        self.note(keys, now);
        let due: Vec<K> = keys.iter().copied().filter(|key| self.has_lasted(*key, duration, now)).collect();
        self.since.extend(due.iter().map(|key| (*key, now)));
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_is_due_once_per_duration_while_it_holds() {
        let (mut timers, start) = (ConditionTimers::default(), Instant::now());
        let duration = Duration::from_secs(2);

        // Seconds since the start, the keys of which it holds, and those that are due.
        let steps: [(u64, &[u32], &[u32]); 8] = [
            (0, &[1, 2], &[]),
            (1, &[1, 2, 3], &[]),
            (2, &[1, 3], &[1]),
            (3, &[1, 2, 3], &[3]),
            (4, &[1, 2, 3], &[1]),
            (5, &[1, 2], &[2]),
            (6, &[], &[]),
            (7, &[1, 2], &[]),
        ];
        for (seconds, keys, expected) in steps {
            let now = start + Duration::from_secs(seconds);
            let due = timers.take_due(&keys.iter().copied().collect(), duration, now);
            assert_eq!(due, expected, "after {seconds} s");
        }
    }
}
