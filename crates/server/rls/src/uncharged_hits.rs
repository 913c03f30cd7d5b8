//! Tallies, for the statistics only, the hits that fitted their limit but were not charged.
//!
//! The reference service charges every descriptor of a denied request, so its statistics show such hits filling a
//! window and then exceeding it. Tollgate charges none, so the bucket alone would put each of them within the limit.
//! The tally is local to a node and never affects a decision.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tollgate_limiter::Key;

/// Maximum number of tallies. Visitors choose the buckets, so they can create any number.
const MAX_BUCKETS: usize = 10_000;

/// The uncharged hits of each bucket in its current fixed window.
#[derive(Default)]
pub(crate) struct UnchargedHits {
    tallies: Mutex<BTreeMap<Key, Tally>>,
}

#[derive(Default)]
struct Tally {
    hits: u64,
    /// The Unix time at which the window ends, in nanoseconds.
    ends_ns: i64,
}

impl UnchargedHits {
    /// Adds hits to the bucket's window that contains `wall_ns`, and returns the window's earlier hits.
    pub(crate) fn add(&self, bucket: Key, hits: u64, window_ns: i64, wall_ns: i64) -> u64 {
        let mut tallies = self.tallies.lock();
        if tallies.len() >= MAX_BUCKETS && !tallies.contains_key(&bucket) {
            tallies.retain(|_, tally| tally.ends_ns > wall_ns);

            // Freeing at least half keeps a flood of new buckets from causing a scan for each request.
            if tallies.len() > MAX_BUCKETS / 2 {
                tallies.clear();
            }
        }

        let tally = tallies.entry(bucket).or_default();
        if tally.ends_ns <= wall_ns {
            *tally = Tally { hits: 0, ends_ns: wall_ns.saturating_add(window_ns - wall_ns.rem_euclid(window_ns)) };
        }
        let earlier = tally.hits;
        tally.hits = earlier.saturating_add(hits);
        earlier
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bucket_and_window_has_its_own_tally() {
        let uncharged = UnchargedHits::default();
        for (bucket, wall_ns, expected) in [(1, 13, 0), (1, 15, 2), (2, 15, 0), (1, 19, 4), (1, 20, 0), (1, 29, 2)] {
            assert_eq!(uncharged.add(Key::from_bits(bucket), 2, 10, wall_ns), expected, "{bucket} at {wall_ns}");
        }
    }

    #[test]
    fn tallies_are_bounded_and_ended_windows_are_dropped_first() {
        let (uncharged, lasting) = (UnchargedHits::default(), Key::from_bits(u128::MAX));
        uncharged.add(lasting, 7, 1_000_000, 0);
        for step in 1..=2 * MAX_BUCKETS {
            uncharged.add(Key::from_bits(step as u128), 1, 10, step as i64);
        }
        assert_eq!(uncharged.add(lasting, 1, 1_000_000, 50_000), 7);

        for step in 1..=2 * MAX_BUCKETS {
            uncharged.add(Key::from_bits(step as u128), 1, 10, 50_000);
            assert!(uncharged.tallies.lock().len() <= MAX_BUCKETS);
        }
    }
}
