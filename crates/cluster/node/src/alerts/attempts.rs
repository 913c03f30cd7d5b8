//! Tracks this node's in-flight alert deliveries.
//!
//! If a claimed attempt has no receipt, the next metadata leader waits 30 seconds and then retries it. A node therefore
//! lets its attempts finish before it transfers leadership.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// Maximum wait for attempts in flight, so that an unresponsive receiver cannot block shutdown.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Counts attempts and pauses by their live guards. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attempts {
    in_flight: watch::Sender<()>,
    pauses: watch::Sender<()>,
}

/// An attempt or a pause, which lasts until this is dropped.
pub(crate) type Guard = watch::Receiver<()>;

impl Attempts {
    /// Starts an attempt. Returns `None` while deliveries are paused.
    pub(crate) fn begin(&self) -> Option<Guard> {
        // Count the attempt before the check, so that a concurrent pause waits for it.
        let attempt = self.in_flight.subscribe();
        self.pauses.is_closed().then_some(attempt)
    }

    /// Blocks new attempts, and waits up to [`PAUSE_TIMEOUT`] for those in flight.
    pub(crate) async fn pause(&self) -> Guard {
        let pause = self.pauses.subscribe();
        if timeout(PAUSE_TIMEOUT, self.in_flight.closed()).await.is_err() {
            tracing::warn!("alert delivery is still in flight; the next leader may send a duplicate");
        }
        pause
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn no_attempt_begins_during_a_pause_although_an_earlier_one_hangs() {
        let (attempts, began) = (Attempts::default(), Instant::now());
        let _hanging = attempts.begin().expect("there is no pause");
        let pause = attempts.pause().await;
        assert_eq!(began.elapsed(), PAUSE_TIMEOUT);
        assert!(attempts.begin().is_none());
        drop(pause);
        assert!(attempts.begin().is_some());
    }
}
