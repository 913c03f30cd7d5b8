//! Spreads background work over time, so that request threads on the same core wait only briefly.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

/// Bytes processed between two pauses. They take well under a millisecond, where a scheduler's time slice takes several.
const BURST_BYTES: usize = 32 << 10;

const PAUSE: Duration = Duration::from_micros(500);

/// Maximum pauses per request, half a second in total. A leader's snapshot may queue behind two requests, and times out
/// after five seconds.
const MAX_PAUSES: u32 = 1_000;

/// Wraps a request queue, and throttles the current request while no other is queued.
pub(super) struct Pacer<'a, Request> {
    requests: &'a Receiver<Request>,
    /// The request that ended a pause.
    next: Option<Request>,
    burst_bytes: usize,
    pauses_left: u32,
}

impl<'a, Request> Pacer<'a, Request> {
    pub(super) fn new(requests: &'a Receiver<Request>) -> Self {
        Self { requests, next: None, burst_bytes: 0, pauses_left: 0 }
    }

    /// Returns the next request, which is served at full speed by default.
    pub(super) fn receive(&mut self, timeout: Duration) -> Result<Request, RecvTimeoutError> {
        self.pauses_left = 0;
        self.next.take().map_or_else(|| self.requests.recv_timeout(timeout), Ok)
    }

    /// Paces the current request.
    pub(super) fn slow_down(&mut self) {
        self.pauses_left = MAX_PAUSES;
    }

    /// Counts processed bytes, and pauses after each burst unless a request waits or the queue has closed.
    pub(super) fn advance(&mut self, bytes: usize) {
        self.burst_bytes += bytes;
        if self.burst_bytes >= BURST_BYTES && self.pauses_left > 0 && self.next.is_none() {
            self.burst_bytes = 0;
            self.pauses_left -= 1;
            self.next = self.requests.recv_timeout(PAUSE).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
