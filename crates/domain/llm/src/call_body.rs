//! LLM request bodies. Tollgate parses the fields it needs and forwards the rest unchanged.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};

use crate::Operation;

/// Base64 runs of at least this length count as images or files, not text.
const MIN_ATTACHMENT_BYTES: usize = 1_024;

/// The text length that costs about as many tokens as a typical image or file.
const BYTES_FOR_ATTACHMENT: usize = 3_200;

/// Maximum length of a model name, which must fit in labels and call records.
const MAX_MODEL_BYTES: usize = 256;

/// The fields that cap output tokens, in order of precedence.
const MAX_OUTPUT: [&str; 3] = ["max_completion_tokens", "max_output_tokens", "max_tokens"];

/// The fields that make up the model's input.
const INPUT: [&str; 7] = ["functions", "input", "instructions", "messages", "prompt", "system", "tools"];

/// A request body that preserves the raw JSON of each field.
#[derive(Clone, Debug)]
pub struct CallBody {
    fields: BTreeMap<String, Box<RawValue>>,
    text_bytes: usize,
}

/// An invalid request body.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CallBodyError {
    /// The body is not a JSON object.
    #[error("the body is not a JSON object: {0}")]
    NotAnObject(String),
    /// The `model` field is missing or invalid.
    #[error("`model` is missing or is not a string of 1 to 256 bytes; specify a model or route")]
    NoModel,
}

impl CallBody {
    /// Parses a request body.
    ///
    /// # Errors
    /// Fails if the body is not a JSON object.
    pub fn parse(body: &[u8]) -> Result<Self, CallBodyError> {
        let fields = serde_json::from_slice(body).map_err(|error| CallBodyError::NotAnObject(error.to_string()))?;
        Ok(Self { fields, text_bytes: texts(body).map(text_bytes).sum() })
    }

    /// Returns the requested model or route.
    ///
    /// # Errors
    /// Fails if `model` is missing or invalid.
    pub fn model(&self) -> Result<String, CallBodyError> {
        self.field::<String>("model")
            .filter(|model| (1..=MAX_MODEL_BYTES).contains(&model.len()))
            .ok_or(CallBodyError::NoModel)
    }

    /// Returns whether the client requested a streaming response.
    pub fn is_streamed(&self) -> bool {
        self.field("stream").unwrap_or(false)
    }

    /// Returns whether the client requested a usage event at the end of the stream.
    pub fn wants_usage(&self) -> bool {
        #[derive(Deserialize)]
        struct Options {
            #[serde(default)]
            include_usage: bool,
        }
        self.field("stream_options").is_some_and(|options: Options| options.include_usage)
    }

    /// Maximum output tokens across all choices, if the client set a bound.
    pub fn max_output(&self) -> Option<u64> {
        let bound = MAX_OUTPUT.iter().find_map(|name| self.field::<u64>(name))?;
        Some(bound.saturating_mul(self.choices()))
    }

    /// Number of choices requested (`n`).
    pub fn choices(&self) -> u64 {
        self.field::<u64>("n").unwrap_or(1).max(1)
    }

    /// Returns the requested sampling temperature.
    pub fn temperature(&self) -> Option<f64> {
        self.field("temperature")
    }

    /// Iterates over all fields in name order.
    pub(crate) fn parsed_fields(&self) -> impl Iterator<Item = (&str, Value)> {
        let parsed = |value: &RawValue| serde_json::from_str(value.get()).unwrap_or_else(|_| Value::from(value.get()));
        self.fields.iter().map(move |(name, value)| (name.as_str(), parsed(value)))
    }

    /// Returns the length of the body's text in bytes. An image or file counts as a few thousand bytes.
    pub fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    /// Returns the start of the model's input for tokenizing, one string per line, and the total input length in bytes.
    /// Images and files count as in [`text_bytes`](Self::text_bytes).
    pub fn input_text(&self, most_bytes: usize) -> (String, usize) {
        let (mut beginning, mut all_bytes) = (String::new(), 0);
        let mut add = |text: &str| {
            let counted = text_bytes(text.as_bytes());
            all_bytes += counted + 1;
            let room = most_bytes.saturating_sub(beginning.len());
            if counted == text.len() && room > 0 {
                beginning.push_str(&text[..text.floor_char_boundary(room.min(text.len()))]);
                beginning.push('\n');
            }
        };
        INPUT.iter().filter_map(|name| self.field::<Value>(name)).for_each(|value| each_text(&value, &mut add));
        (beginning, all_bytes)
    }

    /// Serializes the body for a provider, with the provider's model name and usage reporting enabled.
    pub fn for_provider(&self, operation: Operation, model: &str) -> Vec<u8> {
        let model = to_raw_value(model).expect("a string serializes to JSON");
        let mut fields: BTreeMap<&str, &RawValue> =
            self.fields.iter().map(|(name, value)| (name.as_str(), &**value)).collect();
        fields.insert("model", &model);

        // OpenAI's completions and chat completions streams report usage only on request.
        let is_silent = matches!(operation, Operation::ChatCompletions | Operation::Completions);
        let options;
        if is_silent && self.is_streamed() {
            let mut wanted = self.field::<Map<String, Value>>("stream_options").unwrap_or_default();
            wanted.insert("include_usage".to_owned(), json!(true));
            options = to_raw_value(&wanted).expect("a map serializes to JSON");
            fields.insert("stream_options", &options);
        }
        serde_json::to_vec(&fields).expect("raw JSON fields serialize")
    }

    fn field<'a, T: Deserialize<'a>>(&'a self, name: &str) -> Option<T> {
        serde_json::from_str(self.fields.get(name)?.get()).ok()
    }
}

fn each_text(value: &Value, act: &mut impl FnMut(&str)) {
    match value {
        Value::String(text) => act(text),
        Value::Array(values) => values.iter().for_each(|value| each_text(value, act)),
        Value::Object(fields) => fields.values().for_each(|value| each_text(value, act)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Iterates over the raw string values of a JSON document, skipping field names.
fn texts(json: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = json;
    std::iter::from_fn(move || {
        loop {
            let begin = rest.iter().position(|byte| *byte == b'"')? + 1;
            let mut end = 0;
            loop {
                end += memchr::memchr2(b'"', b'\\', rest.get(begin + end..)?)?;
                if rest[begin + end] == b'"' {
                    break;
                }
                end += 2;
            }
            let text = &rest[begin..begin + end];
            rest = &rest[begin + end + 1..];
            if rest.trim_ascii_start().first() != Some(&b':') {
                return Some(text);
            }
        }
    })
}

fn text_bytes(body: &[u8]) -> usize {
    if body.len() <= BYTES_FOR_ATTACHMENT {
        return body.len();
    }
    let (mut counted, mut run) = (0, 0);
    let mut end_run =
        |run: usize| counted += if run >= MIN_ATTACHMENT_BYTES { BYTES_FOR_ATTACHMENT.min(run) } else { run };
    for byte in body {
        run += 1;
        if !(byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'=' | b'-' | b'_')) {
            end_run(run);
            run = 0;
        }
    }
    end_run(run);
    counted
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(text: &str) -> CallBody {
        CallBody::parse(text.as_bytes()).expect("it is an object")
    }

    #[test]
    fn a_call_is_passed_on_as_it_is_but_for_its_model() {
        let call = body(r#"{"temperature":0.10,"model":"chat","seed":123456789012345678901234567890,"x":[ 1 ]}"#);
        let sent = call.for_provider(Operation::ChatCompletions, "gpt-4o");
        let expected = r#"{"model":"gpt-4o","seed":123456789012345678901234567890,"temperature":0.10,"x":[ 1 ]}"#;
        assert_eq!(String::from_utf8(sent).expect("it is text"), expected);
    }

    #[test]
    fn a_stream_tells_its_usage_whether_the_client_asks_for_it_or_not() {
        for (options, wants_usage, expected) in [
            ("", false, r#"{"include_usage":true}"#),
            (r#","stream_options":{"include_usage":false,"a":1}"#, false, r#"{"a":1,"include_usage":true}"#),
            (r#","stream_options":{"include_usage":true}"#, true, r#"{"include_usage":true}"#),
        ] {
            let call = body(&format!(r#"{{"model":"m","stream":true{options}}}"#));
            assert_eq!(call.wants_usage(), wants_usage, "{options}");
            let sent = String::from_utf8(call.for_provider(Operation::ChatCompletions, "m")).expect("it is text");
            assert!(sent.contains(&format!(r#""stream_options":{expected}"#)), "{sent}");
            let responses = String::from_utf8(call.for_provider(Operation::Responses, "m")).expect("it is text");
            assert_eq!(responses.contains("include_usage"), !options.is_empty(), "{responses}");
        }
    }

    #[test]
    fn the_output_is_bounded_by_any_of_the_fields_for_that() {
        for (fields, expected) in [
            ("", None),
            (r#","max_tokens":10"#, Some(10)),
            (r#","max_tokens":10,"max_completion_tokens":7,"n":3"#, Some(21)),
            (r#","max_output_tokens":5"#, Some(5)),
            (r#","max_tokens":-1"#, None),
            (r#","max_tokens":"many""#, None),
        ] {
            assert_eq!(body(&format!(r#"{{"model":"m"{fields}}}"#)).max_output(), expected, "{fields}");
        }
    }

    #[test]
    fn what_is_no_call_is_told() {
        for text in ["", "hello", "[1]", "{", "\u{0}"] {
            assert!(matches!(CallBody::parse(text.as_bytes()), Err(CallBodyError::NotAnObject(_))), "{text:?}");
        }
        for text in ["{}", r#"{"model":7}"#, r#"{"model":""}"#] {
            assert_eq!(body(text).model(), Err(CallBodyError::NoModel), "{text}");
        }
    }

    #[test]
    fn a_tokenizer_gets_the_beginning_of_what_the_model_reads() {
        let picture = "QUJD".repeat(1_000);
        let call = body(&format!(
            r#"{{"model":"m","messages":[{{"role":"user","content":[{{"text":"Grüße"}},{{"url":"{picture}"}}]}}],"user":"42"}}"#
        ));
        let all_bytes = "Grüße\n\nuser\n".len() + BYTES_FOR_ATTACHMENT;
        assert_eq!(call.input_text(100), ("Grüße\nuser\n".to_owned(), all_bytes));
        assert_eq!(call.input_text(3), ("Gr\n".to_owned(), all_bytes));
        assert_eq!(body("{}").input_text(100), (String::new(), 0));
    }

    #[test]
    fn text_is_what_stands_in_quotes_and_names_no_field() {
        for (text, expected) in [
            (r#"{"model":"m","messages":[{"role" : "user","content":"Hi"}]}"#, "m user Hi"),
            (r#"{"a":"say \"no\"","b":"\\","c":["d",1,null]}"#, r#"say \"no\" \\ d"#),
            ("{}", ""),
        ] {
            let texts: Vec<_> = texts(text.as_bytes()).map(String::from_utf8_lossy).collect();
            assert_eq!(texts.join(" "), expected, "{text}");
        }
    }

    #[test]
    fn a_picture_costs_no_more_than_a_page_of_text() {
        let text = "word ".repeat(1_000);
        assert_eq!(text_bytes(text.as_bytes()), 5_000);
        let picture = format!("data:image/png;base64,{}\"", "QUJD".repeat(100_000));
        assert!(text_bytes(picture.as_bytes()) < 4_000, "{}", text_bytes(picture.as_bytes()));
    }
}
