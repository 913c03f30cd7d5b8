//! Circuit breaker: blocks calls to a failing upstream, then probes it after a timeout.
//!
//! Source: M. Nygard, "Release It!", 2007.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{CallWindow, Calls};

/// State of a circuit breaker.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum BreakerState {
    /// All calls are allowed.
    #[default]
    Closed,
    /// A few probe calls are allowed, to test whether the upstream has recovered.
    HalfOpen,
    /// Calls are rejected, except for the configured `open_share`.
    Open,
}

/// Settings of a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BreakerOptions {
    /// Consecutive failures that open the breaker; at least 1.
    pub threshold: u64,
    /// Initial time that the breaker stays open. Doubles after each failed probe, up to ten minutes.
    pub timeout: Duration,
    /// Fraction of failed calls within a minute that opens the breaker; greater than 0.
    pub error_rate: f64,
    /// Minimum number of calls for `error_rate` to apply.
    pub min_calls: u64,
    /// Maximum number of calls allowed while half-open.
    pub probes: u32,
    /// Latency at which a call counts as failed, regardless of its outcome. `None` disables the check.
    pub slow_call: Option<Duration>,
    /// Fraction of calls allowed while open, 0 to 1.
    pub open_share: f64,
}

impl Default for BreakerOptions {
    fn default() -> Self {
        Self {
            threshold: 5,
            timeout: Duration::from_secs(60),
            error_rate: 0.5,
            min_calls: 20,
            probes: 10,
            slow_call: None,
            open_share: 0.0,
        }
    }
}

/// The window of the error rate.
const WINDOW: Duration = Duration::from_secs(60);

/// Cap on the backoff, unless the configured timeout is longer.
const MAX_TIMEOUT: Duration = Duration::from_secs(600);

/// Whether a call is a probe. Only probes can close a breaker.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum CallKind {
    /// A regular call.
    #[default]
    Usual,
    /// A probe. The number identifies the half-open period in which it was allowed.
    Probe(u64),
}

/// The breaker's decision on a call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Permission {
    /// The call is allowed.
    Granted(CallKind),
    /// The call is rejected. Retry after this delay.
    Refused(Duration),
    /// The breaker must first become half-open, and that state must be persisted. See [`Breaker::probe`].
    AfterHalfOpening,
}

/// A circuit breaker.
#[derive(Clone, Debug)]
pub struct Breaker {
    options: BreakerOptions,
    phase: Phase,
    /// Number of consecutive failures.
    failed_in_a_row: u64,
    /// Number of times the breaker has opened since it was last closed.
    openings: u32,
    calls: CallWindow,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    Closed,
    /// Calls are blocked until the deadline.
    Open {
        until: Duration,
    },
    /// Probes are allowed. If none completes by the deadline, a new half-open period starts.
    HalfOpen {
        number: u64,
        probes: u32,
        until: Duration,
    },
}

impl Breaker {
    /// Creates a closed breaker.
    pub fn new(options: BreakerOptions) -> Self {
        Self { options, phase: Phase::Closed, failed_in_a_row: 0, openings: 0, calls: CallWindow::default() }
    }

    /// Restores a breaker that another node persisted as open or half-open.
    ///
    /// That node's probes are unknown, so the breaker stays open for `left` and then starts a new half-open period.
    pub fn restored(options: BreakerOptions, openings: u32, left: Duration, now: Duration) -> Self {
        let until = now.saturating_add(left.min(options.timeout.max(MAX_TIMEOUT)));
        Self { phase: Phase::Open { until }, openings, ..Self::new(options) }
    }

    /// Returns the current state.
    pub fn state(&self) -> BreakerState {
        match self.phase {
            Phase::Closed => BreakerState::Closed,
            Phase::Open { .. } => BreakerState::Open,
            Phase::HalfOpen { .. } => BreakerState::HalfOpen,
        }
    }

    /// Returns how often the breaker has opened since it was last closed.
    pub fn openings(&self) -> u32 {
        self.openings
    }

    /// Returns the remaining time of the open or half-open period, or zero if the breaker is closed.
    pub fn left(&self, now: Duration) -> Duration {
        match self.phase {
            Phase::Closed => Duration::ZERO,
            Phase::Open { until } | Phase::HalfOpen { until, .. } => until.saturating_sub(now),
        }
    }

    /// Decides whether to allow a call. `chance`, a random number from 0 to 1, selects the calls allowed while open.
    pub fn ask(&mut self, now: Duration, chance: f64) -> Permission {
        match &mut self.phase {
            Phase::Closed => Permission::Granted(CallKind::Usual),
            Phase::Open { until } if now < *until && chance < self.options.open_share => {
                Permission::Granted(CallKind::Usual)
            }
            Phase::Open { until } if now < *until => Permission::Refused(*until - now),
            Phase::HalfOpen { number, probes, .. } if *probes < self.options.probes => {
                *probes += 1;
                Permission::Granted(CallKind::Probe(*number))
            }
            Phase::HalfOpen { until, .. } if now < *until => Permission::Refused(*until - now),
            Phase::Open { .. } | Phase::HalfOpen { .. } => Permission::AfterHalfOpening,
        }
    }

    /// Releases the permission for a call that was not made.
    pub fn give_back(&mut self, kind: CallKind) {
        if let Phase::HalfOpen { number, probes, .. } = &mut self.phase
            && kind == CallKind::Probe(*number)
        {
            *probes = probes.saturating_sub(1);
        }
    }

    /// Returns the calls of the last minute, which determine the error rate.
    pub fn recent_calls(&self, now: Duration) -> Calls {
        self.calls.within(WINDOW, now)
    }

    /// Makes the breaker half-open. Persist this state before sending a probe.
    pub fn probe(&mut self, now: Duration) {
        let number = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        self.phase = Phase::HalfOpen { number, probes: 0, until: now.saturating_add(self.options.timeout) };
    }

    /// Returns whether this latency makes a call count as failed.
    pub fn is_slow(&self, latency: Duration) -> bool {
        self.options.slow_call.is_some_and(|slow| latency >= slow)
    }

    /// Records a call's outcome. `chance`, a random number from 0 to 1, adds jitter to the backoff.
    pub fn observe(&mut self, has_failed: bool, kind: CallKind, now: Duration, chance: f64) {
        self.calls.count(has_failed, now);
        self.failed_in_a_row = if has_failed { self.failed_in_a_row.saturating_add(1) } else { 0 };
        match (self.phase, has_failed) {
            (Phase::Closed, true) if self.fails_too_often(now) => self.open(now, chance),
            (Phase::HalfOpen { number, .. }, _) if kind == CallKind::Probe(number) => {
                if has_failed {
                    self.open(now, chance);
                } else {
                    self.close();
                }
            }
            // A call that started before the breaker opened is stale evidence.
            (Phase::Closed | Phase::Open { .. } | Phase::HalfOpen { .. }, _) => {}
        }
    }

    /// Records a failure that a success has followed. It counts for the error rate, but not as a consecutive failure.
    pub fn observe_earlier_failure(&mut self, at: Duration) {
        self.calls.count(true, at);
    }

    /// Removes a failure that was recorded at `at` from the error rate.
    pub fn retract_failure(&mut self, at: Duration) {
        self.calls.retract_failure(at);
    }

    fn fails_too_often(&self, now: Duration) -> bool {
        let calls = self.calls.within(WINDOW, now);
        let is_frequent = calls.made >= self.options.min_calls && calls.error_rate() >= self.options.error_rate;
        self.failed_in_a_row >= self.options.threshold || is_frequent
    }

    fn open(&mut self, now: Duration, chance: f64) {
        debug_assert!((0.0..=1.0).contains(&chance), "chance {chance} is not between 0 and 1");
        let doublings = self.openings.min(16);
        self.openings = self.openings.saturating_add(1);

        // The first timeout is exactly as configured. Later ones get up to 10% of jitter.
        let longest = self.options.timeout.max(MAX_TIMEOUT);
        let timeout = self.options.timeout.saturating_mul(1 << doublings).min(longest);
        let spread = if doublings == 0 { 0.0 } else { 0.1 * chance.clamp(0.0, 1.0) };
        self.phase = Phase::Open { until: now.saturating_add(timeout.mul_f64(1.0 + spread)) };
    }

    fn close(&mut self) {
        // Discard the failures from before the breaker opened.
        *self = Self::new(self.options);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: BreakerOptions = BreakerOptions {
        threshold: 3,
        timeout: Duration::from_secs(60),
        error_rate: 0.5,
        min_calls: 20,
        probes: 2,
        slow_call: None,
        open_share: 0.0,
    };

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Runs a script of calls: `+` and `-` are calls that succeed and fail, each of the kind that was granted last, `<` and `>` are ones of
    /// before that fail and succeed, `?` is a call that is asked for and granted, `!` one that is
    /// refused, `/` one for which it half opens, and a number a wait of so many tens of seconds.
    fn run(script: &str) -> Breaker {
        let (mut breaker, mut now, mut kind) = (Breaker::new(OPTIONS), Duration::ZERO, CallKind::Usual);
        for (place, step) in script.chars().enumerate() {
            match step {
                '+' | '-' => breaker.observe(step == '-', kind, now, 0.0),
                '<' | '>' => breaker.observe(step == '<', CallKind::Usual, now, 0.0),
                '?' => match breaker.ask(now, 0.5) {
                    Permission::Granted(granted) => kind = granted,
                    other => panic!("{script}, at {place}: {other:?}"),
                },
                '!' => assert!(matches!(breaker.ask(now, 0.5), Permission::Refused(_)), "{script}, at {place}"),
                '/' => {
                    assert_eq!(breaker.ask(now, 0.5), Permission::AfterHalfOpening, "{script}, at {place}");
                    breaker.probe(now);
                }
                wait => now += at(10) * wait.to_digit(10).expect("a digit"),
            }
        }
        breaker
    }

    #[test]
    fn it_opens_when_calls_fail_and_closes_when_a_probe_succeeds() {
        use BreakerState::{Closed, HalfOpen, Open};
        for (claim, script, expected) in [
            ("a few failures", "?--?", Closed),
            ("a success between them", "--+--?", Closed),
            ("as many as the threshold", "---!", Open),
            ("half of many calls", "+-+-+-+-+-+-+-+-+-+-!", Open),
            ("less than half", "++-++-++-++-++-++-++-++-++-?", Closed),
            ("its time is not over", "---5!", Open),
            ("its time is over", "---6/??!", HalfOpen),
            ("late outcomes while it is open", "---+!", Open),
            ("a probe succeeds", "---6/?+?--?", Closed),
            ("a probe fails", "---6/?-!6!", Open),
            ("the second time is twice as long", "---6/?-66/?", HalfOpen),
            ("a call of before fails while it is half open", "---6/?<?!", HalfOpen),
            ("one of before succeeds", "---6/?>?!", HalfOpen),
            ("no probe has an outcome", "---6/??6/??!", HalfOpen),
        ] {
            assert_eq!(run(script).state(), expected, "{claim}");
        }
    }

    #[test]
    fn an_open_breaker_lets_a_share_of_the_calls_through_if_it_is_to() {
        let mut breaker = Breaker::new(BreakerOptions { open_share: 0.1, ..OPTIONS });
        (0..3).for_each(|_| breaker.observe(true, CallKind::Usual, at(0), 0.0));
        assert_eq!(breaker.ask(at(1), 0.05), Permission::Granted(CallKind::Usual));
        assert!(matches!(breaker.ask(at(1), 0.1), Permission::Refused(_)));
        assert_eq!(breaker.state(), BreakerState::Open);
    }

    #[test]
    fn it_stays_open_for_ten_minutes_at_most() {
        let mut breaker = run("---");
        let mut now = at(60);
        for _opening in 0..40 {
            breaker.probe(now);
            let Permission::Granted(probe) = breaker.ask(now, 0.5) else { panic!("a probe is refused") };
            breaker.observe(true, probe, now, 1.0);
            assert!(breaker.left(now) <= at(660), "{:?}", breaker.left(now));
            now += breaker.left(now);
        }
        let restored = Breaker::restored(OPTIONS, 3, Duration::MAX, now);
        assert_eq!((restored.state(), restored.left(now)), (BreakerState::Open, at(600)));
    }
}
