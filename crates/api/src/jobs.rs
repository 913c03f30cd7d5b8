//! Requests to the batch service.

use std::collections::BTreeMap;

use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

use crate::{FieldError, Secret, integer};

/// The longest custom id or key of a message, and the longest idempotency key, in bytes.
pub const MAX_JOB_TEXT_BYTES: usize = 256;

/// The most bytes of the metadata of a batch or queue, as JSON.
const MAX_METADATA_BYTES: usize = 64 << 10;

/// The longest address of a webhook, in bytes.
const MAX_URL_BYTES: usize = 2_048;

/// The most providers of a queue.
const MAX_PROVIDERS: usize = 32;

/// The most tenants with a share of their own.
const MAX_WEIGHTS: usize = 1_000;

/// A message: a text to ask, or a body in a provider's form.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JobMessage {
    /// Id that the client knows it by; unique in its batch.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub custom_id: String,
    /// Text to ask.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub prompt: Option<String>,
    /// How the model is to answer `prompt`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub system_prompt: Option<String>,
    /// Any value, which comes back with the result.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub supportive_variable: Value,
    /// Model; default: that of the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub model: Option<String>,
    /// Path of a provider's API that takes `body`. Default: `/v1/chat/completions`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub url: Option<String>,
    /// Request in the form of `url`, instead of `prompt`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Object, nullable = false))]
    pub body: Option<Map<String, Value>>,
    /// Messages of one key are run one after the other, in their order.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// 1, the highest, to 5. Default: that of the batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 5))]
    pub priority: Option<u8>,
    /// Time before which it is not run: RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub not_before: Option<String>,
}

/// A text alone is a prompt.
impl<'de> Deserialize<'de> for JobMessage {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct MessageVisitor;

        impl<'de> Visitor<'de> for MessageVisitor {
            type Value = JobMessage;

            fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.write_str("a prompt, or an object with `prompt` or `body`")
            }

            fn visit_str<E: de::Error>(self, prompt: &str) -> Result<JobMessage, E> {
                Ok(JobMessage { prompt: Some(prompt.to_owned()), ..JobMessage::default() })
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<JobMessage, A::Error> {
                Fields::deserialize(de::value::MapAccessDeserializer::new(map)).map(JobMessage::from)
            }
        }

        deserializer.deserialize_any(MessageVisitor)
    }
}

/// The fields of a message that is an object. `method` is known from OpenAI's batches, where it is always POST.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Fields {
    custom_id: String,
    prompt: Option<String>,
    system_prompt: Option<String>,
    supportive_variable: Value,
    model: Option<String>,
    method: Option<String>,
    url: Option<String>,
    body: Option<Map<String, Value>>,
    key: String,
    priority: Option<u8>,
    not_before: Option<String>,
}

impl From<Fields> for JobMessage {
    fn from(fields: Fields) -> Self {
        let Fields {
            custom_id,
            prompt,
            system_prompt,
            supportive_variable,
            model,
            method: _,
            url,
            body,
            key,
            priority,
            not_before,
        } = fields;
        Self { custom_id, prompt, system_prompt, supportive_variable, model, url, body, key, priority, not_before }
    }
}

impl JobMessage {
    /// Checks sizes and ranges.
    ///
    /// # Errors
    /// The first field that is not allowed.
    pub fn validate(&self) -> Result<(), FieldError> {
        match (&self.prompt, &self.body) {
            (Some(_), Some(_)) => return Err(FieldError::new("body", "stands beside `prompt`: keep one of them")),
            (None, None) => return Err(FieldError::new("prompt", "is missing, and so is `body`")),
            (None, Some(_)) if self.system_prompt.is_some() => {
                return Err(FieldError::new("system_prompt", "belongs to `prompt`: put it into `body`"));
            }
            (Some(_), None) if self.url.is_some() => {
                return Err(FieldError::new("url", "belongs to `body`, which is missing"));
            }
            _ => {}
        }
        for (field, text) in [("custom_id", &self.custom_id), ("key", &self.key)] {
            if text.len() > MAX_JOB_TEXT_BYTES {
                return Err(FieldError::new(field, format!("must be at most {MAX_JOB_TEXT_BYTES} bytes long")));
            }
        }
        check_priority(self.priority)
    }
}

fn check_metadata(metadata: &Map<String, Value>) -> Result<(), FieldError> {
    let bytes = serde_json::to_vec(metadata).map_or(0, |json| json.len());
    let is_valid = bytes <= MAX_METADATA_BYTES;
    if is_valid { Ok(()) } else { Err(FieldError::new("metadata", "must be at most 64 KiB")) }
}

fn check_priority(priority: Option<u8>) -> Result<(), FieldError> {
    let is_valid = priority.is_none_or(|priority| (1..=5).contains(&priority));
    if is_valid { Ok(()) } else { Err(FieldError::new("priority", "must be from 1, the highest, to 5")) }
}

/// The body of `POST /v1/queues/{queue}/messages`: a message, and how long its result is waited for.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MessageRequest {
    /// The message.
    #[serde(flatten)]
    pub message: JobMessage,
    /// Milliseconds for which the answer waits for the result, up to ten minutes.
    #[serde(default, deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 0, maximum = 600_000, format = "uint64"))]
    pub wait_ms: u64,
}

/// Failed messages of a queue that are to run again: all, if nothing is named.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object such as {\"class\": \"timeout\"}")]
pub struct RedriveRequest {
    /// Those with this class of failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub class: Option<String>,
    /// Those of this batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub batch: Option<String>,
    /// These, by their ids, up to 1,000.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub messages: Vec<String>,
}

impl RedriveRequest {
    /// Checks that at most one selection is made.
    ///
    /// # Errors
    /// The field that stands beside another, or that is too long.
    pub fn validate(&self) -> Result<(), FieldError> {
        if self.messages.len() > 1_000 {
            return Err(FieldError::new("messages", "must be at most 1000"));
        }
        match (&self.class, &self.batch, self.messages.is_empty()) {
            (Some(_), Some(_), _) => Err(FieldError::new("batch", "stands beside `class`: keep one of them")),
            (Some(_), _, false) | (_, Some(_), false) => {
                Err(FieldError::new("messages", "stand beside another selection: keep one of them"))
            }
            _ => Ok(()),
        }
    }
}

/// Treatment of messages that meet a limit.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum JobOnLimit {
    /// They wait, which uses up no attempt.
    #[default]
    Wait,
    /// They fail.
    Fail,
}

/// Most that a tenant may have open in a queue.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object such as {\"messages\": 100000}")]
pub struct QueueQuota {
    /// Messages that have not ended.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, format = "uint64"))]
    pub messages: Option<u64>,
    /// Their estimated tokens.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, format = "uint64"))]
    pub tokens: Option<u64>,
}

/// Number of a queue's workers: one of the two.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object such as {\"per_node\": 2} or {\"total\": 3}")]
pub struct WorkerCount {
    /// So many on each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, maximum = 64))]
    pub per_node: Option<u32>,
    /// So many in the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, maximum = 1024))]
    pub total: Option<u32>,
}

/// Settings of a queue. Those that are left out stay as they are, or have their defaults in a new queue.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object with the settings of a queue")]
pub struct QueueChange {
    /// Name of a new queue: 1 to 64 characters of `A-Z a-z 0-9 _ . -`. It stays as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub name: Option<String>,
    /// Route of its calls. Default: each message's model finds its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub route: Option<String>,
    /// Instead of a route: ids of up to 32 providers, of which the first is asked first, and the others where it fails or has no units left.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, max_items = 32))]
    pub providers: Option<Vec<String>>,
    /// Model of messages that name none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub model: Option<String>,
    /// Priority of batches that name none, from 1, the highest, to 5. Default: 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 5))]
    pub priority: Option<u8>,
    /// Most attempts of a message, 1 to 20. Default: 4.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 20))]
    pub attempts: Option<u32>,
    /// Treatment of messages that meet a limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub on_limit: Option<JobOnLimit>,
    /// Shares of tenants, 1 to 1000; 1 for one that is not named.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub weights: Option<BTreeMap<String, u32>>,
    /// Most that a tenant may have open.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub quota: Option<QueueQuota>,
    /// Hours for which results are kept after the end of their batch, up to 8760. Default: 168.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, maximum = 8760))]
    pub keep_results_hours: Option<u32>,
    /// Number of workers. Default: one on each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub workers: Option<WorkerCount>,
    /// Any object.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Object, nullable = false))]
    pub metadata: Option<Map<String, Value>>,
}

impl QueueChange {
    /// Checks sizes and ranges.
    ///
    /// # Errors
    /// The first field that is not allowed.
    pub fn validate(&self) -> Result<(), FieldError> {
        check_priority(self.priority)?;
        if self.attempts.is_some_and(|attempts| !(1..=20).contains(&attempts)) {
            return Err(FieldError::new("attempts", "must be from 1 to 20"));
        }
        for (field, text) in [("model", &self.model), ("route", &self.route)] {
            if text.as_ref().is_some_and(|text| text.len() > MAX_JOB_TEXT_BYTES) {
                return Err(FieldError::new(field, format!("must be at most {MAX_JOB_TEXT_BYTES} bytes long")));
            }
        }
        let has_route = self.route.as_ref().is_some_and(|route| !route.is_empty());
        if has_route && self.providers.as_ref().is_some_and(|providers| !providers.is_empty()) {
            return Err(FieldError::new("providers", "stand beside `route`: keep one of them"));
        }
        if self.providers.as_ref().is_some_and(|providers| providers.len() > MAX_PROVIDERS) {
            return Err(FieldError::new("providers", format!("must be at most {MAX_PROVIDERS}")));
        }
        self.metadata.as_ref().map_or(Ok(()), check_metadata)?;
        if self.weights.as_ref().is_some_and(|weights| weights.len() > MAX_WEIGHTS) {
            return Err(FieldError::new("weights", format!("must be of at most {MAX_WEIGHTS} tenants")));
        }
        let mut weights = self.weights.iter().flatten();
        if let Some((tenant, _)) = weights.find(|(_, weight)| !(1..=1_000).contains(*weight)) {
            return Err(FieldError::new(format!("weights.{tenant}"), "must be from 1 to 1000"));
        }
        if self.keep_results_hours.is_some_and(|hours| hours > 8_760) {
            return Err(FieldError::new("keep_results_hours", "must be at most 8760 (a year)"));
        }
        match self.workers {
            Some(WorkerCount { per_node: Some(_), total: Some(_) }) => {
                Err(FieldError::new("workers", "must have `per_node` or `total`, not both"))
            }
            Some(WorkerCount { per_node: Some(65..), .. }) => {
                Err(FieldError::new("workers.per_node", "must be at most 64"))
            }
            Some(WorkerCount { total: Some(1_025..), .. }) => {
                Err(FieldError::new("workers.total", "must be at most 1024"))
            }
            _ => Ok(()),
        }
    }
}

/// Receiver of the news that a batch has ended.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object such as {\"url\": \"https://example.com/hook\"}")]
pub struct BatchWebhook {
    /// Where the news is posted.
    pub url: String,
    /// Secret that signs it, as Standard Webhooks 1.0 has it: `whsec_` and base64. While one replaces another, both, with a space between.
    /// Default: the cluster's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = String, nullable = false))]
    pub secret: Option<Secret>,
    /// Ends that it wants to hear of. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<BatchEvent>,
}

/// Event of a batch that a webhook subscribes to: the cause of its end, or the outcome of its messages.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum BatchEvent {
    /// All messages were run.
    Completed,
    /// Cancelled by a client.
    Cancelled,
    /// Expired before all messages were run.
    Expired,
    /// All messages succeeded.
    Succeeded,
    /// Some messages succeeded, and others did not.
    Partial,
    /// No message succeeded.
    Failed,
}

/// Aggregate outcome of a batch's messages.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum BatchOutcome {
    /// All succeeded.
    Succeeded,
    /// Some succeeded, and others did not.
    Partial,
    /// None succeeded.
    Failed,
}

/// The body of `POST /v1/queues/{queue}/batches`.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object with `messages`")]
pub struct BatchRequest {
    /// The messages, up to 50,000: texts to ask, or objects.
    pub messages: Vec<JobMessage>,
    /// Priority of messages that name none, from 1, the highest, to 5. Default: that of the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 5))]
    pub priority: Option<u8>,
    /// Seconds after which messages that wait expire, up to 30 days. Default: never.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 2_592_000, format = "uint64"))]
    pub expires_in: Option<u64>,
    /// Time before which no message is run: RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub not_before: Option<String>,
    /// Receiver of the news that the batch has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub webhook: Option<BatchWebhook>,
    /// Any object.
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub metadata: Map<String, Value>,
}

/// Thirty days in seconds.
const MONTH_S: u64 = 30 * 24 * 60 * 60;

impl BatchRequest {
    /// Checks all but the messages.
    ///
    /// # Errors
    /// The first field that is not allowed.
    pub fn validate(&self) -> Result<(), FieldError> {
        check_priority(self.priority)?;
        if self.expires_in.is_some_and(|seconds| seconds > MONTH_S) {
            return Err(FieldError::new("expires_in", "must be at most 2592000 (30 days)"));
        }
        check_metadata(&self.metadata)?;
        if self.webhook.as_ref().is_some_and(|webhook| webhook.url.len() > MAX_URL_BYTES) {
            return Err(FieldError::new("webhook.url", format!("must be at most {MAX_URL_BYTES} bytes long")));
        }
        if self.expires_in == Some(0) {
            return Err(FieldError::new("expires_in", "must be at least 1"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(json: &str, expected: Result<(), &str>) {
        let message = serde_json::from_str::<JobMessage>(json).map_err(|error| error.to_string());
        let found = message.and_then(|message| message.validate().map_err(|error| error.to_string()));
        match expected {
            Ok(()) => assert_eq!(found, Ok(()), "{json}"),
            Err(part) => assert!(found.as_ref().is_err_and(|error| error.contains(part)), "{json}: {found:?}"),
        }
    }

    #[test]
    fn a_message_is_a_prompt_or_a_body() {
        check(r#""why?""#, Ok(()));
        check(r#"{"prompt": "why?", "system_prompt": "be short", "supportive_variable": {"row": 1}}"#, Ok(()));
        check(r#"{"custom_id": "1", "method": "POST", "url": "/v1/chat/completions", "body": {"model": "m"}}"#, Ok(()));
        check(r#"{}"#, Err("prompt"));
        check(r#"{"prompt": "a", "body": {}}"#, Err("keep one"));
        check(r#"{"prompt": "a", "url": "/v1/responses"}"#, Err("url"));
        check(r#"{"body": {}, "system_prompt": "a"}"#, Err("system_prompt"));
        check(r#"{"prompt": "a", "promt": "b"}"#, Err("promt"));
        check(r#"{"prompt": "a", "priority": 6}"#, Err("priority"));
        check("7", Err("a prompt, or an object"));
    }

    #[test]
    fn a_message_of_its_own_can_be_waited_for() {
        let read = |json: &str| serde_json::from_str::<MessageRequest>(json).map_err(|error| error.to_string());
        let request = read(r#"{"prompt": "why?", "wait_ms": 500.0}"#).expect("it is one");
        assert_eq!((request.message.prompt.as_deref(), request.wait_ms), (Some("why?"), 500));
        assert!(read(r#"{"prompt": "why?", "wait": 5}"#).is_err_and(|error| error.contains("`wait`")));
    }

    #[test]
    fn failed_messages_are_selected_in_one_way() {
        for (json, field) in [
            (r#"{}"#, None),
            (r#"{"class": "timeout"}"#, None),
            (r#"{"class": "timeout", "batch": "b"}"#, Some("batch")),
            (r#"{"class": "timeout", "messages": ["m"]}"#, Some("messages")),
            (r#"{"batch": "b", "messages": ["m"]}"#, Some("messages")),
        ] {
            let request: RedriveRequest = serde_json::from_str(json).expect("it is a document");
            let error = request.validate().err().map(|error| error.to_string());
            assert_eq!(error.as_deref().and_then(|error| error.split([':', ' ']).next()), field, "{json}");
        }
    }

    #[test]
    fn settings_of_queues_have_bounds() {
        for (json, field) in [
            (r#"{"attempts": 0}"#, "attempts"),
            (r#"{"weights": {"ann": 0}}"#, "weights.ann"),
            (r#"{"workers": {"per_node": 1, "total": 1}}"#, "workers"),
            (r#"{"route": "fast", "providers": ["a"]}"#, "providers"),
            (r#"{"workers": {"per_node": 65}}"#, "workers.per_node"),
            (r#"{"keep_results_hours": 9000}"#, "keep_results_hours"),
            (&format!(r#"{{"metadata": {{"a": "{}"}}}}"#, "x".repeat(70_000)), "metadata"),
            (&format!(r#"{{"model": "{}"}}"#, "x".repeat(300)), "model"),
        ] {
            let settings: QueueChange = serde_json::from_str(json).expect("it is a document");
            let error = settings.validate().expect_err(json);
            assert!(error.to_string().contains(field), "{json}: {error}");
        }
    }
}
