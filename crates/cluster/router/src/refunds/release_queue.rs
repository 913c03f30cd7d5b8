//! The retry queue for permit releases that no leader has confirmed.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;
use tollgate_limiter::Receipt;

/// How long a release is retried, which outlasts an election. After that, the permit is left to expire.
const RETRY_FOR: Duration = Duration::from_secs(10);

/// Maximum queue length. Further permits are left to expire.
const MAX_QUEUED: usize = 4_096;

/// Maximum number of concurrent releases.
const MAX_BATCH: usize = 64;

/// Permits to release, each with its retry deadline.
#[derive(Debug, Default)]
pub struct ReleaseQueue {
    permits: Mutex<VecDeque<(Receipt, Instant)>>,
    added: Notify,
}

impl ReleaseQueue {
    /// Queues an unused permit for release.
    pub fn add(&self, receipt: Receipt) {
        self.add_until(receipt, Instant::now() + RETRY_FOR);
    }

    pub fn add_until(&self, receipt: Receipt, until: Instant) {
        let mut permits = self.permits();
        if permits.len() < MAX_QUEUED {
            permits.push_back((receipt, until));
            self.added.notify_one();
        }
    }

    /// Drops the permits past their retry deadline, and takes the next batch.
    pub fn take(&self, now: Instant) -> Vec<(Receipt, Instant)> {
        let mut permits = self.permits();
        permits.retain(|(_, until)| *until > now);
        let count = permits.len().min(MAX_BATCH);
        permits.drain(..count).collect()
    }

    /// Waits until a permit is added.
    pub async fn added(&self) {
        self.added.notified().await;
    }

    fn permits(&self) -> MutexGuard<'_, VecDeque<(Receipt, Instant)>> {
        self.permits.lock()
    }
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::{Key, LimitId, ShardTime, SpentAt};

    use super::*;
    use tollgate_raft::codec::{decode, encode};

    /// A receipt for a bucket of its own. Which permit it names is of no consequence to the queue.
    fn permit(bucket: u128) -> Receipt {
        let (at, leadership, generation) = (ShardTime::from_nanos(0), 1_u64, 0_u32);
        let parts = (LimitId(0), Key::from_bits(bucket), 1_u64, SpentAt::Nothing, at, leadership, generation);
        decode(&encode(&parts)).expect("its parts in their order")
    }

    #[test]
    fn permits_wait_for_a_bounded_time_and_in_bounded_numbers() {
        let release_queue = ReleaseQueue::default();
        let now = Instant::now();
        for number in 0..MAX_QUEUED as u128 + 5 {
            release_queue.add(permit(number));
        }
        let first: Vec<_> = release_queue.take(now).into_iter().map(|(receipt, _)| receipt.bucket.key).collect();
        assert_eq!(first, (0..MAX_BATCH as u128).map(|number| permit(number).bucket.key).collect::<Vec<_>>());
        assert_eq!(release_queue.permits().len(), MAX_QUEUED - MAX_BATCH);
        assert!(release_queue.take(now + 2 * RETRY_FOR).is_empty(), "they are dropped");
        assert!(release_queue.permits().is_empty());
    }
}
