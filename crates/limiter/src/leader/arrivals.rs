//! Stores the GCRA arrival times of one paced limit's buckets.

use crate::gcra::{Rounding, Ticks};
use crate::{Key, Pace, ShardTime, Table};

/// The exact arrival time of each bucket in the leader's memory.
///
/// One table stores the time rounded up to a nanosecond, and another the rounding difference in ticks. Nearly all paces
/// have an interval of whole nanoseconds. Their second table is empty, so a bucket costs 24 bytes.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    whole: Table<ShardTime>,
    earlier: Table<u32>,
}

impl Arrivals {
    /// Creates empty tables with the capacity for these keys.
    pub(super) fn sized_for(keys: impl Iterator<Item = Key>) -> Self {
        Self { whole: Table::sized_for(keys), earlier: Table::default() }
    }

    /// Returns the bucket's arrival time, or `None` if it is not in memory.
    pub(super) fn get(&self, pace: Pace, key: Key) -> Option<Ticks> {
        self.whole.get(key).map(|whole| self.exact(pace, key, *whole))
    }

    /// Returns the bucket's arrival time, rounded up to a nanosecond.
    pub(super) fn rounded_up(&self, key: Key) -> Option<ShardTime> {
        self.whole.get(key).copied()
    }

    /// Returns whether the bucket's arrival time has a fraction of a nanosecond.
    pub(super) fn is_rounded(&self, key: Key) -> bool {
        !self.earlier.is_empty() && self.earlier.get(key).is_some()
    }

    /// Returns the bucket's exact arrival time, for a pace whose interval is a whole number of nanoseconds.
    #[inline]
    pub(super) fn get_whole_mut(&mut self, key: Key) -> Option<&mut ShardTime> {
        debug_assert!(self.earlier.is_empty(), "an arrival time has a fraction of a nanosecond");
        self.whole.get_mut(key)
    }

    /// Sets the bucket's arrival time.
    pub(super) fn set(&mut self, pace: Pace, key: Key, arrival: Ticks) {
        let whole = pace.at(arrival);

        // An arrival time beyond the clock's range saturates.
        let earlier = (pace.ticks(whole) - arrival).max(0);
        debug_assert!(earlier < 1 << 32, "{arrival} is more than a nanosecond before {whole}");

        // The sub-nanosecond part goes in a separate table, which most limits never need.
        self.whole.insert(key, whole);
        if earlier > 0 {
            self.earlier.insert(key, earlier as u32);
        } else if !self.earlier.is_empty() {
            self.earlier.remove(key);
        }
    }

    /// Applies `next` to the arrival time of a bucket in memory, and returns the new value.
    #[inline]
    pub(super) fn update(&mut self, pace: Pace, key: Key, next: impl FnOnce(Ticks) -> Option<Ticks>) -> Option<Ticks> {
        let whole = self.whole.get_mut(key)?;
        let earlier = if self.earlier.is_empty() { 0 } else { self.earlier.get(key).copied().unwrap_or(0) };
        let before = pace.ticks(*whole) - Ticks::from(earlier);
        let after = next(before)?;
        if after != before {
            if earlier == 0 && Self::is_whole(pace, after) {
                *whole = pace.at(after);
            } else {
                self.set(pace, key, after);
            }
        }
        Some(after)
    }

    /// Returns whether an arrival time converts to whole nanoseconds without loss.
    #[inline]
    pub(super) fn is_whole(pace: Pace, arrival: Ticks) -> bool {
        pace.ticks(pace.at(arrival)) == arrival
    }

    /// Removes the bucket.
    pub(super) fn remove(&mut self, key: Key) {
        self.whole.remove(key);
        self.earlier.remove(key);
    }

    /// Number of buckets in memory.
    pub(super) fn len(&self) -> usize {
        self.whole.len()
    }

    /// All buckets with their arrivals, rounded up to whole nanoseconds.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Key, ShardTime)> {
        self.whole.iter().map(|(key, whole)| (key, *whole))
    }

    /// Scans about `keys` buckets and evicts those for which `should_evict` returns true, given the rounded-up arrival
    /// time and whether it was rounded.
    pub(super) fn sweep(&mut self, keys: usize, mut should_evict: impl FnMut(Key, ShardTime, bool) -> bool) {
        let earlier = &mut self.earlier;
        self.whole.sweep(keys, |key, whole| {
            let is_rounded = !earlier.is_empty() && earlier.get(key).is_some();
            let is_evicted = should_evict(key, *whole, is_rounded);
            if is_evicted && is_rounded {
                earlier.remove(key);
            }
            is_evicted
        });
    }

    /// Rescales all arrival times to the pace `new`, which replaces `old` at `changed`.
    pub(super) fn rescaled(self, old: Pace, changed: ShardTime, new: Pace) -> Self {
        let arrival = |key, whole| old.rescaled(self.exact(old, key, whole), changed, new, Rounding::Up);
        let mut rescaled = Self::sized_for(self.iter().map(|(key, _)| key));
        if new.whole_interval_ns().is_none() {
            let fractional = self.iter().filter(|(key, whole)| !Self::is_whole(new, arrival(*key, *whole)));
            rescaled.earlier = Table::sized_for(fractional.map(|(key, _)| key));
        }
        for (key, whole) in self.iter() {
            rescaled.set(new, key, arrival(key, whole));
        }
        rescaled
    }

    /// Memory used by the buckets, in bytes.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.whole.bytes() + self.earlier.bytes()
    }

    fn exact(&self, pace: Pace, key: Key, whole: ShardTime) -> Ticks {
        let earlier = if self.earlier.is_empty() { 0 } else { self.earlier.get(key).copied().unwrap_or(0) };
        pace.ticks(whole) - Ticks::from(earlier)
    }
}
