//! Circuit breaker (M. Nygard, Release It!, 2007): an upstream that fails is left alone for a while, and then tried with a few calls.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{CallWindow, Calls};

/// State of a circuit breaker.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum BreakerState {
    /// Calls go through.
    #[default]
    Closed,
    /// A few calls are let through to see whether they succeed.
    HalfOpen,
    /// No call goes through.
    Open,
}

/// Settings of a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BreakerOptions {
    /// Failed calls in a row that open it; at least 1.
    pub threshold: u64,
    /// Time that it stays open first. It doubles with each probe that fails, up to ten minutes.
    pub timeout: Duration,
    /// Share of failed calls within a minute that opens it, more than 0.
    pub error_rate: f64,
    /// Least number of calls for that share to count.
    pub min_calls: u64,
    /// The most calls that are let through while it is half open.
    pub probes: u32,
    /// Latency from which on a call counts as failed, whatever its outcome; `None` for none.
    pub slow_call: Option<Duration>,
    /// Share of the calls that are let through while it is open, 0 to 1.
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

/// Longest time that a breaker stays open, unless it is set to more.
const MAX_TIMEOUT: Duration = Duration::from_secs(600);

/// Kind of a call: only those that were let through to see whether they succeed tell whether a breaker closes.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum CallKind {
    /// Any other.
    #[default]
    Usual,
    /// Made since the breaker half opened, which this number tells from all other times.
    Probe(u64),
}

/// Answer to a request for a call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Permission {
    /// It may be made.
    Granted(CallKind),
    /// It may not; asked again after this time, it may.
    Refused(Duration),
    /// It may once the breaker is half open, which is to be written down first: see [`Breaker::probe`].
    AfterHalfOpening,
}

/// A circuit breaker.
#[derive(Clone, Debug)]
pub struct Breaker {
    options: BreakerOptions,
    phase: Phase,
    /// Calls that failed since the last that succeeded.
    failed_in_a_row: u64,
    /// Times that it has opened since it was closed.
    openings: u32,
    calls: CallWindow,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    Closed,
    /// Until then nobody calls.
    Open {
        until: Duration,
    },
    /// Probes are let through; others, if none of them has an outcome in time.
    HalfOpen {
        number: u64,
        probes: u32,
        until: Duration,
    },
}

impl Breaker {
    /// A closed breaker.
    pub fn new(options: BreakerOptions) -> Self {
        Self { options, phase: Phase::Closed, failed_in_a_row: 0, openings: 0, calls: CallWindow::default() }
    }

    /// A breaker that another node has written down as open, or half open: which probes that one let through is not known, so it is open for
    /// the rest of the time, and half opens anew.
    pub fn restored(options: BreakerOptions, openings: u32, left: Duration, now: Duration) -> Self {
        let until = now.saturating_add(left.min(options.timeout.max(MAX_TIMEOUT)));
        Self { phase: Phase::Open { until }, openings, ..Self::new(options) }
    }

    /// Its state.
    pub fn state(&self) -> BreakerState {
        match self.phase {
            Phase::Closed => BreakerState::Closed,
            Phase::Open { .. } => BreakerState::Open,
            Phase::HalfOpen { .. } => BreakerState::HalfOpen,
        }
    }

    /// Times that it has opened since it was closed.
    pub fn openings(&self) -> u32 {
        self.openings
    }

    /// Time that it stays as it is unless a call ends; zero where only that changes it.
    pub fn left(&self, now: Duration) -> Duration {
        match self.phase {
            Phase::Closed => Duration::ZERO,
            Phase::Open { until } | Phase::HalfOpen { until, .. } => until.saturating_sub(now),
        }
    }

    /// Asks for a call. `chance`, from 0 to 1, picks those that are let through although it is open.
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

    /// A call that was granted is not made.
    pub fn give_back(&mut self, kind: CallKind) {
        if let Phase::HalfOpen { number, probes, .. } = &mut self.phase
            && kind == CallKind::Probe(*number)
        {
            *probes = probes.saturating_sub(1);
        }
    }

    /// The calls that its error rate is of.
    pub fn recent_calls(&self, now: Duration) -> Calls {
        self.calls.within(WINDOW, now)
    }

    /// Lets probes through from here on. To be written down before any is made.
    pub fn probe(&mut self, now: Duration) {
        let number = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        self.phase = Phase::HalfOpen { number, probes: 0, until: now.saturating_add(self.options.timeout) };
    }

    /// Returns whether a call that took so long counts as failed for that alone.
    pub fn is_slow(&self, latency: Duration) -> bool {
        self.options.slow_call.is_some_and(|slow| latency >= slow)
    }

    /// Learns how a call ended. `chance`, from 0 to 1, spreads the times at which breakers of many lanes try again.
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
            // A call that began before it opened says nothing of the upstream now.
            (Phase::Closed | Phase::Open { .. } | Phase::HalfOpen { .. }, _) => {}
        }
    }

    fn fails_too_often(&self, now: Duration) -> bool {
        let calls = self.calls.within(WINDOW, now);
        let is_frequent = calls.made >= self.options.min_calls && calls.error_rate() >= self.options.error_rate;
        self.failed_in_a_row >= self.options.threshold || is_frequent
    }

    fn open(&mut self, now: Duration, chance: f64) {
        debug_assert!((0.0..=1.0).contains(&chance), "{chance} is no chance");
        let doublings = self.openings.min(16);
        self.openings = self.openings.saturating_add(1);

        // The first time is what was configured, to the letter; later ones are spread by up to a tenth.
        let longest = self.options.timeout.max(MAX_TIMEOUT);
        let timeout = self.options.timeout.saturating_mul(1 << doublings).min(longest);
        let spread = if doublings == 0 { 0.0 } else { 0.1 * chance.clamp(0.0, 1.0) };
        self.phase = Phase::Open { until: now.saturating_add(timeout.mul_f64(1.0 + spread)) };
    }

    fn close(&mut self) {
        // What failed before it opened says nothing of the upstream now.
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
