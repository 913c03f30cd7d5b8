//! Reserves a call's worst case from its budgets, so that concurrent calls cannot overspend them.

use std::time::Duration;

use tokio::time::Instant;
use tollgate_api::AcquireRequest;
use tollgate_api_service::to_decide;
use tollgate_limiter::{Costs, Limit, Matched, OnUnavailable};
use tollgate_llm::{COST_UNIT, Candidate, Charge, Failure, MIN_OUTPUT_CAP, ProviderKind, output_cap};
use tollgate_node::{AcquireError, LimitVerdict, Request, ReserveOptions, Verdict};

use crate::call_error::CallError;
use crate::caller::Caller;
use crate::client_response::dollars;
use crate::plan::Plan;
use crate::prepared::Prepared;
use crate::rejection::Failed;
use crate::reserved::Reserved;
use crate::reserving::undecided;
use crate::tokenizer::tokenized_bound;

/// Maximum reservation requests per attempt. Concurrent calls can take the remainder that a denial reported.
const ROUNDS: usize = 5;

/// The delay before a denial is confirmed.
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(20);

/// How long an undecided reservation is retried, and the longest delay between tries.
const DECISION_TIMEOUT: Duration = Duration::from_secs(3);
const DECISION_PAUSE: Duration = Duration::from_millis(400);

/// The retry delay while calls in flight hold the units, most of which they will refund.
const HELD_RETRY_NS: i64 = 1_000_000_000;

/// A tokenizer rarely shrinks the bound of a text by more than this factor.
const BYTES_PER_TOKEN: u64 = 8;

/// The unit and the free amount of each budget.
type Room<'a> = Vec<(&'a str, u64)>;

/// A call's worst case, and the ways to shrink it.
struct Sizing<'a> {
    prepared: &'a Prepared<'a>,
    worst: Charge,
    /// The model whose tokenizer can still tighten the input bound.
    tokenizer: Option<&'a str>,
    /// The tokens of the response that the call continues.
    history: Option<u64>,
    may_cap: bool,
    /// The `max_tokens` that `worst` assumes, if the request must be capped.
    cap: Option<u64>,
    usual_cap: u64,
}

impl Sizing<'_> {
    /// Shrinks the worst case to fit in `room`, with a cap of at least `least_cap`. Returns whether it fits.
    async fn fit(&mut self, room: &Room<'_>, least_cap: u64) -> bool {
        let tariff = self.prepared.tariff.as_ref();
        let least = Charge::at_most(self.worst.input / BYTES_PER_TOKEN, 0, tariff);
        if !self.worst.fits(room)
            && least.fits(room)
            && let Some(model) = self.tokenizer.take()
            && let Some(input) = tokenized_bound(model, self.prepared, self.history).await
        {
            self.worst = Charge::at_most(input.min(self.worst.input), self.worst.output, tariff);
        }
        if !self.worst.fits(room) && self.may_cap && self.affordable(room) >= least_cap {
            self.set_cap(output_cap(self.affordable(room), self.usual_cap));
        }
        self.worst.fits(room)
    }

    /// The largest `max_tokens` that fits in `room`.
    fn affordable(&self, room: &Room<'_>) -> u64 {
        let Prepared { body, tariff, .. } = self.prepared;
        // The tokens of a `prediction` are billed on top of the cap.
        let extra = if body.has_field("prediction") { self.prepared.output_bound_with_cap(1) } else { 0 };
        self.worst.affordable_output(tariff.as_ref(), room).unwrap_or(0).saturating_sub(extra) / body.samples()
    }

    fn set_cap(&mut self, tokens: u64) {
        let output = self.prepared.output_bound_with_cap(tokens);
        (self.worst, self.cap) =
            (Charge::at_most(self.worst.input, output, self.prepared.tariff.as_ref()), Some(tokens));
    }

    /// Explains why the call does not fit in `room`.
    fn advice(&self, room: &Room<'_>) -> String {
        let Charge { input, output, cost_micros, .. } = self.worst;
        let price = |micros: u64| if micros > 0 { format!(" (${})", dollars(micros)) } else { String::new() };
        let worst_case = format!("its worst case of {input} input and {output} output tokens{}", price(cost_micros));
        let mut advice = if self.may_cap || self.cap.is_some() {
            // Tollgate chose this output size, so the number would mean nothing to the client.
            let cost = price(Charge::at_most(input, 0, self.prepared.tariff.as_ref()).cost_micros);
            format!("this call's input of up to {input} tokens{cost} leaves too little for a response")
        } else if self.prepared.is_uncapped() {
            format!("this call sets no `max_tokens`, so it reserves {worst_case}")
        } else {
            format!("this call reserves {worst_case}")
        };

        if self.prepared.spec.context_window == Some(input) {
            advice += "; a file, item or conversation of unknown size counts as the whole context window, so send its content";
        }
        let affordable = self.affordable(room);
        if self.prepared.operation.produces_text() && affordable >= MIN_OUTPUT_CAP {
            advice += &format!("; `max_tokens` up to {affordable} would fit");
        }
        advice
    }
}

/// Describes a call that can never fit in a limit. Money is stated in dollars.
pub fn exceeds_capacity(limit: &str, capacity: u64, unit: &str) -> String {
    let capacity = if unit == COST_UNIT { format!("${}", dollars(capacity)) } else { format!("{capacity} {unit}") };
    format!("limit {limit}: the cost exceeds the capacity of {capacity}")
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
        let options = ReserveOptions { ttl: Some(ttl), only: Some(Limit::is_budget), ..ReserveOptions::default() };
        let request = to_decide(plan.call.tenant_id(), request, &[], Some(options));
        let every_unit = Charge::default().settled_costs();
        let mut budgets =
            Request { costs: Costs::new(None, &every_unit), ..request }.matching(&self.api_service.node().limits());
        let is_money = |budget: &Matched| budget.limit.unit.as_str() == COST_UNIT;
        budgets.retain(|budget| !(is_money(budget) && prepared.tariff.is_some_and(|tariff| tariff.is_free())));
        if budgets.is_empty() || prepared.operation.is_free() {
            return Ok(None);
        }
        if let Some(budget) = budgets.iter().find(|budget| is_money(budget) && prepared.tariff.is_none()) {
            let (limit, provider) = (budget.limit.name.to_string(), candidate.id.clone());
            let error = CallError::Unpriced { limit, provider, model: candidate.model.name.clone() };
            return Err(Failed::new(Failure::Unfit, error));
        }

        // The budget alert must also check the buckets of denied calls.
        let holds = self.api_service.node().budget_holds();
        drop(holds.add(&request, &budgets, |_| 0));

        let sizing = self.sizing(plan, candidate, prepared, &budgets);
        let mut sizing = sizing.map_err(|error| Failed::new(Failure::Unfit, error))?;
        let verdict = self.reserve_fitting(plan, request, &budgets, &mut sizing).await?;
        let Sizing { worst, cap, .. } = sizing;
        let reserved = self.reserved(verdict, worst).holding(holds.add(&request, &budgets, |unit| worst.of(unit)));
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
            && provider.kind == ProviderKind::OpenAiCompatible
        {
            // A self-hosted server does not know the maximum that was configured for its model.
            sizing.set_cap(maximum.min(prepared.largest_cap));
        }
        Ok(sizing)
    }

    /// Reserves the worst case, and shrinks it to what is left after each denial.
    async fn reserve_fitting(
        &self,
        plan: &Plan<'_>,
        request: Request<'_>,
        budgets: &[Matched],
        sizing: &mut Sizing<'_>,
    ) -> Result<Verdict, Failed> {
        let open = || budgets.iter().map(|budget| &budget.limit).filter(|limit| !limit.is_ban);
        let capacities: Room<'_> = open().map(|limit| (limit.unit.as_str(), limit.full_capacity())).collect();
        sizing.fit(&capacities, MIN_OUTPUT_CAP).await;
        if let Some(limit) = open().find(|limit| sizing.worst.of(limit.unit.as_str()) > limit.full_capacity()) {
            let excess = exceeds_capacity(limit.name.as_str(), limit.full_capacity(), limit.unit.as_str());
            let message = format!("{excess}; {}", sizing.advice(&capacities));
            return Err(Failed::new(Failure::Unfit, CallError::Rejected { status: 422, field: None, message }));
        }

        // A batch message can wait for its budget, so it is not shortened to the remainder.
        sizing.may_cap &= !plan.call.is_single();
        let (telemetry, calls, mut rounds) = (self.api_service.telemetry(), request.costs.requests(), 0);
        loop {
            let (requested, costs, started) = (sizing.worst, sizing.worst.reserved_costs(), Instant::now());
            let request = Request { costs: Costs::new(None, &costs), ..request };
            let mut verdict = self.decide(&request, plan.deadline).await?;
            // A local share rests on a remainder that may be stale, so it can overspend the budget.
            let is_local = |budget: &Matched| budget.limit.on_unavailable == OnUnavailable::Local;
            if verdict.degraded && budgets.iter().any(is_local) {
                drop(self.reserved(verdict, requested));
                return Err(undecided(AcquireError::Unavailable.into()));
            }
            if verdict.allowed {
                telemetry.record_uncounted(&verdict, &request, 1);
                return Ok(verdict);
            }

            let (took, is_held) = (started.elapsed(), self.is_held(&verdict, budgets, sizing).await);
            rounds += 1;
            if !is_held && rounds == 1 {
                // A reservation or refund may have been committing. Confirm that the budget is spent.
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
            if is_held || fits {
                advice += "; calls in flight hold part of the budget until they end";
                for LimitVerdict { status, .. } in &mut verdict.limits {
                    status.retry_after_ns = status.retry_after_ns.min(HELD_RETRY_NS);
                }
            }
            telemetry.decided(&verdict, &Request { costs: Costs::new(Some(calls), &costs), ..request }, took);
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

    /// Returns whether the refunds of calls in flight could make room for a denied call.
    async fn is_held(&self, verdict: &Verdict, budgets: &[Matched], sizing: &Sizing<'_>) -> bool {
        for Matched { bucket, limit, .. } in budgets {
            let Some(denied) = verdict.denying().find(|denied| denied.limit.name == limit.name) else { continue };
            let missing = sizing.worst.of(limit.unit.as_str()).saturating_sub(denied.status.remaining);
            let needed = if sizing.may_cap { 1 } else { missing.max(1) };
            if self.api_service.node().budget_holds().of(bucket.key) < needed
                && self.sharing.held(bucket.key).await < needed
            {
                return false;
            }
        }
        true
    }
}
