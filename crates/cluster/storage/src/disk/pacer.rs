//! Spreads background work over time, so that request threads on the same core wait only briefly.

use std::ops::Range;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

/// Bytes processed between two pauses. They take well under a millisecond, where a scheduler's time slice takes several.
const BURST_BYTES: usize = 32 << 10;

/// Pause number `n` takes this time divided by `n`. Pauses shrink, so that large requests are paced to their end.
const PAUSE_SCALE: Duration = Duration::from_millis(232);

/// The pauses of a request, from 8 ms down. They add up to a second: a leader's snapshot may wait for two requests, and
/// times out after five seconds.
const PAUSES: Range<u32> = 29..2_029;

/// Wraps a request queue, and throttles the current request while no other is queued.
pub(super) struct Pacer<'a, Request> {
    requests: &'a Receiver<Request>,
    /// The request that ended a pause.
    next: Option<Request>,
    burst_bytes: usize,
    /// The numbers of the pauses that the current request has left.
    pauses: Range<u32>,
}

impl<'a, Request> Pacer<'a, Request> {
    pub(super) fn new(requests: &'a Receiver<Request>) -> Self {
        Self { requests, next: None, burst_bytes: 0, pauses: 0..0 }
    }

    /// Returns the next request, which is served at full speed by default.
    pub(super) fn receive(&mut self, timeout: Duration) -> Result<Request, RecvTimeoutError> {
        self.pauses = 0..0;
        self.next.take().map_or_else(|| self.requests.recv_timeout(timeout), Ok)
    }

    /// Paces the current request. It skips a pause for each of the `groups` that take turns, to keep their round short.
    pub(super) fn slow_down(&mut self, groups: usize) {
        self.pauses = PAUSES.start + groups as u32..PAUSES.end;
    }

    /// Counts processed bytes, and pauses after each burst unless a request waits or the queue has closed.
    pub(super) fn advance(&mut self, bytes: usize) {
        self.burst_bytes += bytes;
        if self.burst_bytes >= BURST_BYTES
            && self.next.is_none()
            && let Some(number) = self.pauses.next()
        {
            self.burst_bytes = 0;
            self.next = self.requests.recv_timeout(PAUSE_SCALE / number).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pauses(groups: usize) -> Vec<Duration> {
        let (_queue, requests) = std::sync::mpsc::channel::<()>();
        let mut pacer = Pacer::new(&requests);
        pacer.slow_down(groups);
        pacer.pauses.map(|number| PAUSE_SCALE / number).collect()
    }

    #[test]
    fn a_megabyte_for_each_group_pauses_for_only_seconds_with_any_number_of_groups() {
        for groups in [16, 64, 256] {
            let each: Duration = pauses(groups)[..(1 << 20) / BURST_BYTES].iter().sum();
            assert!(each * groups as u32 <= Duration::from_secs(7), "{each:?} for each of {groups}");
        }
    }

    #[test]
    fn a_second_of_pauses_paces_sixty_megabytes() {
        let pauses = pauses(0);
        assert!(pauses.iter().sum::<Duration>() <= Duration::from_secs(1));
        assert!(pauses.iter().all(|pause| pause.as_micros() >= 100), "a timer cannot keep a shorter pause");
        assert!(pauses.len() * BURST_BYTES >= 60_000_000, "{} pauses", pauses.len());
    }

    #[test]
    fn requests_that_arrive_during_paced_work_keep_their_order() {
        let (queue, requests) = std::sync::mpsc::channel();
        let mut pacer = Pacer::new(&requests);
        pacer.slow_down(1);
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
