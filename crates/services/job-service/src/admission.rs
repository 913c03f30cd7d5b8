//! Checks at submission that each message can run, and adds up the estimate of a dry run.

use std::collections::BTreeSet;
use std::sync::Arc;

use tollgate_api::{BatchEstimate, FieldError};
use tollgate_jobs::{NewBatch, QueueSettings};
use tollgate_llm_proxy::{BatchForecast, LlmProxy, Quote};
use tollgate_node::Node;

use crate::conversation::request;
use crate::defaults::{Defaults, check_parameters, uses_batch_api};
use crate::message::RawMessage;
use crate::quote::{add_to_forecast, check_model, destination_of, quote};

/// Maximum number of remembered targets. Any others are checked for each message.
const MAX_TARGETS: usize = 256;

/// Maximum length of the prompt that an estimate shows.
const MAX_PREVIEW_CHARACTERS: usize = 2_000;

/// The fields that decide which providers serve a message.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
struct Target {
    url: Option<String>,
    model: Option<String>,
    is_prompt: bool,
}

/// Checks the messages of one upload against the provider catalog.
pub(crate) struct Admission {
    pub(crate) settings: QueueSettings,
    checked: BTreeSet<Target>,
    /// The latest model that a message has named, and what serves it.
    last_destination: (String, Option<String>),
    /// The totals so far, in a dry run.
    pub(crate) estimate: Option<BatchEstimate>,
    /// Present in a dry run.
    pub(crate) forecast: Option<BatchForecast>,
}

impl Admission {
    pub(crate) fn new(proxy: &Arc<LlmProxy>, settings: QueueSettings, is_dry_run: bool) -> Self {
        let estimate = is_dry_run.then(|| BatchEstimate {
            max_output_tokens: Some(0),
            input_cost_micros: Some(0),
            max_cost_micros: Some(0),
            uses_batch_api: uses_batch_api(&settings),
            batch_api_input_cost_micros: Some(0),
            batch_api_max_cost_micros: Some(0),
            ..BatchEstimate::default()
        });
        let forecast = is_dry_run.then(|| BatchForecast::new(Arc::clone(proxy), uses_batch_api(&settings)));
        Self { settings, checked: BTreeSet::new(), last_destination: Default::default(), estimate, forecast }
    }

    /// Whether the queue has a system prompt or parameters.
    pub(crate) fn has_queue_defaults(&self) -> bool {
        let defaults = Defaults::decode(&self.settings.defaults).unwrap_or_default();
        defaults.system_prompt.is_some() || !defaults.parameters.is_empty()
    }

    /// Returns the route or provider that serves a message's own model. A node of the previous release could not read it.
    pub(crate) fn destination_of(&mut self, node: &Node, message: &RawMessage) -> Option<String> {
        let model = message.own_model().filter(|_| node.is_finalized())?;
        if self.last_destination.0 != model {
            let destination = destination_of(node, &model, &self.settings);
            self.last_destination = (model, destination);
        }
        self.last_destination.1.clone()
    }

    /// Checks that a provider serves the message and, if the batch has a maximum cost, that its model has a price.
    pub(crate) fn admit(&mut self, node: &Node, batch: &NewBatch, message: &RawMessage) -> Result<(), FieldError> {
        let target =
            Target { url: message.url.clone(), model: message.own_model(), is_prompt: message.prompt.is_some() };
        let is_checked = message.parameters.is_none() && self.checked.contains(&target);
        let has_max_cost = batch.options.max_cost_micros.is_some();
        let needs_quote = has_max_cost || self.estimate.is_some();
        if is_checked && !needs_quote {
            return Ok(());
        }

        let request = request(message, &batch.options.defaults, &self.settings)?;
        if !is_checked {
            message.parameters.as_ref().map_or(Ok(()), check_parameters)?;
            check_model(node, &request, &batch.queue, &self.settings, &batch.labels)?;
            if message.parameters.is_none() && self.checked.len() < MAX_TARGETS {
                self.checked.insert(target);
            }
        }
        if needs_quote {
            let quote = quote(node, &request, &batch.queue, &self.settings);
            if has_max_cost {
                check_priced(&quote, &request.model)?;
            }
            if let Some(estimate) = &mut self.estimate {
                add(estimate, &quote, message);
            }
            if let Some(forecast) = &mut self.forecast {
                add_to_forecast(forecast, &request, batch, &self.settings);
            }
        }
        Ok(())
    }
}

fn check_priced(quote: &Quote, model: &str) -> Result<(), FieldError> {
    let problem = "has no price, which a maximum cost requires: add it to the provider's `prices`";
    quote.input_cost_micros.map(drop).ok_or_else(|| FieldError::new("model", format!("{model:?} {problem}")))
}

/// Adds a message to an estimate. One unknown term makes a total unknown.
fn add(estimate: &mut BatchEstimate, quote: &Quote, message: &RawMessage) {
    let sum = |total: Option<u64>, term: Option<u64>| Some(total?.saturating_add(term?));
    estimate.messages += 1;
    estimate.input_tokens = estimate.input_tokens.saturating_add(quote.input_tokens);
    estimate.max_output_tokens = sum(estimate.max_output_tokens, quote.max_output_tokens);
    estimate.input_cost_micros = sum(estimate.input_cost_micros, quote.input_cost_micros);
    estimate.max_cost_micros = sum(estimate.max_cost_micros, quote.max_cost_micros);
    estimate.batch_api_input_cost_micros = sum(estimate.batch_api_input_cost_micros, quote.batch_input_cost_micros);
    estimate.batch_api_max_cost_micros = sum(estimate.batch_api_max_cost_micros, quote.batch_max_cost_micros);
    if estimate.first_prompt.is_none() {
        estimate.first_prompt = message.prompt_text().map(|text| text.chars().take(MAX_PREVIEW_CHARACTERS).collect());
    }
}
