//! Polls a condition until it holds or times out.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// The polling interval.
const PAUSE: Duration = Duration::from_millis(20);

/// Waits until `holds` returns true, and returns the elapsed time. Panics with the description `what` after `deadline`.
pub async fn until(what: &str, deadline: Duration, mut holds: impl AsyncFnMut() -> bool) -> Duration {
    let begun = Instant::now();
    while !holds().await {
        assert!(begun.elapsed() < deadline, "timed out after {deadline:?} waiting until: {what}");
        sleep(PAUSE).await;
    }
    begun.elapsed()
}
