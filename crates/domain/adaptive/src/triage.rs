//! Separates the failures that a call's size explains from the failures of the upstream.
//!
//! One failed call does not show its cause, but smaller calls do: the size explains a failure if they succeed.
//!
//! - A failure above every size that works does not count. It is the normal result of a controller's search.
//! - A failure at a size that has worked starts a [`Check`] with smaller calls. One such failure counts
//!   meanwhile, so that an outage of many lanes does not wait, and is excused if the check passes. Others wait.
//! - If the size is the likely cause, that failure counts only until a smaller call succeeds.
//! - After two consecutive failures, the next call has the smallest size.
//!
//! If calls of the smallest size fail too, or callers ignore the smaller size, the upstream is *unhealthy*. All open
//! failures count, and for a while so does every failure at a size that has worked.
//!
//! Compared with counting every failure, and with the default thresholds, an outage changes the mode this much later:
//!
//! - Not at all, if every call of a sequential caller fails.
//! - Up to one round, if every call of concurrent callers fails. A lower size limit looks the same until a smaller call
//!   ends. [`Triage::is_overdue`] bounds that wait.
//! - Up to two rounds, if new lanes start together. A failure at a size that has never worked does not count if another
//!   call failed while it ran, so that such lanes can start above a size limit.
//! - Usually not at all if 30% of calls fail at any size, or by a few failed calls if the lane is still growing.
//!
//! Two errors remain. Five lanes that each fail one call before any smaller call succeeds look like an outage. Rare
//! failures at any size, such as 2% of calls, are mostly excused, because the smaller calls seldom meet one.

mod check;
mod rounds;

use std::time::Duration;

use check::{Check, Verdict};
use rounds::Rounds;

use crate::{Advice, Reason};

/// Consecutive failures after which the smallest size is recommended. The default mode rules need at least three
/// failures, so the result arrives in time.
const SUSPICIOUS_FAILURES: u32 = 2;

/// Rounds without the recommended smaller calls after which failures count. The default breaker needs five failures.
const IGNORED_ROUNDS: u64 = 4;

/// Successful rounds for which a failure above the working sizes stays open.
const OPEN_ROUNDS: u64 = 16;

/// Successful rounds for which the upstream stays unhealthy. If 30% of calls fail, that is enough for every mode.
const UNHEALTHY_ROUNDS: u64 = 32;

/// Successful rounds after a passed check in which the size is the likely cause of further failures.
const EXPLAINED_ROUNDS: u64 = 32;

/// Maximum number of open failures, above the highest recommended concurrency. Beyond it, the oldest is dropped.
const MAX_SUSPECTS: usize = 1_024;

/// A call that has ended.
#[derive(Clone, Copy, Debug)]
pub struct EndedCall {
    /// Items that were sent.
    pub items: u32,
    /// True if the call counts against the upstream unless its size explains that.
    pub has_failed: bool,
    /// True if such a failure concerns the cluster's mode as well as the circuit breaker.
    pub affects_mode: bool,
    /// The earliest time at which the call can have started.
    pub started: Duration,
    /// True if a call of any lane has failed since then. New lanes that start together meet a size limit together.
    pub overlaps_failure: bool,
}

/// A failed call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Failure {
    /// When the call ended.
    pub at: Duration,
    /// True if the failure concerns the cluster's mode as well as the circuit breaker.
    pub affects_mode: bool,
    /// True if no success has been reported since.
    pub is_consecutive: bool,
}

/// The changes to the failures that count against the upstream.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Findings {
    /// Failures that count from now on, oldest first.
    pub counted: Vec<Failure>,
    /// Failures that counted until now, and that their size explains or is likely to.
    pub excused: Vec<Failure>,
    /// True if the observed call failed and does not count, because its size may explain that.
    pub is_deferred: bool,
}

/// Decides which failed calls of a lane count for its circuit breaker and the cluster's mode.
#[derive(Clone, Debug)]
pub struct Triage {
    /// The smallest size that the lane may recommend. Size never explains the failure of such a call.
    smallest: u32,
    /// The largest size that has worked in a call that started after `fits_since`.
    fits: u32,
    fits_since: Duration,
    /// The largest size that has ever worked. Unlike `fits`, it does not assume that the initial size works.
    largest_success: u32,
    successes: Rounds,
    streak: Option<Streak>,
    check: Option<Check>,
    /// The successful round in which the last passed check stops making the size the likely cause of failures.
    explained_until: u64,
    /// The successful round in which the upstream stops being unhealthy.
    unhealthy_until: u64,
    /// The open failures, oldest first.
    suspects: Vec<Suspect>,
}

/// Failures after which no call has started and succeeded.
#[derive(Clone, Copy, Debug)]
struct Streak {
    since: Duration,
    failures: u32,
    rounds: Rounds,
}

/// A failure whose cause is not known yet.
#[derive(Clone, Copy, Debug)]
struct Suspect {
    failure: Failure,
    size: u32,
    status: Status,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Status {
    /// The size has not worked. The failure is dismissed in this successful round.
    Oversized { until: u64 },
    /// The size has worked, and the failure waits for the result of the check.
    Waiting,
    /// The size has worked, and the failure counts unless the check passes.
    Counted,
}

impl Triage {
    /// Creates the triage of a lane whose first call has `initial_size` items. That size is assumed to work.
    pub fn new(initial_size: u32) -> Self {
        Self {
            smallest: 1,
            fits: initial_size,
            fits_since: Duration::ZERO,
            largest_success: 0,
            successes: Rounds::default(),
            streak: None,
            check: None,
            explained_until: 0,
            unhealthy_until: 0,
            suspects: Vec::new(),
        }
    }

    /// Sets the smallest size that the lane may recommend. With `u32::MAX`, every failure counts immediately.
    pub fn set_smallest(&mut self, smallest: u32) {
        self.smallest = smallest.max(1);
        if let Some(check) = &mut self.check {
            check.size = check.size.max(smallest);
        }
    }

    /// Returns the smaller size that replaces the controller's advice, if any. The controller must not observe calls
    /// that follow it.
    pub fn test_size(&self, advice: Advice) -> Option<Advice> {
        let size = if self.suspects_outage() { self.smallest } else { self.check?.size };
        (size < advice.size).then_some(Advice { size, reason: Reason::Test })
    }

    /// Records a call that ended at `now`.
    pub fn observe(&mut self, call: &EndedCall, now: Duration) -> Findings {
        let mut findings = Findings::default();
        let is_checking = self.check.is_some_and(|check| check.size < u32::MAX);
        let ignores_check = self.check.as_mut().is_some_and(|check| check.observe(call, self.smallest, now));
        if call.has_failed {
            self.failed(call, ignores_check, now, &mut findings);
        } else {
            self.succeeded(call, now, &mut findings);
        }

        let has_failed_for_long = self.streak.is_some_and(|streak| streak.rounds.count >= IGNORED_ROUNDS);
        let fails_at_any_size = call.items <= self.smallest && (!is_checking || self.suspects_outage());
        let is_down = call.has_failed && (fails_at_any_size || has_failed_for_long);
        match if is_down { Some(Verdict::Unhealthy) } else { self.check.and_then(|check| check.verdict()) } {
            Some(Verdict::Unhealthy) => {
                findings.counted.extend(self.conclude_unhealthy().counted);
                findings.is_deferred = false;
            }
            Some(Verdict::TooLarge { fits }) => {
                (self.fits, self.fits_since, self.check) = (fits, now, None);
                self.explained_until = self.successes.count + EXPLAINED_ROUNDS;
                let counted = self.suspects.drain(..).filter(|suspect| suspect.status == Status::Counted);
                findings.excused.extend(counted.map(|suspect| suspect.failure));
            }
            None => {}
        }
        debug_assert!(self.suspects.len() <= MAX_SUSPECTS, "{} suspects", self.suspects.len());
        findings
    }

    /// Returns true if consecutive failures have waited longer than `max_wait` for a smaller call.
    pub fn is_overdue(&self, max_wait: Duration, now: Duration) -> bool {
        let has_waited =
            |suspect: &Suspect| suspect.status == Status::Waiting && now.saturating_sub(suspect.failure.at) > max_wait;
        self.suspects_outage() && self.suspects.iter().filter(|suspect| suspect.failure.is_consecutive).any(has_waited)
    }

    /// Concludes that the upstream fails at any size, so that all open failures count.
    pub fn conclude_unhealthy(&mut self) -> Findings {
        (self.check, self.explained_until) = (None, 0);
        self.unhealthy_until = self.successes.count + UNHEALTHY_ROUNDS;
        let uncounted = self.suspects.drain(..).filter(|suspect| suspect.status != Status::Counted);
        Findings { counted: uncounted.map(|suspect| suspect.failure).collect(), ..Findings::default() }
    }

    fn suspects_outage(&self) -> bool {
        self.streak.is_some_and(|streak| streak.failures >= SUSPICIOUS_FAILURES)
    }

    fn is_unhealthy(&self) -> bool {
        self.successes.count < self.unhealthy_until
    }

    fn failed(&mut self, call: &EndedCall, ignores_check: bool, now: Duration, findings: &mut Findings) {
        let streak = self.streak.get_or_insert(Streak { since: now, failures: 0, rounds: Rounds::default() });
        streak.failures = streak.failures.saturating_add(1);
        streak.rounds.advance(call.started, now);

        let failure = Failure { at: now, affects_mode: call.affects_mode, is_consecutive: true };
        if call.items > self.fits {
            let status = Status::Oversized { until: self.successes.count + OPEN_ROUNDS };
            self.open(Suspect { failure, size: call.items, status });
        } else {
            let may_count = call.items <= self.largest_success || !call.overlaps_failure;
            let counts = ignores_check || (may_count && !self.has_counted_suspect());
            self.failed_at_working_size(failure, call.items, counts, now, findings);
        }
        findings.is_deferred = findings.counted.is_empty();
    }

    fn succeeded(&mut self, call: &EndedCall, now: Duration, findings: &mut Findings) {
        self.successes.advance(call.started, now);
        if self.is_unhealthy() || self.streak.is_some_and(|streak| call.started >= streak.since) {
            self.streak = None;
        }
        if call.started >= self.fits_since {
            self.fits = self.fits.max(call.items);
        }

        self.largest_success = self.largest_success.max(call.items);
        self.suspend_likely_oversized(call, findings);

        let round = self.successes.count;
        self.suspects.iter_mut().for_each(|suspect| suspect.failure.is_consecutive = false);
        self.suspects.retain(|suspect| !matches!(suspect.status, Status::Oversized { until } if until <= round));

        let is_refuted = |suspect: &mut Suspect| {
            let has_worked = call.items >= suspect.size && call.started >= suspect.failure.at;
            has_worked && matches!(suspect.status, Status::Oversized { .. })
        };
        for Suspect { failure, size, .. } in self.suspects.extract_if(.., is_refuted).collect::<Vec<_>>() {
            self.failed_at_working_size(failure, size, !self.has_counted_suspect(), now, findings);
        }
    }

    /// Stops counting the failures that are larger than `success`, if their size is the likely cause: it has never
    /// worked, or a check has passed recently. They count again if the check fails.
    fn suspend_likely_oversized(&mut self, success: &EndedCall, findings: &mut Findings) {
        let has_passed = self.successes.count < self.explained_until;
        for suspect in self.suspects.iter_mut().filter(|suspect| suspect.status == Status::Counted) {
            let is_likely = has_passed || suspect.size > self.largest_success;
            if is_likely && success.items < suspect.size && success.started >= suspect.failure.at {
                suspect.status = Status::Waiting;
                findings.excused.push(suspect.failure);
            }
        }
    }

    fn has_counted_suspect(&self) -> bool {
        self.suspects.iter().any(|suspect| suspect.status == Status::Counted)
    }

    fn failed_at_working_size(
        &mut self,
        failure: Failure,
        size: u32,
        counts: bool,
        now: Duration,
        findings: &mut Findings,
    ) {
        if self.is_unhealthy() {
            return findings.counted.push(failure);
        }
        self.check.get_or_insert(Check::after(size, self.smallest, now));
        findings.counted.extend(counts.then_some(failure));
        self.open(Suspect { failure, size, status: if counts { Status::Counted } else { Status::Waiting } });
    }

    fn open(&mut self, suspect: Suspect) {
        if self.suspects.len() == MAX_SUSPECTS {
            self.suspects.remove(0);
        }
        self.suspects.push(suspect);
    }
}
