//! Holds a call back before it reserves from its provider's limits: while the provider has too little left for its
//! model, and while a batch message would not [leave room](tollgate_llm::kept_for_live_calls) for live calls.
//!
//! Such a call waits outside the limits' queues, where it would hold up the calls behind it.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};
use tollgate_api::AcquireRequest;
use tollgate_api_service::to_decide;
use tollgate_limiter::{Costs, Matched};
use tollgate_llm::{
    CacheReads, Candidate, Charge, Estimate, Failure, Operation, ROOM_PAUSE, kept_for_live_calls, wait_for_room,
};
use tollgate_node::{Request, ReserveOptions};

use crate::call_error::CallError;
use crate::caller::Caller;
use crate::plan::Plan;
use crate::prepared::Prepared;
use crate::rejection::Failed;
use crate::remainders::cost_in;
use crate::reserved::Reserved;
use crate::reserving::Terms;

/// A call that waits for its model looks for a newer report this often.
const REPORT_PAUSE: Duration = Duration::from_millis(500);

/// A call's permission to reserve. Dropping it withdraws the call.
pub(crate) struct ProviderTurn<'a> {
    caller: &'a Caller,
    candidate: &'a Candidate,
    amount: Charge,
    /// The limits in which the call is pending, with its cost.
    pending: Vec<Matched>,
    /// The report that the amount was taken from.
    report: Option<Instant>,
}

impl Caller {
    /// Waits until a call may reserve its estimate, or fails if that would take longer than it may wait for a limit.
    pub(crate) async fn provider_turn<'a>(
        &'a self,
        (plan, candidate, prepared): (&Plan<'_>, &'a Candidate, &Prepared<'_>),
        request: &AcquireRequest<'_>,
        estimate: Estimate,
        terms: Terms,
    ) -> Result<ProviderTurn<'a>, Failed> {
        let mut turn =
            ProviderTurn { caller: self, candidate, amount: Charge::default(), pending: Vec::new(), report: None };
        let is_batch = plan.call.is_single();
        if !is_batch && !self.feedback.remainders.has(candidate) {
            return Ok(turn);
        }

        let is_exempting = prepared.operation == Operation::Messages;
        let exempt_input = if is_exempting { CacheReads::of(&prepared.body, estimate.input).likely } else { 0 };
        turn.amount = Charge { exempt_input, ..Charge::at_most(estimate.input, estimate.output, None) };
        let mut limits = self.provider_limits(plan, request, &turn.amount, terms);
        if limits.is_empty() || prepared.operation.is_free() && !is_batch {
            return Ok(turn);
        }

        // A batch may use up a quota, as it may a budget.
        limits.retain(|matched| is_batch && !matched.limit.is_quota());
        let until = Instant::now() + Duration::from_millis(plan.limit_wait_ms());
        loop {
            let Err((wait, error)) = turn.take(&limits, is_batch).await else { return Ok(turn) };
            turn.withdraw();
            if Instant::now() + wait > until {
                return Err(Failed { retry_after: Some(wait), ..Failed::new(Failure::Limited, error) });
            }
            sleep(wait.min(REPORT_PAUSE) + ROOM_PAUSE.mul_f64(self.entropy.chance())).await;
        }
    }

    /// The provider's limits that the call reserves from. A provider's batch API uses none of them.
    fn provider_limits(
        &self,
        plan: &Plan<'_>,
        request: &AcquireRequest<'_>,
        amount: &Charge,
        terms: Terms,
    ) -> Vec<Matched> {
        let (costs, options) =
            (amount.reserved_costs(), ReserveOptions { only: Some(terms.rates), ..Default::default() });
        let request = to_decide(plan.call.tenant_id(), request, &[], Some(options));
        let request = Request { costs: Costs::new(Some(1), &costs), ..request };
        let mut limits = request.matching(&self.api_service.node().limits());
        limits.retain(|matched| matched.limit.name.provider().is_some());
        limits
    }
}

impl ProviderTurn<'_> {
    /// Checks the room in `limits`, and takes the model's units. Fails with the wait and its reason.
    async fn take(&mut self, limits: &[Matched], is_batch: bool) -> Result<(), (Duration, CallError)> {
        // Counting the message before reading the buckets keeps concurrent ones from all seeing the same room.
        let ahead = self.caller.pending_units.add(limits);
        self.pending = limits.to_vec();
        let router = self.caller.api_service.node().router();
        let waits = limits.iter().zip(ahead).map(async |(matched, ahead)| {
            // A limit that cannot be read cannot be reserved from either.
            let status = router.peek(Matched { cost: 0, ..matched.clone() }).await.ok()??;
            Some((wait_for_room(&matched.limit.algorithm, status, ahead, matched.cost)?, &matched.limit.name))
        });
        if let Some((wait, limit)) = join_all(waits).await.into_iter().flatten().max() {
            return Err((wait, CallError::KeptForLiveCalls(limit.to_string(), wait)));
        }

        let taken = self.caller.feedback.remainders.take(self.candidate, &self.amount, is_batch);
        self.report = Some(taken.map_err(|wait| (wait, CallError::Paused(self.candidate.id.clone(), wait)))?);
        Ok(())
    }

    /// Checks the room that the reservation has left, because messages on other nodes may have come first.
    pub(crate) fn confirm(mut self, reserved: Reserved) -> Result<Reserved, Failed> {
        let lacks_room = |Matched { limit, .. }: &&Matched| {
            let kept = kept_for_live_calls(limit.algorithm.capacity(), cost_in(limit.unit.as_str(), &reserved.amount));
            reserved.left_of(&limit.name).is_some_and(|(_, left)| left < kept)
        };
        if let Some(full) = self.pending.iter().find(lacks_room) {
            let wait = ROOM_PAUSE.mul_f64(1.0 + self.caller.entropy.chance());
            return Err(Failed::new(Failure::Limited, CallError::KeptForLiveCalls(full.limit.name.to_string(), wait)));
        }
        self.report = None;
        Ok(reserved)
    }

    fn withdraw(&mut self) {
        if !self.pending.is_empty() {
            self.caller.pending_units.remove(&std::mem::take(&mut self.pending));
        }
        if let Some(report) = self.report.take() {
            self.caller.feedback.remainders.refund(self.candidate, &self.amount, report);
        }
    }
}

impl Drop for ProviderTurn<'_> {
    fn drop(&mut self) {
        self.withdraw();
    }
}
