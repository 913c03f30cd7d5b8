//! Tests with smaller calls whether the upstream also fails at other sizes.

use std::time::Duration;

use super::rounds::Rounds;
use super::{EndedCall, IGNORED_ROUNDS};

/// Successful rounds with which a check passes at half the size, and at the smallest. If 30% of calls fail at every
/// size, 6% and 0.3% of such periods have no failure.
const ROUNDS_AT_HALF: u64 = 8;
const ROUNDS_AT_SMALLEST: u64 = 16;

/// Failures of the smallest size with which a check fails. One is not enough, because a failure rate that grows with the
/// size is rarely zero there.
const FAILURES_AT_SMALLEST: u32 = 2;

/// The result of a check.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Verdict {
    /// Smaller calls succeed. The largest of them had this size.
    TooLarge { fits: u32 },
    /// Calls of the smallest size fail too, or callers do not send smaller calls.
    Unhealthy,
}

/// Calls of half the size that failed. If one of them fails too, the check continues with the smallest size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Check {
    /// The recommended size.
    pub(super) size: u32,
    required_rounds: u64,
    /// Rejections are faster than successes, so calls that started before this time are no evidence.
    since: Duration,
    largest_success: u32,
    failures_at_smallest: u32,
    passed: Rounds,
    /// The calls that were larger than recommended, since the last one that was not.
    ignored: Rounds,
}

impl Check {
    pub(super) fn after(failed_size: u32, smallest: u32, now: Duration) -> Self {
        Self::at((failed_size / 2).max(smallest), ROUNDS_AT_HALF, now)
    }

    fn at(size: u32, required_rounds: u64, now: Duration) -> Self {
        let rounds = Rounds::since(now);
        Self {
            size,
            required_rounds,
            since: now,
            largest_success: 0,
            failures_at_smallest: 0,
            passed: rounds,
            ignored: rounds,
        }
    }

    /// Records a call that ended at `now`. Returns true if it begins a round, and no caller has followed the check.
    pub(super) fn observe(&mut self, call: &EndedCall, smallest: u32, now: Duration) -> bool {
        if call.started < self.since {
            return false;
        }
        if call.items > self.size {
            return self.ignored.advance(call.started, now) && self.passed.count == 0;
        }

        if call.has_failed {
            let failures_at_smallest = self.failures_at_smallest + u32::from(call.items <= smallest);
            *self = Self { failures_at_smallest, ..Self::at(smallest, ROUNDS_AT_SMALLEST, now) };
        } else {
            self.largest_success = self.largest_success.max(call.items);
            self.passed.advance(call.started, now);
            self.ignored = Rounds::since(now);
        }
        false
    }

    pub(super) fn verdict(&self) -> Option<Verdict> {
        if self.failures_at_smallest >= FAILURES_AT_SMALLEST || self.ignored.count >= IGNORED_ROUNDS {
            return Some(Verdict::Unhealthy);
        }
        (self.passed.count >= self.required_rounds).then_some(Verdict::TooLarge { fits: self.largest_success })
    }
}
