//! Detects that the machine was suspended.
//!
//! Timers and Raft use `CLOCK_MONOTONIC`, which stops during a suspend. Leases use `CLOCK_BOOTTIME`, which does not. A
//! quorum confirmation from before a suspend therefore looks recent afterwards, and must not back a lease.

use tokio::time::Instant;
use tollgate_limiter::Planted;

use crate::lease::DRIFT;
use crate::span::nanos;

/// Maximum clock difference that is not treated as a suspend. It is well within the drift allowance of a lease.
const TOLERANCE_NS: i64 = DRIFT.as_nanos() as i64 / 4;

/// Detects a suspend by comparing tokio's clock with the node's.
#[derive(Clone, Copy, Debug)]
pub struct SuspendWatch {
    since: Instant,
    since_mono_ns: i64,
}

impl SuspendWatch {
    /// Creates a watch from a reading of both clocks.
    pub fn new(now: Instant, mono_ns: i64) -> Self {
        Self { since: now, since_mono_ns: mono_ns }
    }

    /// Returns when the last suspend was detected, or when the watch started, given a current reading of both clocks.
    pub fn awake_since(&mut self, now: Instant, mono_ns: i64) -> Instant {
        let expected_ns = self.since_mono_ns.saturating_add(nanos(now.saturating_duration_since(self.since)));
        let slept_ns = mono_ns.saturating_sub(expected_ns);

        // The two clocks are not read atomically. Correct the initial skew, so that it cannot hide a later suspend.
        self.since_mono_ns = self.since_mono_ns.saturating_add(slept_ns.min(0));
        let tolerance_ns = if Planted::ShortSuspendsUnnoticed.is_made() { 400 * TOLERANCE_NS } else { TOLERANCE_NS };
        if slept_ns > tolerance_ns {
            *self = Self::new(now, mono_ns);
        }
        self.since
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_suspend_is_noticed_and_short_ones_add_up() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut watch = SuspendWatch::new(start, 0);
        for (timers_ms, mono_ms, expected_ms) in [
            (9_000, 9_000, 0),
            (9_100, 14_100, 9_100),
            (9_200, 14_220, 9_100),
            (9_300, 14_340, 9_300),
            (9_400, 14_340, 9_300),
            (9_500, 14_470, 9_500),
        ] {
            assert_eq!(watch.awake_since(at(timers_ms), mono_ms * 1_000_000), at(expected_ms), "at {timers_ms} ms");
        }
    }
}
