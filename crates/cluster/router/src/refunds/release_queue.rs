//! A bounded queue of receipts whose units or permits wait to be returned to a leader.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;
use tollgate_limiter::Receipt;

/// How long a receipt stays in the queue without finding a leader, which outlasts an election.
/// After that, its units are left to refill or expire.
const RETRY_FOR: Duration = Duration::from_secs(10);

/// Maximum queue length. Further receipts are dropped.
const MAX_QUEUED: usize = 4_096;

/// Receipts to return, each with its retry deadline.
#[derive(Debug, Default)]
pub struct ReleaseQueue {
    receipts: Mutex<VecDeque<(Receipt, Instant)>>,
    added: Notify,
}

impl ReleaseQueue {
    /// Queues an unused receipt.
    pub fn add(&self, receipt: Receipt) {
        self.add_until(receipt, Instant::now() + RETRY_FOR);
    }

    pub fn add_until(&self, receipt: Receipt, until: Instant) {
        let mut receipts = self.receipts();
        if receipts.len() < MAX_QUEUED {
            receipts.push_back((receipt, until));
            self.added.notify_one();
        }
    }

    /// Drops the receipts past their retry deadline, and takes up to `max` of the others.
    pub fn take(&self, now: Instant, max: usize) -> Vec<(Receipt, Instant)> {
        let mut receipts = self.receipts();
        receipts.retain(|(_, until)| *until > now);
        let count = receipts.len().min(max);
        receipts.drain(..count).collect()
    }

    /// Waits until a receipt is added.
    pub async fn added(&self) {
        self.added.notified().await;
    }

    fn receipts(&self) -> MutexGuard<'_, VecDeque<(Receipt, Instant)>> {
        self.receipts.lock()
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
        let first: Vec<_> = release_queue.take(now, 64).into_iter().map(|(receipt, _)| receipt.bucket.key).collect();
        assert_eq!(first, (0..64).map(|number| permit(number).bucket.key).collect::<Vec<_>>());
        assert_eq!(release_queue.receipts().len(), MAX_QUEUED - 64);
        assert!(release_queue.take(now + 2 * RETRY_FOR, 64).is_empty(), "they are dropped");
        assert!(release_queue.receipts().is_empty());
    }
}
