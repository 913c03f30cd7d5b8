//! Bounds the load that retries add to a provider that fails (Google SRE Book, chapter 21).

use std::time::Duration;

/// Length of the window in which attempts are counted.
const WINDOW: Duration = Duration::from_secs(10);

/// Number of retries allowed per window regardless of traffic.
const MIN_RETRIES: u64 = 10;

/// Number of first attempts that earn one retry.
const FIRST_ATTEMPTS: u64 = 10;

/// Number of first attempts that earn one hedged request, and the maximum burst of hedged requests.
const CALLS_FOR_HEDGE: u64 = 20;
const HEDGES_AT_ONCE: u64 = 10;

/// One client's budget for retries and hedged requests to one provider.
#[derive(Clone, Copy, Debug, Default)]
pub struct RetryBudget {
    window: u64,
    first_attempts: u64,
    retries: u64,
    /// First attempts not yet spent on a hedged request. Carries over between windows.
    unhedged: u64,
}

impl RetryBudget {
    /// Counts the first attempt of a call. `now` is measured from any fixed instant.
    pub fn begin(&mut self, now: Duration) {
        self.advance(now);
        self.first_attempts += 1;
        self.unhedged = (self.unhedged + 1).min(HEDGES_AT_ONCE * CALLS_FOR_HEDGE);
    }

    /// Consumes budget for a retry. Returns `false` if the budget is exhausted.
    pub fn retry(&mut self, now: Duration) -> bool {
        self.advance(now);
        let is_allowed = self.retries < MIN_RETRIES.max(self.first_attempts / FIRST_ATTEMPTS);
        self.retries += u64::from(is_allowed);
        is_allowed
    }

    /// Consumes budget for a hedged request. Returns `false` if the budget is exhausted.
    pub fn hedge(&mut self) -> bool {
        let left = self.unhedged.checked_sub(CALLS_FOR_HEDGE);
        self.unhedged = left.unwrap_or(self.unhedged);
        left.is_some()
    }

    /// Returns whether the budget was unused in the current and previous windows.
    pub fn is_idle(&self, now: Duration) -> bool {
        window_of(now) > self.window + 1
    }

    fn advance(&mut self, now: Duration) {
        let window = window_of(now);
        if window > self.window {
            *self = Self { window, unhedged: self.unhedged, ..Self::default() };
        }
    }
}

fn window_of(now: Duration) -> u64 {
    now.as_secs() / WINDOW.as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_are_a_tenth_of_the_calls_or_ten() {
        for (calls, expected) in [(0, 10), (50, 10), (1_000, 100)] {
            let mut budget = RetryBudget::default();
            (0..calls).for_each(|_| budget.begin(Duration::ZERO));
            let retries = (0..10_000).filter(|_| budget.retry(Duration::from_secs(9))).count();
            assert_eq!(retries, expected, "of {calls} calls");
            assert!(budget.retry(Duration::from_secs(10)), "a new window has a new budget");
        }
    }

    #[test]
    fn second_calls_are_a_twentieth_of_the_calls() {
        for (calls, expected) in [(0, 0), (19, 0), (20, 1), (1_000, 10)] {
            let mut budget = RetryBudget::default();
            (0..calls).for_each(|call| budget.begin(Duration::from_secs(call)));
            assert_eq!((0..10_000).filter(|_| budget.hedge()).count(), expected, "of {calls} calls");
        }
    }
}
