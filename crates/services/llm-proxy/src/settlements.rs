//! Settles reservations with retries, and determines the refunds that a budget did not receive.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use tollgate_limiter::{BucketId, Costs, Matched, UnitCost};
use tollgate_llm::{COST_UNIT, Charge, SpendAmount, SpendLabels};
use tollgate_node::{Clock, LimitVerdict, Node, Reservation, SettleReservationError, Unrefunded};

/// How long a budget's reservation outlives its call. It covers a restart of the cluster. Shards store each
/// settlement's record for that much longer, which costs memory.
pub(crate) const BUDGET_GRACE: Duration = Duration::from_secs(300);

/// The first and the longest delay between attempts to settle.
const PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// A reservation and its actual cost. Shards apply it at most once, however often it is committed.
#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct Settlement {
    pub(crate) reservation: Reservation,
    requests: u64,
    costs: Vec<UnitCost<'static>>,
}

/// The settlement of a call's budgets. It is stored on disk in the positional encoding.
#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct BudgetSettlement {
    pub(crate) settlement: Settlement,
    /// The time of the reservation, in Unix milliseconds.
    pub(crate) at_ms: i64,
    pub(crate) labels: SpendLabels,
    refunds: Vec<Refund>,
    /// The input tokens among the unused tokens.
    unused_input: u64,
}

/// The refund that one bucket is due.
#[derive(Clone, Deserialize, Serialize)]
struct Refund {
    bucket: BucketId,
    actual: u64,
    unused: u64,
    /// When the units leave their window or have refilled, in Unix milliseconds.
    counts_until_ms: i64,
    /// True if neither a crash nor a change of the limit can have voided the receipt.
    is_guaranteed: bool,
}

impl Settlement {
    pub(crate) fn new(reservation: Reservation, requests: u64, charge: Charge) -> Self {
        Self { reservation, requests, costs: charge.settled_costs().into() }
    }

    fn cost_of(&self, unit: &str) -> u64 {
        self.costs.iter().find(|(name, _)| name == unit).map_or(0, |(_, cost)| *cost)
    }

    /// Commits the settlement, capped by the maximum debt of its limits. Returns the buckets that refunded nothing, or
    /// `None` if the outcome is unknown.
    pub(crate) async fn commit(&self, node: &Node, deadline: Instant) -> Option<Vec<Unrefunded>> {
        let mut costs = self.costs.clone();
        let mut pause = PAUSE;
        loop {
            let actuals = Costs::new(Some(self.requests), &costs);
            let error = match node.router().settle_own(&self.reservation, actuals).await {
                Ok(unrefunded) => return Some(unrefunded),
                Err(SettleReservationError::AlreadySettled) => return Some(Vec::new()),
                Err(error) => error,
            };
            if matches!(error, SettleReservationError::Unavailable) && Instant::now() < deadline {
                sleep(pause).await;
                pause = LONGEST_PAUSE.min(pause * 2);
            } else if let SettleReservationError::NothingReserved { unit } = &error
                && let Some((_, cost)) = costs.iter_mut().find(|(name, cost)| name == unit.as_str() && *cost > 0)
            {
                *cost = 0;
            } else {
                // Release the permits, at least.
                drop(node.router().settle_own(&self.reservation, Costs::new(None, &[])).await);
                tracing::warn!(%error, "failed to settle provider call; charging its reservation");
                return None;
            }
        }
    }
}

impl BudgetSettlement {
    /// `decided` holds the budgets as they were when `worst` was reserved at `at_ms`.
    pub(crate) fn new(
        node: &Node,
        settlement: Settlement,
        (worst, at_ms): (Charge, i64),
        decided: &[LimitVerdict],
        labels: SpendLabels,
    ) -> Self {
        let (limits, cost_of) = (node.limits(), |unit: &str| settlement.cost_of(unit));
        let refunds = settlement.reservation.parts.iter().filter_map(|part| {
            let (bucket, actual) = (part.receipt.bucket, cost_of(part.unit.as_str()));
            let limit = limits.with_id(bucket.limit)?;
            let decided = decided.iter().find(|decided| decided.limit.name == limit.name)?;
            Some(Refund {
                bucket,
                actual,
                unused: part.receipt.units.saturating_sub(actual),
                counts_until_ms: at_ms.saturating_add(decided.status.reset_after_ns / 1_000_000),
                is_guaranteed: part.receipt.is_durable() && Arc::ptr_eq(limit, &decided.limit),
            })
        });
        let (refunds, unused_input) = (refunds.collect(), worst.input.saturating_sub(cost_of("input_tokens")));
        Self { settlement, at_ms, labels, refunds, unused_input }
    }

    /// Commits the settlement. Returns the amount that stays charged beyond the actual cost.
    pub(crate) async fn commit(&self, node: &Node, clock: &dyn Clock, deadline: Instant) -> SpendAmount {
        let unrefunded = self.settlement.commit(node, deadline).await;
        let mut lost = SpendAmount::default();
        for refund in &self.refunds {
            if !refund.is_lost(unrefunded.as_deref(), clock.wall_ms()) {
                continue;
            }
            let Some(limit) = node.limits().with_id(refund.bucket.limit).cloned() else { continue };

            // A reset may have emptied the bucket.
            let status = node.router().peek(Matched::new(refund.bucket, Arc::clone(&limit), 0, |_| None)).await;
            let used = status.ok().flatten().map_or(u64::MAX, |status| status.limit.saturating_sub(status.remaining));
            let kept = refund.unused.min(used.saturating_sub(refund.actual));
            let (cost_micros, input, output) = match limit.unit.as_str() {
                COST_UNIT => (kept, 0, 0),
                "input_tokens" => (0, kept, 0),
                "output_tokens" => (0, 0, kept),
                _ => (0, kept.min(self.unused_input), kept.saturating_sub(self.unused_input)),
            };
            lost.cost_micros = lost.cost_micros.max(cost_micros);
            lost.input_tokens = lost.input_tokens.max(input);
            lost.output_tokens = lost.output_tokens.max(output);
        }
        lost
    }
}

impl Refund {
    /// Returns whether the unused units may still count, given the result of [`Settlement::commit`].
    fn is_lost(&self, unrefunded: Option<&[Unrefunded]>, now_ms: i64) -> bool {
        // A guaranteed refund that arrives in time is empty only after a reset or a refill.
        let is_rejected = |part: &Unrefunded| part.bucket == self.bucket && (part.is_expired || !self.is_guaranteed);
        now_ms < self.counts_until_ms && unrefunded.is_none_or(|parts| parts.iter().any(is_rejected))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tollgate_limiter::{Key, Receipt};
    use tollgate_node::{decode, encode};

    use super::*;

    #[test]
    fn a_settlement_is_stored_with_its_costs_as_a_map() {
        let reservation = Reservation::new(7, Costs::of_requests(1), Vec::new());
        let costs = BTreeMap::from([("cost_micros", 9_u64), ("input_tokens", 2), ("output_tokens", 3), ("tokens", 5)]);
        let stored = encode(&(&reservation, 1_u64, costs));

        let charge = Charge { input: 2, exempt_input: 0, output: 3, cost_micros: 9 };
        assert_eq!(encode(&Settlement::new(reservation, 1, charge)), stored);
        assert_eq!(decode::<Settlement>(&stored).unwrap().cost_of("output_tokens"), 3);
    }

    #[test]
    fn a_refund_is_lost_only_if_it_failed_while_its_units_count() {
        let [bucket, other] = [1, 2].map(|key| Receipt::of_nothing(Key::from_bits(key)).bucket);
        let empty = |bucket, is_expired| Some(vec![Unrefunded { bucket, is_expired }]);
        for (is_guaranteed, unrefunded, now_ms, expected) in [
            (false, empty(bucket, false), 9, true),
            (false, empty(bucket, false), 10, false),
            (false, empty(other, true), 9, false),
            (true, empty(bucket, false), 9, false),
            (true, empty(bucket, true), 9, true),
            (true, None, 9, true),
        ] {
            let refund = Refund { bucket, actual: 1, unused: 5, counts_until_ms: 10, is_guaranteed };
            assert_eq!(refund.is_lost(unrefunded.as_deref(), now_ms), expected, "{unrefunded:?} at {now_ms}");
        }
    }
}
