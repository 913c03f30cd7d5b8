//! Predicts how a batch runs within its maximum cost and its budgets: whether each message fits, and in how many rounds.

use std::collections::BTreeSet;
use std::sync::Arc;

use tollgate_api_service::to_decide;
use tollgate_limiter::Matched;
use tollgate_llm::{
    COST_UNIT, CallBody, Charge, MIN_OUTPUT_CAP, PROVIDER_LABEL, Resolved, WorstCaseRange, batch_room, rounds,
};
use tollgate_node::Request;
use tollgate_text::dollars;

use crate::LlmProxy;
use crate::budgeting::budgets_of;
use crate::call::Call;
use crate::call_error::CallError;
use crate::fallback_stage::eligible;
use crate::plan::{acquire_request, model_alias};
use crate::prepared::Prepared;
use crate::provider_batch::{prepare, with_batch_api};

/// Maximum number of models that a warning about `max_tokens` names.
const MAX_MODELS: usize = 5;

/// The worst cases of a batch's messages, of which there are at most 50,000.
pub struct BatchForecast {
    proxy: Arc<LlmProxy>,
    uses_batch_api: bool,
    messages: Vec<WorstCaseRange>,
    /// The worst case of each message with the lowest cap that a small budget would add.
    shortest: Vec<Charge>,
    /// Those of the first message.
    budgets: Vec<Matched>,
    /// The models whose maximum output is below a message's `max_tokens`.
    exceeded: BTreeSet<(String, u64)>,
}

/// How a batch would run.
pub struct Forecast {
    /// The number of provider batches that must run one after another, or `None` if a message does not fit at all.
    pub rounds: Option<u32>,
    /// If messages get a `max_tokens` to save rounds, its lowest value.
    pub least_cap: Option<u64>,
    /// Why messages would not run.
    pub warnings: Vec<String>,
}

impl BatchForecast {
    /// Starts a forecast without messages.
    pub fn new(proxy: Arc<LlmProxy>, uses_batch_api: bool) -> Self {
        let (messages, shortest, budgets, exceeded) = Default::default();
        Self { proxy, uses_batch_api, messages, shortest, budgets, exceeded }
    }

    /// Adds a message, at the first provider that its route lists.
    ///
    /// # Errors
    /// Fails if the call is invalid, or no provider can run it.
    pub fn add(&mut self, call: &Call<'_>) -> Result<(), CallError> {
        let (node, options, body) =
            (self.proxy.api_service().node(), &self.proxy.caller.options, CallBody::parse(call.body)?);
        let resolved = eligible(call.resolve(&node.catalog(), &body.model()?)?, call, None)?;
        let Resolved { route, settings, model, candidates } =
            if self.uses_batch_api { with_batch_api(resolved)? } else { resolved };
        let (first, translates) = (&candidates[0], settings.translate || call.translates());
        let mut prepared = if self.uses_batch_api {
            prepare(call, &body, first, translates)?
        } else {
            Prepared::of(call, &body, first, translates)?
        };
        if prepared.body.has_unbounded_searches(prepared.operation) {
            prepared.bound_searches(1);
        }
        if self.messages.is_empty() {
            let labels = call.labels_with_user(&body)?;
            let mut request = acquire_request(call, &labels, &route, first);
            request.labels.insert((PROVIDER_LABEL.into(), first.id.as_str().into()));
            let alias = model_alias(&route, &model, first);
            self.budgets = budgets_of(node, Request { alias, ..to_decide(None, &request, &[], None) }, &prepared);
        }
        let cap = prepared.body.max_output(prepared.operation).map(|output| output / prepared.body.samples());
        if let Some(maximum) = prepared.spec.max_output.filter(|maximum| cap > Some(*maximum))
            && self.exceeded.len() < MAX_MODELS
        {
            self.exceeded.insert((first.model.name.clone(), maximum));
        }

        let (input, most) = (prepared.input_bound(None), prepared.output_bound().unwrap_or(options.default_max_tokens));
        let worst_case = |output| Charge::at_most(input, output, prepared.tariff.as_ref());
        let may_cap = options.cap_output && prepared.is_uncapped();
        let capped = |cap| worst_case(if may_cap { prepared.output_bound_with_cap(cap).min(most) } else { most });
        self.messages.push(WorstCaseRange { least: capped(options.default_max_tokens), most: worst_case(most) });
        self.shortest.push(capped(MIN_OUTPUT_CAP));
        Ok(())
    }

    /// Predicts the run with the budgets as they are now.
    pub async fn predict(&self, max_cost_micros: Option<u64>) -> Forecast {
        let above = |(model, maximum): &(String, u64)| {
            format!(
                "`max_tokens` exceeds the maximum of {maximum} for {model}, so the provider may reject the messages"
            )
        };
        let mut forecast =
            Forecast { rounds: Some(1), least_cap: None, warnings: self.exceeded.iter().map(above).collect() };
        if let Some(micros) = max_cost_micros {
            self.fit(&mut forecast, COST_UNIT, micros, micros);
            let needs = self.messages.iter().map(|message| message.least.cost_micros);
            forecast.warnings.extend(self.shortage(needs, COST_UNIT, micros, "the maximum cost is"));
        }
        for budget in &self.budgets {
            let Ok(Some((reading, reserved))) = self.proxy.read_matched(budget).await else { continue };
            let (unit, capacity) = (budget.limit.unit.as_str(), reading.status.limit);
            let unspent = if budget.limit.is_ban { 0 } else { capacity.saturating_sub(reading.used - reserved) };
            self.fit(&mut forecast, unit, batch_room(unspent), unspent);

            // Only a message that could never fit is shortened.
            let needs = self.messages.iter().zip(&self.shortest).map(|(WorstCaseRange { least, most }, shortest)| {
                let needed = if self.uses_batch_api { least.of(unit) } else { most.of(unit) };
                if needed <= capacity { needed } else { least.of(unit).min(capacity).max(shortest.of(unit)) }
            });
            let subject = format!("the budget {} has", budget.limit.name);
            forecast.warnings.extend(self.shortage(needs, unit, unspent, &subject));
        }
        forecast
    }

    /// Adds a bound of `whole` units, of which each round may hold `room`.
    fn fit(&self, forecast: &mut Forecast, unit: &str, room: u64, whole: u64) {
        let count = forecast.rounds.zip(rounds(&self.messages, unit, room, whole));
        forecast.rounds = count.map(|(earlier, own)| earlier.max(own));

        let share = room / self.messages.len().max(1) as u64;
        if self.messages.iter().any(|message| message.most.of(unit) > share.max(message.least.of(unit))) {
            forecast.least_cap = Some(self.proxy.caller.options.default_max_tokens);
        }
    }

    /// Describes the messages that need more than is `available`, if there are any.
    fn shortage(&self, needs: impl Iterator<Item = u64>, unit: &str, available: u64, subject: &str) -> Option<String> {
        let excessive = Vec::from_iter(needs.filter(|needed| *needed > available));
        let amount = |units| if unit == COST_UNIT { dollars(units) } else { format!("{units} {unit}") };
        let (count, all, most) = (excessive.len(), self.messages.len(), amount(*excessive.iter().max()?));
        Some(format!(
            "{count} of {all} messages cannot run: one reserves up to {most}, but {subject} only {}; \
             raise that, or lower `max_tokens`",
            amount(available)
        ))
    }
}
