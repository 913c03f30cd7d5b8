//! A circuit breaker that stops calls to an unresponsive cluster.

use std::time::Duration;

use tokio::time::Instant;

/// Number of consecutive failures that opens the breaker.
const THRESHOLD: u32 = 5;
/// Time between probes while the breaker is open.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps requests from waiting for a timeout while the cluster is unavailable.
///
/// The breaker opens after [`THRESHOLD`] consecutive failures, and then admits one probe per [`PROBE_INTERVAL`].
#[derive(Debug, Default)]
pub(crate) struct Breaker {
    unanswered: u32,
    /// Time of the next probe, while the breaker is open.
    next_probe: Option<Instant>,
}

impl Breaker {
    fn is_open(&self) -> bool {
        self.unanswered >= THRESHOLD
    }

    /// Returns whether a request may be sent. While the breaker is open, an admitted request is the probe.
    pub(crate) fn admits(&mut self, now: Instant) -> bool {
        let is_due = !self.is_open() || self.next_probe.is_none_or(|probe| now >= probe);
        if is_due {
            self.next_probe = Some(now + PROBE_INTERVAL);
        }
        is_due
    }

    /// Records whether the cluster responded to a request.
    pub(crate) fn observe(&mut self, is_answered: bool, now: Instant) {
        self.unanswered = if is_answered { 0 } else { self.unanswered.saturating_add(1) };
        self.next_probe = Some(now + PROBE_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_do_not_answer_are_probed_once_a_second_until_they_do() {
        let (mut breaker, start) = (Breaker::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        for unanswered in 1..THRESHOLD {
            assert!(breaker.admits(at(0)), "after {unanswered} requests without an answer");
            breaker.observe(false, at(0));
        }
        breaker.observe(false, at(0));

        let admitted: Vec<u64> = (0..3_000).filter(|ms| breaker.admits(at(*ms))).collect();
        assert_eq!(admitted, [1_000, 2_000]);
        breaker.observe(false, at(3_000));
        assert!(!breaker.admits(at(3_000)), "it stays open");
        breaker.observe(true, at(4_000));
        assert!((0..100).all(|_| breaker.admits(at(4_000))));
    }

    #[test]
    fn an_answer_in_between_keeps_the_breaker_closed() {
        let (mut breaker, now) = (Breaker::default(), Instant::now());
        for request in 0..100 {
            breaker.observe(request % 4 == 0, now);
            assert!(breaker.admits(now), "request {request}");
        }
    }
}
