//! Recent calls of one function to one model: how often they fail, and how long they take.

use std::collections::VecDeque;
use std::time::Duration;

use crate::RetryRules;

/// Share of a call in the share of those that fail.
const SMOOTHING: f64 = 0.1;

/// Latencies that are remembered, and how many of them say something.
const REMEMBERED: usize = 100;
/// See [`REMEMBERED`].
const ENOUGH: usize = 20;

/// Failures and latencies of a function's recent calls.
#[derive(Clone, Debug, Default)]
pub struct FunctionHistory {
    failing: f64,
    latencies: VecDeque<Duration>,
}

impl FunctionHistory {
    /// Notes that a call has failed, with all its attempts, or has not.
    pub fn ended(&mut self, has_failed: bool) {
        self.failing += SMOOTHING * (f64::from(u8::from(has_failed)) - self.failing);
    }

    /// Notes that a provider took so long to answer.
    pub fn answered(&mut self, latency: Duration) {
        self.latencies.push_back(latency);
        if self.latencies.len() > REMEMBERED {
            self.latencies.pop_front();
        }
    }

    /// The rules for the next call: where a share `p` of the calls fails, `1 − p` of the attempts, after pauses that are `1 + 4p` times as long. Each of
    /// its providers is asked once all the same, or one that works again would not be found.
    pub fn adapt(&self, usual: RetryRules, providers: usize) -> RetryRules {
        let least = u32::try_from(providers).unwrap_or(u32::MAX).clamp(1, usual.attempts);
        let attempts = ((f64::from(usual.attempts) * (1.0 - self.failing)).round() as u32).max(least);
        let longer =
            |(first, longest): (Duration, Duration)| (first.mul_f64(1.0 + 4.0 * self.failing).min(longest), longest);
        RetryRules { attempts, passing: longer(usual.passing), ..usual }
    }

    /// The time within which 95 of 100 answers begin; `None` as long as too few calls tell.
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
