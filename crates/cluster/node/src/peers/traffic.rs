//! Detects a busy peer from the sizes of recent batches.

use std::time::Duration;

use tokio::time::Instant;

/// A peer is busy for a period after one in which it was sent this many requests and responses. At a lower rate, a turn
/// of the event loop rarely has more than one.
const BUSY_ITEMS: usize = 32;
const PERIOD: Duration = Duration::from_millis(10);

/// The recent traffic to one peer.
pub(super) struct Traffic {
    period_end: Instant,
    /// The requests and responses of the current period.
    items: usize,
    /// Whether the period before it reached [`BUSY_ITEMS`].
    was_busy: bool,
}

impl Traffic {
    pub(super) fn new(now: Instant) -> Self {
        Self { period_end: now + PERIOD, items: 0, was_busy: false }
    }

    /// Counts the requests and responses of a batch.
    pub(super) fn add(&mut self, items: usize, now: Instant) {
        if now >= self.period_end {
            let was_busy = self.items >= BUSY_ITEMS && now < self.period_end + PERIOD;
            *self = Self { was_busy, ..Self::new(now) };
        }
        self.items += items;
    }

    /// Returns whether the peer was busy at the last batch.
    pub(super) fn is_busy(&self) -> bool {
        self.was_busy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_busy_after(batches: &[(u64, usize)]) -> bool {
        let start = Instant::now();
        let mut traffic = Traffic::new(start);
        batches.iter().for_each(|(ms, items)| traffic.add(*items, start + Duration::from_millis(*ms)));
        traffic.is_busy()
    }

    #[test]
    fn a_peer_is_busy_only_directly_after_a_period_with_enough_items() {
        assert!(is_busy_after(&[(0, 16), (9, 16), (10, 1), (19, 1)]));
        assert!(!is_busy_after(&[(0, 16), (9, 15), (10, 1)]), "too few");
        assert!(!is_busy_after(&[(0, 100), (9, 1)]), "a single burst");
        assert!(!is_busy_after(&[(0, 100), (20, 1)]), "after a pause");
        assert!(!is_busy_after(&[(0, 100), (10, 1), (20, 1)]), "after a calm period");
    }
}
