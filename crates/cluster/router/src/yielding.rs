//! Keeps a long list from occupying its thread: each of 1,000 requests may be matched against 10,000 limits.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use futures::stream::{FuturesOrdered, StreamExt};
use tokio::time::Instant;

/// Time after which a task yields.
const YIELD_AFTER: Duration = Duration::from_millis(2);

/// Requests between clock reads. One read costs as much as a simple request.
const REQUESTS_PER_CLOCK_READ: usize = 8;

/// Tracks how long a task has run since it last yielded.
#[derive(Default)]
pub struct Yielder {
    requests: usize,
    running_since: Option<Instant>,
}

impl Yielder {
    /// Yields if the task has run for too long. Call it before each request.
    pub async fn before_request(&mut self) {
        self.requests += 1;
        if self.requests.is_multiple_of(REQUESTS_PER_CLOCK_READ) {
            self.yield_if_due().await;
        }
    }

    pub(crate) async fn yield_if_due(&mut self) {
        if self.running_since.get_or_insert_with(Instant::now).elapsed() >= YIELD_AFTER {
            tokio::task::yield_now().await;
            self.running_since = Some(Instant::now());
        }
    }
}

/// Like `join_all`, but starts the futures one after the other, and yields in between.
pub async fn join_all_yielding<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let (mut yielder, mut started) = (Yielder::default(), FuturesOrdered::new());
    let mut outputs = Vec::new();
    for future in futures {
        yielder.before_request().await;
        started.push_back(future);

        // This also polls the futures started earlier.
        while let Poll::Ready(Some(output)) = poll_fn(|cx| Poll::Ready(started.poll_next_unpin(cx))).await {
            outputs.push(output);
        }
    }
    while let Some(output) = started.next().await {
        outputs.push(output);
    }
    outputs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "it stands for work that holds the thread")]
    async fn other_tasks_run_while_slow_requests_start() {
        let other = tokio::spawn(async {});
        let slow = async |number| {
            std::thread::sleep(YIELD_AFTER);
            (number, other.is_finished())
        };
        let outputs = join_all_yielding((0..20).map(slow)).await;
        assert_eq!((outputs[0], outputs[19]), ((0, false), (19, true)));
    }
}
