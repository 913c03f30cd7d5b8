//! Pauses between the attempts of a call: exponential backoff with jitter (M. Brooker, Exponential Backoff and Jitter, 2015).

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Failure;

/// Random part of the pauses.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Jitter {
    /// From nothing to a bound that doubles.
    #[default]
    Full,
    /// From the least to three times the last pause.
    Decorrelated,
}

/// Bounds of the attempts for a call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RetryRules {
    /// The most attempts, the first among them.
    pub attempts: u32,
    /// Longest first pause and longest pause of all after a failure that may pass.
    pub passing: (Duration, Duration),
    /// The same after a limit of the provider.
    pub limited: (Duration, Duration),
    /// Random part of the pauses.
    pub jitter: Jitter,
}

impl Default for RetryRules {
    fn default() -> Self {
        let seconds = Duration::from_secs;
        let (passing, limited) = ((Duration::from_millis(500), seconds(60)), (seconds(2), seconds(300)));
        Self { attempts: 4, passing, limited, jitter: Jitter::Full }
    }
}

/// The attempts of one call.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    rules: RetryRules,
    /// Attempts that count, the one under way among them.
    attempts: u32,
    /// Pauses so far.
    pauses: u32,
    /// The last one, without what a provider has asked for.
    last: Duration,
}

impl Backoff {
    /// The first attempt.
    pub fn new(rules: RetryRules) -> Self {
        Self { rules, attempts: 1, pauses: 0, last: Duration::ZERO }
    }

    /// True if another attempt may follow this failure. None was made where the provider has named a time to wait for, or is left alone. A time so
    /// short that it may be stale is none.
    pub fn may_retry(&mut self, failure: Failure, asked: Option<Duration>) -> bool {
        let is_wait = asked.is_some_and(|asked| asked >= self.rules.limited.0);
        let is_free = failure == Failure::LeftAlone || (failure == Failure::Limited && is_wait);
        if matches!(failure, Failure::Request | Failure::Late) || (!is_free && self.attempts >= self.rules.attempts) {
            return false;
        }
        self.attempts += u32::from(!is_free);
        true
    }

    /// The pause before the next attempt at the same providers: what the provider has `asked` for at least. `None` if that is not over in the time
    /// that is `left`. `chance` is from 0 to 1.
    pub fn pause(
        &mut self,
        failure: Failure,
        asked: Option<Duration>,
        left: Duration,
        chance: f64,
    ) -> Option<Duration> {
        debug_assert!((0.0..=1.0).contains(&chance), "{chance} is no chance");
        let (first, longest) = if failure == Failure::Limited { self.rules.limited } else { self.rules.passing };
        let (least, most) = match self.rules.jitter {
            Jitter::Full => (Duration::ZERO, first.saturating_mul(1 << self.pauses.min(16)).min(longest)),
            Jitter::Decorrelated => (first, self.last.saturating_mul(3).clamp(first, longest)),
        };
        let spread = least + (most - least).mul_f64(chance.clamp(0.0, 1.0));
        (self.pauses, self.last) = (self.pauses.saturating_add(1), spread);

        // Where the time is known, a little jitter is enough to spread those who wait for it.
        let asked = asked.unwrap_or_default();
        let pause = if asked >= self.rules.limited.0 { asked + spread.min(asked / 10) } else { asked.max(spread) };
        (pause < left).then_some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn attempts_are_bounded_and_waits_are_none() {
        let mut backoff = Backoff::new(RetryRules::default());
        assert!(!backoff.may_retry(Failure::Request, None));
        for _wait in 0..10 {
            assert!(backoff.may_retry(Failure::Limited, Some(seconds(2))));
        }
        let more = (0..10).filter(|_| backoff.may_retry(Failure::Limited, Some(Duration::ZERO))).count();
        assert_eq!(more, 3, "four attempts in all: a time that is over already is none to wait for");
        assert!(!backoff.may_retry(Failure::Passing, None) && !backoff.may_retry(Failure::Late, None));
    }

    #[test]
    fn pauses_grow_and_end_before_the_deadline() {
        let mut backoff = Backoff::new(RetryRules::default());
        let hour = seconds(3_600);
        let pauses: Vec<_> = (0..9).filter_map(|_| backoff.pause(Failure::Passing, None, hour, 1.0)).collect();
        assert_eq!(pauses[..3], [Duration::from_millis(500), seconds(1), seconds(2)]);
        assert_eq!(pauses[8], seconds(60));
        assert_eq!(backoff.pause(Failure::Passing, None, hour, 0.0), Some(Duration::ZERO));
        assert_eq!(backoff.pause(Failure::Limited, Some(seconds(10)), hour, 1.0), Some(seconds(11)));
        assert_eq!(backoff.pause(Failure::Limited, Some(seconds(10)), seconds(10), 0.0), None);
        assert_eq!(backoff.pause(Failure::Limited, Some(Duration::ZERO), hour, 1.0), Some(seconds(300)));
    }

    #[test]
    fn decorrelated_pauses_follow_from_the_last_one() {
        let mut backoff = Backoff::new(RetryRules { jitter: Jitter::Decorrelated, ..RetryRules::default() });
        let chances = [0.5, 1.0, 0.5, 0.0, 1.0];
        let pauses = chances.map(|chance| backoff.pause(Failure::Passing, None, seconds(3_600), chance));
        assert_eq!(pauses, [500, 1_500, 2_500, 500, 1_500].map(|pause| Some(Duration::from_millis(pause))));
    }
}
