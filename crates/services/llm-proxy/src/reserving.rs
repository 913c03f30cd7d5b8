//! Reserves a call's cost: the worst case from budgets, and an estimate from all other limits.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tollgate_api::{AcquireRequest, MAX_TTL_MS};
use tollgate_api_service::{NotDecided, to_decide};
use tollgate_limiter::Limit;
use tollgate_llm::{CacheReads, Candidate, Charge, Estimate, Failure, Operation, PROVIDER_LABEL, may_queue};
use tollgate_node::{AcquireError, Alias, Request, ReserveOptions, Verdict};

use crate::bill::{BACKGROUND_TIMEOUT, Bill, spend_labels};
use crate::call_error::CallError;
use crate::caller::Caller;
use crate::plan::Plan;
use crate::prepared::Prepared;
use crate::rejection::Failed;
use crate::reserved::Reserved;
use crate::settlements::BUDGET_GRACE;
use crate::tokenizer::count_tokens;

/// How long a rate limit's reservation outlives its call, so that a slow shard can still settle it.
pub(crate) const SETTLE_GRACE: Duration = Duration::from_secs(60);

/// Extra input tokens to reserve. A refund is free, but exceeding the reservation requires another grant.
const MARGIN: u64 = 8;

/// How long a call can take, and which limits besides its budgets apply to it.
#[derive(Clone, Copy)]
pub(crate) struct Terms {
    pub(crate) budget_ttl: Duration,
    pub(crate) rate_ttl: Duration,
    pub(crate) rates: fn(&Limit) -> bool,
}

impl Caller {
    /// Reserves from all matching limits. If one denies the call, the others are refunded.
    pub(crate) async fn reserve(
        self: &Arc<Self>,
        plan: &Plan<'_>,
        candidate: &Candidate,
        prepared: &mut Prepared<'_>,
    ) -> Result<Bill, Failed> {
        let background = if prepared.body.is_background() { BACKGROUND_TIMEOUT } else { Duration::ZERO };
        let longest = candidate.provider.timeout + background;
        let left = plan.deadline.saturating_duration_since(Instant::now());
        let terms = Terms {
            budget_ttl: (longest + BUDGET_GRACE + left.min(plan.limit_wait)).min(Duration::from_millis(MAX_TTL_MS)),
            rate_ttl: longest + SETTLE_GRACE,
            rates: |limit| !limit.is_budget(),
        };
        let reserved = self.reserve_units(plan, candidate, prepared, terms).await?;
        Ok(Bill::new(self, plan, candidate, prepared, reserved))
    }

    /// Returns the reservations in the budgets, if any apply, and in the other limits.
    pub(crate) async fn reserve_units(
        &self,
        plan: &Plan<'_>,
        candidate: &Candidate,
        prepared: &mut Prepared<'_>,
        terms: Terms,
    ) -> Result<(Option<Reserved>, Reserved), Failed> {
        let mut request = plan.request(candidate);
        request.labels.insert((PROVIDER_LABEL.into(), candidate.id.as_str().into()));

        let mut estimate = self.estimate(candidate, prepared).await;
        let mut budgets = None;
        if self.api_service.node().limits().has_budget() {
            self.api_service.check(request.validate()).map_err(|error| undecided(error.into()))?;
            let reserving = self.reserve_budgets(plan, candidate, prepared, &request, terms.budget_ttl);
            if let Some(reserved) = Box::pin(reserving).await? {
                estimate.output = estimate.output.min(reserved.amount.output);
                budgets = Some(reserved.accounted(Arc::clone(&self.ledger), spend_labels(plan, candidate)));
            }
        }
        let turn = self.provider_turn((plan, candidate, prepared), &request, estimate, terms).await?;
        let rates = self.reserve_rates(plan, prepared, (request, plan.alias(candidate)), estimate, terms).await?;
        Ok((budgets, turn.confirm(rates)?))
    }

    /// Takes over the units of a verdict that admitted one request of `amount`.
    pub(crate) fn reserved(&self, verdict: Verdict, amount: Charge) -> Reserved {
        let (node, unsettled) = (Arc::clone(self.api_service.node()), Arc::clone(&self.unsettled));
        Reserved::new(node, unsettled, (self.entropy.bits(), self.now_ms()), verdict, amount)
    }

    /// Like [`Caller::reserved`], for a verdict that the meter has counted. The settlement corrects that count.
    pub(crate) fn counted(&self, verdict: Verdict, amount: Charge, request: &Request<'_>) -> Reserved {
        let recorded = self.api_service.node().meter().recorded(request, &verdict);
        let mut reserved = self.reserved(verdict, amount);
        reserved.recorded = recorded;
        reserved
    }

    /// Estimates a call's token usage.
    async fn estimate(&self, Candidate { provider, model, .. }: &Candidate, prepared: &Prepared<'_>) -> Estimate {
        let Prepared { body, operation, .. } = prepared;
        if operation.is_free() {
            return Estimate::default();
        }
        let (mut estimate, is_known) = {
            let estimator = self.estimator.lock();
            (
                estimator.estimate(&model.name, body.text_bytes(), body.max_output(*operation)),
                estimator.knows(&model.name),
            )
        };

        // Once a model has history, its reported usage is more accurate and cheaper than a tokenizer.
        if !is_known
            && provider.kind.is_openai()
            && let Some(input) = count_tokens(&model.name, &prepared.spec, body).await
        {
            estimate.input = input;
        }
        estimate.input = estimate.input.saturating_add(body.token_ids()).saturating_add(MARGIN);
        if !operation.produces_text() {
            estimate.output = estimate.output.min(prepared.output_bound().unwrap_or(0));
        }
        estimate
    }

    /// Reserves the estimate from the limits that are not budgets. Reduces its output if a limit is too small for it.
    async fn reserve_rates(
        &self,
        plan: &Plan<'_>,
        prepared: &Prepared<'_>,
        (mut request, alias): (AcquireRequest<'_>, Option<Alias<'_>>),
        mut estimate: Estimate,
        terms: Terms,
    ) -> Result<Reserved, Failed> {
        let options =
            ReserveOptions { ttl: Some(terms.rate_ttl), only: Some(terms.rates), ..ReserveOptions::default() };

        // A client's first request does not wait, because the limit that denies it decides whether it may.
        let wait_ms = plan.limit_wait_ms();
        request.wait_ms = if plan.call.is_single() { wait_ms } else { 0 };

        // Only Anthropic serves messages. The settlement charges the tokens that turn out not to be cached.
        let is_exempting = prepared.operation == Operation::Messages;
        let mut cached =
            if is_exempting { CacheReads::of(&prepared.body, estimate.input) } else { CacheReads::default() };
        loop {
            let amount = Charge::at_most(estimate.input, estimate.output, prepared.tariff.as_ref());
            let amount = Charge { exempt_input: cached.likely, ..amount };
            request.costs = amount.reserved_costs().into_iter().collect();
            let can_wait = request.wait_ms < wait_ms;
            let will_queue = |verdict: &Verdict| {
                can_wait
                    && verdict.denying().all(|denied| {
                        may_queue(&denied.limit, Duration::from_nanos(denied.status.retry_after_ns.unsigned_abs()))
                    })
            };
            let will_retry = |verdict: &Verdict| plan.call.is_single() || will_queue(verdict);
            match self.api_service.acquire_for(plan.call.tenant_id(), &request, alias, Some(options), will_retry).await
            {
                Ok(verdict) if verdict.allowed => {
                    return Ok(self.counted(
                        verdict,
                        amount,
                        &Request { alias, ..to_decide(None, &request, &[], None) },
                    ));
                }
                Ok(verdict) if will_queue(&verdict) => request.wait_ms = wait_ms,
                Ok(verdict) => return Err(Failed::new(Failure::Limited, CallError::Denied(Box::new(verdict)))),
                Err(NotDecided::Refused(AcquireError::NeverFits { unit, capacity, .. }))
                    if unit.as_str() == "input_tokens"
                        && (cached.likely + 1..=cached.possible).contains(&estimate.input.saturating_sub(capacity)) =>
                {
                    // It fits only if it is cached, which is unknown, so it takes the whole limit.
                    cached.likely = estimate.input - capacity;
                }
                Err(error) => {
                    let smaller = match &error {
                        NotDecided::Refused(AcquireError::NeverFits { capacity, unit, .. }) => {
                            estimate.within(unit.as_str(), *capacity)
                        }
                        _ => None,
                    };
                    estimate = smaller.ok_or_else(|| undecided(error))?;
                }
            }
        }
    }
}

/// Classifies a failed limit check. After overload or an election, a retry is safe because no provider was called.
pub(crate) fn undecided(error: NotDecided) -> Failed {
    let failure = match error {
        NotDecided::Invalid(_) => Failure::Request,
        NotDecided::Refused(AcquireError::NeverFits { .. }) => Failure::Unfit,
        _ => Failure::Passing,
    };
    Failed::new(failure, CallError::NotDecided(error))
}
