//! Exponential backoff with jitter for retries (M. Brooker, Exponential Backoff and Jitter, 2015).

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Failure;

/// How retry delays are randomized.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Jitter {
    /// Between zero and a bound that doubles with each retry.
    #[default]
    Full,
    /// Between the base delay and three times the previous delay.
    Decorrelated,
}

/// The retry policy of a call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RetryRules {
    /// Maximum number of attempts, including the first.
    pub attempts: u32,
    /// Base and maximum delay after a transient failure.
    pub passing: (Duration, Duration),
    /// Base and maximum delay after the provider throttles a call.
    pub limited: (Duration, Duration),
    /// How delays are randomized.
    pub jitter: Jitter,
}

impl Default for RetryRules {
    fn default() -> Self {
        let seconds = Duration::from_secs;
        let (passing, limited) = ((Duration::from_millis(500), seconds(60)), (seconds(2), seconds(300)));
        Self { attempts: 4, passing, limited, jitter: Jitter::Full }
    }
}

/// The retry state of one call.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    rules: RetryRules,
    /// Attempts counted toward the maximum, including the one in flight.
    attempts: u32,
    /// Number of backoff delays so far.
    pauses: u32,
    /// The previous delay, ignoring `Retry-After`.
    last: Duration,
}

impl Backoff {
    /// Creates the state for a call's first attempt.
    pub fn new(rules: RetryRules) -> Self {
        Self { rules, attempts: 1, pauses: 0, last: Duration::ZERO }
    }

    /// Returns whether the call may be retried. Skipping a provider consumes no attempt. Neither does throttling
    /// with a `Retry-After`, unless the delay is so short that it may be stale.
    pub fn may_retry(&mut self, failure: Failure, asked: Option<Duration>) -> bool {
        let is_wait = asked.is_some_and(|asked| asked >= self.rules.limited.0);
        let is_free =
            matches!(failure, Failure::LeftAlone | Failure::Unfit) || (failure == Failure::Limited && is_wait);
        if matches!(failure, Failure::Request | Failure::Late) || (!is_free && self.attempts >= self.rules.attempts) {
            return false;
        }
        self.attempts += u32::from(!is_free);
        true
    }

    /// Returns the delay before retrying the same providers, or `None` if it does not fit in the time `left`. The delay
    /// is at least `asked`, the provider's `Retry-After`. `chance` is a random number from 0 to 1.
    pub fn pause(
        &mut self,
        failure: Failure,
        asked: Option<Duration>,
        left: Duration,
        chance: f64,
    ) -> Option<Duration> {
        debug_assert!((0.0..=1.0).contains(&chance), "chance {chance} is not between 0 and 1");
        let (first, longest) = if failure == Failure::Limited { self.rules.limited } else { self.rules.passing };
        let (least, most) = match self.rules.jitter {
            Jitter::Full => (Duration::ZERO, first.saturating_mul(1 << self.pauses.min(16)).min(longest)),
            Jitter::Decorrelated => (first, self.last.saturating_mul(3).clamp(first, longest)),
        };
        let spread = least + (most - least).mul_f64(chance.clamp(0.0, 1.0));
        (self.pauses, self.last) = (self.pauses.saturating_add(1), spread);

        // If the provider specified a delay, a little jitter is enough to spread the retries.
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
