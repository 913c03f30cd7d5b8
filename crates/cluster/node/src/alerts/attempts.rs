//! The attempts to deliver that a node has under way.
//!
//! The next leader of group 0 waits half a minute for an attempt that was claimed and has no receipt, and then repeats it. So a node
//! that gives up the leadership of its own accord lets its attempts end first.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

/// Longest wait for the attempts under way: a receiver that does not answer must not keep a node from stopping.
const END_DEADLINE: Duration = Duration::from_secs(2);

/// Counts attempts and pauses, each by the guards that live. Clones are the same.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attempts {
    under_way: watch::Sender<()>,
    pauses: watch::Sender<()>,
}

/// An attempt or a pause, which lasts until this is dropped.
pub(crate) type Guard = watch::Receiver<()>;

impl Attempts {
    /// Begins an attempt; `None` during a pause.
    pub(crate) fn begin(&self) -> Option<Guard> {
        // Counted first, so that a pause that begins meanwhile waits for it.
        let attempt = self.under_way.subscribe();
        self.pauses.is_closed().then_some(attempt)
    }

    /// Begins a pause, and waits until no attempt is under way, for at most [`END_DEADLINE`].
    pub(crate) async fn pause(&self) -> Guard {
        let pause = self.pauses.subscribe();
        if timeout(END_DEADLINE, self.under_way.closed()).await.is_err() {
            tracing::warn!("an alert is still on its way: the next leader may repeat it");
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
        assert_eq!(began.elapsed(), END_DEADLINE);
        assert!(attempts.begin().is_none());
        drop(pause);
        assert!(attempts.begin().is_some());
    }
}
