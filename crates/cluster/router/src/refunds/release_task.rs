//! Retries permit releases that no leader has confirmed.
//!
//! Other units lost in a handover return as their bucket refills, but a permit would stay taken until it expires.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tollgate_limiter::Receipt;

use crate::refunds::Refunds;
use crate::refunds::release_queue::ReleaseQueue;

/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The background task that retries permit releases. It stops when dropped.
pub struct ReleaseTask(AbortHandle);

impl ReleaseTask {
    pub fn start(refunds: &Arc<Refunds>) -> Self {
        let (release_queue, refunds) = (Arc::clone(&refunds.release_queue), Arc::downgrade(refunds));
        Self(tokio::spawn(release_all(release_queue, refunds)).abort_handle())
    }
}

impl Drop for ReleaseTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn release_all(release_queue: Arc<ReleaseQueue>, refunds: Weak<Refunds>) {
    loop {
        let batch = release_queue.take(Instant::now());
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
