//! Answers of the batch service.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::jobs::{BatchOutcome, QueueChange, WorkerCount};

/// A queue.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QueueAnswer {
    /// Its name and settings, all of them.
    #[serde(flatten)]
    pub settings: QueueChange,
    /// `running`, `paused` or `draining`.
    pub state: String,
    /// Messages that wait.
    pub waiting: u64,
    /// Messages that workers have.
    pub in_flight: u64,
    /// Messages that failed.
    pub dead: u64,
    /// When it was made: RFC 3339, in UTC.
    pub created_at: String,
}

/// Queues in the order of their names.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QueueList {
    /// The queues.
    pub queues: Vec<QueueAnswer>,
}

/// The cluster's own secret for webhooks.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WebhookSecretAnswer {
    /// `whsec_` and base64.
    pub secret: String,
}

/// A batch, and how far it is.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BatchAnswer {
    /// Its id.
    pub id: String,
    /// Its queue.
    pub queue: String,
    /// `in_progress`, `finalizing`, `cancelling`, `completed`, `cancelled` or `expired`.
    pub status: String,
    /// Outcome of its messages; `null` until it has ended.
    pub outcome: Option<BatchOutcome>,
    /// Number of messages.
    pub request_count: u32,
    /// Messages that have ended.
    pub response_count: u32,
    /// Messages that were answered.
    pub succeeded: u32,
    /// Messages that no attempt has answered.
    pub failed: u32,
    /// Messages that were cancelled.
    pub cancelled: u32,
    /// Messages that were not run in time.
    pub expired: u32,
    /// Part of the messages that has ended.
    pub percent: f64,
    /// Messages that have ended by the provider that was called last.
    #[serde(default)]
    pub providers: BTreeMap<String, u32>,
    /// Tokens of all inputs.
    pub input_tokens: u64,
    /// Tokens of all outputs.
    pub output_tokens: u64,
    /// Costs at the prices of the providers, in millionths of a dollar.
    #[serde(default)]
    pub cost_micros: u64,
    /// When it was submitted: RFC 3339, in UTC.
    pub created_at: String,
    /// When it ended.
    pub ended_at: Option<String>,
    /// As it was submitted.
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub metadata: Map<String, Value>,
    /// The first hundred lines of the upload that were left out, because `skip_invalid` was asked for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<InvalidLine>,
    /// Number of lines that were left out.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub skipped_count: u64,
}

/// Progress of a batch, with its rate and estimated time left.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BatchProgress {
    /// The batch as it is now.
    #[serde(flatten)]
    pub batch: BatchAnswer,
    /// Messages that end in a second, as a moving average.
    pub rate: f64,
    /// Seconds until all have ended at that rate; `null` if none ends.
    pub eta_s: Option<u64>,
}

/// A line of an upload that is no message.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct InvalidLine {
    /// Its number, from 1 on.
    pub line: u64,
    /// What is wrong with it.
    pub error: String,
}

/// Batches, the latest first.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BatchList {
    /// The batches.
    pub batches: Vec<BatchAnswer>,
}

/// A message, and its result as soon as there is one.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MessageAnswer {
    /// Its id.
    pub message_id: String,
    /// Id that the client knows it by.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub custom_id: String,
    /// `waiting`, `running`, `succeeded`, `failed`, `cancelled` or `expired`.
    pub status: String,
    /// As it was submitted.
    pub prompt: Option<String>,
    /// As it was submitted.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub supportive_variable: Value,
    /// Text of the answer.
    pub result: Option<String>,
    /// Answer of the provider, where the message had a `body`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Object, nullable = false))]
    pub response: Option<Value>,
    /// Why it failed.
    pub error_message: Option<String>,
    /// Class of the failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub error_class: Option<String>,
    /// Provider that was called last.
    pub provider: Option<String>,
    /// Model that was called last.
    pub model: Option<String>,
    /// Number of attempts.
    pub attempts: u32,
    /// Those among them whose worker stopped before it reported: a provider may have answered nobody.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub lost_attempts: u32,
    /// Tokens of the input.
    pub input_tokens: u64,
    /// Tokens of the output.
    pub output_tokens: u64,
    /// Costs at the prices of the provider, in millionths of a dollar.
    #[serde(default)]
    pub cost_micros: u64,
}

fn is_zero<N: Default + PartialEq>(number: &N) -> bool {
    *number == N::default()
}

/// Messages with their results.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ResultList {
    /// In the order of the batch.
    pub results: Vec<MessageAnswer>,
}

/// A page of messages.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MessageList {
    /// The messages.
    pub messages: Vec<MessageAnswer>,
}

/// Outcome of a redrive.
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
    /// Its id, which it has until it ends.
    pub id: String,
    /// Number of its node.
    pub node: u64,
    /// Its queue.
    pub queue: String,
    /// Messages that it has.
    pub in_flight: u32,
    /// When it was heard last, which is every 15 s: RFC 3339, in UTC.
    pub heard_at: String,
}

/// A line of a worker's log.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WorkerLogLine {
    /// Time of the line: RFC 3339, in UTC.
    pub at: String,
    /// Text of the line.
    pub text: String,
}

/// The latest lines of a worker's log.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WorkerLog {
    /// Up to 100, the latest last.
    pub lines: Vec<WorkerLogLine>,
}

/// Workers of a queue.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WorkerList {
    /// Number of them that there should be.
    pub wanted: WorkerCount,
    /// Those that are alive.
    pub workers: Vec<WorkerAnswer>,
}
