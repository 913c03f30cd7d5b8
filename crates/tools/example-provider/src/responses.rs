//! Builds responses in the OpenAI and Anthropic formats.

use std::io;

use axum::Json;
use axum::body::Body;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use futures::stream;
use serde_json::{Value, json};

use crate::Script;
use crate::model_request::ModelRequest;

/// Default response length, in tokens.
const USUAL_TOKENS: usize = 12;

/// The words of a response. Each counts as one token.
const WORDS: [&str; 12] =
    ["Every", "gate", "has", "its", "keeper", "and", "each", "keeper", "counts", "what", "passes", "through."];

/// An API format.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Form {
    /// OpenAI's chat completions.
    Chat,
    /// OpenAI's embeddings.
    Embeddings,
    /// Anthropic's messages.
    Messages,
}

/// Generates the words of a response, deterministically.
pub(crate) fn output_of(request: &ModelRequest, script: &Script) -> Vec<String> {
    let wanted = script.tokens.unwrap_or(USUAL_TOKENS).min(request.max_tokens.unwrap_or(usize::MAX));
    (0..wanted).map(|place| format!("{} ", WORDS[place % WORDS.len()])).collect()
}

impl Form {
    pub(crate) fn output_tokens(self, output: &[String]) -> u64 {
        if self == Self::Embeddings { 0 } else { output.len() as u64 }
    }

    fn stop_reason(self, output: &[String], script: &Script) -> &'static str {
        let (openai, anthropic) = if output.len() < script.tokens.unwrap_or(USUAL_TOKENS) {
            ("length", "max_tokens")
        } else if script.tool.is_some() {
            ("tool_calls", "tool_use")
        } else {
            ("stop", "end_turn")
        };
        if self == Self::Messages { anthropic } else { openai }
    }

    pub(crate) fn error(self, status: StatusCode, message: &str) -> Response {
        let error = match self {
            Self::Messages => json!({"type": "error", "error": {"type": "api_error", "message": message}}),
            Self::Chat | Self::Embeddings => json!({"error": {"message": message, "type": "server_error"}}),
        };
        (status, Json(error)).into_response()
    }

    /// Builds an error response with status 200.
    pub(crate) fn broken(self, request: &ModelRequest) -> Response {
        let error = json!({"type": "error", "error": {"type": "overloaded_error", "message": "simulated failure"}});
        let error = if self == Self::Messages { error } else { json!({"error": error["error"]}) };
        if request.is_streamed {
            return ([(CONTENT_TYPE, "text/event-stream")], format!("event: error\ndata: {error}\n\n")).into_response();
        }
        Json(error).into_response()
    }

    pub(crate) fn answer(self, request: &ModelRequest, output: &[String], script: &Script) -> Response {
        let told = |tokens: u64| script.usage.map_or(json!(tokens), |usage| json!(usage));
        let (input, written) = (told(request.input_tokens), told(self.output_tokens(output)));
        if request.is_streamed && self != Self::Embeddings {
            let events = match self {
                Self::Messages => message_events(request, output, script, &input, &written),
                Self::Chat | Self::Embeddings => chat_events(request, output, script, &input, &written),
            };
            return streamed(events, script);
        }
        let (text, total) = (output.concat(), request.input_tokens + self.output_tokens(output));
        let usage = json!({"prompt_tokens": input, "completion_tokens": written, "total_tokens": total});
        let reason = self.stop_reason(output, script);
        let mut message = json!({"role": "assistant", "content": text});
        let mut blocks = vec![json!({"type": "text", "text": text})];
        if let Some((name, arguments)) = &script.tool {
            message["tool_calls"] = tool_calls(name, arguments);
            blocks.push(tool_use(name, arguments));
        }
        let embedding = |index| json!({"object": "embedding", "index": index, "embedding": [0.25, -0.5, 0.75]});
        Json(match self {
            Self::Chat => json!({
                "id": "chatcmpl-example", "object": "chat.completion", "created": 0, "model": request.model,
                "choices": [{"index": 0, "message": message, "finish_reason": reason}],
                "usage": usage,
            }),
            Self::Embeddings => json!({
                "object": "list", "model": request.model, "usage": {"prompt_tokens": input, "total_tokens": input},
                "data": (0..request.inputs).map(embedding).collect::<Value>(),
            }),
            Self::Messages => json!({
                "id": "msg_example", "type": "message", "role": "assistant", "model": request.model,
                "content": blocks, "stop_reason": reason, "stop_sequence": null,
                "usage": {"input_tokens": input, "output_tokens": written},
            }),
        })
        .into_response()
    }
}

fn tool_calls(name: &str, arguments: &str) -> Value {
    json!([{"index": 0, "id": "call_example", "type": "function", "function": {"name": name, "arguments": arguments}}])
}

fn tool_use(name: &str, arguments: &str) -> Value {
    let input = serde_json::from_str(arguments).unwrap_or_else(|_| json!({}));
    json!({"type": "tool_use", "id": "toolu_example", "name": name, "input": input})
}

fn chat_events(
    request: &ModelRequest,
    output: &[String],
    script: &Script,
    input: &Value,
    written: &Value,
) -> Vec<String> {
    let chunk = |delta: Value, reason: Option<&str>| {
        json!({
            "id": "chatcmpl-example", "object": "chat.completion.chunk", "created": 0, "model": request.model,
            "choices": [{"index": 0, "delta": delta, "finish_reason": reason}],
        })
    };
    let mut events = vec![chunk(json!({"role": "assistant", "content": ""}), None)];
    events.extend(output.iter().map(|word| chunk(json!({"content": word}), None)));
    if let Some((name, arguments)) = &script.tool {
        events.push(chunk(json!({"tool_calls": tool_calls(name, arguments)}), None));
    }
    events.push(chunk(json!({}), Some(Form::Chat.stop_reason(output, script))));
    if request.wants_usage {
        let total = request.input_tokens + output.len() as u64;
        let usage = json!({"prompt_tokens": input, "completion_tokens": written, "total_tokens": total});
        let mut last = chunk(json!({}), None);
        (last["choices"], last["usage"]) = (json!([]), usage);
        events.push(last);
    }
    events.iter().map(|event| format!("data: {event}\n\n")).chain(["data: [DONE]\n\n".to_owned()]).collect()
}

fn message_events(
    request: &ModelRequest,
    output: &[String],
    script: &Script,
    input: &Value,
    written: &Value,
) -> Vec<String> {
    let message = json!({
        "id": "msg_example", "type": "message", "role": "assistant", "model": request.model, "content": [],
        "stop_reason": null, "stop_sequence": null, "usage": {"input_tokens": input, "output_tokens": 1},
    });
    let mut events = vec![
        ("message_start", json!({"message": message})),
        ("content_block_start", json!({"index": 0, "content_block": {"type": "text", "text": ""}})),
    ];
    let delta = |word| ("content_block_delta", json!({"index": 0, "delta": {"type": "text_delta", "text": word}}));
    events.extend(output.iter().map(delta));
    events.push(("content_block_stop", json!({"index": 0})));
    if let Some((name, arguments)) = &script.tool {
        let delta = json!({"type": "input_json_delta", "partial_json": arguments});
        events.push(("content_block_start", json!({"index": 1, "content_block": tool_use(name, "{}")})));
        events.push(("content_block_delta", json!({"index": 1, "delta": delta})));
        events.push(("content_block_stop", json!({"index": 1})));
    }
    let stop = json!({"stop_reason": Form::Messages.stop_reason(output, script), "stop_sequence": null});
    events.push(("message_delta", json!({"delta": stop, "usage": {"output_tokens": written}})));
    events.push(("message_stop", json!({})));
    let event = |(kind, mut data): (&str, Value)| {
        data["type"] = json!(kind);
        format!("event: {kind}\ndata: {data}\n\n")
    };
    events.into_iter().map(event).collect()
}

/// Streams the events, applying the script's `/pace` and `/break` commands.
fn streamed(events: Vec<String>, script: &Script) -> Response {
    let most = script.events.unwrap_or(usize::MAX);
    let breaks_off = (most < events.len()).then(|| Err(io::Error::other("simulated failure")));
    let events = events.into_iter().take(most).map(Ok).chain(breaks_off);
    let pace = script.pace;
    let events = stream::iter(events.enumerate()).then(move |(place, event)| async move {
        if place > 0 && !pace.is_zero() {
            tokio::time::sleep(pace).await;
        }
        event
    });
    ([(CONTENT_TYPE, "text/event-stream")], Body::from_stream(events)).into_response()
}
