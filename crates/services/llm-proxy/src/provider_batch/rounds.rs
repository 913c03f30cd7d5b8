//! Predicts how many provider batches must run one after another, because a maximum cost or a budget bounds each.

use std::sync::Arc;

use tollgate_api_service::to_decide;
use tollgate_limiter::Matched;
use tollgate_llm::{COST_UNIT, CallBody, Charge, PROVIDER_LABEL, Resolved, WorstCaseRange, batch_room, rounds};
use tollgate_node::Request;

use super::preparing::{prepare, with_batch_api};
use crate::LlmProxy;
use crate::budgeting::budgets_of;
use crate::call::Call;
use crate::call_error::CallError;
use crate::fallback_stage::eligible;
use crate::plan::{acquire_request, model_alias};

/// The worst cases of a batch's messages, of which there are at most 50,000.
pub struct RoundEstimate {
    proxy: Arc<LlmProxy>,
    messages: Vec<WorstCaseRange>,
    /// Those of the first message.
    budgets: Vec<Matched>,
}

/// How a batch would run.
pub struct Rounds {
    /// The number of rounds, or `None` if a message does not fit at all.
    pub count: Option<u32>,
    /// If messages get a `max_tokens` to save rounds, its lowest value.
    pub least_cap: Option<u64>,
}

impl RoundEstimate {
    /// Starts an estimate without messages.
    pub fn new(proxy: Arc<LlmProxy>) -> Self {
        Self { proxy, messages: Vec::new(), budgets: Vec::new() }
    }

    /// Adds a message, at the first provider that its route lists.
    ///
    /// # Errors
    /// Fails if the call is invalid, or no provider can run it in a batch.
    pub fn add(&mut self, call: &Call<'_>) -> Result<(), CallError> {
        let (node, options, body) =
            (self.proxy.api_service().node(), &self.proxy.caller.options, CallBody::parse(call.body)?);
        let resolved = eligible(call.resolve(&node.catalog(), &body.model()?)?, call, None)?;
        let Resolved { route, settings, model, candidates } = with_batch_api(resolved)?;
        let prepared = prepare(call, &body, &candidates[0], settings.translate)?;
        if self.messages.is_empty() {
            let labels = call.labels_with_user(&body)?;
            let mut request = acquire_request(call, &labels, &route, &candidates[0]);
            request.labels.insert((PROVIDER_LABEL.into(), candidates[0].id.as_str().into()));
            let alias = model_alias(&route, &model, &candidates[0]);
            self.budgets = budgets_of(node, Request { alias, ..to_decide(None, &request, &[], None) }, &prepared);
        }

        let most = prepared.output_bound().unwrap_or(options.default_max_tokens);
        let may_cap = options.cap_output && prepared.is_uncapped();
        let least = if may_cap { prepared.output_bound_with_cap(options.default_max_tokens).min(most) } else { most };
        let worst_case = |output| Charge::at_most(prepared.input_bound(None), output, prepared.tariff.as_ref());
        self.messages.push(WorstCaseRange { least: worst_case(least), most: worst_case(most) });
        Ok(())
    }

    /// Predicts the rounds with the budgets as they are now.
    pub async fn predict(&self, max_cost_micros: Option<u64>) -> Rounds {
        let room = self.proxy.caller.batch_room(&self.budgets).await;
        let of_budgets = room.unspent().map(|(unit, unspent)| (unit, batch_room(unspent), unspent));
        let mut prediction = Rounds { count: Some(1), least_cap: None };
        for (unit, room, whole) in of_budgets.chain(max_cost_micros.map(|micros| (COST_UNIT, micros, micros))) {
            let count = prediction.count.zip(rounds(&self.messages, unit, room, whole));
            prediction.count = count.map(|(earlier, own)| earlier.max(own));

            let share = room / self.messages.len().max(1) as u64;
            if self.messages.iter().any(|message| message.most.of(unit) > share.max(message.least.of(unit))) {
                prediction.least_cap = Some(self.proxy.caller.options.default_max_tokens);
            }
        }
        prediction
    }
}
