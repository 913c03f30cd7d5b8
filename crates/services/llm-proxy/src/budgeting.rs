//! Reserves a call's worst case from its budgets, so that concurrent calls cannot overspend them.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tollgate_api::AcquireRequest;
use tollgate_api_service::to_decide;
use tollgate_limiter::{Costs, Limit, Matched, OnUnavailable};
use tollgate_llm::{COST_UNIT, Candidate, Charge, Failure, MIN_OUTPUT_CAP, ProviderKind, batch_room};
use tollgate_node::{AcquireError, BudgetHold, LimitVerdict, Meter, Node, Request, ReserveOptions, Verdict};

use crate::batch_room::BatchRoom;
use crate::bill::spend_labels;
use crate::call_error::CallError;
use crate::caller::Caller;
use crate::plan::Plan;
use crate::prepared::Prepared;
use crate::rejection::Failed;
use crate::reserved::Reserved;
use crate::reserving::undecided;
use crate::search_bound::fit_searches;
use crate::sizing::{Room, Sizing};

/// Maximum reservation requests per attempt. Concurrent calls can take the remainder that a denial reported.
const ROUNDS: usize = 5;

/// The delay before a denial is confirmed.
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(20);

/// How long an undecided reservation is retried, and the longest delay between tries.
const DECISION_TIMEOUT: Duration = Duration::from_secs(3);
const DECISION_PAUSE: Duration = Duration::from_millis(400);

/// The retry delay while calls in flight hold the units, most of which they will refund.
const HELD_RETRY_NS: i64 = 1_000_000_000;

/// The retry delay while provider batches hold the units. Most end within an hour, and all within a day.
const BATCH_RETRY_NS: i64 = 3_600 * HELD_RETRY_NS;

/// Whose reservations count as held.
#[derive(Clone, Copy, PartialEq)]
enum Holders {
    /// Calls in flight, which end within minutes.
    Calls,
    /// Also provider batches.
    CallsAndBatches,
}

/// A budget that has denied a call.
struct Shortage<'a> {
    budget: &'a Matched,
    remaining: u64,
    /// The units that the calls of all nodes hold in it. Reading them queries every node, so it happens at most once.
    in_calls: Option<u64>,
}

fn shortages_of<'a>(verdict: &Verdict, budgets: &'a [Matched]) -> Vec<Shortage<'a>> {
    let shortage = |budget: &'a Matched| {
        let denied = verdict.denying().find(|denied| denied.limit.name == budget.limit.name)?;
        Some(Shortage { budget, remaining: denied.status.remaining, in_calls: None })
    };
    budgets.iter().filter_map(shortage).collect()
}

/// Returns the budgets that a call is charged to.
pub(crate) fn budgets_of(node: &Node, request: Request<'_>, prepared: &Prepared<'_>) -> Vec<Matched> {
    let (every_unit, options) = (Charge::default().settled_costs(), only_budgets(None));
    let request = Request { costs: Costs::new(None, &every_unit), reserve: Some(options), ..request };
    let is_free = prepared.tariff.is_some_and(|tariff| tariff.is_free());
    let mut budgets = request.matching(&node.limits());
    budgets.retain(|budget| !(prepared.operation.is_free() || is_free && is_money(budget)));
    budgets
}

fn only_budgets(ttl: Option<Duration>) -> ReserveOptions {
    ReserveOptions { ttl, only: Some(Limit::is_budget), ..ReserveOptions::default() }
}

fn is_money(budget: &Matched) -> bool {
    budget.limit.unit.as_str() == COST_UNIT
}

impl Caller {
    /// Reserves the call's worst case from its budgets without waiting, and caps its output if necessary. Returns
    /// `None` if no budget applies.
    pub(crate) async fn reserve_budgets(
        &self,
        plan: &Plan<'_>,
        candidate: &Candidate,
        prepared: &mut Prepared<'_>,
        request: &AcquireRequest<'_>,
        ttl: Duration,
    ) -> Result<Option<Reserved>, Failed> {
        let request = to_decide(plan.call.tenant_id(), request, &[], Some(only_budgets(Some(ttl))));
        let request = Request { alias: plan.alias(candidate), ..request };
        let budgets = budgets_of(self.api_service.node(), request, prepared);
        if budgets.is_empty() {
            return Ok(None);
        }
        if let Some(budget) = budgets.iter().find(|budget| is_money(budget) && prepared.tariff.is_none()) {
            let (limit, provider) = (budget.limit.name.to_string(), candidate.id.clone());
            let error = CallError::Unpriced { limit, provider, model: candidate.model.name.clone() };
            return Err(Failed::new(Failure::Unfit, error));
        }

        // The budget alert must also check the buckets of denied calls.
        drop(self.api_service.node().budget_holds().add(&request, &budgets, |_| 0));

        fit_searches(plan, prepared, Some((self.api_service.node(), &budgets))).await;
        if plan.may_assume_maximum(self.options.cap_output) {
            prepared.assume_maximum();
        }
        let sizing = self.sizing(plan, candidate, prepared, &budgets);
        let mut sizing = sizing.map_err(|error| Failed::new(Failure::Unfit, error))?;
        sizing.fit_capacities(&budgets).await?;
        let room = if plan.call.is_single() {
            self.size_for_batch(plan, &budgets, &mut sizing).await?
        } else {
            BatchRoom::default()
        };
        let (verdict, hold) = self.reserve_fitting(plan, request, &budgets, &mut sizing).await?;
        let Sizing { worst, cap, .. } = sizing;
        let leaves_room = room.check_after(&worst, &verdict);
        let costs = worst.reserved_costs();
        let reserved =
            self.counted(verdict, worst, &Request { costs: Costs::new(None, &costs), ..request }).holding(hold);
        if let Err(failed) = leaves_room {
            drop(reserved.accounted(Arc::clone(&self.ledger), spend_labels(plan, candidate)));
            return Err(failed);
        }
        if let Some(cap) = cap {
            prepared.set_cap(cap);
        } else if matches!(candidate.provider.kind, ProviderKind::OpenAiCompatible | ProviderKind::DeepSeek) {
            prepared.repeat_cap();
        }
        Ok(Some(reserved))
    }

    /// Computes the worst case of the request as the client sent it.
    fn sizing<'a>(
        &self,
        plan: &Plan<'_>,
        Candidate { id, provider, model, .. }: &'a Candidate,
        prepared: &'a Prepared<'a>,
        budgets: &[Matched],
    ) -> Result<Sizing<'a>, CallError> {
        let history = plan.pin.and_then(|pin| pin.tokens);
        let input = prepared.input_bound(history);
        let (output, usual_cap) = (prepared.output_bound(), self.options.default_max_tokens.min(prepared.largest_cap));
        let is_openai = provider.kind.is_openai();
        let mut sizing = Sizing {
            prepared,
            worst: Charge::at_most(input, output.unwrap_or(usual_cap), prepared.tariff.as_ref()),
            tokenizer: is_openai.then_some(&model.name),
            history,
            may_cap: prepared.is_uncapped() && plan.call.cap_output.unwrap_or(self.options.cap_output),
            cap: None,
            usual_cap,
        };

        let counts_output = budgets.iter().find(|budget| budget.limit.unit.as_str() != "input_tokens");
        if let Some(budget) = counts_output.filter(|_| output.is_none()) {
            if !sizing.may_cap {
                let message = format!(
                    "the limit `{}` needs a bound on the output; set `max_tokens`, send `x-tollgate-cap-output: true`, \
                     or run `tollgate prices set {id} {} --max-output-tokens TOKENS`",
                    budget.limit.name, model.name
                );
                return Err(CallError::Rejected { status: 400, field: Some("max_tokens".to_owned()), message });
            }
            sizing.set_cap(usual_cap);
        } else if let Some(maximum) = prepared.spec.max_output
            && sizing.may_cap
            && prepared.needs_explicit_maximum(provider.kind)
        {
            sizing.set_cap(maximum);
        }
        Ok(sizing)
    }

    /// Sizes a batch message, and checks that it leaves room for live calls.
    async fn size_for_batch(
        &self,
        plan: &Plan<'_>,
        budgets: &[Matched],
        sizing: &mut Sizing<'_>,
    ) -> Result<BatchRoom, Failed> {
        let room = self.batch_room(budgets).await;
        if let Some(messages) = plan.batch_messages.filter(|_| sizing.may_cap) {
            let max_cost = if let Some(limit) = plan.cost_limit { limit.maximum().await } else { None };
            let halves = room.unspent().map(|(unit, unspent)| (unit, batch_room(unspent)));
            sizing.share(halves.chain(max_cost.map(|micros| (COST_UNIT, micros))), messages);
        } else if sizing.prepared.is_maximum_assumed {
            // A guess must not make the message wait for the budget's next period.
            sizing.share(room.unspent(), plan.shares());
        }

        // A batch message can wait for its budget, so it is not shortened to the remainder.
        sizing.may_cap = false;
        room.check_before(&sizing.worst).map(|()| room)
    }

    /// Reserves the worst case, and shrinks it to what is left after each denial.
    async fn reserve_fitting(
        &self,
        plan: &Plan<'_>,
        request: Request<'_>,
        budgets: &[Matched],
        sizing: &mut Sizing<'_>,
    ) -> Result<(Verdict, BudgetHold), Failed> {
        let (telemetry, calls, mut rounds) = (self.api_service.telemetry(), request.costs.requests(), 0);
        let meter = self.api_service.node().meter();
        loop {
            let (requested, costs, started) = (sizing.worst, sizing.worst.reserved_costs(), Instant::now());
            let request = Request { costs: Costs::new(None, &costs), ..request };
            let units = budgets.iter().map(|budget| (budget.bucket.key, requested.of(budget.limit.unit.as_str())));
            let pending = self.sharing.reservations.add(units);
            let mut verdict = self.decide(&request, plan.deadline).await?;
            // A local share rests on a remainder that may be stale, so it can overspend the budget.
            let is_local = |budget: &Matched| budget.limit.on_unavailable == OnUnavailable::Local;
            if verdict.degraded && budgets.iter().any(is_local) {
                drop(self.reserved(verdict, requested));
                return Err(undecided(AcquireError::Unavailable.into()));
            }
            if verdict.allowed {
                telemetry.record_uncounted(&verdict, &request, 1);
                verdict.view(|verdict| meter.count_beside_holds(&request, verdict));
                let hold = self.api_service.node().budget_holds().add(&request, budgets, |unit| requested.of(unit));
                return Ok((verdict, hold));
            }
            pending.deny();

            let (took, mut shortages) = (started.elapsed(), shortages_of(&verdict, budgets));
            let is_held = self.is_held(&mut shortages, sizing, Holders::Calls).await;
            rounds += 1;
            if !is_held && rounds == 1 {
                // A call may have refunded its units since the denial. Confirm that the budget is spent.
                tokio::time::sleep(CONFIRMATION_PAUSE).await;
                continue;
            }
            let room: Room<'_> =
                verdict.denying().map(|denied| (denied.limit.unit.as_str(), denied.status.remaining)).collect();
            // A prompt retry is better than a response that is cut short.
            let least_cap = if is_held { sizing.usual_cap } else { MIN_OUTPUT_CAP };

            let fits = sizing.fit(&room, least_cap).await;
            if fits && sizing.worst != requested && rounds < ROUNDS {
                continue;
            }

            let mut advice = sizing.advice(&room);
            let mut longest_wait_ns = i64::MAX;
            if is_held || fits {
                advice += "; calls in flight hold part of the budget until they end";
                longest_wait_ns = HELD_RETRY_NS;
            } else if self.is_held(&mut shortages, sizing, Holders::CallsAndBatches).await {
                advice += "; provider batches hold part of the budget, and refund what they do not use within a day";
                longest_wait_ns = BATCH_RETRY_NS;
            }
            for Shortage { budget, .. } in shortages.iter().filter(|_| longest_wait_ns == i64::MAX) {
                let needed = requested.of(budget.limit.unit.as_str());
                self.api_service.node().budget_holds().report_denial(&request, budget, needed);
            }
            for LimitVerdict { status, .. } in &mut verdict.limits {
                status.retry_after_ns = status.retry_after_ns.min(longest_wait_ns);
            }
            // A batch message waits and tries again.
            if !plan.call.is_single() {
                telemetry.decided(&verdict, &Request { costs: Costs::new(Some(calls), &costs), ..request }, took);
            }
            let count = if longest_wait_ns == i64::MAX { Meter::count } else { Meter::count_beside_holds };
            verdict.view(|verdict| count(meter, &request, verdict));
            return Err(Failed::new(Failure::Limited, CallError::OverBudget(Box::new(verdict), advice)));
        }
    }

    /// Decides a reservation. It needs a commit, so it is retried during an election or while disks are slow.
    async fn decide(&self, request: &Request<'_>, deadline: Instant) -> Result<Verdict, Failed> {
        let until = deadline.min(Instant::now() + DECISION_TIMEOUT);
        loop {
            match self.api_service.node().acquire(request).await {
                Ok(verdict) => return Ok(verdict),
                Err(AcquireError::Overdue | AcquireError::Unavailable) if Instant::now() < until => {
                    tokio::time::sleep(DECISION_PAUSE.mul_f64(self.entropy.chance())).await;
                }
                Err(error) => {
                    self.api_service.telemetry().refused(request.endpoint, &error);
                    return Err(undecided(error.into()));
                }
            }
        }
    }

    /// Returns whether the refunds of `holders` could make room for a denied call.
    async fn is_held(&self, shortages: &mut [Shortage<'_>], sizing: &Sizing<'_>, holders: Holders) -> bool {
        for shortage in shortages {
            let Matched { bucket, limit, .. } = shortage.budget;
            if limit.is_ban {
                return false;
            }
            let missing = sizing.worst.of(limit.unit.as_str()).saturating_sub(shortage.remaining);
            let mut needed = if sizing.may_cap { 1 } else { missing.max(1) };
            if holders == Holders::CallsAndBatches {
                needed = needed.saturating_sub(self.held_by_batches(shortage.budget).await.unwrap_or(0));
            }
            if self.api_service.node().budget_holds().of(bucket.key) >= needed {
                continue;
            }
            if shortage.in_calls.is_none() {
                shortage.in_calls = Some(self.sharing.held(bucket.key).await);
            }
            if shortage.in_calls.is_some_and(|held| held < needed) {
                return false;
            }
        }
        true
    }
}
