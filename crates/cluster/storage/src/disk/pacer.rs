//! Spreads background work over time, so that request threads on the same core wait only briefly.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

/// Bytes processed between two pauses. They take well under a millisecond, where a scheduler's time slice takes several.
const BURST_BYTES: usize = 32 << 10;

/// Total pause of a request, apart from timer delays. A leader's snapshot may wait for two requests, and times out after
/// five seconds.
const PAUSE_BUDGET: Duration = Duration::from_secs(1);

/// Each pause takes this fraction of the remaining budget: 2 ms at first, and less as a large request goes on.
const PAUSE_DIVISOR: u32 = 500;

/// A timer cannot keep a shorter pause.
const MIN_PAUSE: Duration = Duration::from_micros(100);

/// Wraps a request queue, and throttles the current request while no other is queued.
pub(super) struct Pacer<'a, Request> {
    requests: &'a Receiver<Request>,
    /// The request that ended a pause.
    next: Option<Request>,
    burst_bytes: usize,
    budget: Duration,
}

impl<'a, Request> Pacer<'a, Request> {
    pub(super) fn new(requests: &'a Receiver<Request>) -> Self {
        Self { requests, next: None, burst_bytes: 0, budget: Duration::ZERO }
    }

    /// Returns the next request, which is served at full speed by default.
    pub(super) fn receive(&mut self, timeout: Duration) -> Result<Request, RecvTimeoutError> {
        self.budget = Duration::ZERO;
        self.next.take().map_or_else(|| self.requests.recv_timeout(timeout), Ok)
    }

    /// Paces the current request.
    pub(super) fn slow_down(&mut self) {
        self.budget = PAUSE_BUDGET;
    }

    /// Counts processed bytes, and pauses after each burst unless a request waits or the queue has closed.
    pub(super) fn advance(&mut self, bytes: usize) {
        self.burst_bytes += bytes;
        if self.burst_bytes >= BURST_BYTES
            && self.next.is_none()
            && let Some(pause) = take_pause(&mut self.budget)
        {
            self.burst_bytes = 0;
            self.next = self.requests.recv_timeout(pause).ok();
        }
    }
}

/// Takes the next pause from `budget`, unless that is used up.
fn take_pause(budget: &mut Duration) -> Option<Duration> {
    let pause = (*budget / PAUSE_DIVISOR).max(MIN_PAUSE);
    *budget = budget.checked_sub(pause)?;
    Some(pause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_paces_sixty_megabytes() {
        let mut budget = PAUSE_BUDGET;
        let pauses: Vec<_> = std::iter::from_fn(|| take_pause(&mut budget)).collect();
        assert_eq!(pauses[0], Duration::from_millis(2));
        assert!(pauses.iter().sum::<Duration>() <= PAUSE_BUDGET);
        assert!(pauses.len() * BURST_BYTES >= 60_000_000, "{} pauses", pauses.len());
    }

    #[test]
    fn requests_that_arrive_during_paced_work_keep_their_order() {
        let (queue, requests) = std::sync::mpsc::channel();
        let mut pacer = Pacer::new(&requests);
        pacer.slow_down();
        for request in 1..=3 {
            pacer.advance(BURST_BYTES);
            queue.send(request).unwrap();
        }
        drop(queue);
        pacer.advance(BURST_BYTES);

        let received: Vec<_> = std::iter::from_fn(|| pacer.receive(Duration::MAX).ok()).collect();
        assert_eq!(received, [1, 2, 3]);
    }
}
