//! Gives permits back that no leader has taken yet. Units that get lost in a handover come back as their bucket refills; a permit would stay
//! out for its whole lifetime.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tollgate_limiter::Receipt;

use crate::refunds::Refunds;
use crate::unreturned::Unreturned;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(250);

/// Gives back what is unreturned, as long as the node lives.
pub struct Returning(AbortHandle);

impl Returning {
    pub fn start(refunds: &Arc<Refunds>) -> Self {
        let (unreturned, refunds) = (Arc::clone(&refunds.unreturned), Arc::downgrade(refunds));
        Self(tokio::spawn(return_all(unreturned, refunds)).abort_handle())
    }
}

impl Drop for Returning {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn return_all(unreturned: Arc<Unreturned>, refunds: Weak<Refunds>) {
    loop {
        let some = unreturned.take(Instant::now());
        if some.is_empty() {
            unreturned.added().await;
            continue;
        }

        let Some(refunds) = refunds.upgrade() else { return };
        let refund = async |(receipt, until): (Receipt, Instant)| {
            // A leader that has taken it back already does nothing.
            if !refunds.return_permit(receipt, None).await {
                unreturned.add_until(receipt, until);
            }
        };

        join_all(some.into_iter().map(refund)).await;
        tokio::time::sleep(PAUSE).await;
    }
}
