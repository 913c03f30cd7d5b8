//! LLM request bodies. Tollgate parses the fields it needs and forwards the rest unchanged.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};

use crate::body_fields::BodyFields;
use crate::cost_fields::{CAPS, raw};
use crate::form_data::{FormData, FormPart};
use crate::text_length::{BYTES_FOR_ATTACHMENT, json_text_bytes, text_bytes};
use crate::{CallBodyError, Operation, without_session};

/// Maximum length of a model name, which must fit in labels and call records.
const MAX_MODEL_BYTES: usize = 256;

/// The fields that make up the model's input.
const INPUT: [&str; 10] =
    ["documents", "functions", "input", "instructions", "messages", "prompt", "query", "suffix", "system", "tools"];

/// A request body that preserves the raw JSON of each field.
#[derive(Clone, Debug)]
pub struct CallBody {
    fields: BodyFields,
    /// The files, if the body is a multipart form.
    form: Option<FormData>,
    text_bytes: usize,
    /// The most tokens of the stored items that it refers to, by ID, as far as they are known.
    pub(crate) item_tokens: BTreeMap<String, u64>,
}

impl CallBody {
    /// Parses a JSON request body.
    ///
    /// # Errors
    /// Fails if the body is not a JSON object, or a field that determines its cost is invalid.
    pub fn parse(body: &[u8]) -> Result<Self, CallBodyError> {
        let mut fields: BodyFields =
            serde_json::from_slice(body).map_err(|error| CallBodyError::NotAnObject(error.to_string()))?;
        fields.normalize()?;
        Ok(Self { fields, form: None, text_bytes: json_text_bytes(body), item_tokens: BTreeMap::new() })
    }

    /// Parses a multipart form if `content_type` announces one, and JSON otherwise.
    ///
    /// # Errors
    /// Fails if the body is malformed, or a field that determines its cost is invalid.
    pub fn parse_as(content_type: &str, body: &[u8]) -> Result<Self, CallBodyError> {
        if !content_type.split_once('/').is_some_and(|(kind, _)| kind.eq_ignore_ascii_case("multipart")) {
            return Self::parse(body);
        }
        let (form, fields) = FormData::parse(content_type, body)?;
        let mut fields = BodyFields::from(fields);
        fields.normalize()?;
        let text: usize = fields.iter().map(|(_, value)| value.get().len()).sum();
        let files: usize = form.files().map(|file| file.len().min(BYTES_FOR_ATTACHMENT)).sum();
        Ok(Self { fields, form: Some(form), text_bytes: text + files, item_tokens: BTreeMap::new() })
    }

    /// Iterates over the contents of the uploaded files.
    pub fn files(&self) -> impl Iterator<Item = &[u8]> {
        self.form.iter().flat_map(FormData::files)
    }

    /// Returns the requested model or route, or the operation's default if the request has none.
    ///
    /// # Errors
    /// Fails if `model` is invalid, or is missing and has no default.
    pub fn model_for(&self, operation: Operation) -> Result<String, CallBodyError> {
        match operation.default_model() {
            Some(model) if !self.has_field("model") => Ok(model.to_owned()),
            _ => self.model(),
        }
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

    /// Returns whether the client requested a background response.
    pub fn is_background(&self) -> bool {
        self.field("background").unwrap_or(false)
    }

    /// Returns whether the provider keeps the result of a Responses request for later requests.
    pub fn is_stored(&self) -> bool {
        self.field("store").unwrap_or(true) || self.is_background()
    }

    /// Maximum output tokens across all samples, or `None` if the request does not bound them.
    ///
    /// Only a field of the operation's API establishes a bound. Any other cap can raise it, because servers disagree
    /// on which one takes precedence.
    pub fn max_output(&self, operation: Operation) -> Option<u64> {
        operation.cap_fields().iter().find(|name| self.has_field(name))?;

        // Some OpenAI-compatible servers read 0 and negative caps as unlimited. With `echo`, 0 only scores the prompt,
        // for which vLLM generates one token.
        let cap = |name| match self.field::<u64>(name)? {
            0 if self.only_scores(operation) => Some(1),
            0 if operation != Operation::Messages => None,
            cap => Some(cap),
        };
        let mut present = CAPS.into_iter().filter(|name| self.has_field(name));
        let largest = present.try_fold(0, |largest, name| Some(cap(name)?.max(largest)))?;
        Some(largest.saturating_mul(self.samples()))
    }

    /// Returns whether a completion echoes its prompt with a cap of 0.
    pub(crate) fn only_scores(&self, operation: Operation) -> bool {
        operation == Operation::Completions
            && self.field("echo") == Some(true)
            && CAPS.into_iter().any(|name| self.field::<u64>(name) == Some(0))
    }

    /// Number of choices in the response: `n` for each prompt.
    pub fn choices(&self) -> u64 {
        self.for_each_prompt(&["n", "n_cmpl"])
    }

    /// Number of billed generations, including those that `best_of` discards.
    pub fn samples(&self) -> u64 {
        self.for_each_prompt(&["best_of", "n", "n_cmpl"])
    }

    /// Multiplies the largest of these counts by the number of prompts. A list of token IDs is one prompt.
    fn for_each_prompt(&self, counts: &[&str]) -> u64 {
        let items = self.fields.get("prompt").map(items).unwrap_or_default();
        let prompts = if items.iter().all(|item| is_number(item)) { 1 } else { items.len() as u64 };
        counts.iter().filter_map(|name| self.field(name)).fold(1, u64::max).saturating_mul(prompts)
    }

    /// Number of input tokens that the request gives as token IDs instead of text.
    pub fn token_ids(&self) -> u64 {
        let ids = |item| usize::from(is_number(item)) + items(item).into_iter().filter(|id| is_number(id)).count();
        let lists = ["input", "prompt"].into_iter().filter_map(|name| self.fields.get(name));
        lists.flat_map(items).map(ids).sum::<usize>() as u64
    }

    /// Returns the end user's ID, from `user`, `safety_identifier` or `metadata.user_id`.
    pub fn user(&self) -> Option<String> {
        let of_metadata = self.field::<Value>("metadata").and_then(|metadata| metadata.get("user_id").cloned());
        [self.field("user"), self.field("safety_identifier"), of_metadata].into_iter().find_map(|user| match user? {
            Value::String(user) if !user.is_empty() => Some(user),
            Value::Number(user) => Some(user.to_string()),
            _ => None,
        })
    }

    /// Returns the key that requests with a common cached prompt share: `prompt_cache_key`, or Claude Code's session.
    pub fn prompt_cache_key(&self) -> Option<String> {
        let session = || self.user().filter(|user| without_session(user.clone()) != *user);
        self.field::<String>("prompt_cache_key").filter(|key| !key.is_empty()).or_else(session)
    }

    /// Returns whether the request asks for OpenAI's JSON mode, which has no schema.
    pub fn is_json_mode(&self) -> bool {
        self.field::<Value>("response_format").is_some_and(|format| format["type"] == "json_object")
    }

    /// Returns the ID of the response that this request continues.
    pub fn previous_response(&self) -> Option<String> {
        self.field("previous_response_id")
    }

    /// Returns the ID of the message of an Anthropic thread that this request continues.
    pub fn previous_message(&self) -> Option<String> {
        self.field::<Value>("thread")?.get("previous_message_id")?.as_str().map(str::to_owned)
    }

    /// Records the most tokens of a stored item that the request refers to.
    pub fn set_item_tokens(&mut self, id: String, tokens: u64) {
        self.item_tokens.insert(id, tokens);
    }

    /// Returns the ID of the conversation that this request belongs to.
    pub fn conversation(&self) -> Option<String> {
        let conversation: Value = self.field("conversation")?;
        conversation.get("id").unwrap_or(&conversation).as_str().map(str::to_owned)
    }

    /// Returns whether a field is present and not null.
    pub fn has_field(&self, name: &str) -> bool {
        self.fields.get(name).is_some_and(|value| value.get() != "null")
    }

    /// Sets a field. Setting an output cap also lowers the request's other caps, so that none can override it.
    pub fn set(&mut self, name: &str, value: &Value) {
        if let Some(cap) = value.as_u64().filter(|_| CAPS.contains(&name)) {
            for other in CAPS {
                if self.has_field(other) && !self.field(other).is_some_and(|own: u64| (1..=cap).contains(&own)) {
                    self.fields.insert(other, raw(value));
                }
            }
        }
        self.fields.insert(name, raw(value));
    }

    /// Lowers each cap on the output tokens to at most `tokens`. Anthropic's budget for thinking must stay below that.
    pub fn lower_caps(&mut self, tokens: u64) {
        let exceeds = |thinking: &Value| thinking["budget_tokens"].as_u64() >= Some(tokens);
        if let Some(mut thinking) = self.field("thinking").filter(exceeds) {
            thinking["budget_tokens"] = (tokens / 2).into();
            self.fields.insert("thinking", raw(&thinking));
        }
        for name in CAPS {
            if self.field(name).is_some_and(|cap: u64| cap > tokens) {
                self.fields.insert(name, raw(&tokens.into()));
            }
        }
    }

    /// Removes a field.
    pub fn remove(&mut self, name: &str) {
        self.fields.remove(name);
    }

    /// Renames a field, or removes it if the new name is in use.
    pub fn rename(&mut self, name: &str, new_name: &str) {
        if let Some(value) = self.fields.remove(name).filter(|_| !self.has_field(new_name)) {
            self.fields.insert(new_name, value);
        }
    }

    /// Adds a field from another parsed body, and counts its text.
    pub(crate) fn add(&mut self, name: &str, value: &RawValue) {
        self.text_bytes += json_text_bytes(value.get().as_bytes());
        self.fields.insert(name, value.to_owned());
    }

    /// Replaces a field with JSON of about the same text.
    pub(crate) fn replace(&mut self, name: &str, value: Box<RawValue>) {
        self.fields.insert(name, value);
    }

    /// Iterates over the text of all fields in name order.
    pub(crate) fn raw_fields(&self) -> impl Iterator<Item = (&str, &RawValue)> {
        self.fields.iter()
    }

    /// Returns the requested sampling temperature.
    pub fn temperature(&self) -> Option<f64> {
        self.field("temperature")
    }

    /// Iterates over all fields in name order.
    pub(crate) fn parsed_fields(&self) -> impl Iterator<Item = (&str, Value)> {
        let parsed = |value: &RawValue| serde_json::from_str(value.get()).unwrap_or_else(|_| Value::from(value.get()));
        self.fields.iter().map(move |(name, value)| (name, parsed(value)))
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

    /// Serializes a JSON body for a provider, with the provider's model name. `asks_usage` makes a stream report usage.
    pub fn for_provider(&self, operation: Operation, model: &str, asks_usage: bool) -> Vec<u8> {
        let model = to_raw_value(model).expect("a string serializes to JSON");

        // OpenAI's completions and chat completions streams report usage only on request.
        let is_silent = matches!(operation, Operation::ChatCompletions | Operation::Completions);
        let options;
        let changes: &[(&str, &RawValue)] = if asks_usage && is_silent && self.is_streamed() {
            let mut wanted = self.field::<Map<String, Value>>("stream_options").unwrap_or_default();
            wanted.insert("include_usage".to_owned(), json!(true));
            options = to_raw_value(&wanted).expect("a map serializes to JSON");
            &[("model", &model), ("stream_options", &options)]
        } else {
            &[("model", &model)]
        };
        self.fields.to_json(changes)
    }

    /// Returns the parts to send to a provider, with the provider's model name, or `None` if the body is not a form.
    pub fn form_for_provider(&self, model: &str) -> Option<Vec<FormPart>> {
        let form = self.form.as_ref()?;
        let model = to_raw_value(model).expect("a string serializes to JSON");
        let mut fields: BTreeMap<_, _> = self.raw_fields().collect();
        fields.insert("model", &model);
        Some(form.with_fields(&fields))
    }

    /// Parses a field. Returns `None` if it is absent or has another type.
    pub(crate) fn field<'a, T: Deserialize<'a>>(&'a self, name: &str) -> Option<T> {
        serde_json::from_str(self.fields.get(name)?.get()).ok()
    }
}

/// Returns the items of an array, and none for any other value.
fn items(value: &RawValue) -> Vec<&RawValue> {
    if value.get().starts_with('[') { serde_json::from_str(value.get()).unwrap_or_default() } else { Vec::new() }
}

fn is_number(value: &RawValue) -> bool {
    value.get().starts_with(|first: char| first == '-' || first.is_ascii_digit())
}

fn each_text(value: &Value, act: &mut impl FnMut(&str)) {
    match value {
        Value::String(text) => act(text),
        Value::Array(values) => values.iter().for_each(|value| each_text(value, act)),
        Value::Object(fields) => fields.values().for_each(|value| each_text(value, act)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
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
        let sent = call.for_provider(Operation::ChatCompletions, "gpt-4o", true);
        let expected = r#"{"temperature":0.10,"model":"gpt-4o","seed":123456789012345678901234567890,"x":[ 1 ]}"#;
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
            let sent = String::from_utf8(call.for_provider(Operation::ChatCompletions, "m", true)).expect("it is text");
            assert!(sent.contains(&format!(r#""stream_options":{expected}"#)), "{sent}");
            let responses = String::from_utf8(call.for_provider(Operation::Responses, "m", true)).expect("it is text");
            assert_eq!(responses.contains("include_usage"), !options.is_empty(), "{responses}");
        }
    }

    #[test]
    fn the_output_bound_holds_however_a_server_reads_the_request() {
        use Operation::{ChatCompletions as Chat, Completions, Embeddings, Messages, Responses};
        for (operation, fields, expected) in [
            (Chat, "", None),
            (Chat, r#""max_tokens":10,"max_completion_tokens":7,"n":3"#, Some(30)),
            (Chat, r#""max_tokens":1e3,"n":"2""#, Some(2_000)),
            (Chat, r#""max_tokens":5,"max_completion_tokens":null,"n":0"#, Some(5)),
            (Chat, r#""max_tokens":1,"n_predict":50,"n_cmpl":2"#, Some(100)),
            (Chat, r#""max_tokens":1,"n_predict":-1"#, None),
            (Chat, r#""max_tokens":0"#, None),
            (Chat, r#""max_tokens":1e30,"n":9"#, Some(u64::MAX)),
            (Chat, r#""max_output_tokens":5,"n_predict":5"#, None),
            (Responses, r#""max_tokens":5"#, None),
            (Responses, r#""max_output_tokens":5,"prompt":{"id":"p"}"#, Some(5)),
            (Completions, r#""max_tokens":5,"n":2,"best_of":3,"prompt":["a",[1]]"#, Some(30)),
            (Completions, r#""max_tokens":5,"prompt":[1, 2, 3]"#, Some(5)),
            (Messages, r#""max_tokens":0"#, Some(0)),
            (Embeddings, r#""max_tokens":5"#, None),
        ] {
            assert_eq!(body(&format!("{{{fields}}}")).max_output(operation), expected, "{fields}");
        }
    }

    #[test]
    fn the_provider_receives_the_values_that_were_read() {
        let mut call = body(r#"{"n":9,"n":2.0,"stream":"true","n_predict":"-1","background":"opaque"}"#);
        call.set("max_tokens", &json!(7));
        assert_eq!(
            String::from_utf8_lossy(&call.for_provider(Operation::ChatCompletions, "m", false)),
            r#"{"n":2,"stream":true,"n_predict":7,"background":"opaque","max_tokens":7,"model":"m"}"#
        );
    }

    #[test]
    fn ambiguous_cost_fields_are_rejected_by_name() {
        for (name, value) in [
            ("max_tokens", r#""inf""#),
            ("max_tokens", "0.5"),
            ("best_of", "[9]"),
            ("n", "-1"),
            ("background", r#""yes""#),
            ("N", "9"),
            ("max_token\u{17f}", "9"),
        ] {
            let error = CallBody::parse(format!(r#"{{"{name}":{value}}}"#).as_bytes()).expect_err(name);
            assert_eq!(error.field(), Some(name));
        }
    }

    #[test]
    fn token_ids_are_counted_in_flat_and_nested_lists() {
        for (text, expected) in
            [(r#"{"input":[[1, 2], [3]]}"#, 3), (r#"{"prompt": [1,"a",2]}"#, 2), (r#"{"input":[{"a":1},"1"]}"#, 0)]
        {
            assert_eq!(body(text).token_ids(), expected, "{text}");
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
}
