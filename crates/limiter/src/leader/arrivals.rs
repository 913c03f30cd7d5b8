//! Arrivals of the buckets of one paced limit.

use crate::gcra::{Rounding, Ticks};
use crate::{Key, Pace, ShardTime, Table};

/// The exact arrival of each bucket that has an entry.
///
/// An arrival is kept as the whole nanosecond at or after it, and what it is earlier than that, in ticks, in a table of its own.
/// A pace whose interval is whole nanoseconds, as nearly all are, has nothing in that second table, so a bucket costs 24 bytes.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    whole: Table<ShardTime>,
    earlier: Table<u32>,
}

impl Arrivals {
    /// The bucket's arrival; `None` when it has no entry.
    pub(super) fn get(&self, pace: Pace, key: Key) -> Option<Ticks> {
        self.whole.get(key).map(|whole| self.exact(pace, key, *whole))
    }

    /// The whole nanosecond at or after the bucket's arrival.
    pub(super) fn rounded_up(&self, key: Key) -> Option<ShardTime> {
        self.whole.get(key).copied()
    }

    /// Sets the bucket's arrival.
    pub(super) fn set(&mut self, pace: Pace, key: Key, arrival: Ticks) {
        let whole = pace.at(arrival);

        // Where the clock ends, an arrival beyond it is kept as its end.
        let earlier = (pace.ticks(whole) - arrival).max(0);
        debug_assert!(earlier < 1 << 32, "{arrival} is more than a nanosecond before {whole}");

        // The part of a nanosecond stands in a table of its own, which most limits never need.
        self.whole.insert(key, whole);
        if earlier > 0 {
            self.earlier.insert(key, earlier as u32);
        } else if !self.earlier.is_empty() {
            self.earlier.remove(key);
        }
    }

    /// Replaces the arrival of a bucket that has an entry by what `next` makes of it, and returns that.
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

    /// True if the bucket's arrival is a whole nanosecond, so that nothing is lost where only those are kept.
    #[inline]
    pub(super) fn is_whole(pace: Pace, arrival: Ticks) -> bool {
        pace.ticks(pace.at(arrival)) == arrival
    }

    /// Forgets the bucket.
    pub(super) fn remove(&mut self, key: Key) {
        self.whole.remove(key);
        self.earlier.remove(key);
    }

    /// Buckets that have an entry.
    pub(super) fn len(&self) -> usize {
        self.whole.len()
    }

    /// All buckets with their arrivals, rounded up to whole nanoseconds.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Key, ShardTime)> {
        self.whole.iter().map(|(key, whole)| (key, *whole))
    }

    /// Looks at about `keys` buckets and forgets those that `forget` says, which is shown the arrival rounded up.
    pub(super) fn sweep(&mut self, keys: usize, mut forget: impl FnMut(Key, ShardTime) -> bool) {
        let earlier = &mut self.earlier;
        self.whole.sweep(keys, |key, whole| {
            let is_forgotten = forget(key, *whole);
            if is_forgotten && !earlier.is_empty() {
                earlier.remove(key);
            }
            is_forgotten
        });
    }

    /// The same arrivals under the pace `new`, which replaces `old` at `changed`.
    pub(super) fn rescaled(self, old: Pace, changed: ShardTime, new: Pace) -> Self {
        let mut rescaled = Self::default();
        for (key, whole) in self.iter() {
            let arrival = self.exact(old, key, whole);
            rescaled.set(new, key, old.rescaled(arrival, changed, new, Rounding::Up));
        }
        rescaled
    }

    /// Reads where the bucket would lie.
    pub(super) fn touch(&self, key: Key) -> u64 {
        self.whole.touch(key)
    }

    /// Bytes that the buckets take.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.whole.bytes() + self.earlier.bytes()
    }

    fn exact(&self, pace: Pace, key: Key, whole: ShardTime) -> Ticks {
        let earlier = if self.earlier.is_empty() { 0 } else { self.earlier.get(key).copied().unwrap_or(0) };
        pace.ticks(whole) - Ticks::from(earlier)
    }
}
