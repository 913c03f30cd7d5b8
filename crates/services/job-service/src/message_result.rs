//! A message with its result, as the API returns it.

use serde::Serialize;
use tollgate_api::RawJson;
use tollgate_jobs::query::FoundMessage;
use tollgate_jobs::{CallDetails, CallSummary, MessagePhase, Outcome};

use crate::call_results::CAPPED;
use crate::message::RawMessage;
use crate::response::{Output, details_of};

/// Serializes as a [`MessageAnswer`](tollgate_api::MessageAnswer), which documents the fields. Unlike that type, it
/// preserves the client's and the provider's JSON.
#[derive(Clone, Debug, Serialize)]
pub struct MessageResult {
    /// ID of the message.
    pub message_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) custom_id: String,
    /// Status of the message.
    pub status: String,
    pub(crate) prompt: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) supportive_variable: Option<RawJson>,
    pub(crate) result: Option<String>,
    pub(crate) finish_reason: Option<String>,
    pub(crate) refusal: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tool_calls: Option<RawJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) response: Option<RawJson>,
    pub(crate) error_message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error_class: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) waiting_reason: Option<String>,
    pub(crate) provider: Option<String>,
    pub(crate) model: Option<String>,
    pub(crate) attempts: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    lost_attempts: Option<u32>,
    pub(crate) input_tokens: u64,
    pub(crate) output_tokens: u64,
    pub(crate) cached_input_tokens: u64,
    pub(crate) reasoning_tokens: u64,
    pub(crate) cost_micros: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    results_expired: bool,
    /// The message's row in the uploaded table.
    #[serde(skip)]
    pub(crate) cells: Vec<String>,
    /// The embedding as JSON, or an array of them if the request had several inputs.
    #[serde(skip)]
    pub(crate) embedding: Option<String>,
    /// Whether `response` has output that no other field shows.
    #[serde(skip)]
    pub(crate) has_more: bool,
}

impl MessageResult {
    /// Converts a message that was read with its contents.
    pub(crate) fn of(found: &FoundMessage) -> Self {
        let status = status_of(found);
        let no_call = CallSummary::default();
        let call = if let MessagePhase::Ended(end) = &found.message.phase { &end.call } else { &no_call };
        let request: RawMessage = serde_json::from_slice(&found.payload).unwrap_or_default();

        // The response is the source, because a stored call may have no details.
        let response = String::from_utf8_lossy(&found.answer);
        let (output, details) = if status == "succeeded" || call.class == CAPPED {
            (Output::of(&response), details_of(&found.answer))
        } else {
            (Output::default(), CallDetails::default())
        };

        let text = |text: &String| (!text.is_empty()).then(|| text.clone());
        let array = |items: &[&str]| (!items.is_empty()).then(|| format!("[{}]", items.join(",")));
        let embedding =
            if let [one] = output.embeddings[..] { Some(one.to_owned()) } else { array(&output.embeddings) };
        let shows_response = request.body.is_some() || output.has_more || embedding.is_some();
        Self {
            message_id: found.id.to_string(),
            custom_id: found.message.custom_id.clone(),
            status: status.to_owned(),
            prompt: request.prompt,
            supportive_variable: request.supportive_variable,
            result: output.text,
            finish_reason: output.finish_reason,
            refusal: output.refusal,
            tool_calls: array(&output.tool_calls).and_then(|json| serde_json::from_str(&json).ok()),
            response: if shows_response { serde_json::from_str(&response).ok() } else { None },
            error_message: text(&call.error),
            error_class: text(&call.class),
            waiting_reason: text(&found.details.waiting_reason).filter(|_| status == "waiting"),
            provider: text(&call.provider),
            model: text(&call.model),
            attempts: found.message.attempts,
            lost_attempts: Some(found.message.lost_attempts).filter(|lost| *lost > 0),
            input_tokens: call.usage.input_tokens,
            output_tokens: call.usage.output_tokens,
            cached_input_tokens: details.cached_input_tokens.min(call.usage.input_tokens),
            reasoning_tokens: details.reasoning_tokens.min(call.usage.output_tokens),
            cost_micros: call.usage.cost_micros,
            results_expired: found.details.is_emptied,
            cells: request.cells,
            // Providers put each number on an indented line, which wastes the limited space of a cell.
            embedding: embedding.map(|json| json.split_ascii_whitespace().collect()),
            has_more: output.has_more,
        }
    }
}

/// The status of a message in the API.
pub(crate) fn status_of(found: &FoundMessage) -> &'static str {
    match &found.message.phase {
        MessagePhase::Waiting | MessagePhase::Delayed(_) => "waiting",
        MessagePhase::Leased(_) => "running",
        MessagePhase::Ended(end) => match end.outcome {
            Outcome::Succeeded => "succeeded",
            Outcome::Failed => "failed",
            Outcome::Cancelled => "cancelled",
            Outcome::Expired => "expired",
        },
    }
}
