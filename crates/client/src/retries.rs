//! Retry budget and backoff. Performs no I/O and reads no clock.

use std::time::Duration;

use crate::Options;

/// Credit earned per call. It is a tenth of [`REPEAT_COST`], so retries add at most 10% load in the long run.
const CALL_EARNS: u32 = 1;
/// Credit spent per retry.
const REPEAT_COST: u32 = 10;
/// Maximum credit: enough for ten consecutive retries.
const MOST_SAVED: u32 = 10 * REPEAT_COST;
/// Caps the exponential backoff to prevent overflow.
const MAX_DOUBLINGS: u32 = 6;
/// Maximum delay between retries during an election.
const ELECTION_DELAY: Duration = Duration::from_millis(250);

/// The retry budget and jitter source shared by all calls of a client.
#[derive(Debug)]
pub(crate) struct Retries {
    saved: u32,
    random: fastrand::Rng,
}

impl Retries {
    /// A full budget.
    pub(crate) fn new(random: fastrand::Rng) -> Self {
        Self { saved: MOST_SAVED, random }
    }

    /// Adds the credit for a new call.
    pub(crate) fn earn(&mut self) {
        self.saved = (self.saved + CALL_EARNS).min(MOST_SAVED);
    }

    /// Delay before a retry during an election. It uses no budget, because the election bounds the retries.
    pub(crate) fn election_delay(&mut self) -> Duration {
        ELECTION_DELAY.mul_f64(0.5 + self.random.f64() / 2.0)
    }

    /// Returns the backoff after `attempt` (1-based), or `None` if the attempts or the budget are exhausted.
    ///
    /// The delay is uniform between zero and the maximum ("full jitter"), so clients that fail together do not retry
    /// together.
    pub(crate) fn pause(&mut self, attempt: u32, options: &Options) -> Option<Duration> {
        if attempt >= options.attempts {
            return None;
        }
        self.saved = self.saved.checked_sub(REPEAT_COST)?;
        let doublings = attempt.saturating_sub(1).min(MAX_DOUBLINGS);
        let longest = options.backoff.saturating_mul(1 << doublings);
        Some(longest.mul_f64(self.random.f64()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: Options = Options {
        deadline: Duration::from_secs(1),
        attempts: 100,
        backoff: Duration::from_millis(50),
        ca_file: None,
        token: None,
        slices: true,
    };

    fn retries() -> Retries {
        Retries::new(fastrand::Rng::with_seed(7))
    }

    #[test]
    fn a_call_is_tried_as_often_as_asked_for() {
        for (attempts, repeats) in [(0, 0), (1, 0), (2, 1), (3, 2)] {
            let options = Options { attempts, ..OPTIONS };
            let mut retries = retries();
            let granted = (1..10).map_while(|attempt| retries.pause(attempt, &options)).count();
            assert_eq!(granted, repeats, "{attempts} attempts");
        }
    }

    #[test]
    fn repeats_stop_when_the_budget_is_spent_and_calls_earn_it_back() {
        let mut retries = retries();
        let granted = (0..20).filter_map(|_| retries.pause(1, &OPTIONS)).count();
        assert_eq!(granted, 10);
        (0..9).for_each(|_| retries.earn());
        assert_eq!(retries.pause(1, &OPTIONS), None);
        retries.earn();
        assert!(retries.pause(1, &OPTIONS).is_some());
    }

    #[test]
    fn an_idle_budget_holds_ten_repeats_and_no_more() {
        let mut retries = retries();
        (0..1000).for_each(|_| retries.earn());
        assert_eq!((0..20).filter_map(|_| retries.pause(1, &OPTIONS)).count(), 10);
    }

    #[test]
    fn pauses_use_the_whole_span_and_double() {
        for (attempt, longest_ms) in [(1, 50), (2, 100), (3, 200), (50, 3200)] {
            let pauses: Vec<_> = (0..100)
                .filter_map(|seed| Retries::new(fastrand::Rng::with_seed(seed)).pause(attempt, &OPTIONS))
                .collect();
            let longest = Duration::from_millis(longest_ms);
            assert!(pauses.iter().all(|pause| *pause <= longest), "attempt {attempt}");
            assert!(pauses.iter().any(|pause| *pause > longest * 9 / 10), "attempt {attempt}");
            assert!(pauses.iter().any(|pause| *pause < longest / 10), "attempt {attempt}");
        }
    }
}
