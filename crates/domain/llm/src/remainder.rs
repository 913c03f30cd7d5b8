//! Tracks what a provider has reported to be left of one model's limit.

use std::time::Duration;

use crate::allowance::MINUTE_S;
use crate::{Allowance, kept_for_live_calls};

/// The units that one model has left. Times are measured from the report.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Remainder {
    /// The reported units, minus those taken since. The refill covers a negative number.
    units: i128,
    capacity: u64,
    period: Duration,
}

impl Remainder {
    /// Starts from a report, with the `configured` capacity if it has none. Returns `None` for a period above a minute,
    /// whose end is unknown. The provider's `Retry-After` covers that case.
    pub fn new(told: &Allowance, configured: u64) -> Option<Self> {
        let capacity = told.whole.unwrap_or(configured).max(told.remaining).max(1);
        let period = Duration::from_secs(told.seconds());
        (told.seconds() <= MINUTE_S).then_some(Self { units: told.remaining.into(), capacity, period })
    }

    /// Returns whether the report is too old to hold back any call.
    pub fn is_expired(&self, age: Duration) -> bool {
        age >= self.period
    }

    /// Returns how long a call must wait. A limit per minute refills steadily, and a shorter one at once.
    pub fn wait(&self, cost: u64, is_batch: bool, age: Duration) -> Duration {
        let kept = if is_batch { kept_for_live_calls(self.capacity, cost) } else { 0 };
        let missing = i128::from(cost.min(self.capacity) + kept) - self.units;
        let share = match missing {
            _ if cost == 0 => 0.0,
            ..=0 => 0.0,
            _ if self.period.as_secs() < MINUTE_S => 1.0,
            _ => (missing as f64 / self.capacity as f64).min(1.0),
        };
        self.period.mul_f64(share).saturating_sub(age)
    }

    /// Takes the units of a call.
    pub fn take(&mut self, cost: u64) {
        self.units -= i128::from(cost.min(self.capacity));
    }

    /// Refunds the units of a call that was not sent.
    pub fn refund(&mut self, cost: u64) {
        self.units += i128::from(cost.min(self.capacity));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_waits_for_the_units_that_it_lacks() {
        for (period_s, taken, cost, is_batch, age_s, expected_s) in [
            (60, 0, 100, false, 0, 0),
            (60, 0, 400, false, 0, 30),
            (60, 300, 100, false, 10, 20),
            (60, 0, 100, true, 0, 15),
            (60, 300, 9_000, false, 0, 60),
            (60, 300, 0, false, 0, 0),
            (10, 100, 1, false, 4, 6),
        ] {
            let told =
                Allowance { limit: "tpm", unit: "tokens", remaining: 100, whole: Some(600), period_s: Some(period_s) };
            let mut remainder = Remainder::new(&told, 1).expect("a short period");
            remainder.take(taken);
            assert_eq!(remainder.wait(cost, is_batch, Duration::from_secs(age_s)), Duration::from_secs(expected_s));
        }
    }
}
