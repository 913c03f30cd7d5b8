//! Reserves each attempt's worst case from the caller's own spending limit.

use tollgate_llm::{COST_UNIT, Candidate, Charge, Failure, ProviderKind};

use crate::call_error::CallError;
use crate::options::ProxyOptions;
use crate::plan::Plan;
use crate::prepared::Prepared;
use crate::rejection::Failed;
use crate::search_bound::fit_searches;

/// Reserves the attempt from the call's cost limit, if it has one. Caps the output unless the provider bounds it.
/// Sets `held_micros` before it waits, so that a cancelled attempt releases the amount.
pub(crate) async fn reserve_cost(
    plan: &Plan<'_>,
    Candidate { id, provider, model, .. }: &Candidate,
    prepared: &mut Prepared<'_>,
    options: &ProxyOptions,
    held_micros: &mut Option<u64>,
) -> Result<(), Failed> {
    let Some(limit) = plan.cost_limit else { return Ok(()) };
    fit_searches(plan, prepared, None).await;
    let unpriced = || Failed::new(Failure::Unfit, CallError::UnpricedMaxCost(id.clone(), model.name.clone()));
    let tariff = prepared.tariff.ok_or_else(unpriced)?;
    if tariff.is_free() {
        return Ok(());
    }

    let input = prepared.input_bound(plan.pin.and_then(|pin| pin.tokens));
    let may_cap = options.cap_output && (prepared.is_uncapped() || prepared.cap.is_some());
    if plan.may_assume_maximum(options.cap_output) {
        prepared.assume_maximum();
    }
    cap_output(prepared, provider.kind, options);
    let output = prepared.output_bound().ok_or_else(|| {
        let message = "a maximum cost needs a bound on the output; set `max_tokens`".to_owned();
        Failed::new(Failure::Unfit, CallError::Rejected { status: 400, field: Some("max_tokens".to_owned()), message })
    })?;
    let mut worst = Charge::at_most(input, output, Some(&tariff));

    // The model's own maximum could stop the batch long before it has spent its money.
    if may_cap
        && prepared.operation.produces_text()
        && output / prepared.body.samples() > options.default_max_tokens
        && let Some(share) = limit.maximum().await.map(|maximum| maximum / plan.shares())
        && worst.cost_micros > share
    {
        let affordable = worst.affordable_output(Some(&tariff), &[(COST_UNIT, share)]).unwrap_or(0);
        prepared.set_cap((affordable / prepared.body.samples()).max(options.default_max_tokens));
        worst = Charge::at_most(input, prepared.output_bound().unwrap_or(output), Some(&tariff));
    }
    *held_micros = Some(worst.cost_micros);
    let fits = limit.reserve(plan.trace.hold(worst.cost_micros)).await;
    if fits { Ok(()) } else { Err(Failed::new(Failure::Request, CallError::OverMaxCost)) }
}

fn cap_output(prepared: &mut Prepared<'_>, kind: ProviderKind, options: &ProxyOptions) {
    let is_unbounded = prepared.spec.max_output.is_none() || prepared.needs_explicit_maximum(kind);
    if prepared.is_uncapped() && is_unbounded && options.cap_output {
        prepared.set_cap(prepared.spec.max_output.unwrap_or(options.default_max_tokens));
    } else if matches!(kind, ProviderKind::OpenAiCompatible | ProviderKind::DeepSeek) {
        prepared.repeat_cap();
    }
}
