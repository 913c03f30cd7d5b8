//! Cancels a request when its client disconnects.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::shared_stream::SharedStream;

/// Grace period after a client half-closes its connection, in which it can still receive a response. The request is
/// then cancelled, so a queued request notices a disconnect within 100 ms.
pub const GRACE: Duration = Duration::from_millis(50);

/// Waits for a response. Returns `None` if the client disconnects first.
pub async fn attend<T>(stream: &SharedStream, answer: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        answer = answer => Some(answer),
        () = gone(stream) => None,
    }
}

/// Like [`attend`] for a request that has been read completely, but the grace period starts with the wait. A client
/// that closes later has given up, and could not release a permit that it would get meanwhile.
pub async fn attend_decision<T>(stream: &SharedStream, decision: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        decision = decision => Some(decision),
        () = after_grace(|| stream.closed()) => None,
    }
}

/// Waits for the client to disconnect, and then for the grace period.
pub async fn gone(stream: &SharedStream) {
    stream.closed().await;
    tokio::time::sleep(GRACE).await;
}

/// Waits for `closed`, and at least for the grace period. It sets no timer while the client stays.
async fn after_grace<F: Future<Output = ()>>(closed: impl FnOnce() -> F) {
    let grace_end = Instant::now() + GRACE;
    closed().await;
    if Instant::now() < grace_end {
        sleep_until(grace_end).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_decision_has_a_grace_period_only_at_the_start_of_its_wait() {
        for (closed, cancelled) in [(Duration::ZERO, GRACE), (GRACE / 2, GRACE), (3 * GRACE, 3 * GRACE)] {
            let start = Instant::now();
            after_grace(|| sleep_until(start + closed)).await;
            assert_eq!(start.elapsed(), cancelled);
        }
    }
}
