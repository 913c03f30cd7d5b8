//! A call's reservation, settled on drop. However the call ends, even by client disconnect, it is charged for its usage
//! so far.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tollgate_limiter::{Costs, Limit, LimitName};
use tollgate_llm::{Estimate, Prices, Usage};
use tollgate_node::{Node, RenewError, Reservation, SettleReservationError};

use crate::feedback::{Feedback, Lowered};

/// Settlement attempts and the initial backoff, which doubles. An unsettled reservation is charged in full.
const ATTEMPTS: u32 = 6;
const PAUSE: Duration = Duration::from_millis(200);

/// A permit is renewed after a third of its lifetime, which leaves time for retries. Each renewal costs a commit.
const RENEWALS_PER_TTL: u32 = 3;
const SHORTEST_RENEWAL_INTERVAL: Duration = Duration::from_millis(50);

/// The units that a call is charged in, besides requests.
pub(crate) const UNITS: [&str; 4] = ["cost_micros", "input_tokens", "output_tokens", "tokens"];

/// A unit and its cost.
pub(crate) type UnitCost = (Cow<'static, str>, u64);

/// Units that a call has reserved.
pub(crate) struct Reserved {
    node: Arc<Node>,
    /// `None` if no limit matched.
    reservation: Option<Reservation>,
    /// The reserved cost in each unit.
    costs: Vec<UnitCost>,
    /// The provider's limits, each with its remaining units after the reservation.
    left: Vec<(Arc<Limit>, u64)>,
    /// Limits to lower after settlement.
    lowered: Vec<(Feedback, Lowered)>,
    /// Held until settlement, so that shutdown can wait for it.
    unsettled: Arc<()>,
    prices: Option<Prices>,
    /// The usage so far, or `None` if no request has been sent.
    spent: Option<Usage>,
    /// The task that renews the permits.
    renewal: Option<AbortHandle>,
}

impl Reserved {
    pub(crate) fn new(
        node: Arc<Node>,
        (reservation, costs): (Option<Reservation>, Vec<UnitCost>),
        left: Vec<(Arc<Limit>, u64)>,
        prices: Option<Prices>,
        unsettled: Arc<()>,
    ) -> Self {
        Self { node, reservation, costs, left, lowered: Vec::new(), unsettled, prices, spent: None, renewal: None }
    }

    /// Renews the permits until the call ends. `ttl` is the shortest permit lifetime.
    pub(crate) fn keep_permits(&mut self, ttl: Duration) {
        let Some(reservation) = self.reservation.clone() else { return };
        let (node, interval) = (Arc::clone(&self.node), (ttl / RENEWALS_PER_TTL).max(SHORTEST_RENEWAL_INTERVAL));
        let renewal = tokio::spawn(async move {
            let mut delay = interval;
            loop {
                tokio::time::sleep(delay).await;
                // If one permit is lost, the others still need their renewals.
                let should_retry = node.router().renew(&reservation).await == Err(RenewError::Unavailable);
                delay = if should_retry { interval.min(PAUSE) } else { interval };
            }
        });
        self.renewal = Some(renewal.abort_handle());
    }

    /// Looks up a provider limit and its remaining units after the reservation.
    pub(crate) fn left_of(&self, name: &LimitName) -> Option<&(Arc<Limit>, u64)> {
        self.left.iter().find(|(limit, _)| limit.name == *name)
    }

    /// Lowers a bucket again after settlement, so that the refund does not exceed the provider's remaining units.
    pub(crate) fn lower_again(&mut self, feedback: &Feedback, lowered: Lowered) {
        self.lowered.push((feedback.clone(), lowered));
    }

    /// Marks the call as sent and charges the estimate until usage is known. Streamed output is counted as it arrives.
    pub(crate) fn sent(&mut self, estimate: Estimate, is_streamed: bool) {
        let output = if is_streamed { 0 } else { estimate.output };
        self.spent = Some(Usage { input: estimate.input, cached_input: 0, output });
    }

    /// Records the call's usage so far.
    pub(crate) fn cost(&mut self, usage: Usage) {
        self.spent = Some(usage);
    }

    /// Records that the provider rejected the call, which costs one request and no tokens.
    pub(crate) fn refused(&mut self) {
        self.spent = Some(Usage::default());
    }

    /// Records that the request was never sent, which costs nothing.
    pub(crate) fn never_left(&mut self) {
        self.spent = None;
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.renewal.iter().for_each(AbortHandle::abort);

        // Without a runtime, the node has stopped and the reservation is charged in full.
        let Some((reservation, runtime)) = self.reservation.take().zip(Handle::try_current().ok()) else { return };
        let (requests, usage) = (u64::from(self.spent.is_some()), self.spent.unwrap_or_default());
        let (reserved, costs) = (std::mem::take(&mut self.costs), costs(usage, self.prices));
        let (node, unsettled) = (Arc::clone(&self.node), Arc::clone(&self.unsettled));
        let lowered = std::mem::take(&mut self.lowered);
        runtime.spawn(async move {
            settle(&node, &reservation, (&reserved, costs), requests).await;
            drop(unsettled);
            for (feedback, lowered) in lowered {
                feedback.lower(&lowered).await;
            }
        });
    }
}

/// Releases the permits of a completed call. Its request stays charged.
pub(crate) async fn release(node: &Node, reservation: &Reservation) {
    settle(node, reservation, (&[], Vec::new()), 1).await;
}

/// Converts token usage to unit costs, in the order of [`UNITS`].
pub(crate) fn costs(usage: Usage, prices: Option<Prices>) -> Vec<UnitCost> {
    let figures = [price(usage, prices.unwrap_or_default()), usage.input, usage.output, usage.total()];
    UNITS.into_iter().map(Cow::Borrowed).zip(figures).collect()
}

/// Returns the price of `usage` in millionths of a dollar, rounded up.
pub(crate) fn price(usage: Usage, prices: Prices) -> u64 {
    let cached_price = prices.cached_input.unwrap_or(prices.input);
    let fresh = usage.input - usage.cached_input.min(usage.input);
    let parts = [(fresh, prices.input), (usage.cached_input, cached_price), (usage.output, prices.output)];
    let sum: u128 = parts.iter().map(|(tokens, price)| u128::from(*tokens) * u128::from(*price)).sum();
    u64::try_from(sum.div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// Settles a reservation at `costs`, capped by the maximum debt of its limits.
async fn settle(
    node: &Node,
    reservation: &Reservation,
    (reserved, mut costs): (&[UnitCost], Vec<UnitCost>),
    requests: u64,
) {
    let mut pause = PAUSE;
    let mut attempts = 0;
    while attempts < ATTEMPTS {
        match node.router().settle_own(reservation, Costs::new(Some(requests), &costs)).await {
            Ok(()) | Err(SettleReservationError::AlreadySettled) => return,
            Err(SettleReservationError::Unavailable) => {
                attempts += 1;
                tokio::time::sleep(pause).await;
                pause *= 2;
            }
            // Cap implausible usage at the limit's maximum debt.
            Err(SettleReservationError::TooMuchDebt { unit, max_debt, .. }) => {
                attempts += 1;
                let most = reserved.iter().find(|(name, _)| *name == unit.as_str()).map_or(0, |(_, cost)| *cost);
                let cost = costs.iter_mut().find(|(name, _)| *name == unit.as_str());
                cost.into_iter().for_each(|(_, cost)| *cost = most.saturating_add(max_debt));
            }
            Err(error) => {
                tracing::warn!(%error, "settlement of provider call was rejected; charging the estimate");
                drop(node.router().settle_own(reservation, Costs::new(None, &[])).await);
                return;
            }
        }
    }
    tracing::warn!("failed to settle provider call after retries; charging the estimate");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_price_is_that_of_all_parts_rounded_up() {
        let prices = Prices { input: 2_500_000, cached_input: Some(1_250_000), output: 10_000_000 };
        for (usage, expected) in [
            (Usage::default(), 0),
            (Usage { input: 1_000, cached_input: 0, output: 100 }, 3_500),
            (Usage { input: 1_000, cached_input: 400, output: 100 }, 3_000),
            (Usage { input: 1, cached_input: 0, output: 0 }, 3),
        ] {
            assert_eq!(price(usage, prices), expected, "{usage:?}");
        }
        assert_eq!(price(Usage { input: 5, cached_input: 0, output: 5 }, Prices::default()), 0);
    }
}
