//! Tracks the failure rate and latency of one client function's calls to one model, to tune retries and hedging.

use std::collections::VecDeque;
use std::time::Duration;

use crate::RetryRules;

/// Weight of each call in the moving average of the failure rate.
const SMOOTHING: f64 = 0.1;

/// Number of latency samples stored.
const REMEMBERED: usize = 100;
/// Minimum number of samples for a percentile.
const ENOUGH: usize = 20;

/// Failures and latencies of a function's recent calls.
#[derive(Clone, Debug, Default)]
pub struct FunctionHistory {
    failing: f64,
    latencies: VecDeque<Duration>,
}

impl FunctionHistory {
    /// Records the outcome of a call after all its attempts.
    pub fn ended(&mut self, has_failed: bool) {
        self.failing += SMOOTHING * (f64::from(u8::from(has_failed)) - self.failing);
    }

    /// Records the latency of a provider response.
    pub fn answered(&mut self, latency: Duration) {
        self.latencies.push_back(latency);
        if self.latencies.len() > REMEMBERED {
            self.latencies.pop_front();
        }
    }

    /// Adapts the retry policy to the failure rate `p`: scales attempts by `1 − p` and the base delay by `1 + 4p`.
    /// Keeps one attempt per provider, up to the usual maximum, so that a recovered provider is noticed.
    pub fn adapt(&self, usual: RetryRules, providers: usize) -> RetryRules {
        let least = u32::try_from(providers).unwrap_or(u32::MAX).clamp(1, usual.attempts);
        let attempts = ((f64::from(usual.attempts) * (1.0 - self.failing)).round() as u32).max(least);
        let longer =
            |(first, longest): (Duration, Duration)| (first.mul_f64(1.0 + 4.0 * self.failing).min(longest), longest);
        RetryRules { attempts, passing: longer(usual.passing), ..usual }
    }

    /// The 95th percentile of response latency, or `None` if there are too few samples.
    pub fn usually_within(&self) -> Option<Duration> {
        let mut latencies: Vec<Duration> = self.latencies.iter().copied().collect();
        latencies.sort_unstable();
        (latencies.len() >= ENOUGH).then(|| latencies[latencies.len() * 95 / 100])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_that_often_fails_is_tried_less_often_and_later() {
        let mut history = FunctionHistory::default();
        let usual = RetryRules::default();
        assert_eq!(history.adapt(usual, 1), usual);
        (0..100).for_each(|call| history.ended(call % 2 == 0));
        let RetryRules { attempts, passing, .. } = history.adapt(usual, 1);
        assert_eq!(attempts, 2, "half of the calls fail");
        assert!((1_300..1_600).contains(&passing.0.as_millis()), "{passing:?}");
        (0..100).for_each(|_| history.ended(true));
        assert_eq!([1, 3, 9].map(|providers| history.adapt(usual, providers).attempts), [1, 3, 4]);
    }

    #[test]
    fn the_time_for_most_answers_is_known_after_a_while() {
        let mut history = FunctionHistory::default();
        for call in 1..=200 {
            assert_eq!(history.usually_within().is_some(), call > 20, "before call {call}");
            history.answered(Duration::from_millis(if call % 50 == 0 { 9_000 } else { call }));
        }
        assert_eq!(history.usually_within(), Some(Duration::from_millis(197)));
    }
}
