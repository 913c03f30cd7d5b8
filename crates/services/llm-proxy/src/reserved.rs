//! A reservation in the cluster's limits. If it is dropped without a settlement, it is refunded in full.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::Instant;
use tollgate_limiter::{BucketStatus, Costs, Limit, LimitName};
use tollgate_llm::{Charge, SpendLabels};
use tollgate_node::{BudgetHold, LimitVerdict, Node, RecordedUnits, RenewError, Reservation, Verdict};

use crate::feedback::{Feedback, Lowered};
use crate::ledger::Ledger;
use crate::settlements::{BudgetSettlement, Settlement};

/// The delay before a failed renewal is retried.
const PAUSE: Duration = Duration::from_millis(200);

/// How long the settlement of a rate limit is retried. That of a budget is retried until the reservation expires.
const RATE_SETTLE_TIMEOUT: Duration = Duration::from_secs(12);

/// A permit is renewed after a third of its lifetime, which leaves time for retries. Each renewal costs a commit.
const RENEWALS_PER_TTL: u32 = 3;
const SHORTEST_RENEWAL_INTERVAL: Duration = Duration::from_millis(50);

/// Units that a call has reserved.
pub(crate) struct Reserved {
    node: Arc<Node>,
    /// `None` if no limit matched, and after the settlement.
    reservation: Option<Reservation>,
    pub(crate) amount: Charge,
    /// When the units were reserved, in Unix milliseconds.
    pub(crate) at_ms: i64,
    /// What the meter has counted; empty after the settlement.
    pub(crate) recorded: RecordedUnits,
    /// The limits, with their status after the reservation.
    limits: Vec<LimitVerdict>,
    expires: Instant,
    /// Limits to lower after settlement.
    lowered: Vec<(Feedback, Lowered)>,
    /// Held until settlement, so that shutdown can wait for it.
    unsettled: Arc<()>,
    /// Present for budgets.
    hold: Option<BudgetHold>,
    /// Where a budget's lost refund is reported.
    account: Option<(Arc<Ledger>, SpendLabels)>,
    /// The task that renews the permits.
    renewal: Option<AbortHandle>,
}

impl Reserved {
    pub(crate) fn new(
        node: Arc<Node>,
        unsettled: Arc<()>,
        (id, at_ms): (u128, i64),
        verdict: Verdict,
        amount: Charge,
    ) -> Self {
        // A unit that no limit counts needs no settlement.
        let mut costs = Vec::from(amount.settled_costs());
        costs.retain(|(unit, _)| verdict.parts.iter().any(|part| part.unit.as_str() == unit));
        let reservation = (!verdict.parts.is_empty()).then(|| verdict.reservation(id, Costs::new(Some(1), &costs)));
        let permit_ttl = verdict.permit_ttl();
        let mut reserved = Self {
            node,
            reservation,
            amount,
            at_ms,
            recorded: RecordedUnits::default(),
            limits: verdict.limits,
            expires: Instant::now() + Duration::from_nanos(verdict.ttl_ns.unsigned_abs()),
            lowered: Vec::new(),
            unsettled,
            hold: None,
            account: None,
            renewal: None,
        };
        if let Some(ttl) = permit_ttl {
            reserved.keep_permits(ttl);
        }
        reserved
    }

    /// Keeps a budget's hold until the settlement.
    pub(crate) fn holding(mut self, hold: BudgetHold) -> Self {
        self.hold = Some(hold);
        self
    }

    /// Settles through `ledger`, which continues after a restart and reports a lost refund under `labels`.
    pub(crate) fn accounted(mut self, ledger: Arc<Ledger>, labels: SpendLabels) -> Self {
        self.account = Some((ledger, labels));
        self
    }

    /// Leaves the units reserved. The caller settles them, or they stay charged.
    pub(crate) fn detach(mut self) -> (Option<Reservation>, Option<BudgetHold>) {
        (self.reservation.take(), self.hold.take())
    }

    /// Renews the permits until the call ends. `ttl` is the shortest permit lifetime.
    fn keep_permits(&mut self, ttl: Duration) {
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

    /// Looks up a limit and its remaining units after the reservation.
    pub(crate) fn left_of(&self, name: &LimitName) -> Option<(&Arc<Limit>, u64)> {
        let decided = self.limits.iter().find(|decided| decided.limit.name == *name)?;
        Some((&decided.limit, decided.status.remaining))
    }

    /// The status of the limit in `unit` with the least remaining, once `charge` replaces the reserved amount.
    pub(crate) fn tightest(&self, unit: &str, charge: &Charge) -> Option<BucketStatus> {
        let counts = |limit: &Limit| limit.unit.as_str() == unit && !limit.shadow && !limit.algorithm.is_of_permits();
        let statuses = self.limits.iter().filter(|decided| counts(&decided.limit)).map(|decided| decided.status);
        let status = statuses.min_by_key(|status| status.remaining)?;
        let remaining = status.remaining.saturating_add(self.amount.of(unit)).saturating_sub(charge.of(unit));
        Some(BucketStatus { remaining: remaining.min(status.limit), ..status })
    }

    /// Lowers a bucket again after settlement, so that the refund does not exceed the provider's remaining units.
    pub(crate) fn lower_again(&mut self, feedback: &Feedback, lowered: Lowered) {
        self.lowered.push((feedback.clone(), lowered));
    }

    /// Starts the settlement. Returns its task if that releases a permit, which the client's next call may need.
    pub(crate) fn start_settlement(
        &mut self,
        runtime: &Handle,
        requests: u64,
        charge: Charge,
    ) -> Option<JoinHandle<()>> {
        let settling = runtime.spawn(self.settle(requests, charge)?);
        self.renewal.is_some().then_some(settling)
    }

    /// Settles the reservation. Returns a future for the rest, unless everything was settled immediately.
    pub(crate) fn settle(&mut self, requests: u64, charge: Charge) -> Option<impl Future<Output = ()> + use<>> {
        self.renewal.iter().for_each(AbortHandle::abort);
        let mut reservation = self.reservation.take()?;
        let costs = charge.settled_costs();
        let actuals = Costs::new(Some(requests), &costs);
        self.node.meter().add_settlement(std::mem::take(&mut self.recorded).settle(actuals));
        if self.account.is_none() && self.hold.is_none() {
            self.node.router().refund_own(&mut reservation, actuals);
            if reservation.parts.is_empty() && self.lowered.is_empty() {
                return None;
            }
        }

        let (settlement, node) = (Settlement::new(reservation, requests, charge), Arc::clone(&self.node));
        let settling = if let Some((ledger, labels)) = self.account.take() {
            let budgets = BudgetSettlement::new(&node, settlement, (self.amount, self.at_ms), &self.limits, labels);
            ledger.settle(budgets, self.expires).boxed()
        } else {
            async move { drop(settlement.commit(&node, Instant::now() + RATE_SETTLE_TIMEOUT).await) }.boxed()
        };
        let (guards, lowered) = ((Arc::clone(&self.unsettled), self.hold.take()), std::mem::take(&mut self.lowered));
        Some(async move {
            settling.await;
            drop(guards);
            for (feedback, lowered) in lowered {
                feedback.lower(&lowered).await;
            }
        })
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.renewal.iter().for_each(AbortHandle::abort);

        // Without a runtime, the node has stopped and the reservation is charged in full.
        if let Ok(runtime) = Handle::try_current() {
            self.start_settlement(&runtime, 0, Charge::default());
        }
    }
}
