//! Tracks the reservations that this node has requested from budgets, until it knows their results.
//!
//! A bucket loses its units when the leader decides, but the call holds them only after the commit. In between, those
//! units must not be mistaken for spend.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;
use tollgate_limiter::Key;

/// How long a count waits for results. A denial needs no commit, so a slower reservation is assumed to be admitted.
pub(crate) const RESULT_WAIT: Duration = Duration::from_millis(100);

/// The reservations without a result. Each call in flight has at most one.
#[derive(Default)]
pub(crate) struct PendingReservations {
    /// By bucket and reservation number.
    parts: Mutex<BTreeMap<(Key, u64), Part>>,
    next_number: AtomicU64,
}

/// What a reservation requests from one bucket.
#[derive(Clone)]
struct Part {
    units: u64,
    is_denied: watch::Receiver<bool>,
}

/// A reservation without a result. If it is admitted, drop this only after the call holds its units.
pub(crate) struct PendingReservation<'a> {
    all: &'a PendingReservations,
    buckets: Vec<Key>,
    number: u64,
    is_denied: watch::Sender<bool>,
}

impl PendingReservations {
    /// Registers a reservation of these units from each bucket, before it is requested.
    pub(crate) fn add(&self, units: impl IntoIterator<Item = (Key, u64)>) -> PendingReservation<'_> {
        let (number, is_denied) = (self.next_number.fetch_add(1, Ordering::Relaxed), watch::Sender::new(false));
        let (mut parts, mut buckets) = (self.parts.lock(), Vec::new());
        for (key, units) in units {
            parts.insert((key, number), Part { units, is_denied: is_denied.subscribe() });
            buckets.push(key);
        }
        PendingReservation { all: self, buckets, number, is_denied }
    }

    /// Adds the reservations that are pending in a bucket, except those that are then denied, to the units that calls
    /// hold. Waits up to [`RESULT_WAIT`].
    pub(crate) async fn count(&self, key: Key, held: impl FnOnce() -> u64) -> u64 {
        // Units pass from a pending reservation to a hold, so this order misses none.
        let mut parts: Vec<_> =
            self.parts.lock().range((key, 0)..=(key, u64::MAX)).map(|(_, part)| part.clone()).collect();
        let held = held();

        drop(timeout(RESULT_WAIT, join_all(parts.iter_mut().map(|part| part.is_denied.changed()))).await);
        parts.iter().filter(|part| !*part.is_denied.borrow()).map(|part| part.units).fold(held, u64::saturating_add)
    }
}

impl PendingReservation<'_> {
    /// Records that the reservation took no units.
    pub(crate) fn deny(self) {
        self.is_denied.send_replace(true);
    }
}

impl Drop for PendingReservation<'_> {
    fn drop(&mut self) {
        let mut parts = self.all.parts.lock();
        for key in &self.buckets {
            parts.remove(&(*key, self.number));
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    /// Counts a bucket in which calls hold 1 unit, while a reservation of 10 `end`s after `result_ms`. Returns the count
    /// and its duration in milliseconds.
    async fn count(result_ms: u64, end: impl FnOnce(PendingReservation<'_>)) -> (u64, u128) {
        let (all, [key, other], start) = (PendingReservations::default(), [1, 2].map(Key::from_bits), Instant::now());
        let pending = all.add([(key, 10), (other, 100)]);
        let counting = async { (all.count(key, || 1).await, start.elapsed().as_millis()) };
        let deciding = async {
            sleep(Duration::from_millis(result_ms)).await;
            let _later = all.add([(key, 1_000)]);
            end(pending);
            sleep(RESULT_WAIT).await;
        };
        let (counted, ()) = tokio::join!(counting, deciding);
        assert!(all.parts.lock().is_empty());
        counted
    }

    #[tokio::test(start_paused = true)]
    async fn a_pending_reservation_counts_unless_it_is_denied_in_time() {
        assert_eq!(count(30, |admitted| drop(admitted)).await, (11, 30));
        assert_eq!(count(30, |denied| denied.deny()).await, (1, 30));
        assert_eq!(count(500, |denied| denied.deny()).await, (11, 100));
    }
}
