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
use crate::refunds::release_queue::Unreturned;

/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The background task that retries permit releases. It stops when dropped.
pub struct Returning(AbortHandle);

impl Returning {
    pub fn start(refunds: &Arc<Refunds>) -> Self {
        let (unreturned, refunds) = (Arc::clone(&refunds.unreturned), Arc::downgrade(refunds));
        Self(tokio::spawn(release_all(unreturned, refunds)).abort_handle())
    }
}

impl Drop for Returning {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn release_all(unreturned: Arc<Unreturned>, refunds: Weak<Refunds>) {
    loop {
        let batch = unreturned.take(Instant::now());
        if batch.is_empty() {
            unreturned.added().await;
            continue;
        }

        let Some(refunds) = refunds.upgrade() else { return };
        let release = async |(receipt, until): (Receipt, Instant)| {
            // Releasing a permit is idempotent.
            if !refunds.release_permit(receipt).await {
                unreturned.add_until(receipt, until);
            }
        };

        join_all(batch.into_iter().map(release)).await;
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
