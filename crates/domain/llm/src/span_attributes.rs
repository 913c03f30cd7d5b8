//! Describes a call with the attributes of OpenTelemetry's GenAI semantic conventions.
//!
//! No attribute holds content. That excludes stop sequences and providers' error messages, which can quote a prompt.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::usage::PartialUsage;
use crate::{AnswerSource, CallBody, CallFailure, CallRecord, Candidate, Operation, ProviderKind, WireForm};

/// Maximum characters of a text value. The rest is cut off.
const MAX_TEXT: usize = 256;

/// Number of choices whose finish reason is recorded, which is OpenAI's maximum for `n`.
const MAX_CHOICES: u64 = 128;

const REQUEST_MODEL: &str = "gen_ai.request.model";

/// The value of a span attribute.
#[derive(Clone, Debug, PartialEq)]
pub enum SpanValue {
    /// A string.
    Text(String),
    /// A boolean.
    Boolean(bool),
    /// An integer.
    Integer(i64),
    /// A floating-point number.
    Number(f64),
    /// An array.
    List(Vec<Self>),
}

impl From<&str> for SpanValue {
    fn from(text: &str) -> Self {
        Self::Text(text.chars().take(MAX_TEXT).collect())
    }
}

impl From<u64> for SpanValue {
    fn from(count: u64) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }
}

/// Collects the attributes of one call.
#[derive(Debug)]
pub struct SpanAttributes {
    operation: &'static str,
    values: BTreeMap<&'static str, SpanValue>,
    finish_reasons: BTreeMap<u64, SpanValue>,
    usage: PartialUsage,
}

/// The metadata of a response, an event, or an object nested in one.
#[derive(Deserialize)]
struct Metadata {
    id: Option<String>,
    model: Option<String>,
    status: Option<String>,
    stop_reason: Option<String>,
    choices: Option<Vec<Choice>>,
    #[serde(alias = "message", alias = "delta")]
    response: Option<Box<Self>>,
}

#[derive(Deserialize)]
struct Choice {
    index: Option<u64>,
    finish_reason: Option<String>,
}

impl SpanAttributes {
    /// Reads the parameters of a request.
    pub fn new(operation: Operation, body: &CallBody) -> Self {
        let name = match operation {
            Operation::ChatCompletions | Operation::Messages | Operation::Responses => "chat",
            Operation::Completions => "text_completion",
            other => other.endpoint().trim_start_matches("llm/"),
        };
        let number = |field: &str| body.field(field).map(SpanValue::Number);
        let max_tokens = operation.cap_fields().iter().find_map(|field| body.field(field));
        let values = [
            ("gen_ai.operation.name", Some(name.into())),
            (REQUEST_MODEL, body.model().ok().as_deref().map(Into::into)),
            ("gen_ai.request.choice.count", body.field("n").filter(|count| *count != 1).map(SpanValue::Integer)),
            ("gen_ai.request.frequency_penalty", number("frequency_penalty")),
            ("gen_ai.request.max_tokens", max_tokens.map(SpanValue::Integer)),
            ("gen_ai.request.presence_penalty", number("presence_penalty")),
            ("gen_ai.request.seed", body.field("seed").map(SpanValue::Integer)),
            ("gen_ai.request.stream", body.is_streamed().then_some(SpanValue::Boolean(true))),
            ("gen_ai.request.temperature", number("temperature")),
            ("gen_ai.request.top_p", number("top_p")),
        ];
        let values = values.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
        let mut attributes =
            Self { operation: name, values, finish_reasons: BTreeMap::new(), usage: PartialUsage::default() };

        // The provider name is required. Until there is an attempt, it follows the client's API.
        attributes.set_provider(match operation.form() {
            WireForm::OpenAi => ProviderKind::OpenAi,
            WireForm::Anthropic => ProviderKind::Anthropic,
        });
        attributes
    }

    /// Records the target of an attempt, and discards the response of the previous attempt.
    pub fn attempt(&mut self, candidate: &Candidate) {
        self.values.retain(|key, _| !key.starts_with("gen_ai.response."));
        (self.finish_reasons, self.usage) = Default::default();
        self.set_provider(candidate.provider.kind);
        self.set(REQUEST_MODEL, Some(candidate.model.name.as_str()));
    }

    /// Reads a response body, or the data of an event.
    pub fn response(&mut self, json: &[u8]) {
        self.usage.update(json);
        let Ok(mut outer) = serde_json::from_slice::<Metadata>(json) else { return };
        let metadata = outer.response.take().map_or(outer, |nested| *nested);
        self.set("gen_ai.response.id", metadata.id.as_deref());
        self.set("gen_ai.response.model", metadata.model.as_deref());

        let status = metadata.status.filter(|status| !matches!(status.as_str(), "queued" | "in_progress"));
        let whole = Choice { index: None, finish_reason: metadata.stop_reason.or(status) };
        for Choice { index, finish_reason } in metadata.choices.unwrap_or_else(|| vec![whole]) {
            let index = index.unwrap_or(0);
            if let Some(reason) = finish_reason.filter(|reason| !reason.is_empty() && index < MAX_CHOICES) {
                self.finish_reasons.insert(index, reason.as_str().into());
            }
        }
    }

    /// Sets an attribute, unless the value is `None` or an empty string.
    pub fn set(&mut self, key: &'static str, value: Option<impl Into<SpanValue>>) {
        if let Some(value) = value.map(Into::into).filter(|value: &SpanValue| *value != "".into()) {
            self.values.insert(key, value);
        }
    }

    /// Adds the call's outcome. Returns the span's name and attributes.
    pub fn end(mut self, record: &CallRecord) -> (String, BTreeMap<&'static str, SpanValue>) {
        let source = match record.source {
            AnswerSource::Provider => "miss",
            AnswerSource::Shared => "shared",
            AnswerSource::Cache => "hit",
            AnswerSource::StaleCache => "stale",
        };
        self.set("error.type", record.error.map(CallFailure::name));
        self.set("tollgate.attempts", Some(u64::from(record.attempts)));
        self.set("tollgate.cache", Some(source));
        self.set("tollgate.cost_micros", Some(record.cost_micros));
        self.set("tollgate.provider", Some(record.provider.as_str()));
        self.set("tollgate.tenant", Some(record.tenant.as_str()));

        // Backends compute cost from usage, so a cached or shared response reports none.
        if record.source == AnswerSource::Provider && (record.input_tokens, record.output_tokens) != (0, 0) {
            let usage = self.usage.complete();
            self.set("gen_ai.usage.input_tokens", Some(record.input_tokens));
            self.set("gen_ai.usage.output_tokens", Some(record.output_tokens));
            self.set("gen_ai.usage.cache_read.input_tokens", usage.map(|usage| usage.cached_input));
            self.set("gen_ai.usage.cache_write.input_tokens", usage.map(|usage| u64::from(usage.cache_write)));
        }
        if !self.finish_reasons.is_empty() {
            let reasons = SpanValue::List(self.finish_reasons.into_values().collect());
            self.values.insert("gen_ai.response.finish_reasons", reasons);
        }

        let name = match self.values.get(REQUEST_MODEL) {
            Some(SpanValue::Text(model)) => format!("{} {model}", self.operation),
            _ => self.operation.to_owned(),
        };
        (name, self.values)
    }

    fn set_provider(&mut self, kind: ProviderKind) {
        let name = match kind {
            ProviderKind::OpenAi | ProviderKind::OpenAiCompatible => "openai",
            ProviderKind::AzureOpenAi => "azure.ai.openai",
            ProviderKind::Anthropic => "anthropic",
            ProviderKind::Gemini => "gcp.gemini",
            ProviderKind::DeepSeek => "deepseek",
        };
        self.set("gen_ai.provider.name", Some(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_yields_its_id_and_finish_reason() {
        for events in [
            [r#"{"id":"1","choices":[{"finish_reason":"done"}]}"#, r#"{"id":"","choices":[]}"#],
            [r#"{"message":{"id":"1"}}"#, r#"{"delta":{"stop_reason":"done"}}"#],
            [r#"{"delta":"text"}"#, r#"{"response":{"id":"1","status":"done"}}"#],
        ] {
            let mut attributes = SpanAttributes::new(Operation::Messages, &CallBody::parse(b"{}").expect("an object"));
            events.iter().for_each(|event| attributes.response(event.as_bytes()));
            let (_, values) = attributes.end(&CallRecord::default());
            assert_eq!(values["gen_ai.response.id"], "1".into());
            assert_eq!(values["gen_ai.response.finish_reasons"], SpanValue::List(vec!["done".into()]));
        }
    }
}
