//! Retries the permit releases that no leader has confirmed, and passes stray refunds on to their leaders.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{join, join_all};
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tollgate_limiter::Receipt;

use crate::refunds::Refunds;
use crate::refunds::release_queue::ReleaseQueue;

/// Delay between attempts to release permits.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Maximum number of concurrent releases.
const MAX_BATCH: usize = 64;

/// Delay between attempts to pass on refunds. It is short, because a node stops soon after its last handover.
const STRAY_DELAY: Duration = Duration::from_millis(10);

/// The background task that empties both queues. It stops when dropped.
pub struct ReleaseTask(AbortHandle);

impl ReleaseTask {
    pub fn start(refunds: &Arc<Refunds>) -> Self {
        let releasing = release_all(Arc::clone(&refunds.release_queue), Arc::downgrade(refunds));
        let passing = pass_on_strays(Arc::clone(&refunds.strays), Arc::downgrade(refunds));
        Self(tokio::spawn(join(releasing, passing)).abort_handle())
    }
}

impl Drop for ReleaseTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn release_all(release_queue: Arc<ReleaseQueue>, refunds: Weak<Refunds>) {
    loop {
        let batch = release_queue.take(Instant::now(), MAX_BATCH);
        if batch.is_empty() {
            release_queue.added().await;
            continue;
        }

        let Some(refunds) = refunds.upgrade() else { return };
        let release = async |(receipt, until): (Receipt, Instant)| {
            // Releasing a permit is idempotent.
            if !refunds.release_permit(receipt).await {
                release_queue.add_until(receipt, until);
            }
        };

        join_all(batch.into_iter().map(release)).await;
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn pass_on_strays(strays: Arc<ReleaseQueue>, refunds: Weak<Refunds>) {
    loop {
        let batch = strays.take(Instant::now(), usize::MAX);
        if batch.is_empty() {
            strays.added().await;
            continue;
        }

        let Some(refunds) = refunds.upgrade() else { return };
        for (receipt, until) in batch {
            if !refunds.send_to_leader(receipt) {
                strays.add_until(receipt, until);
            }
        }
        tokio::time::sleep(STRAY_DELAY).await;
    }
}
