//! Response types of the batch job API.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::jobs::{BatchOutcome, QueueChange, WorkerCount};

/// A job queue with its settings and message counts.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QueueAnswer {
    /// The queue's name and complete settings.
    #[serde(flatten)]
    pub settings: QueueChange,
    /// State of the queue: `running`, `paused` or `draining`.
    pub state: String,
    /// The provider's error, if a problem with the account paused the queue.
    #[serde(default)]
    pub pause_reason: Option<String>,
    /// Number of messages waiting to run.
    pub waiting: u64,
    /// Number of messages leased to workers.
    pub in_flight: u64,
    /// Number of failed messages.
    pub dead: u64,
    /// Creation time (RFC 3339, UTC).
    pub created_at: String,
}

/// A list of job queues.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QueueList {
    /// The queues, ordered by name.
    pub queues: Vec<QueueAnswer>,
}

/// The cluster's default secret for signing webhooks.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WebhookSecretAnswer {
    /// The secret: `whsec_` followed by base64.
    pub secret: String,
}

/// A batch and its progress.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BatchAnswer {
    /// ID of the batch.
    pub id: String,
    /// Name of the batch's queue.
    pub queue: String,
    /// Status of the batch: `in_progress`, `finalizing`, `cancelling`, `completed`, `cancelled` or `expired`. A batch
    /// of OpenAI's API whose input file was invalid is `failed`.
    pub status: String,
    /// Aggregate outcome of the messages, or `null` until the batch finishes.
    pub outcome: Option<BatchOutcome>,
    /// Total number of messages.
    pub request_count: u32,
    /// Number of finished messages, with any outcome.
    pub response_count: u32,
    /// Number of messages that succeeded.
    pub succeeded: u32,
    /// Number of messages that failed on every attempt.
    pub failed: u32,
    /// Number of cancelled messages.
    pub cancelled: u32,
    /// Number of messages that expired before they ran.
    pub expired: u32,
    /// Number of succeeded messages whose response is incomplete, usually because of a token limit.
    #[serde(default)]
    pub truncated: u32,
    /// Number of succeeded messages that the model refused or a content filter stopped.
    #[serde(default)]
    pub refused: u32,
    /// Number of succeeded messages whose response calls a tool.
    #[serde(default)]
    pub tool_calls: u32,
    /// Percentage of messages that have finished, 0 to 100.
    pub percent: f64,
    /// Number of finished messages per provider. Each counts toward the provider of its last attempt.
    #[serde(default)]
    pub providers: BTreeMap<String, u32>,
    /// Total number of input tokens.
    pub input_tokens: u64,
    /// Total number of output tokens.
    pub output_tokens: u64,
    /// The part of `input_tokens` that providers read from their prompt cache.
    #[serde(default)]
    pub cached_input_tokens: u64,
    /// The part of `output_tokens` that models used for reasoning.
    #[serde(default)]
    pub reasoning_tokens: u64,
    /// The cost of all attempts at the providers' prices, in millionths of a dollar.
    #[serde(default)]
    pub cost_micros: u64,
    /// The part of `cost_micros` for which a provider has reported no usage, as after a timeout or a crash.
    #[serde(default)]
    pub estimated_cost_micros: u64,
    /// The cost limit of the batch, in millionths of a dollar.
    #[serde(default)]
    pub max_cost_micros: Option<u64>,
    /// Submission time (RFC 3339, UTC).
    pub created_at: String,
    /// Time when the batch finished (RFC 3339, UTC), or `null` until then.
    pub ended_at: Option<String>,
    /// Time when messages that have not run expire (RFC 3339, UTC), if the batch has a deadline.
    #[serde(default)]
    pub expires_at: Option<String>,
    /// Time when the results are deleted (RFC 3339, UTC), or `null` until the batch finishes.
    #[serde(default)]
    pub results_expire_at: Option<String>,
    /// Whether the results were deleted. Requests for them return 410.
    #[serde(default)]
    pub results_expired: bool,
    /// Why messages are waiting, such as a limit or a provider's error.
    #[serde(default)]
    pub waiting_reason: Option<String>,
    /// Why the batch stopped by itself: its cost limit, or an invalid input file.
    #[serde(default)]
    pub stop_reason: Option<String>,
    /// Delivery state of the completion webhook, if the batch has one.
    #[serde(default)]
    pub webhook: Option<WebhookState>,
    /// The metadata submitted with the batch.
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub metadata: Map<String, Value>,
    /// The first 100 invalid lines that were skipped because the upload set `skip_invalid`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<InvalidLine>,
    /// Total number of skipped lines.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub skipped_count: u64,
    /// How the uploaded file was read. Only the response to the submission has notes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// Delivery state of a batch's completion webhook.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WebhookState {
    /// The receiver's URL, without credentials or query.
    pub url: String,
    /// `waiting` until the batch finishes, then `pending`, `retrying`, `delivered` or `failed`. It is `skipped` if the
    /// webhook does not subscribe to the event, and `unknown` during a rolling upgrade.
    pub status: String,
    /// Number of delivery attempts.
    pub attempts: u32,
    /// Why the last attempt failed.
    pub last_error: Option<String>,
    /// Time of the next attempt (RFC 3339, UTC).
    pub next_attempt_at: Option<String>,
}

/// The estimated size and cost of a batch that was validated but not submitted.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BatchEstimate {
    /// Number of valid messages.
    pub messages: u32,
    /// Estimated number of input tokens.
    pub input_tokens: u64,
    /// Maximum number of output tokens, or `null` if a message has no known maximum.
    pub max_output_tokens: Option<u64>,
    /// Estimated cost of the input in millionths of a dollar, or `null` if a model has no price.
    pub input_cost_micros: Option<u64>,
    /// Cost if every response has its maximum length, or `null` if a price or a maximum is unknown.
    pub max_cost_micros: Option<u64>,
    /// The prompt of the first message, with its template filled in.
    pub first_prompt: Option<String>,
    /// How the uploaded file was read, and whether responses would be capped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Why messages would not run, such as a maximum cost or a budget that cannot pay for one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The first 100 invalid lines that `skip_invalid` would skip.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<InvalidLine>,
    /// Total number of such lines.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub skipped_count: u64,
    /// Whether the queue has `batch_api`, so that the `batch_api_` costs apply.
    #[serde(default)]
    pub uses_batch_api: bool,
    /// `input_cost_micros` in the providers' batch APIs, or `null` if a model has no price or no such provider.
    #[serde(default)]
    pub batch_api_input_cost_micros: Option<u64>,
    /// `max_cost_micros` in the providers' batch APIs, or `null` if it is unknown.
    #[serde(default)]
    pub batch_api_max_cost_micros: Option<u64>,
    /// Number of provider batches that must run one after another to stay within the maximum cost and the budgets. Each
    /// can take a day. It is `null` for a queue without `batch_api`, and if a message does not fit in those bounds.
    #[serde(default)]
    pub batch_api_rounds: Option<u32>,
}

/// The start of an uploaded table. Both lists are empty for plain lines and JSON.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FilePreview {
    /// The column names.
    pub columns: Vec<String>,
    /// The first five data rows. A cell of more than 200 characters is shortened.
    pub rows: Vec<Vec<String>>,
}

/// New settings for a cancelled or expired batch that is resumed.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields, expecting = "an object with `expires_in` or `max_cost_micros`")]
pub struct ResumeRequest {
    /// Seconds from now until messages that have not run expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<u64>,
    /// The new cost limit, in millionths of a dollar. It includes what the batch has already cost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_cost_micros: Option<u64>,
}

/// Progress of a batch, with its rate and estimated time left.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BatchProgress {
    /// Current state of the batch.
    #[serde(flatten)]
    pub batch: BatchAnswer,
    /// Messages finished per second, as a moving average.
    pub rate: f64,
    /// Estimated seconds until the batch finishes at this rate, or `null` if no messages are finishing.
    pub eta_s: Option<u64>,
}

/// An uploaded line that is not a valid message.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct InvalidLine {
    /// Line number, starting at 1.
    pub line: u64,
    /// The reason why the line is invalid.
    pub error: String,
}

/// A list of batches.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BatchList {
    /// The batches, newest first.
    pub batches: Vec<BatchAnswer>,
}

/// A message and, once it has finished, its result.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MessageAnswer {
    /// ID of the message.
    pub message_id: String,
    /// The ID that the client assigned, if any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub custom_id: String,
    /// Status of the message: `waiting`, `running`, `succeeded`, `failed`, `cancelled` or `expired`.
    pub status: String,
    /// The submitted prompt.
    pub prompt: Option<String>,
    /// The value submitted with the message, unchanged.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub supportive_variable: Value,
    /// Text of the model's response.
    pub result: Option<String>,
    /// Why the model stopped, as the provider reports it: for example `stop`, `length` or `max_tokens`.
    #[serde(default)]
    pub finish_reason: Option<String>,
    /// The explanation, if the model refused or a content filter stopped the response.
    #[serde(default)]
    pub refusal: Option<String>,
    /// The tool calls of the response, in the provider's format.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<Object>))]
    pub tool_calls: Vec<Value>,
    /// The provider's full response, if the message had a `body` or the other fields omit part of the output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Object, nullable = false))]
    pub response: Option<Value>,
    /// The reason why the message failed.
    pub error_message: Option<String>,
    /// Error class of the failure, such as `timeout`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub error_class: Option<String>,
    /// Why the message is waiting, such as a limit or a provider's error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub waiting_reason: Option<String>,
    /// Provider of the last attempt.
    pub provider: Option<String>,
    /// Model of the last attempt.
    pub model: Option<String>,
    /// Number of attempts.
    pub attempts: u32,
    /// Number of attempts whose worker stopped before reporting a result. The provider may have processed them.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub lost_attempts: u32,
    /// Number of input tokens.
    pub input_tokens: u64,
    /// Number of output tokens.
    pub output_tokens: u64,
    /// The part of `input_tokens` that the provider read from its prompt cache.
    #[serde(default)]
    pub cached_input_tokens: u64,
    /// The part of `output_tokens` that the model used for reasoning.
    #[serde(default)]
    pub reasoning_tokens: u64,
    /// The cost of the last attempt at the provider's prices, in millionths of a dollar.
    #[serde(default)]
    pub cost_micros: u64,
    /// Whether retention has deleted the request and the response. Only a list of dead letters has such messages.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub results_expired: bool,
}

fn is_zero<N: Default + PartialEq>(number: &N) -> bool {
    *number == N::default()
}

/// Messages with their results.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ResultList {
    /// The messages and their results, in submission order.
    pub results: Vec<MessageAnswer>,
}

/// A page of messages.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MessageList {
    /// The messages.
    pub messages: Vec<MessageAnswer>,
}

/// The failed messages of a batch or a queue, counted by error class.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ErrorSummary {
    /// The classes that have failed messages, ordered by name.
    pub classes: Vec<ErrorClassCount>,
    /// Whether every failed message was counted. Counting stops after a queue's first 100,000.
    pub complete: bool,
}

/// The failed messages of one error class.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ErrorClassCount {
    /// The error class, such as `timeout`.
    pub error_class: String,
    /// Number of failed messages.
    pub count: u32,
    /// The error of the first of these messages.
    pub example: Option<String>,
}

/// The result of a redrive, which requeues failed messages.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RedriveAnswer {
    /// Number of messages that will run again.
    pub redriven: u32,
}

/// A worker of a queue.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WorkerAnswer {
    /// ID of the worker, which is stable for its lifetime.
    pub id: String,
    /// ID of the node that runs the worker.
    pub node: u64,
    /// Name of the worker's queue.
    pub queue: String,
    /// Number of messages leased to the worker.
    pub in_flight: u32,
    /// Time of the last heartbeat (RFC 3339, UTC). A worker sends one every 15 seconds.
    pub heard_at: String,
}

/// A line of a worker's log.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WorkerLogLine {
    /// Time when the line was logged (RFC 3339, UTC).
    pub at: String,
    /// Text of the line.
    pub text: String,
}

/// The latest lines of a worker's log.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WorkerLog {
    /// Up to 100 lines, oldest first.
    pub lines: Vec<WorkerLogLine>,
}

/// Workers of a queue.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WorkerList {
    /// The desired number of workers.
    pub wanted: WorkerCount,
    /// The most calls that the responding node makes at a time, for all queues and workers: its `jobs.max_in_flight`.
    #[serde(default)]
    pub max_in_flight: u32,
    /// How many of those one queue can have if its calls take more than a second.
    #[serde(default)]
    pub max_slow_in_flight: u32,
    /// The live workers.
    pub workers: Vec<WorkerAnswer>,
}
