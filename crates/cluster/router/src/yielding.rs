//! Keeps a large batch from holding its thread: each of 1,000 requests may be matched against 10,000 limits.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use futures::stream::{FuturesOrdered, StreamExt};
use tokio::time::Instant;

/// Time after which a task yields.
const SLICE: Duration = Duration::from_millis(2);

/// Requests between clock reads. One read costs as much as a simple request.
const REQUESTS_PER_LOOK: usize = 8;

/// Tracks how long a task has run since it last yielded.
#[derive(Default)]
pub struct TimeSlice {
    requests: usize,
    begun: Option<Instant>,
}

impl TimeSlice {
    /// Yields if the time slice is used up. Call it before each request.
    pub async fn take_turn(&mut self) {
        self.requests += 1;
        if self.requests.is_multiple_of(REQUESTS_PER_LOOK) {
            self.yield_if_used_up().await;
        }
    }

    pub(crate) async fn yield_if_used_up(&mut self) {
        if self.begun.get_or_insert_with(Instant::now).elapsed() >= SLICE {
            tokio::task::yield_now().await;
            self.begun = Some(Instant::now());
        }
    }
}

/// Like `join_all`, but begins the futures one after the other, and yields in between.
pub async fn join_in_turns<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let (mut slice, mut begun) = (TimeSlice::default(), FuturesOrdered::new());
    let mut outputs = Vec::new();
    for future in futures {
        slice.take_turn().await;
        begun.push_back(future);

        // This also polls the futures started earlier.
        while let Poll::Ready(Some(output)) = poll_fn(|cx| Poll::Ready(begun.poll_next_unpin(cx))).await {
            outputs.push(output);
        }
    }
    while let Some(output) = begun.next().await {
        outputs.push(output);
    }
    outputs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "it stands for work that holds the thread")]
    async fn other_tasks_run_while_slow_requests_are_begun() {
        let other = tokio::spawn(async {});
        let slow = async |number| {
            std::thread::sleep(SLICE);
            (number, other.is_finished())
        };
        let outputs = join_in_turns((0..20).map(slow)).await;
        assert_eq!((outputs[0], outputs[19]), ((0, false), (19, true)));
    }
}
