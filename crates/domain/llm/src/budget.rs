//! A call's charge in each unit, and how much of its worst case fits in its budgets.

use std::time::Duration;

use tollgate_limiter::{Algorithm, BUDGET_UNITS, COST_UNIT, Limit, UnitCost};

use crate::{MODEL_LABEL, PROVIDER_LABEL, ROUTE_LABEL, Tariff};

/// Maximum wait for a window, or for a caller's own token bucket.
const LONGEST_OWN_WAIT: Duration = Duration::from_secs(2);

/// The smallest output cap that all APIs accept.
pub const MIN_OUTPUT_CAP: u64 = 16;

/// A capped call takes one part in this many of a large remainder, which leaves room for concurrent calls.
const CAP_SHARE: u64 = 4;

/// Returns whether a call may queue for a limit that admits it after `wait`. Calls queue for a provider's capacity,
/// but not for their caller's quota.
pub fn may_queue(limit: &Limit, wait: Duration) -> bool {
    let labels = || limit.selectors.iter().map(|selector| &selector.label).chain(&limit.by).map(String::as_str);
    let is_own = labels().any(|label| !["endpoint", PROVIDER_LABEL, MODEL_LABEL, ROUTE_LABEL].contains(&label));
    let is_providers = !is_own && labels().any(|label| label == PROVIDER_LABEL);
    let is_a_queue = match limit.algorithm {
        Algorithm::LeakyBucket(_) | Algorithm::Concurrency { .. } => true,
        Algorithm::TokenBucket(_) => !is_own,
        Algorithm::SlidingWindow(_) | Algorithm::FixedWindow(..) => false,
    };
    is_providers || !limit.is_long_term() && (is_a_queue || wait <= LONGEST_OWN_WAIT)
}

/// The tokens and money that a call reserves or is charged.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Charge {
    /// All input tokens.
    pub input: u64,
    /// The input tokens that count in `tokens`, but not in `input_tokens`.
    pub exempt_input: u64,
    /// Output tokens.
    pub output: u64,
    /// Millionths of a dollar.
    pub cost_micros: u64,
}

impl Charge {
    /// The highest charge for a call with at most these tokens.
    pub fn at_most(input: u64, output: u64, tariff: Option<&Tariff>) -> Self {
        let paid = tariff.filter(|tariff| !tariff.is_free());
        let cost_micros = paid.map_or(0, |tariff| tariff.worst_cost(input, output).max(1));
        Self { input, exempt_input: 0, output, cost_micros }
    }

    /// The amount in one unit, or 0 if calls are not charged in it.
    pub fn of(&self, unit: &str) -> u64 {
        match unit {
            COST_UNIT => self.cost_micros,
            "input_tokens" => self.input.saturating_sub(self.exempt_input),
            "output_tokens" => self.output,
            "tokens" => self.input.saturating_add(self.output),
            _ => 0,
        }
    }

    /// The amounts in all units, for a settlement.
    pub fn settled_costs(&self) -> [UnitCost<'static>; 4] {
        BUDGET_UNITS.map(|unit| (unit.into(), self.of(unit)))
    }

    /// The nonzero amounts, for a reservation. An exhausted limit would deny even a cost of 0.
    pub fn reserved_costs(&self) -> Vec<UnitCost<'static>> {
        self.settled_costs().into_iter().filter(|(_, cost)| *cost > 0).collect()
    }

    /// Returns whether the charge fits in `room`, which holds the unit and the free amount of each budget.
    pub fn fits(&self, room: &[(&str, u64)]) -> bool {
        room.iter().all(|(unit, free)| self.of(unit) <= *free)
    }

    /// The most output tokens that fit in `room` with this input, or `None` if the input alone does not fit.
    pub fn affordable_output(&self, tariff: Option<&Tariff>, room: &[(&str, u64)]) -> Option<u64> {
        let fits = |output| Self::at_most(self.input, output, tariff).fits(room);
        let (mut low, mut high) = (0, self.output);
        while low < high {
            let middle = high - (high - low) / 2;
            (low, high) = if fits(middle) { (middle, high) } else { (low, middle - 1) };
        }
        fits(low).then_some(low)
    }
}

/// Bounds the unseen output tokens of one choice, if the provider aborts the call after `elapsed`. Without this
/// bound, each failed attempt during an outage would cost the model's maximum.
pub fn unseen_output(elapsed: Duration) -> u64 {
    const BASE_TOKENS: u64 = 8_192;
    const TOKENS_PER_SECOND: u64 = 4_096;
    elapsed.as_secs().saturating_mul(TOKENS_PER_SECOND).saturating_add(BASE_TOKENS)
}

/// Chooses `max_tokens` for a call that sets none and can afford this many. It gets at least `usual` if that fits.
pub fn output_cap(affordable: u64, usual: u64) -> u64 {
    (affordable / CAP_SHARE).max(affordable.min(usual))
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::{LimitName, Pace, Quota, Unit};

    use super::*;

    const SECOND: i64 = 1_000_000_000;

    fn limit(unit: &str, algorithm: Algorithm, by: &str) -> Limit {
        let limit = Limit::new(LimitName::new("limit").expect("a name"), algorithm);
        Limit { unit: Unit::new(unit).expect("a unit"), by: vec![by.to_owned()], ..limit }
    }

    fn bucket(seconds: i64) -> Algorithm {
        Algorithm::TokenBucket(Pace::new(100, seconds * SECOND, 100).expect("a pace"))
    }

    fn window(seconds: i64) -> Algorithm {
        Algorithm::SlidingWindow(Quota::new(100, seconds * SECOND).expect("a quota"))
    }

    #[test]
    fn money_limits_and_token_quotas_are_budgets() {
        for (unit, algorithm, expected) in [
            (COST_UNIT, bucket(1), true),
            ("tokens", bucket(60), false),
            ("tokens", bucket(3_600), true),
            ("output_tokens", window(3_600), true),
            ("tokens", window(60), false),
            ("requests", window(60), false),
        ] {
            let limit = limit(unit, algorithm, "team");
            assert_eq!(limit.is_budget(), expected, "{limit:?}");
            assert!(!Limit { shadow: true, ..limit }.is_budget());
        }
    }

    #[test]
    fn calls_queue_for_providers_but_not_for_their_own_quota() {
        for (algorithm, by, seconds, expected) in [
            (window(3_600), "team", 1, false),
            (window(3_600), "provider", 50, true),
            (window(60), "team", 1, true),
            (window(60), "team", 30, false),
            (window(60), "model", 30, false),
            (bucket(60), "team", 1, true),
            (bucket(60), "team", 30, false),
            (bucket(60), "model", 30, true),
            (Algorithm::Concurrency { permits: 1, ttl_ns: 60 * SECOND }, "team", 60, true),
        ] {
            let limit = limit("requests", algorithm, by);
            assert_eq!(may_queue(&limit, Duration::from_secs(seconds)), expected, "{limit:?} {seconds}");
        }
    }

    #[test]
    fn the_tightest_budget_bounds_the_output() {
        let charge = Charge::at_most(100, u64::MAX, None);
        assert_eq!(charge.affordable_output(None, &[("tokens", 1_000), ("output_tokens", 950)]), Some(900));
        assert_eq!(charge.affordable_output(None, &[("tokens", 100)]), Some(0));
        assert_eq!(charge.affordable_output(None, &[("input_tokens", 99)]), None);
        assert_eq!([900, 10_000, 100_000].map(|affordable| output_cap(affordable, 4_096)), [900, 4_096, 25_000]);
    }
}
