//! Upper bounds of a call's input and output tokens, which budgets reserve.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::audio::{audio_seconds, seconds_at_lowest_bitrate};
use crate::images::image_tokens;
use crate::items::omits_content;
use crate::model_spec::Overhead;
use crate::pdf::{MAX_DECODED_BYTES, pdf_tokens};
use crate::tariff::documents;
use crate::{CallBody, ModelSpec, Operation};

/// The context window of a model for which none is known.
const ASSUMED_CONTEXT_WINDOW: u64 = 200_000;

/// The delimiters of a message or content block.
const BLOCK_TOKENS: u64 = 6;
/// The start and end tokens of a text.
const TEXT_TOKENS: u64 = 2;
/// The markup of a tool call or result, or the system prompt that enables thinking.
const MARKUP_TOKENS: u64 = 40;
/// The hidden definition of a tool that the provider supplies, such as computer use or web search.
const BUILT_IN_TOOL_TOKENS: u64 = 5_000;
/// The hidden instructions that request a summary of the conversation.
const COMPACTION_PROMPT_TOKENS: u64 = 500;

/// Gemini's rate, which exceeds OpenAI's.
pub(crate) const AUDIO_TOKENS_PER_SECOND: u64 = 32;
/// Several times the rate of fast speech, which leaves room for speaker labels and timestamps.
const TRANSCRIPT_TOKENS_PER_SECOND: u64 = 50;
/// Slow speech of eight bytes of text per second.
const SPEECH_TOKENS_PER_BYTE: f64 = 4.0;

/// Request fields that the model does not read. Unknown fields count as input.
const SETTINGS: [&str; 22] = [
    "audio",
    "cache_control",
    "encoding_format",
    "include",
    "inference_geo",
    "logit_bias",
    "metadata",
    "modalities",
    "model",
    "prediction",
    "prompt_cache_key",
    "prompt_cache_options",
    "prompt_cache_retention",
    "quality",
    "safety_identifier",
    "service_tier",
    "size",
    "stop",
    "stop_sequences",
    "stream_options",
    "user",
    "voice",
];

/// Returns the most input tokens that a call can be billed for, apart from the results of server-side tools.
///
/// `history` is the token count of the response that the call continues. `count` bounds the tokens of a text.
pub fn input_bound(
    operation: Operation,
    body: &CallBody,
    spec: &ModelSpec,
    history: Option<u64>,
    count: &dyn Fn(&str) -> u64,
) -> u64 {
    let mut input = Input {
        overhead: spec.overhead,
        count,
        items: &body.item_tokens,
        text: 0,
        media: 0,
        opaque: 0,
        has_thread_size: history.is_some() && operation == Operation::Messages,
        document_room: MAX_DECODED_BYTES,
    };
    for (name, value) in body.parsed_fields().filter(|(name, _)| !SETTINGS.contains(name)) {
        input.field(name, &value, body);
    }
    input.opaque += u64::from(history.is_none() && body.has_field("previous_response_id"));
    input.media += match operation {
        Operation::Transcriptions | Operation::Translations => uploaded_seconds(body) * AUDIO_TOKENS_PER_SECOND,
        _ => body.files().count() as u64 * spec.overhead.image,
    };

    let framing = match operation {
        Operation::Completions | Operation::Embeddings | Operation::Moderations => 0,
        Operation::Rerank => spec.overhead.framing * documents(body),
        Operation::ResponsesCompact => COMPACTION_PROMPT_TOKENS,
        _ => spec.overhead.framing,
    };
    let text = (input.text + framing).saturating_add(history.unwrap_or(0));
    let window = spec.context_window.unwrap_or(ASSUMED_CONTEXT_WINDOW);
    let measured = text.saturating_add(input.media);

    // Only a conversation has to fit in one context window. Its text counts in full, in case the window is outdated.
    match operation {
        Operation::ChatCompletions | Operation::Messages | Operation::Responses | Operation::ResponsesCompact => {
            let fitting = spec.context_window.map_or(measured, |window| measured.min(window).max(text));
            if input.opaque > 0 { fitting.max(window) } else { fitting }
        }
        _ => measured.saturating_add(window.saturating_mul(input.opaque)),
    }
}

/// Returns the most output tokens of all choices. `None` means that neither the request nor the model caps its text.
pub fn output_bound(operation: Operation, body: &CallBody, spec: &ModelSpec) -> Option<u64> {
    let bytes = |name| body.field::<&RawValue>(name).map_or(0, |json| json.get().len() as u64);
    Some(match operation {
        // A cap would change the response, and the server does not know a configured `max_output`.
        _ if spec.may_ignore_zero_cap && body.only_scores(operation) => {
            let window = spec.context_window.unwrap_or(ASSUMED_CONTEXT_WINDOW);
            window.saturating_mul(body.samples()).max(body.max_output(operation)?)
        }
        Operation::ChatCompletions | Operation::Completions | Operation::Messages | Operation::Responses => {
            let cap = body.max_output(operation).or_else(|| Some(spec.max_output?.saturating_mul(body.samples())))?;

            // Rejected tokens of a prediction are billed as output.
            let predicted = if body.has_field("prediction") { bytes("prediction") } else { 0 };
            cap.saturating_add(predicted.saturating_mul(body.samples()))
        }
        Operation::ResponsesCompact => spec.max_output.or(spec.context_window).unwrap_or(ASSUMED_CONTEXT_WINDOW),
        Operation::ImageGenerations | Operation::ImageEdits | Operation::ImageVariations => {
            image_tokens(body, spec.max_output).saturating_mul(body.samples())
        }
        Operation::Speech => {
            let speed = body.field::<f64>("speed").unwrap_or(1.0).clamp(0.25, 1.0);
            (bytes("input") as f64 * SPEECH_TOKENS_PER_BYTE / speed) as u64 + AUDIO_TOKENS_PER_SECOND
        }
        Operation::Transcriptions | Operation::Translations => {
            (uploaded_seconds(body) + 1) * TRANSCRIPT_TOKENS_PER_SECOND
        }
        Operation::CountTokens
        | Operation::Embeddings
        | Operation::Moderations
        | Operation::Rerank
        | Operation::ResponsesInputTokens => 0,
    })
}

fn uploaded_seconds(body: &CallBody) -> u64 {
    body.files().map(audio_seconds).sum()
}

/// Adds up the input of a request.
struct Input<'a> {
    overhead: Overhead,
    count: &'a dyn Fn(&str) -> u64,
    items: &'a BTreeMap<String, u64>,
    text: u64,
    /// Tokens of images, audio, documents and stored items.
    media: u64,
    /// Number of inputs whose size the request does not reveal.
    opaque: u64,
    /// Whether the history is that of the request's thread.
    has_thread_size: bool,
    /// The bytes of documents that can still be decoded.
    document_room: u64,
}

impl Input<'_> {
    fn field(&mut self, name: &str, value: &Value, body: &CallBody) {
        match (name, value) {
            (_, Value::Null | Value::Bool(_) | Value::Number(_)) | ("previous_response_id", _) => {}
            (_, Value::Array(items)) if items.is_empty() => {}

            // JSON that cannot be parsed, such as very deep nesting, arrives as its text and may refer to anything.
            (_, Value::String(text)) if text.starts_with(['[', '{']) && body.field::<String>(name).is_none() => {
                self.text += text.len() as u64;
                self.opaque += 1;
            }
            ("conversation" | "cached_content", _) => self.opaque += 1,
            ("prompt", Value::Object(prompt)) if prompt.contains_key("id") => self.opaque += 1,
            ("thread", _) if value["type"] != "create" => self.opaque += u64::from(!self.has_thread_size),
            ("extra_body", _) if !value["google"]["cached_content"].is_null() => self.opaque += 1,
            ("tools" | "functions", Value::Array(tools)) => {
                let kinds = tools.iter().filter_map(|tool| tool["type"].as_str());
                let built_in = kinds.filter(|kind| !["custom", "function", "namespace"].contains(kind)).count();
                self.text += self.overhead.tools + self.json(value) + BUILT_IN_TOOL_TOKENS * built_in as u64;
            }
            ("mcp_servers", Value::Array(servers)) => self.text += BUILT_IN_TOOL_TOKENS * servers.len() as u64,
            ("reasoning", _) if value["mode"] == "pro" => self.text += BUILT_IN_TOOL_TOKENS,
            ("compaction", _) => self.text += self.json(value) + COMPACTION_PROMPT_TOKENS,
            ("thinking", _) => self.text += MARKUP_TOKENS,
            ("images", Value::Array(images)) => self.media += self.overhead.image * images.len() as u64,
            ("image" | "mask", _) => self.media += self.overhead.image * value.as_array().map_or(1, Vec::len) as u64,
            ("query" | "instruction", _) => self.text += self.json(value) * documents(body),
            ("suffix", _) => {
                let prompts = body.field::<Vec<&RawValue>>("prompt").map_or(1, |prompts| prompts.len().max(1));
                self.text += (self.json(value) + BLOCK_TOKENS) * prompts as u64;
            }
            ("input" | "instructions" | "messages" | "prompt" | "system", _) | (_, Value::String(_)) => {
                self.content(value)
            }
            _ => {
                let has_schema = value["type"] == "json_schema" || value["format"]["type"] == "json_schema";
                self.text += self.json(value) + if has_schema { self.overhead.tools } else { 0 };
            }
        }
    }

    fn content(&mut self, value: &Value) {
        match value {
            Value::Null => {}
            // A number is a token ID.
            Value::Bool(_) | Value::Number(_) => self.text += 1,
            Value::String(text) => self.text += (self.count)(text) + TEXT_TOKENS,
            Value::Array(items) => items.iter().for_each(|item| self.content(item)),
            Value::Object(fields) => {
                self.text += BLOCK_TOKENS;
                self.block(value, fields);
            }
        }
    }

    fn block(&mut self, block: &Value, fields: &Map<String, Value>) {
        // Servers ignore the `type` of a message, so it must not hide the content.
        let kind = block["type"].as_str().filter(|_| !fields.contains_key("role")).unwrap_or_default();
        match kind {
            "image" | "image_url" | "input_image" | "computer_screenshot" | "image_generation_call" => {
                let detail = if kind == "image_url" { &block["image_url"]["detail"] } else { &block["detail"] };
                self.media += self.overhead.low_detail_image.filter(|_| detail == "low").unwrap_or(self.overhead.image);

                // Gemini also accepts documents and video as `image_url`.
                let inline = block["image_url"]["url"].as_str().and_then(|url| url.strip_prefix("data:"));
                self.opaque += u64::from(inline.is_some_and(|media_type| !media_type.starts_with("image/")));
            }
            "input_audio" => match block["input_audio"]["data"].as_str().filter(|data| !data.starts_with("http")) {
                Some(data) => {
                    let seconds = STANDARD.decode(data).map(|file| audio_seconds(&file));
                    self.media += seconds.unwrap_or(seconds_at_lowest_bitrate(data.len())) * AUDIO_TOKENS_PER_SECOND;
                }
                None => self.opaque += 1,
            },
            "document" | "file" | "input_file" if let Some(tokens) = self.document_tokens(block) => {
                self.media = self.media.saturating_add(tokens);
                let beside =
                    fields.iter().filter(|(name, _)| !["file", "file_data", "source"].contains(&name.as_str()));
                beside.for_each(|(name, value)| self.block_field(name, value));
            }
            _ if let Some(tokens) = self.stored_tokens(kind, block) => {
                self.media = self.media.saturating_add(tokens).saturating_add(MARKUP_TOKENS);
                fields.iter().for_each(|(name, value)| self.block_field(name, value));
            }
            _ if is_opaque(kind, block) => self.opaque += 1,
            _ => fields.iter().for_each(|(name, value)| self.block_field(name, value)),
        }
    }

    /// Returns the size of a PDF that a block contains, if it can be measured.
    fn document_tokens(&mut self, block: &Value) -> Option<u64> {
        let file = block.get("file").unwrap_or(block);
        let is_inline = ["file_id", "file_url"].iter().all(|name| file[name].is_null());
        let of_source = block["source"]["data"].as_str().filter(|_| block["source"]["type"] == "base64");
        let data = file["file_data"].as_str().or(of_source).filter(|_| is_inline)?;
        let encoded = data.split_once(";base64,").map_or(data, |(_, encoded)| encoded);
        let decoded = STANDARD.decode(encoded).ok()?;
        let name = block["file"]["filename"].as_str().map_or(0, str::len) as u64;
        Some(pdf_tokens(&decoded, self.overhead.image, &mut self.document_room)?.saturating_add(name + MARKUP_TOKENS))
    }

    /// Returns the size of the stored item that a block refers to, if it is known.
    fn stored_tokens(&self, kind: &str, block: &Value) -> Option<u64> {
        self.items.get(block["id"].as_str()?).copied().filter(|_| omits_content(kind) && block["role"].is_null())
    }

    fn block_field(&mut self, name: &str, value: &Value) {
        match (name, value) {
            ("type" | "cache_control", _) | (_, Value::Null) => {}
            ("arguments" | "input" | "call_id" | "tool_call_id" | "tool_use_id", _) => {
                self.text += self.json(value) + MARKUP_TOKENS;
            }
            // Citations add a system prompt of their own.
            ("citations", Value::Object(_)) => self.text += self.overhead.tools,
            ("content" | "function" | "output" | "source" | "tool_calls", _) | (_, Value::String(_)) => {
                self.content(value)
            }
            _ => self.text += self.json(value),
        }
    }

    /// Bounds JSON that the provider renders with its keys, and with separators and indentation of its own.
    fn json(&self, value: &Value) -> u64 {
        let json = value.to_string();
        (self.count)(&json) + 2 * memchr::memchr2_iter(b',', b':', json.as_bytes()).count() as u64
    }
}

/// Returns whether a block is a file or refers to content that the provider stores.
fn is_opaque(kind: &str, block: &Value) -> bool {
    match kind {
        "audio_url" | "document_url" | "file" | "input_file" | "input_video" | "item_reference" | "video"
        | "video_url" => true,
        "document" => !matches!(block["source"]["type"].as_str(), Some("text" | "content")),
        "reasoning" => block["id"].is_string() && block["encrypted_content"].is_null(),
        "" if block["role"].is_null() => block["id"].is_string() && block["function"].is_null(),
        _ => block["audio"]["id"].is_string(),
    }
}

#[cfg(test)]
mod tests;
