//! The documents of OpenAI's Batch API and Anthropic's Message Batches API, as their client sends and reads them.

use std::collections::BTreeMap;

use memchr::memmem;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::error_cause::status_of_code;
use crate::{CallBody, Operation, ProviderKind, Usage, WireForm, usage_of_failure};

/// The metadata key under which OpenAI stores a batch's tag.
pub const BATCH_TAG_KEY: &str = "tollgate";

/// OpenAI's maximum number of embedding inputs in a batch.
const MAX_EMBEDDING_INPUTS: u64 = 50_000;

impl ProviderKind {
    /// Returns whether Tollgate can use the provider's batch API.
    pub fn has_batch_api(self) -> bool {
        matches!(self, Self::OpenAi | Self::Anthropic)
    }
}

/// Encodes one request of a batch, on one line. `custom_id` must need no escaping.
pub fn batch_request(operation: Operation, custom_id: &str, body: &[u8]) -> Vec<u8> {
    let head = match operation.form() {
        WireForm::OpenAi => {
            format!(r#"{{"custom_id":"{custom_id}","method":"POST","url":"/v1/{}","body":"#, operation.path())
        }
        WireForm::Anthropic => format!(r#"{{"custom_id":"{custom_id}","params":"#),
    };
    // JSON has line breaks only as white space.
    let body = body.iter().map(|byte| if matches!(byte, b'\n' | b'\r') { b' ' } else { *byte });
    head.bytes().chain(body).chain(*b"}").collect()
}

/// Returns the bytes that a request counts as, so that a batch of `max_bytes` also has few enough embedding inputs.
pub fn batch_request_size(operation: Operation, body: &CallBody, bytes: u64, max_bytes: u64) -> u64 {
    let inputs = (operation == Operation::Embeddings).then(|| body.field::<Vec<&RawValue>>("input")).flatten();

    // A list of numbers is one input.
    let is_input = |input: &&&RawValue| input.get().starts_with(['"', '[']);
    let inputs = inputs.iter().flatten().filter(is_input).count() as u64;
    bytes.max(inputs.saturating_mul(max_bytes.div_ceil(MAX_EMBEDDING_INPUTS)))
}

/// A batch as its provider describes it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RemoteBatch {
    /// The provider's ID.
    pub id: String,
    /// The tag that it was submitted with, or empty. `None` if the API stores no tags.
    pub tag: Option<String>,
    /// Number of requests. OpenAI reports 0 while it validates them.
    pub requests: u32,
    /// When it was created, on the provider's clock.
    pub created_unix_ms: i64,
    /// The ID of OpenAI's file with its requests.
    pub input_file: Option<String>,
    /// Its status.
    pub state: RemoteState,
}

/// The state of a [`RemoteBatch`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum RemoteState {
    /// OpenAI may still reject it.
    Validating,
    /// It has not ended.
    Running,
    /// It has completed, has expired or was cancelled. Holds the IDs of OpenAI's result files, each with its least number
    /// of lines. Anthropic serves one line for each request under the batch's own ID.
    Ended(Vec<(String, u32)>),
    /// OpenAI rejected it, and ran nothing.
    Failed(Vec<BatchFault>),
}

/// A reason why a provider rejected a whole batch.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default)]
pub struct BatchFault {
    /// The provider's error code.
    pub code: Option<String>,
    /// The provider's explanation.
    pub message: Option<String>,
    /// The request at fault, starting at 1.
    pub line: Option<u32>,
}

impl BatchFault {
    /// Reads the message of a rejected submission. Anthropic's starts with a path such as `requests.3.params`.
    pub fn of_message(message: &str) -> Self {
        let position = message.strip_prefix("requests.").and_then(|rest| rest.split(['.', ':']).next());
        let line = position.and_then(|position| position.parse::<u32>().ok()?.checked_add(1));
        Self { code: None, message: Some(message.to_owned()), line }
    }

    /// Returns whether the fault blames no request, and the same batch may be accepted later.
    pub fn can_pass(&self) -> bool {
        // OpenAI's batch service can lag behind its file storage.
        let message = self.message.as_deref().unwrap_or_default().to_ascii_lowercase();
        let lacks_file = message.starts_with("cannot find file") || message.starts_with("no such file object");
        let code = self.code.as_deref().unwrap_or_default();
        let is_transient =
            matches!(code, "file_not_found" | "timeout") || matches!(status_of_code(code), Some(429 | 500..));
        self.line.is_none() && (lacks_file || is_transient)
    }

    /// If the account has too many tokens in its batches, returns its limit, or 0 if the provider does not state it.
    pub fn token_limit(&self) -> Option<u64> {
        (self.code.as_deref() == Some("token_limit_exceeded")).then(|| {
            let stated = self.message.as_deref().and_then(|message| message.split_once("Limit: ")?.1.split(' ').next());
            stated.and_then(|number| number.replace(',', "").parse().ok()).unwrap_or(0)
        })
    }
}

impl RemoteBatch {
    /// Reads a batch object. Returns `None` if it is not one.
    pub fn parse(form: WireForm, batch: &Value) -> Option<Self> {
        let id = batch["id"].as_str()?.to_owned();
        let count = |name: &str| batch["request_counts"][name].as_u64().and_then(|count| u32::try_from(count).ok());
        let sum = |names: &[&str]| names.iter().filter_map(|name| count(name)).fold(0, u32::saturating_add);
        if form == WireForm::Anthropic {
            let requests = sum(&["processing", "succeeded", "errored", "canceled", "expired"]);
            let created = batch["created_at"].as_str()?.parse::<jiff::Timestamp>().ok()?;
            let state = match batch["processing_status"].as_str()? {
                "ended" => RemoteState::Ended(Vec::new()),
                _ => RemoteState::Running,
            };
            let created_unix_ms = created.as_millisecond();
            return Some(Self { id, tag: None, requests, created_unix_ms, input_file: None, state });
        }

        // Only a completed request is billed, so only a missing line of one could be paid twice.
        let completed = sum(&["completed"]);
        let files = [("output_file_id", completed), ("error_file_id", 0)];
        let files: Vec<_> =
            files.into_iter().filter_map(|(name, lines)| Some((batch[name].as_str()?.to_owned(), lines))).collect();
        let state = match batch["status"].as_str()? {
            "validating" => RemoteState::Validating,
            _ if completed > 0 && !batch["output_file_id"].is_string() => RemoteState::Running,
            "failed" if files.is_empty() => {
                RemoteState::Failed(Vec::deserialize(&batch["errors"]["data"]).unwrap_or_default())
            }
            "completed" | "expired" | "cancelled" | "failed" => RemoteState::Ended(files),
            _ => RemoteState::Running,
        };
        let tag = Some(batch["metadata"][BATCH_TAG_KEY].as_str().unwrap_or_default().to_owned());
        let created_unix_ms = batch["created_at"].as_i64()?.saturating_mul(1_000);
        let input_file = batch["input_file_id"].as_str().map(str::to_owned);
        Some(Self { id, tag, requests: sum(&["total"]), created_unix_ms, input_file, state })
    }
}

/// The result of one request of a batch.
#[derive(Debug, PartialEq)]
pub enum BatchResult<'a> {
    /// The provider served the request, and bills it.
    Response(&'a str),
    /// The request failed, with this status if there is one, and this error document.
    Error(Option<u16>, &'a str),
    /// The batch expired or was cancelled before the request ran.
    Skipped,
    /// The line has an unknown form, so the provider may bill the request.
    Unreadable,
    /// The line is too long to read. Holds the usage, if one of its ends has it.
    Oversized(Option<Box<Usage>>),
}

impl<'a> BatchResult<'a> {
    /// Reads a line of either API's results, with its `custom_id` or an empty one. Returns `None` if it is not a JSON object.
    pub fn parse(line: &'a [u8]) -> Option<(String, Self)> {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(line).ok()?;
        let field = |name| fields.get(name).map(|value| value.get()).filter(|value| *value != "null");
        let custom_id = field("custom_id").and_then(|id| serde_json::from_str(id).ok()).unwrap_or_default();
        let result = match (field("response").or(field("result")), field("error")) {
            (Some(outcome), error) => Self::of_outcome(outcome, error),
            (None, Some(error)) => {
                serde_json::from_str(error).ok().map(|fields: Value| match fields["code"].as_str() {
                    Some("batch_expired" | "batch_cancelled" | "request_timeout") => Self::Skipped,
                    _ => Self::Error(None, error),
                })
            }
            (None, None) => None,
        };
        Some((custom_id, result.unwrap_or(Self::Unreadable)))
    }

    /// Reads the first and last bytes of a line that is too long. Returns `None` if neither has the `custom_id`.
    pub fn parse_ends(head: &[u8], tail: &[u8]) -> Option<(String, Self)> {
        // Quotes within a string are escaped, so these are keys. The outermost are closest to the ends.
        let value = |key: &str| {
            let after = |text: &[u8], at: usize| {
                let rest = text[at + key.len()..].trim_ascii_start().strip_prefix(b":")?;
                serde_json::Deserializer::from_slice(rest).into_iter::<Value>().next()?.ok()
            };
            let first = memmem::find(head, key.as_bytes()).and_then(|at| after(head, at));
            first.or_else(|| after(tail, memmem::rfind(tail, key.as_bytes())?))
        };
        let custom_id = value("\"custom_id\"")?.as_str()?.to_owned();
        let body = value("\"usage\"").map(|usage| serde_json::json!({"usage": usage}).to_string());
        Some((custom_id, Self::Oversized(body.and_then(|body| usage_of_failure(body.as_bytes())).map(Box::new))))
    }

    fn of_outcome(outcome: &'a str, error: Option<&'a str>) -> Option<Self> {
        #[derive(Deserialize)]
        struct Outcome<'a> {
            r#type: Option<String>,
            status_code: Option<u16>,
            #[serde(borrow, alias = "message", alias = "error")]
            body: Option<&'a RawValue>,
        }

        let Outcome { r#type, status_code, body } = serde_json::from_str(outcome).ok()?;
        let body = body.map(RawValue::get);
        match (r#type.as_deref(), status_code) {
            (Some("canceled" | "expired"), _) => Some(Self::Skipped),
            (Some("succeeded"), _) | (None, Some(200..300)) => body.map(Self::Response),
            (Some("errored"), _) | (None, Some(400..600)) => {
                Some(Self::Error(status_code, body.or(error).unwrap_or_default()))
            }
            _ => error.map(|error| Self::Error(None, error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_request_is_one_line_in_its_providers_format() {
        let body = b"{\"a\":\r\n\"x\\ny\"}";
        for (operation, expected) in [
            (Operation::Responses, r#"{"custom_id":"i","method":"POST","url":"/v1/responses","body":{"a":  "x\ny"}}"#),
            (Operation::Messages, r#"{"custom_id":"i","params":{"a":  "x\ny"}}"#),
        ] {
            assert_eq!(batch_request(operation, "i", body), expected.as_bytes());
        }
    }

    #[test]
    fn embedding_inputs_count_towards_the_size_of_a_batch() {
        for (input, expected) in [(json!(["a", "b", "c"]), 300), (json!([[1], [2]]), 200), (json!([1, 2, 3]), 50)] {
            let body = CallBody::parse(json!({"input": input}).to_string().as_bytes()).expect("valid");
            assert_eq!(batch_request_size(Operation::Embeddings, &body, 50, 5_000_000), expected, "{input}");
        }
    }

    #[test]
    fn result_lines_of_both_apis_are_read() {
        use BatchResult::{Error, Response, Skipped, Unreadable};
        for (fields, expected) in [
            (r#""response":{"status_code":200,"body":{"a":1}},"error":null"#, Some(Response(r#"{"a":1}"#))),
            (r#""response":{"status_code":400,"body":{"e":1}},"error":null"#, Some(Error(Some(400), r#"{"e":1}"#))),
            (r#""response":null,"error":{"code":"batch_expired"}"#, Some(Skipped)),
            (r#""response":null,"error":{"code":"x"}"#, Some(Error(None, r#"{"code":"x"}"#))),
            (r#""result":{"type":"succeeded","message":{"a":1}}"#, Some(Response(r#"{"a":1}"#))),
            (r#""result":{"type":"errored","error":{"e":1}}"#, Some(Error(None, r#"{"e":1}"#))),
            (r#""result":{"type":"canceled"}"#, Some(Skipped)),
            (r#""result":{"type":"succeeded"}"#, Some(Unreadable)),
            (r#""response":null"#, Some(Unreadable)),
            (r#""response":{"#, None),
        ] {
            let line = format!(r#"{{"custom_id":"i",{fields}}}"#);
            assert_eq!(BatchResult::parse(line.as_bytes()).map(|(_, result)| result), expected, "{line}");
        }
    }

    #[test]
    fn the_ends_of_a_long_line_name_its_request_and_its_usage() {
        let read = |head: &str, tail: &str| match BatchResult::parse_ends(head.as_bytes(), tail.as_bytes())? {
            (id, BatchResult::Oversized(usage)) => Some((id, usage.map(|usage| usage.input))),
            other => panic!("{other:?}"),
        };
        let usage = r#"0.1]}], "usage": {"prompt_tokens": 7, "total_tokens": 7}}}, "error": null}"#;
        assert_eq!(read(r#"{"id": "r", "custom_id": "i", "resp"#, usage), Some(("i".to_owned(), Some(7))));
        assert_eq!(read(r#"{"text": "\"custom_id\": 1"#, r#"x"}, "custom_id":"i"}"#), Some(("i".to_owned(), None)));
        assert_eq!(read(r#"{"response": "#, usage), None);
    }

    #[test]
    fn a_batch_has_not_ended_before_its_completed_requests_can_be_read() {
        let state = |output: Option<&str>| {
            let counts = json!({"total": 9, "completed": 2});
            let batch = json!({"id": "b", "status": "expired", "created_at": 1, "request_counts": counts, "output_file_id": output, "error_file_id": "e"});
            RemoteBatch::parse(WireForm::OpenAi, &batch).expect("a batch").state
        };
        assert_eq!(state(None), RemoteState::Running);
        assert_eq!(state(Some("o")), RemoteState::Ended(vec![("o".to_owned(), 2), ("e".to_owned(), 0)]));
    }

    #[test]
    fn a_fault_names_its_request_or_the_token_limit() {
        assert_eq!(BatchFault::of_message("requests.3.params.max_tokens: Field required").line, Some(4));
        assert_eq!(BatchFault::of_message("requests: too many").line, None);

        let message = "Enqueued token limit reached for gpt-4o in organization org-1. Limit: 90,000 enqueued tokens.";
        let fault = BatchFault { code: Some("token_limit_exceeded".to_owned()), ..BatchFault::of_message(message) };
        assert_eq!((fault.token_limit(), BatchFault::of_message(message).token_limit()), (Some(90_000), None));
    }
}
