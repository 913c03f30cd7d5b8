//! Recognizes the responses that report a failure although their status is 2xx.

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::events::output_bytes;
use crate::{Operation, ProviderError};

/// The finish reasons of a generation that failed, each with its equivalent status. The request's content can cause
/// those with 500, so a circuit breaker counts identical requests once.
const FAILED_FINISHES: [(&str, u16); 10] = [
    // Mistral, OpenRouter and Together.
    ("error", 500),
    // DeepSeek.
    ("insufficient_system_resource", 503),
    ("aborted", 503),
    // vLLM and SGLang.
    ("abort", 503),
    // Z.ai.
    ("network_error", 503),
    // Gemini.
    ("malformed_function_call", 500),
    ("malformed_response", 500),
    ("too_many_tool_calls", 500),
    ("unexpected_tool_call", 500),
    ("missing_thought_signature", 400),
];

/// A failure that a provider reported in the body of a 2xx response.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct FailedResponse {
    /// The provider's error, or one that describes the failure.
    pub error: ProviderError,
    /// Whether the model generated text first. The provider may bill that even if it reports no usage.
    pub has_output: bool,
}

/// The fields of a response that can report a failure. They accept any type, so that an odd one hides no other.
#[derive(Default, Deserialize)]
#[serde(default, bound(deserialize = "'de: 'a"))]
struct Response<'a> {
    error: Option<&'a RawValue>,
    r#type: Value,
    object: Value,
    status: Value,
    choices: Option<&'a RawValue>,
}

/// How a choice of a response or an event has ended.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Choice {
    pub(crate) index: Option<u64>,
    pub(crate) finish_reason: Option<String>,
    /// The reason that OpenRouter received. It can report a failure as `stop`.
    native_finish_reason: Value,
    error: Value,
}

impl FailedResponse {
    /// Returns the failure in a non-streaming response to `operation`, if it has one.
    pub fn parse(operation: Operation, body: &[u8]) -> Option<Self> {
        // A response can be cut off inside a character.
        let text = str::from_utf8(body).map_or_else(|_| String::from_utf8_lossy(body), Into::into);
        let response: Response<'_> = serde_json::from_str(&text).ok()?;

        let error = if response.error.is_some() || response.r#type == "error" || response.object == "error" {
            ProviderError::of_event(text.as_bytes())
        } else if response.status == "failed" {
            ProviderError::described(500, "the response has the status `failed`".to_owned())
        } else if operation.has_choices() {
            let choices = response.choices.map_or(Ok(Vec::new()), |list| serde_json::from_str(list.get())).ok()?;
            if choices.is_empty() { no_choices() } else { error_of_choices(&choices)? }
        } else {
            return None;
        };
        let has_output = response.choices.is_some_and(|choices| output_bytes(choices.get().as_bytes()) > 0);
        Some(Self { error, has_output })
    }
}

/// The error of a completion without any choice.
pub(crate) fn no_choices() -> ProviderError {
    ProviderError::described(500, "the response has no choices".to_owned())
}

/// Returns the error of the first choice that failed.
pub(crate) fn error_of_choices(choices: &[Choice]) -> Option<ProviderError> {
    choices.iter().find_map(|choice| {
        if choice.error.as_object().is_some_and(|error| !error.is_empty()) {
            return Some(ProviderError::of_event(choice.error.to_string().as_bytes()));
        }
        let reasons = [choice.native_finish_reason.as_str(), choice.finish_reason.as_deref()];
        reasons.into_iter().flatten().find_map(error_of_finish)
    })
}

fn error_of_finish(reason: &str) -> Option<ProviderError> {
    // Gemini puts a category first, as in `function_call_filter: MALFORMED_FUNCTION_CALL`.
    let reason = reason.rsplit(':').next()?.trim();
    let (known, status) = FAILED_FINISHES.iter().find(|(known, _)| known.eq_ignore_ascii_case(reason))?;
    Some(ProviderError::described(*status, format!("the response ended with the finish reason `{known}`")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reported_failure_is_one() {
        use Operation::{ChatCompletions as Chat, Embeddings, Responses};
        for (operation, body, expected) in [
            (Chat, r#"{"choices":[{"finish_reason":"length","error":null}],"error":null}"#, None),
            (Chat, r#"{"choices":[{"finish_reason":"content_filter: SAFETY","message":{"content":"error"}}]}"#, None),
            (Chat, r#"{"choices":[{"finish_reason":"stop"},{"error":{"code":429}}]}"#, Some((429, false))),
            (Chat, r#"{"choices":[{"finish_reason":"abort","message":{"content":"a"}}]}"#, Some((503, true))),
            (Chat, r#"{"choices":null}"#, Some((500, false))),
            (Responses, r#"{"status":"incomplete","error":null}"#, None),
            (Responses, r#"{"status":"failed","error":{"code":"invalid_prompt"}}"#, Some((400, false))),
            (Embeddings, r#"{"object":"list","data":[]}"#, None),
            (Embeddings, r#"{"object":"error","code":503}"#, Some((503, false))),
        ] {
            let failed = FailedResponse::parse(operation, body.as_bytes());
            assert_eq!(failed.map(|failed| (failed.error.status, failed.has_output)), expected, "{body}");
        }
    }
}
