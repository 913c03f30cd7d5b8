//! Chooses a call's provider, and reserves its worst case at the batch price.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use tollgate_llm::{
    CallBody, CallRecord, Candidate, Charge, Failure, OnLimit, Operation, ProviderKind, Resolved, Tariff,
    batch_request_size, order,
};
use tollgate_node::{BudgetHold, Reservation};

use super::receipt::{Destination, Receipt, digest, pause_name};
use crate::LlmProxy;
use crate::bill::spend_labels;
use crate::budget_reading::window_key;
use crate::call::{Attempts, Call, CostLimit};
use crate::call_error::CallError;
use crate::caller::Caller;
use crate::cost_limit::reserve_cost;
use crate::fallback_stage::eligible;
use crate::plan::Plan;
use crate::prepared::Prepared;
use crate::rejection::Failed;
use crate::reserved::Reserved;
use crate::reserving::{SETTLE_GRACE, Terms};
use crate::trace::Trace;

const TERMS: Terms = Terms {
    // A provider takes up to a day. A shard refunds across a crash only within two days (`DURABLE_NS` in the limiter).
    budget_ttl: Duration::from_secs(47 * 3_600),
    rate_ttl: SETTLE_GRACE,
    // A batch API has its own capacity, and a permit would be held for hours.
    rates: |limit| !limit.is_budget() && limit.name.provider().is_none() && !limit.algorithm.is_of_permits(),
};

/// Timeout for reserving a call.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The most that a batch adds to a request, for its `custom_id` and path.
const FRAMING_BYTES: u64 = 160;

/// Bounds the record that each of a provider batch's calls rewrites. Only the headers can make it large.
const MAX_DESTINATION_BYTES: usize = 8 << 10;

/// A call that is ready to join a provider batch. Its budgets stay reserved until it is [charged](LlmProxy::charge_batch).
pub struct BatchRequest {
    /// Calls with the same destination can share a provider batch.
    pub destination: String,
    /// The bytes that it takes in the batch.
    pub bytes: u64,
    /// Its highest possible charge.
    pub worst_case: Charge,
    /// The key of each budget bucket, with the reserved units.
    pub holds: Vec<(u128, u64)>,
    /// What the later steps need to know.
    pub receipt: Vec<u8>,
    /// Keep it until `holds` is stored.
    pub admission: BatchAdmission,
}

/// A call's place in its rate limits, and this node's account of its budgets. The rate limits keep the estimate, because
/// their period is over before the usage is known.
pub struct BatchAdmission {
    rates: Option<Reserved>,
    _hold: Option<BudgetHold>,
}

impl BatchAdmission {
    /// Refunds the rate limits of a call that joins no provider batch.
    pub fn refund(mut self) {
        drop(self.rates.take());
    }
}

impl Drop for BatchAdmission {
    fn drop(&mut self) {
        drop(self.rates.take().map(Reserved::detach));
    }
}

/// Keeps the providers that have a batch API.
pub(crate) fn with_batch_api(mut resolved: Resolved) -> Result<Resolved, CallError> {
    resolved.candidates.retain(|candidate| candidate.provider.kind.has_batch_api());
    if resolved.candidates.is_empty() { Err(CallError::NoBatchApi(resolved.route)) } else { Ok(resolved) }
}

/// Builds a call's request for a batch API. Anthropic's accepts only its own format.
pub(crate) fn prepare<'a>(
    call: &Call<'_>,
    body: &'a CallBody,
    candidate: &Candidate,
    translates: bool,
) -> Result<Prepared<'a>, CallError> {
    let translates = translates || candidate.provider.kind == ProviderKind::Anthropic;
    let mut prepared = Prepared::of(call, body, candidate, translates)?;
    prepared.name_cap(call, candidate, true);
    prepared.tariff = prepared.tariff.map(Tariff::in_batch);
    Ok(prepared)
}

impl LlmProxy {
    /// Reserves a call for a provider batch of up to `max_batch_bytes`. `messages` counts the messages of its batch, and
    /// is awaited only for a call without `max_tokens`.
    ///
    /// # Errors
    /// Fails if the call is invalid, a limit denies it, or none of its providers has a batch API.
    pub async fn prepare_for_batch(
        &self,
        call: &Call<'_>,
        cost_limit: Option<&dyn CostLimit>,
        messages: BoxFuture<'_, u64>,
        max_batch_bytes: u64,
    ) -> Result<BatchRequest, CallError> {
        let caller = &self.caller;
        let mut body = CallBody::parse(call.body)?;
        let pin = caller.pinned(call, &mut body).await?;
        let resolved = self.resolve(&caller.api_service.node().catalog(), call, &body, pin.as_ref())?;
        call.check_other_models(&body, &resolved.route)?;
        let Resolved { route, settings, model, candidates } = with_batch_api(eligible(resolved, call, pin.as_ref())?)?;
        let mut candidates = order(candidates, settings.strategy, &body, || caller.entropy.chance(), |_| 0);
        candidates.sort_by_key(|candidate| caller.sharing.paused(&pause_name(&candidate.id, &call.response_owner)));

        let is_uncapped = call.operation.produces_text() && body.max_output(call.operation).is_none();
        let batch_messages = if is_uncapped { Some(messages.await) } else { None };
        let labels = call.labels_with_user(&body)?;
        let plan = Plan {
            id: 0,
            call,
            body: &body,
            labels: &labels,
            pin: pin.as_ref(),
            route: &route,
            translates: settings.translate,
            model: &model,
            is_fallback: false,
            history: &caller.histories.of(call, &model),
            cost_limit,
            batch_messages,
            on_limit: settings.on_limit,
            limit_wait: if let Attempts::Single { limit_wait, .. } = call.attempts {
                limit_wait
            } else {
                Duration::ZERO
            },
            hedge_after: None,
            deadline: Instant::now() + TIMEOUT,
            trace: &Trace::new(None, Arc::clone(&caller.in_flight), CallRecord::default()),
        };
        let mut first_error = None;
        for candidate in &candidates {
            let Failed { failure, result, .. } = match caller.reserve_for_batch(&plan, candidate, max_batch_bytes).await
            {
                Ok(request) => return Ok(request),
                Err(failed) => failed,
            };
            first_error = first_error.or(result.err());
            if failure == Failure::Request || failure == Failure::Limited && settings.on_limit != OnLimit::Fallback {
                break;
            }
        }
        Err(first_error.unwrap_or(CallError::NoBatchApi(route.clone())))
    }
}

impl Caller {
    async fn reserve_for_batch(
        &self,
        plan: &Plan<'_>,
        candidate: &Candidate,
        max_batch_bytes: u64,
    ) -> Result<BatchRequest, Failed> {
        let unfit = |error| Failed::new(Failure::Unfit, error);
        let mut prepared = prepare(plan.call, plan.body, candidate, plan.translates).map_err(unfit)?;
        let destination = destination(plan, candidate, prepared.operation).map_err(unfit)?;
        let (mut budgets, mut rates) = Box::pin(self.reserve_units(plan, candidate, &mut prepared, TERMS)).await?;
        self.live_keys.check_call(self.api_service.node(), plan.call).map_err(unfit)?;
        prepared.cap_translated(plan.call.operation, self.options.default_max_tokens);
        reserve_cost(plan, candidate, &mut prepared, &self.options, &mut None).await?;

        // Anthropic would reject the whole batch.
        if prepared.operation == Operation::Messages && prepared.is_uncapped() {
            let (field, message) = (Some("max_tokens".to_owned()), "`max_tokens` is required".to_owned());
            return Err(unfit(CallError::Rejected { status: 400, field, message }));
        }

        let input = prepared.input_bound(plan.pin.and_then(|pin| pin.tokens));
        let output = prepared.output_bound().unwrap_or(self.options.default_max_tokens);
        let input = budgets.as_ref().map_or(input, |budgets| budgets.amount.input);
        let at_ms = budgets.as_ref().unwrap_or(&rates).at_ms;

        let mut recorded = std::mem::take(&mut rates.recorded);
        budgets.iter_mut().for_each(|budgets| recorded.append(&mut budgets.recorded));
        let (reservation, hold) = budgets.map(Reserved::detach).unwrap_or_default();
        let holds = self.holds_of(reservation.as_ref(), at_ms);

        let request = prepared.encode(&candidate.model.name, false);

        // OpenAI also bounds the tokens of a batch, and a link to an image has more of them than bytes.
        let tokens = if candidate.provider.kind == ProviderKind::OpenAi { input } else { 0 };
        let bytes = (request.len() as u64 + FRAMING_BYTES).max(tokens);
        let receipt = Receipt {
            digest: digest(&request),
            cap: prepared.cap,
            tariff: prepared.tariff,
            max_tokens: (input, output),
            at_ms,
            labels: spend_labels(plan, candidate),
            reservation,
            cluster: self.api_service.node().cluster(),
            recorded,
        };
        Ok(BatchRequest {
            destination,
            bytes: batch_request_size(prepared.operation, &prepared.body, bytes, max_batch_bytes),
            worst_case: Charge::at_most(input, output, prepared.tariff.as_ref()),
            holds,
            receipt: receipt.to_bytes(),
            admission: BatchAdmission { rates: Some(rates), _hold: hold },
        })
    }

    /// Returns the reserved units under the key of each bucket, and under that of its current window.
    fn holds_of(&self, reservation: Option<&Reservation>, at_ms: i64) -> Vec<(u128, u64)> {
        let (limits, mut holds) = (self.api_service.node().limits(), BTreeMap::new());
        for part in reservation.iter().flat_map(|reservation| &reservation.parts) {
            let bucket = part.receipt.bucket;
            let of_window = limits.with_id(bucket.limit).map(|limit| window_key(limit, bucket.key, at_ms));
            holds.extend(of_window.into_iter().chain([bucket.key]).map(|key| (key.bits(), part.receipt.units)));
        }
        holds.into_iter().collect()
    }
}

fn destination(plan: &Plan<'_>, candidate: &Candidate, operation: Operation) -> Result<String, CallError> {
    let destination = Destination {
        provider: candidate.id.clone(),
        provider_model: candidate.model.name.clone(),
        endpoint: operation.endpoint().to_owned(),
        requested_endpoint: plan.call.operation.endpoint().to_owned(),
        is_json_mode: operation != plan.call.operation && plan.body.is_json_mode(),
        route: plan.route.to_owned(),
        model: plan.model.to_owned(),
        headers: plan.call.headers.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect(),
        tenant: plan.call.tenant.clone(),
        context: plan.call.context.clone(),
        response_owner: plan.call.response_owner.clone(),
    };
    let text = serde_json::to_string(&destination).expect("strings serialize to JSON");
    if text.len() > MAX_DESTINATION_BYTES {
        let message = "the model's name and the forwarded headers exceed 8 KiB".to_owned();
        return Err(CallError::Rejected { status: 400, field: None, message });
    }
    Ok(text)
}
