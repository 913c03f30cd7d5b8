//! Parses the token usage or the error in a provider's response.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

/// Maximum plausible token count. Larger reported values are ignored.
const MAX_TOKENS: u64 = 100_000_000;

/// The token usage of a call.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Usage {
    /// Input tokens, including cached ones.
    pub input: u64,
    /// Input tokens read from the provider's cache.
    pub cached_input: u64,
    /// Output tokens.
    pub output: u64,
}

impl Usage {
    /// Returns the sum of input and output tokens.
    pub fn total(&self) -> u64 {
        self.input.saturating_add(self.output)
    }
}

/// Usage with optional fields, because a stream reports them in separate events.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct PartialUsage {
    input: Option<u64>,
    cached_input: u64,
    output: Option<u64>,
}

impl PartialUsage {
    fn read(usage: &Value) -> Self {
        let figure = |name: &str| usage.get(name).and_then(Value::as_u64).filter(|tokens| *tokens <= MAX_TOKENS);
        let detail = |names: [&str; 2]| {
            let details = names.iter().find_map(|name| usage.get(name));
            details.and_then(|details| details.get("cached_tokens")?.as_u64()).filter(|tokens| *tokens <= MAX_TOKENS)
        };

        // Anthropic reports cache reads and writes separately from input tokens.
        let [read, written] = ["cache_read_input_tokens", "cache_creation_input_tokens"].map(figure);
        let apart = read.unwrap_or(0) + written.unwrap_or(0);
        let cached = read.or_else(|| detail(["prompt_tokens_details", "input_tokens_details"]));
        Self {
            input: figure("prompt_tokens").or_else(|| figure("input_tokens")).map(|input| input + apart),
            cached_input: cached.unwrap_or(0),
            output: figure("completion_tokens").or_else(|| figure("output_tokens")),
        }
    }

    /// Merges the usage from a later event.
    pub(crate) fn update(&mut self, event: &[u8]) {
        let Some(usage) = serde_json::from_slice(event).ok().and_then(usage_in) else { return };
        let later = Self::read(&usage);
        if later.input.is_some() {
            (self.input, self.cached_input) = (later.input, later.cached_input);
        }
        self.output = later.output.or(self.output);
    }

    /// The usage, if it is known.
    pub(crate) fn complete(self) -> Option<Usage> {
        let cached_input = self.cached_input.min(self.input?);
        Some(Usage { input: self.input?, cached_input, output: self.output.unwrap_or(0) })
    }
}

/// Where usage can appear: at the top level, in Anthropic's first event, or in the last event of OpenAI's `responses`.
#[derive(Deserialize)]
struct WithUsage {
    error: Option<IgnoredAny>,
    usage: Option<Value>,
    message: Option<Nested>,
    response: Option<Nested>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Nested {
    WithUsage { usage: Option<Value> },
    Other(IgnoredAny),
}

fn usage_in(WithUsage { usage, message, response, .. }: WithUsage) -> Option<Value> {
    let nested = |nested: Option<Nested>| match nested {
        Some(Nested::WithUsage { usage }) => usage,
        Some(Nested::Other(_)) | None => None,
    };
    let found = usage.or_else(|| nested(message)).or_else(|| nested(response));
    found.filter(Value::is_object)
}

/// A defect in the body of a 2xx response.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// The body is not a JSON object.
    NotJson,
    /// The body has an `error` field.
    Error,
}

/// Returns the usage in a non-streaming response, or `None` if it is missing or implausible.
///
/// # Errors
/// The body is not a successful response.
pub fn usage_of_answer(answer: &[u8]) -> Result<Option<Usage>, Fault> {
    #[derive(Deserialize)]
    struct OnlyError {
        error: Option<IgnoredAny>,
    }

    // Unreadable usage, such as a repeated field, must not discard a response that the provider has billed.
    let without_usage = |OnlyError { error }| WithUsage { error, usage: None, message: None, response: None };
    match serde_json::from_slice(answer).or_else(|_| serde_json::from_slice(answer).map(without_usage)) {
        Ok(WithUsage { error: Some(_), .. }) => Err(Fault::Error),
        Ok(parsed) if answer.trim_ascii_start().starts_with(b"{") => {
            Ok(usage_in(parsed).and_then(|usage| PartialUsage::read(&usage).complete()))
        }
        Ok(_) | Err(_) => Err(Fault::NotJson),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_tells_its_usage_and_a_wrong_one_is_none() {
        let usage = |input, cached_input, output| Some(Usage { input, cached_input, output });
        for (answer, expected) in [
            (r#"{"usage":{"prompt_tokens":12,"completion_tokens":5,"total_tokens":17}}"#, usage(12, 0, 5)),
            (
                r#"{"usage":{"prompt_tokens":12,"completion_tokens":5,"prompt_tokens_details":{"cached_tokens":8}}}"#,
                usage(12, 8, 5),
            ),
            (r#"{"usage":{"prompt_tokens":12,"total_tokens":12}}"#, usage(12, 0, 0)),
            (
                r#"{"usage":{"input_tokens":12,"input_tokens_details":{"cached_tokens":4},"output_tokens":5}}"#,
                usage(12, 4, 5),
            ),
            (
                r#"{"usage":{"input_tokens":12,"cache_read_input_tokens":100,"cache_creation_input_tokens":10,"output_tokens":5}}"#,
                usage(122, 100, 5),
            ),
            (r#"{"usage":{"prompt_tokens":-3,"completion_tokens":5}}"#, None),
            (r#"{"usage":{"prompt_tokens":99999999999,"completion_tokens":5}}"#, None),
            (r#"{"usage":{"prompt_tokens":"12"}}"#, None),
            (r#"{"usage":null}"#, None),
            (r#"{"usage":7,"message":"text"}"#, None),
            ("{}", None),
            ("<html>", None),
        ] {
            assert_eq!(usage_of_answer(answer.as_bytes()).ok().flatten(), expected, "{answer}");
        }
    }

    #[test]
    fn a_2xx_body_can_be_an_error_or_malformed() {
        for (body, expected) in [
            (r#"{"choices":[],"error":null}"#, None),
            (r#"{"data":[]}"#, None),
            (r#"{"usage":{},"usage":{}}"#, None),
            (r#"{"error":{"message":"overloaded"}}"#, Some(Fault::Error)),
            ("", Some(Fault::NotJson)),
            (r#"{"a":"#, Some(Fault::NotJson)),
            ("[null]", Some(Fault::NotJson)),
        ] {
            assert_eq!(usage_of_answer(body.as_bytes()).err(), expected, "{body}");
        }
    }
}
