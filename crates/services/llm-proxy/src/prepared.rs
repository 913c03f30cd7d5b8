//! A call's request in the form that one provider gets.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use tollgate_llm::{
    CallBody, Candidate, ModelSpec, Operation, ProviderKind, Tariff, WireForm, input_bound, output_bound,
    translate_request,
};

use crate::call::Call;
use crate::call_error::CallError;
use crate::omitted_model::{UNSPECIFIED, is_omitted, without_model};

/// The sampling settings, which a model may reject while it reasons.
pub(crate) const SAMPLING: [&str; 4] = ["top_p", "temperature", "frequency_penalty", "presence_penalty"];

/// The maximum output that is assumed for an unknown model. It is that of the largest models of OpenAI and Anthropic.
pub(crate) const ASSUMED_MAXIMUM: u64 = 1 << 17;

/// A request for one provider, with its prices.
#[derive(Clone)]
pub(crate) struct Prepared<'a> {
    /// The provider's operation. It differs from the client's if the call is translated.
    pub(crate) operation: Operation,
    pub(crate) body: Cow<'a, CallBody>,
    /// Whether the client wrote the request for another model or format, so that Tollgate may adapt it.
    pub(crate) is_substitute: bool,
    pub(crate) spec: ModelSpec,
    pub(crate) is_maximum_assumed: bool,
    /// `None` if the call has no known price.
    pub(crate) tariff: Option<Tariff>,
    /// The `max_tokens` that Tollgate added.
    pub(crate) cap: Option<u64>,
    /// A bound on that cap, after the provider has rejected a larger one.
    pub(crate) largest_cap: u64,
    /// Whether the server's chat API takes `max_tokens`. Otherwise it needs `max_completion_tokens`.
    takes_max_tokens: bool,
    /// Whether the provider selects the model.
    omits_model: bool,
}

/// The operation that serves a client's `operation` at a provider of this kind, if there is one.
pub(crate) fn operation_at(kind: ProviderKind, operation: Operation, translates: bool) -> Option<Operation> {
    match (operation, kind == ProviderKind::Anthropic) {
        (Operation::ChatCompletions, true) if translates => Some(Operation::Messages),
        (Operation::Messages, false) if translates => Some(Operation::ChatCompletions),
        // Anthropic's compatible API has no other endpoint.
        (Operation::ChatCompletions, true) => Some(operation),
        (_, true) => (operation.form() == WireForm::Anthropic).then_some(operation),
        _ => kind.speaks(operation.form()).then_some(operation),
    }
}

impl<'a> Prepared<'a> {
    /// Chooses the field for the output cap. `accepts_max_tokens` is false once the server has rejected that one.
    pub(crate) fn name_cap(&mut self, call: &Call<'_>, candidate: &Candidate, accepts_max_tokens: bool) {
        // OpenAI's reasoning models reject the field.
        let is_openai = candidate.provider.kind.is_openai();
        self.takes_max_tokens = !is_openai && accepts_max_tokens;

        let needs_other_name = is_openai && is_reasoning_model(&candidate.model.name) || !accepts_max_tokens;
        if self.may_rename_cap(call) && (needs_other_name || self.operation == Operation::Responses) {
            self.rename_cap();
        }
    }

    /// Returns whether the client's `max_tokens` was not written for this model. A batch sets one cap for all models
    /// and APIs.
    pub(crate) fn may_rename_cap(&self, call: &Call<'_>) -> bool {
        call.is_single() || self.is_substitute && self.operation == Operation::ChatCompletions
    }

    /// Caps a translated chat call. Anthropic requires the field, which OpenAI's clients may omit.
    pub(crate) fn cap_translated(&mut self, requested: Operation, default_tokens: u64) {
        if (requested, self.operation) == (Operation::ChatCompletions, Operation::Messages) && self.is_uncapped() {
            self.set_cap(self.spec.max_output.unwrap_or(default_tokens));
        }
    }

    /// Gives `max_tokens` the name that the provider takes.
    pub(crate) fn rename_cap(&mut self) {
        let field = self.cap_field();
        if field != "max_tokens" {
            self.body.to_mut().rename("max_tokens", field);
        }
    }

    fn cap_field(&self) -> &'static str {
        match self.operation {
            Operation::Responses => "max_output_tokens",
            Operation::ChatCompletions if !self.takes_max_tokens => "max_completion_tokens",
            _ => "max_tokens",
        }
    }

    /// Prices the call, and translates it if the provider needs that.
    pub(crate) fn of(
        call: &Call<'_>,
        body: &'a CallBody,
        Candidate { id, provider, model, .. }: &Candidate,
        translates: bool,
    ) -> Result<Self, CallError> {
        let (kind, requested) = (provider.kind, call.operation);
        let operation = operation_at(kind, requested, translates).unwrap_or(requested);
        let omits_model = model.name == UNSPECIFIED && is_omitted(call, body);
        let is_substitute = operation != requested || !names_model(call, body, &model.name);
        let mut body = Cow::Borrowed(body);
        if operation != requested {
            let original = body.for_provider(requested, &model.name, false);
            let translated = translate_request(requested.form(), &original, kind)
                .map_err(|error| CallError::Untranslatable(id.clone(), Box::new(error)))?;
            body = Cow::Owned(CallBody::parse(&translated)?);
        }
        if let Some(completed) = provider.with_parameters(operation, &body)? {
            body = Cow::Owned(completed);
        }
        if let Some(signed) = body.with_thought_signatures(&model.name) {
            body = Cow::Owned(signed);
        }

        // A provider batch cannot repeat a request without a field that the model rejects.
        if is_substitute && kind.is_openai() && always_reasons(&model.name) {
            SAMPLING.into_iter().for_each(|field| body.to_mut().remove(field));
        }
        let spec = provider.spec(model);
        if let Some(maximum) = spec.max_output.filter(|maximum| body.max_output(operation) > Some(*maximum))
            && is_substitute
            && (operation != requested || !raises_maximum(call))
        {
            body.to_mut().lower_caps(maximum);
        }
        // A price for `*` says nothing about a model that may have its own.
        let is_priced = || provider.prices.get(UNSPECIFIED).is_some_and(|own| own.input.and(own.output).is_some());
        let tariff = spec.tariff(operation, &body).filter(|_| !omits_model || is_priced());
        Ok(Self {
            operation,
            body,
            is_substitute,
            spec,
            is_maximum_assumed: false,
            tariff,
            cap: None,
            largest_cap: u64::MAX,
            takes_max_tokens: true,
            omits_model,
        })
    }

    /// Encodes a JSON request with the provider's name for the model.
    pub(crate) fn encode(&self, model: &str, asks_usage: bool) -> Vec<u8> {
        let request = self.body.for_provider(self.operation, model, asks_usage);
        if self.omits_model { without_model(&request) } else { request }
    }

    /// The most input tokens, at one per byte. `history` counts the response that the call continues.
    pub(crate) fn input_bound(&self, history: Option<u64>) -> u64 {
        input_bound(self.operation, &self.body, &self.spec, history, &|text| text.len() as u64)
    }

    /// The most output tokens that the call can produce, if that is known.
    pub(crate) fn output_bound(&self) -> Option<u64> {
        output_bound(self.operation, &self.body, &self.spec)
    }

    /// The most output tokens that the call can produce after [`Prepared::set_cap`].
    pub(crate) fn output_bound_with_cap(&self, tokens: u64) -> u64 {
        let mut capped = self.clone();
        capped.set_cap(tokens);
        capped.output_bound().unwrap_or(u64::MAX)
    }

    /// Returns whether the operation takes `max_tokens`, but the request sets none.
    pub(crate) fn is_uncapped(&self) -> bool {
        self.operation.produces_text() && self.body.max_output(self.operation).is_none()
    }

    /// Repeats the client's `max_completion_tokens` as `max_tokens`, because some servers ignore the newer field.
    pub(crate) fn repeat_cap(&mut self) {
        if self.takes_max_tokens
            && self.operation == Operation::ChatCompletions
            && !self.body.has_field("max_tokens")
            && let Some(output) = self.body.max_output(self.operation)
        {
            let tokens = output / self.body.samples();
            self.body.to_mut().set("max_tokens", &tokens.into());
        }
    }

    /// Limits the web searches that the client has not limited.
    pub(crate) fn bound_searches(&mut self, total: u64) {
        self.body.to_mut().bound_searches(self.operation, total);
        self.tariff.iter_mut().for_each(|tariff| tariff.recount_searches(&self.body));
    }

    /// Assumes a maximum output if the model's is unknown.
    pub(crate) fn assume_maximum(&mut self) {
        if self.is_uncapped() && self.spec.max_output.is_none() {
            (self.spec.max_output, self.is_maximum_assumed) = (Some(ASSUMED_MAXIMUM), true);
        }
    }

    /// Returns whether only a cap holds a provider of this kind to the model's maximum. A self-hosted server does not know
    /// the configured one. OpenAI's models stay within the assumed one, and a cap would count against their `tpm`.
    pub(crate) fn needs_explicit_maximum(&self, kind: ProviderKind) -> bool {
        kind == ProviderKind::OpenAiCompatible || self.is_maximum_assumed && !kind.is_openai()
    }

    /// Limits the output tokens of each choice, to at most the largest cap.
    pub(crate) fn set_cap(&mut self, tokens: u64) {
        let (field, tokens) = (self.cap_field(), tokens.min(self.largest_cap));
        self.body.to_mut().set(field, &tokens.into());
        self.cap = Some(tokens);
    }
}

/// Returns whether the client asked for `model` by the provider's name for it, alone or after a route.
fn names_model(call: &Call<'_>, body: &CallBody, model: &str) -> bool {
    let names = |own: &str| own.strip_suffix(model).is_some_and(|route| route.is_empty() || route.ends_with('/'));
    call.model.map_or_else(|| body.model().is_ok_and(|own| names(&own)), names)
}

/// Returns whether the call has one of Anthropic's betas that raise a model's maximum output.
fn raises_maximum(call: &Call<'_>) -> bool {
    call.headers.iter().any(|(name, value)| *name == "anthropic-beta" && value.contains("output-"))
}

/// Returns whether a model of OpenAI cannot turn its reasoning off: the o-series, and GPT-5 before 5.1.
fn always_reasons(name: &str) -> bool {
    let is_first_gpt_5 = name == "gpt-5" || name.starts_with("gpt-5-") && !name.contains("chat");
    is_first_gpt_5 || name.starts_with('o') && is_reasoning_model(name)
}

/// Returns whether a model of OpenAI rejects `max_tokens`: the o-series, and GPT-5 and later.
fn is_reasoning_model(name: &str) -> bool {
    let follows = |prefix: &str, digits: RangeInclusive<char>| {
        name.strip_prefix(prefix).is_some_and(|rest| rest.starts_with(|first| digits.contains(&first)))
    };
    follows("o", '1'..='9') || follows("gpt-", '5'..='9')
}
