//! Extracts the request fields that the example provider uses.

use serde_json::Value;

/// A parsed LLM request.
#[derive(Clone, Debug, Default)]
pub(crate) struct ModelRequest {
    pub(crate) model: String,
    /// Text of the latest message.
    pub(crate) text: String,
    /// One token per four bytes of input text, rounded up, plus the token ids.
    pub(crate) input_tokens: u64,
    /// Number of inputs to embed.
    pub(crate) inputs: usize,
    pub(crate) max_tokens: Option<usize>,
    pub(crate) is_streamed: bool,
    /// True if a stream should end with a usage event.
    pub(crate) wants_usage: bool,
}

impl ModelRequest {
    pub(crate) fn read(body: &Value) -> Self {
        let messages: Vec<&Value> = body["messages"].as_array().into_iter().flatten().collect();
        let texts: Vec<String> = messages.iter().map(|message| text_of(&message["content"])).collect();
        let others = [text_of(&body["input"]), text_of(&body["system"])];
        let bytes: usize = texts.iter().chain(&others).map(String::len).sum();
        let limits = ["max_completion_tokens", "max_tokens"].map(|name| body[name].as_u64());
        Self {
            model: body["model"].as_str().unwrap_or_default().to_owned(),
            text: texts.into_iter().next_back().unwrap_or_default(),
            input_tokens: bytes.div_ceil(4) as u64 + token_ids(&body["input"]),
            inputs: body["input"].as_array().filter(|_| !body["input"][0].is_number()).map_or(1, Vec::len),
            max_tokens: limits.into_iter().flatten().next().and_then(|most| usize::try_from(most).ok()),
            is_streamed: body["stream"].as_bool().unwrap_or(false),
            wants_usage: body["stream_options"]["include_usage"].as_bool().unwrap_or(false),
        }
    }
}

/// Counts the token ids in an array, or in an array of arrays.
fn token_ids(input: &Value) -> u64 {
    input.as_array().map_or(u64::from(input.is_number()), |items| items.iter().map(token_ids).sum())
}

/// Returns the text of a string or of an array of content parts.
fn text_of(content: &Value) -> String {
    match content {
        Value::String(text) => text.clone(),
        Value::Array(parts) => {
            parts.iter().filter_map(|part| part.as_str().or(part["text"].as_str())).collect::<Vec<_>>().join("\n")
        }
        _ => String::new(),
    }
}
