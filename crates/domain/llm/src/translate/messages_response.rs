//! Builds an Anthropic response from an OpenAI response.

use super::error::{Result, Untranslatable};
use super::reader::Object;
use super::tool_call::ToolCall;
use super::writer::{Json, object};
use crate::Usage;

pub(super) fn translate(mut response: Object<'_>, tokens: Option<Usage>, now_s: i64) -> Result<Json> {
    let id = response.string("id")?;
    let mut choice = only_choice(&mut response)?.ok_or_else(|| response.error("choices", "is missing"))?;
    let mut message = choice.require("message")?.object()?;
    let (text, is_refusal) = text(&mut message)?;
    let calls = message.list("tool_calls")?;
    let mut stop = Stop { is_refusal, has_calls: !calls.is_empty(), ..Stop::default() };
    stop.read(&mut choice)?;

    let mut blocks = Vec::from_iter((!text.is_empty()).then(|| object! {"type": "text", "text": text}));
    for (position, entry) in calls.iter().enumerate() {
        let (mut call, _) = ToolCall::from_chat(&mut entry.object()?)?;
        call.ensure_id(&id, position, now_s);
        blocks.push(call.to_block(stop.input_of(&call)?));
    }
    Ok(object! {
        "id": id,
        "type": "message",
        "role": "assistant",
        "model": response.string("model")?,
        "content": blocks,
        "stop_reason": stop.reason(),
        "stop_sequence": stop.sequence(),
        "usage": usage(tokens),
    })
}

pub(super) fn only_choice<'a>(response: &mut Object<'a>) -> Result<Option<Object<'a>>> {
    match response.list("choices")?.as_slice() {
        [] => Ok(None),
        [choice] => choice.object().map(Some),
        [_, second, ..] => Err(second.error("has no equivalent")),
    }
}

/// Returns the text of a message or delta, and whether it is a refusal. Reasoning is omitted: without a signature,
/// Anthropic would reject it in the next turn.
pub(super) fn text(message: &mut Object<'_>) -> Result<(String, bool)> {
    message.skip_defaults(&[("images", "[]")]);
    if let Some(field) = ["audio", "function_call", "images"].iter().find_map(|name| message.take(name)) {
        return Err(field.error("has no equivalent"));
    }
    let part_text = |mut part: Object<'_>| match part.string("type")?.as_str() {
        "text" => part.string("text"),
        "thinking" => Ok(String::new()),
        other => Err(part.unsupported("type", other)),
    };
    let text = match message.take("content") {
        Some(text) if text.is_string() => text.string()?,
        Some(parts) => parts.list()?.iter().map(|part| part_text(part.object()?)).collect::<Result<_>>()?,
        None => String::new(),
    };
    let refusal = message.string("refusal")?;
    Ok((text + &refusal, !refusal.is_empty()))
}

/// The facts that determine a stop reason.
#[derive(Debug, Default)]
pub(super) struct Stop {
    pub(super) is_refusal: bool,
    pub(super) has_calls: bool,
    is_truncated: bool,
    /// The stop sequence that matched, or an empty string. vLLM reports it, but OpenAI does not.
    sequence: String,
}

impl Stop {
    /// Reads a choice's finish reason, and returns whether it has one.
    pub(super) fn read(&mut self, choice: &mut Object<'_>) -> Result<bool> {
        match choice.string("finish_reason")?.as_str() {
            "" => return Ok(false),
            "stop" | "eos" | "eos_token" | "end_turn" | "stop_sequence" | "tool_calls" => {}
            "length" | "model_length" | "max_tokens" => self.is_truncated = true,
            reason if reason.starts_with("content_filter") => self.is_refusal = true,
            other => return Err(choice.unsupported("finish_reason", other)),
        }
        self.sequence = choice.string("stop_reason").unwrap_or_default();
        Ok(true)
    }

    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self { is_refusal: true, .. } => "refusal",
            Self { is_truncated: true, .. } => "max_tokens",
            // OpenAI finishes a forced call with `stop`, so the finish reason is not enough.
            Self { has_calls: true, .. } => "tool_use",
            Self { sequence, .. } if !sequence.is_empty() => "stop_sequence",
            Self { .. } => "end_turn",
        }
    }

    pub(super) fn sequence(&self) -> Json {
        Json::or_null(if self.reason() == "stop_sequence" { &self.sequence } else { "" })
    }

    /// Returns a call's input. Malformed arguments are an error, unless the stop reason says that they were cut off.
    pub(super) fn input_of(&self, call: &ToolCall) -> Result<Json> {
        let input = call.input().or_else(|| (self.is_truncated || self.is_refusal).then(|| object! {}));
        input.ok_or_else(malformed_arguments)
    }
}

pub(super) fn malformed_arguments() -> Untranslatable {
    Untranslatable::new("tool_calls[].function.arguments", "must contain a JSON object")
}

/// Anthropic requires usage, and excludes cache reads and writes from `input_tokens`.
pub(super) fn usage(tokens: Option<Usage>) -> Json {
    let usage = tokens.unwrap_or_default();
    object! {
        "input_tokens": usage.input.saturating_sub(usage.cached_input + u64::from(usage.cache_write)),
        "cache_creation_input_tokens": u64::from(usage.cache_write),
        "cache_read_input_tokens": usage.cached_input,
        "output_tokens": usage.output,
    }
}
