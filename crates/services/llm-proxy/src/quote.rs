//! Validates and prices a call without making it.

use tollgate_llm::{CallBody, Candidate, Catalog, Charge, Estimator, Resolved, Tariff, Usage};

use crate::call::Call;
use crate::call_error::CallError;
use crate::fallback_stage::eligible;
use crate::prepared::Prepared;
use crate::provider_batch::{self, with_batch_api};

/// The size and cost of a call at its most expensive provider. Costs are in millionths of a dollar.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Quote {
    /// The input tokens, estimated from the length of the text.
    pub input_tokens: u64,
    /// The most output tokens, or `None` if neither the request nor the model bounds them.
    pub max_output_tokens: Option<u64>,
    /// The cost of the estimated input, or `None` if no provider has a price.
    pub input_cost_micros: Option<u64>,
    /// The worst case of one attempt, or `None` if a price or the output bound is missing.
    pub max_cost_micros: Option<u64>,
    /// Like `input_cost_micros` in a batch API, or `None` if no provider has one.
    pub batch_input_cost_micros: Option<u64>,
    /// Like `max_cost_micros` in a batch API, or `None` if no provider has one.
    pub batch_max_cost_micros: Option<u64>,
}

/// Checks that a provider can serve a call to `model`. Reads the body only if the call must be translated.
///
/// # Errors
/// Fails if the model is unknown, ambiguous or forbidden, or if no provider supports the request's format.
pub fn check_destination(catalog: &Catalog, call: &Call<'_>, model: &str) -> Result<(), CallError> {
    let Resolved { candidates, .. } = eligible(call.resolve(catalog, model)?, call, None)?;
    if !call.translates() {
        return Ok(());
    }
    let body = CallBody::parse(call.body)?;
    candidates
        .iter()
        .map(|candidate| Prepared::of(call, &body, candidate, true).map(drop))
        .reduce(Result::or)
        .unwrap_or(Ok(()))
}

/// Checks that a provider can serve a call to `model` through its batch API.
///
/// # Errors
/// Like [`check_destination`], and fails if none of the providers has a batch API.
pub fn check_batch_api(catalog: &Catalog, call: &Call<'_>, model: &str) -> Result<(), CallError> {
    let Resolved { candidates, settings, .. } = with_batch_api(eligible(call.resolve(catalog, model)?, call, None)?)?;
    let body = CallBody::parse(call.body)?;
    let prepare = |candidate| provider_batch::prepare(call, &body, candidate, settings.translate).map(drop);
    candidates.iter().map(prepare).reduce(Result::or).unwrap_or(Ok(()))
}

/// Prices a call.
///
/// # Errors
/// Fails if the body is invalid, or no provider serves its model.
pub fn quote(catalog: &Catalog, call: &Call<'_>) -> Result<Quote, CallError> {
    let body = CallBody::parse(call.body)?;
    let Resolved { candidates, settings, .. } = eligible(call.resolve(catalog, &body.model()?)?, call, None)?;
    let prepare = |candidate: &Candidate| Prepared::of(call, &body, candidate, settings.translate).ok();
    let (mut direct, mut batched) = (Vec::new(), Vec::new());
    for (candidate, mut prepared) in candidates.iter().filter_map(|candidate| Some((candidate, prepare(candidate)?))) {
        prepared.rename_cap();
        direct.push(Quote::of(&prepared));
        if candidate.provider.kind.has_batch_api() {
            prepared.tariff = prepared.tariff.map(Tariff::in_batch);
            batched.push(Quote::of(&prepared));
        }
    }
    let [direct, batched] =
        [direct, batched].map(|quotes| quotes.into_iter().reduce(Quote::highest).unwrap_or_default());
    Ok(Quote {
        batch_input_cost_micros: batched.input_cost_micros,
        batch_max_cost_micros: batched.max_cost_micros,
        ..direct
    })
}

impl Quote {
    fn of(prepared: &Prepared<'_>) -> Self {
        let Prepared { body, tariff, .. } = prepared;
        let (most_input, max_output_tokens) = (prepared.input_bound(None), prepared.output_bound());
        let of_text = Estimator::default().estimate("", body.text_bytes(), None).input;
        let input = of_text.saturating_add(body.token_ids()).min(most_input);
        let max_cost_micros = tariff.and_then(|tariff| {
            let output = max_output_tokens.or(tariff.is_free().then_some(0))?;
            Some(Charge::at_most(most_input, output, Some(&tariff)).cost_micros)
        });
        let input_cost_micros = tariff.map(|tariff| tariff.cost(Usage { input, ..Usage::default() }));
        Self { input_tokens: input, max_output_tokens, input_cost_micros, max_cost_micros, ..Self::default() }
    }

    fn highest(self, other: Self) -> Self {
        let bound = |one: Option<u64>, other: Option<u64>| Some(one?.max(other?));
        Self {
            input_tokens: self.input_tokens.max(other.input_tokens),
            max_output_tokens: bound(self.max_output_tokens, other.max_output_tokens),
            input_cost_micros: self.input_cost_micros.max(other.input_cost_micros),
            max_cost_micros: bound(self.max_cost_micros, other.max_cost_micros),
            ..Self::default()
        }
    }
}
