//! Request types of the batch job API.

use std::collections::BTreeMap;

use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

use crate::{FieldError, RawObject, Secret, integer};

/// Maximum length of a custom ID, ordering key or idempotency key, in bytes.
pub const MAX_JOB_TEXT_BYTES: usize = 256;

/// Maximum size of a batch's or queue's metadata, in bytes of JSON.
const MAX_METADATA_BYTES: usize = 64 << 10;

/// Maximum size of model parameters, and of a batch's or queue's system prompt. Both fit in one log entry.
const MAX_DEFAULT_BYTES: usize = 128 << 10;

/// Maximum number of model parameters. No provider's API has as many.
const MAX_PARAMETERS: usize = 64;

/// Maximum length of a webhook URL, in bytes.
const MAX_URL_BYTES: usize = 2_048;

/// Maximum number of providers per queue.
const MAX_PROVIDERS: usize = 32;

/// Maximum number of tenants with an explicit weight.
const MAX_WEIGHTS: usize = 1_000;

/// One LLM request in a job queue: either a prompt, or a request body in a provider's format.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct JobMessage {
    /// A client-assigned ID of up to 256 bytes. It must be unique within the batch.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub custom_id: String,
    /// The prompt to send to the model. Set one of `prompt`, `messages`, `params` and `body`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub prompt: Option<String>,
    /// The system prompt. Requires `prompt`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub system_prompt: Option<String>,
    /// Model parameters, such as `max_tokens`. Each overrides the batch's and the queue's, and `null` unsets it.
    /// Requires `prompt`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>, nullable = false))]
    pub parameters: Option<RawObject>,
    /// Any JSON value. It is returned unchanged with the result.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub supportive_variable: Value,
    /// The model to call. Defaults to the batch's model, then to the queue's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub model: Option<String>,
    /// The provider API path to send `body` to. Default: `/v1/chat/completions`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub url: Option<String>,
    /// A request body in the format that `url` expects, as an alternative to `prompt`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Object, nullable = false))]
    pub body: Option<Map<String, Value>>,
    /// An ordering key of up to 256 bytes. Messages with the same key run one at a time, in order.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// Priority, 1 (highest) to 5. Defaults to the batch's priority.
    #[serde(default, deserialize_with = "crate::integer::priority", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 5))]
    pub priority: Option<u8>,
    /// Earliest time at which the message may run (RFC 3339).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub not_before: Option<String>,
    /// A conversation in OpenAI's format, as an alternative to `prompt`. It takes `system_prompt` and `parameters` too.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Vec<Object>>, nullable = false))]
    pub messages: Option<Vec<Map<String, Value>>>,
    /// A request of Anthropic's batch files. It is the same as a `body` for `/v1/messages`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>, nullable = false))]
    pub params: Option<Map<String, Value>>,
}

/// Accepts a plain string as a prompt.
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

/// The object form of a message. `method` is accepted for OpenAI batch files, where it is always POST.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Fields {
    custom_id: String,
    prompt: Option<String>,
    system_prompt: Option<String>,
    parameters: Option<RawObject>,
    supportive_variable: Value,
    model: Option<String>,
    method: Option<String>,
    url: Option<String>,
    body: Option<Map<String, Value>>,
    key: String,
    priority: Option<u8>,
    not_before: Option<String>,
    messages: Option<Vec<Map<String, Value>>>,
    params: Option<Map<String, Value>>,
}

impl From<Fields> for JobMessage {
    fn from(fields: Fields) -> Self {
        let Fields {
            custom_id,
            prompt,
            system_prompt,
            parameters,
            supportive_variable,
            model,
            method: _,
            url,
            body,
            key,
            priority,
            not_before,
            messages,
            params,
        } = fields;
        Self {
            custom_id,
            prompt,
            system_prompt,
            parameters,
            supportive_variable,
            model,
            url,
            body,
            key,
            priority,
            not_before,
            messages,
            params,
        }
    }
}

impl JobMessage {
    /// Validates sizes, ranges and field combinations.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        let has_other = self.prompt.is_some() || self.body.is_some() || self.url.is_some();
        if self.messages.is_some() && (has_other || self.params.is_some()) || self.params.is_some() && has_other {
            let field = if self.messages.is_some() { "messages" } else { "params" };
            return Err(FieldError::new(field, "cannot be combined with `prompt`, `url` or another kind of request"));
        }
        match (&self.prompt, self.body.as_ref().or(self.params.as_ref())) {
            (None, None) if self.messages.is_some() => {}
            (Some(_), Some(_)) => return Err(FieldError::new("body", "cannot be combined with `prompt`")),
            (None, None) => return Err(FieldError::new("prompt", "is missing: set `prompt` or `body`")),
            (None, Some(_)) if self.system_prompt.is_some() => {
                return Err(FieldError::new("system_prompt", "requires `prompt`: move the system prompt into `body`"));
            }
            (None, Some(_)) if self.parameters.is_some() => {
                return Err(FieldError::new("parameters", "requires `prompt`: move the parameters into `body`"));
            }
            (Some(_), None) if self.url.is_some() => {
                return Err(FieldError::new("url", "requires `body`"));
            }
            _ => {}
        }
        for (field, text) in [("custom_id", &self.custom_id), ("key", &self.key)] {
            if text.len() > MAX_JOB_TEXT_BYTES {
                return Err(FieldError::new(field, format!("must be at most {MAX_JOB_TEXT_BYTES} bytes long")));
            }
        }
        self.parameters.as_ref().map_or(Ok(()), check_parameters)?;
        check_priority(self.priority)
    }
}

fn check_parameters(parameters: &RawObject) -> Result<(), FieldError> {
    let bytes: usize = parameters.iter().map(|(name, value)| name.len() + value.get().len()).sum();
    if parameters.iter().len() > MAX_PARAMETERS || bytes > MAX_DEFAULT_BYTES {
        return Err(FieldError::new("parameters", format!("must have at most {MAX_PARAMETERS} fields and 128 KiB")));
    }
    for (name, value) in parameters.iter() {
        let problem = match name {
            "model" => "is not a parameter: set `model` beside the parameters",
            "system" | "system_prompt" => "is not a parameter: set `system_prompt` beside the parameters",
            "input" | "messages" | "prompt" => "is not a parameter: each message supplies it",
            "background" | "stream" | "stream_options" if !matches!(value.get(), "false" | "null") => {
                "is not supported, because a batch stores complete responses"
            }
            _ => continue,
        };
        return Err(FieldError::new(format!("parameters.{name}"), problem));
    }
    Ok(())
}

fn check_defaults(system_prompt: Option<&str>, parameters: Option<&RawObject>) -> Result<(), FieldError> {
    if system_prompt.is_some_and(|text| text.len() > MAX_DEFAULT_BYTES) {
        return Err(FieldError::new("system_prompt", "must be at most 128 KiB"));
    }
    parameters.map_or(Ok(()), check_parameters)
}

/// Returns whether a value contains a number beyond the 64-bit integers, which the parser rounds.
fn is_rounded(value: &Value) -> bool {
    match value {
        Value::Number(number) => number.is_f64() && number.as_f64().is_some_and(|float| float.abs() >= i64::MAX as f64),
        Value::Array(values) => values.iter().any(is_rounded),
        Value::Object(fields) => fields.values().any(is_rounded),
        Value::Null | Value::Bool(_) | Value::String(_) => false,
    }
}

fn check_metadata(metadata: &Map<String, Value>) -> Result<(), FieldError> {
    if metadata.values().any(is_rounded) {
        return Err(FieldError::new("metadata", "has a number that does not fit in 64 bits: send it as a string"));
    }
    let bytes = serde_json::to_vec(metadata).map_or(0, |json| json.len());
    let is_valid = bytes <= MAX_METADATA_BYTES;
    if is_valid { Ok(()) } else { Err(FieldError::new("metadata", "must be at most 64 KiB")) }
}

fn check_priority(priority: Option<u8>) -> Result<(), FieldError> {
    let is_valid = priority.is_none_or(|priority| (1..=5).contains(&priority));
    if is_valid { Ok(()) } else { Err(FieldError::new("priority", "must be from 1 (highest) to 5")) }
}

/// The body of `POST /v1/queues/{queue}/messages`, which submits one message and can wait for its result.
#[derive(Clone, Debug, Deserialize, PartialEq)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MessageRequest {
    /// The message.
    #[serde(flatten)]
    pub message: JobMessage,
    /// Maximum time to wait for the result, in milliseconds, 0 to 600,000 (ten minutes).
    #[serde(default, deserialize_with = "integer::whole")]
    #[cfg_attr(feature = "openapi", schema(default = 0, maximum = 600_000, format = "uint64"))]
    pub wait_ms: u64,
}

/// Selects the failed messages to run again. Set at most one field. An empty object selects all in the queue.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object such as {\"class\": \"timeout\"}")]
pub struct RedriveRequest {
    /// Selects the messages with this error class.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub class: Option<String>,
    /// Selects the messages of the batch with this ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub batch: Option<String>,
    /// Selects up to 1,000 messages by ID.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub messages: Vec<String>,
}

impl RedriveRequest {
    /// Validates the selection.
    ///
    /// # Errors
    /// Fails if more than one field is set, or if `messages` has too many entries.
    pub fn validate(&self) -> Result<(), FieldError> {
        if self.messages.len() > 1_000 {
            return Err(FieldError::new("messages", "must have at most 1000 entries"));
        }
        match (&self.class, &self.batch, self.messages.is_empty()) {
            (Some(_), Some(_), _) => Err(FieldError::new("batch", "cannot be combined with `class`")),
            (Some(_), _, false) | (_, Some(_), false) => {
                Err(FieldError::new("messages", "cannot be combined with `class` or `batch`"))
            }
            _ => Ok(()),
        }
    }
}

/// The action to take when a message is rate limited.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum JobOnLimit {
    /// The message waits for capacity. This does not count as an attempt.
    #[default]
    Wait,
    /// The message fails.
    Fail,
}

/// The maximum unfinished work per tenant in a queue.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object such as {\"messages\": 100000}")]
pub struct QueueQuota {
    /// Maximum number of unfinished messages.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, format = "uint64"))]
    pub messages: Option<u64>,
    /// Maximum total of estimated tokens in unfinished messages.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, format = "uint64"))]
    pub tokens: Option<u64>,
}

/// The number of workers for a queue. Set either `per_node` or `total`.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object such as {\"per_node\": 2} or {\"total\": 3}")]
pub struct WorkerCount {
    /// Number of workers on each node, up to 64.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, maximum = 64))]
    pub per_node: Option<u32>,
    /// Number of workers in the whole cluster, up to 1,024.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, maximum = 1024))]
    pub total: Option<u32>,
}

/// The settings of a queue. Omitted fields keep their current values, or take their defaults in a new queue.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object with the settings of a queue")]
pub struct QueueChange {
    /// Name of the queue: 1 to 64 characters from `A-Z a-z 0-9 _ . -`. It cannot be changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub name: Option<String>,
    /// The route for the queue's calls. By default, each message's model selects the route.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub route: Option<String>,
    /// Up to 32 provider IDs, as an alternative to `route`. Calls go to the first provider, and fall back to the others
    /// if it fails or is rate limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, max_items = 32))]
    pub providers: Option<Vec<String>>,
    /// The model for messages that do not set one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub model: Option<String>,
    /// The default system prompt of `prompt` messages, up to 128 KiB. An empty string removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub system_prompt: Option<String>,
    /// The default model parameters of `prompt` messages, such as `max_tokens`. An update replaces all of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>, nullable = false))]
    pub parameters: Option<RawObject>,
    /// The priority for batches that do not set one, 1 (highest) to 5. Default: 3.
    #[serde(default, deserialize_with = "crate::integer::priority", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 5))]
    pub priority: Option<u8>,
    /// Maximum number of attempts per message, 1 to 20. Default: 4.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 20))]
    pub attempts: Option<u32>,
    /// The action to take when a message is rate limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub on_limit: Option<JobOnLimit>,
    /// Scheduling weights by tenant, each 1 to 1,000. Unlisted tenants have a weight of 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub weights: Option<BTreeMap<String, u32>>,
    /// The maximum unfinished work per tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub quota: Option<QueueQuota>,
    /// Hours to retain results after their batch finishes, up to 8,760 (one year). Default: 168.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, maximum = 8760))]
    pub keep_results_hours: Option<u32>,
    /// Number of workers. Default: one on each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub workers: Option<WorkerCount>,
    /// Any JSON object of up to 64 KiB, stored with the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Object, nullable = false))]
    pub metadata: Option<Map<String, Value>>,
    /// Whether to run messages through OpenAI's or Anthropic's batch API, at the batch price. Results can then take a
    /// day. Default: `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub batch_api: Option<bool>,
}

impl QueueChange {
    /// Validates sizes, ranges and field combinations.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        check_priority(self.priority)?;
        check_defaults(self.system_prompt.as_deref(), self.parameters.as_ref())?;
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
            return Err(FieldError::new("providers", "cannot be combined with `route`"));
        }
        if self.providers.as_ref().is_some_and(|providers| providers.len() > MAX_PROVIDERS) {
            return Err(FieldError::new("providers", format!("must have at most {MAX_PROVIDERS} entries")));
        }
        self.metadata.as_ref().map_or(Ok(()), check_metadata)?;
        if self.weights.as_ref().is_some_and(|weights| weights.len() > MAX_WEIGHTS) {
            return Err(FieldError::new("weights", format!("must have at most {MAX_WEIGHTS} tenants")));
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

/// A webhook that is called when a batch finishes.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object such as {\"url\": \"https://example.com/hook\"}")]
pub struct BatchWebhook {
    /// The URL that receives the POST request, up to 2,048 bytes.
    pub url: String,
    /// The signing secret in Standard Webhooks 1.0 format: `whsec_` followed by base64. During a rotation, pass both
    /// secrets separated by a space. Defaults to the cluster's secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = String, nullable = false))]
    pub secret: Option<Secret>,
    /// The events that trigger the webhook. Defaults to all events.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<BatchEvent>,
}

/// An event that a webhook can subscribe to: a batch's final status, or the outcome of its messages.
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
    /// All messages succeeded.
    Succeeded,
    /// Some messages succeeded, and others did not.
    Partial,
    /// No message succeeded.
    Failed,
}

/// The body of `POST /v1/queues/{queue}/batches`.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object with `messages`")]
pub struct BatchRequest {
    /// Up to 50,000 messages, each a prompt string or an object.
    pub messages: Vec<JobMessage>,
    /// The model for messages that do not set one. Defaults to the queue's model.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub model: Option<String>,
    /// The default system prompt of `prompt` messages, up to 128 KiB. Defaults to the queue's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub system_prompt: Option<String>,
    /// Model parameters, such as `max_tokens`, for messages that do not set them. Each overrides the queue's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>, nullable = false))]
    pub parameters: Option<RawObject>,
    /// The most that the batch may cost, in millionths of a dollar. Every model must have a price.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, format = "uint64", nullable = false))]
    pub max_cost_micros: Option<u64>,
    /// The priority for messages that do not set one, 1 (highest) to 5. Defaults to the queue's priority.
    #[serde(default, deserialize_with = "crate::integer::priority", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 5))]
    pub priority: Option<u8>,
    /// Seconds until waiting messages expire, 1 to 2,592,000 (30 days). If omitted, they never expire.
    #[serde(deserialize_with = "integer::some_whole", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false, minimum = 1, maximum = 2_592_000, format = "uint64"))]
    pub expires_in: Option<u64>,
    /// Earliest time at which the messages may run (RFC 3339).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub not_before: Option<String>,
    /// A webhook to call when the batch finishes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub webhook: Option<BatchWebhook>,
    /// Any JSON object of up to 64 KiB, stored with the batch.
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub metadata: Map<String, Value>,
}

/// Thirty days in seconds.
const MONTH_S: u64 = 30 * 24 * 60 * 60;

impl BatchRequest {
    /// Validates all fields except `messages`.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub fn validate(&self) -> Result<(), FieldError> {
        check_priority(self.priority)?;
        check_defaults(self.system_prompt.as_deref(), self.parameters.as_ref())?;
        if self.model.as_ref().is_some_and(|model| !(1..=MAX_JOB_TEXT_BYTES).contains(&model.len())) {
            return Err(FieldError::new("model", format!("must be 1 to {MAX_JOB_TEXT_BYTES} bytes long")));
        }
        if self.max_cost_micros == Some(0) {
            return Err(FieldError::new("max_cost_micros", "must be at least 1"));
        }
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
        check(r#"{"prompt": "a", "body": {}}"#, Err("cannot be combined"));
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
