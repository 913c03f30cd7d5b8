//! Batch submissions, stored batches and their progress.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::{BatchId, QueueName};
use crate::webhook::Webhook;

/// Maximum number of messages in a batch.
pub const MAX_MESSAGES: u32 = 50_000;
/// Maximum total size of a batch's messages, in bytes.
pub const MAX_BATCH_BYTES: u64 = 200 << 20;

/// A batch that is submitted.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NewBatch {
    /// The ID, chosen by the submitting node.
    pub id: BatchId,
    /// The queue.
    pub queue: QueueName,
    /// Its tenant: a prefix, or `prefix@id` for a token with labels. Tenants of a queue are served in turns.
    pub tenant: String,
    /// The labels that limits match its calls on.
    pub labels: BTreeMap<String, String>,
    /// Priority of its messages, from 1, the highest, to 5.
    pub priority: u8,
    /// Milliseconds before the first message is run.
    pub delay_ms: i64,
    /// Milliseconds after which messages that wait expire; `None` if they never do.
    pub expires_in_ms: Option<i64>,
    /// The completion webhook.
    pub webhook: Option<Webhook>,
    /// Free-form client metadata.
    pub metadata: String,
    /// State of a foreign protocol, such as OpenAI's, stored with the batch as JSON; empty for the native API.
    pub protocol: String,
}

/// The end of an upload: all messages are there.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Completion {
    /// Key by which a repeated submission is recognised.
    pub idempotency: Option<IdempotencyKey>,
}

/// Key by which a repeated submission is recognised.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct IdempotencyKey {
    /// The key, as the client chose it.
    pub key: String,
    /// Hash of the submission, which detects reuse of the key with a different body.
    pub digest: [u8; 32],
}

/// A batch.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Batch {
    /// As it was submitted.
    pub submitted: NewBatch,
    /// When it was submitted, in Unix milliseconds.
    pub created_unix_ms: i64,
    /// Position in the log of its submission: earlier batches are run first.
    pub order: u64,
}

/// The state and counters of a batch.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Progress {
    /// The lifecycle phase.
    pub phase: BatchPhase,
    /// Why the batch was closed, if it was. This is also the outcome of all messages that were waiting.
    pub closed: Option<Closed>,
    /// Time of the closing, in Unix milliseconds.
    pub closed_unix_ms: Option<i64>,
    /// Messages that wait for a worker, for their time or for another message.
    pub waiting: u32,
    /// Messages that workers have.
    pub leased: u32,
    /// Messages that ended, by how they did.
    pub ended: Ended,
    /// Bytes of its messages.
    pub bytes: u64,
    /// Estimated tokens of those that wait.
    pub(crate) waiting_tokens: u64,
    /// Priorities of its messages, a bit each.
    pub(crate) priorities: u8,
    /// Tokens and costs of its calls.
    pub usage: Usage,
    /// Messages that ended, by the provider that was called last.
    pub by_provider: BTreeMap<String, u32>,
    /// How many times the batch has ended. A redrive makes it end again.
    pub endings: u32,
    /// When it ended last, in Unix milliseconds.
    pub ended_unix_ms: Option<i64>,
    /// By the group's clock, the time before which no message is begun; `None` once it has come.
    pub(crate) held_until_ms: Option<i64>,
    /// When its messages started waiting for limits, on the group's clock. Used for priority aging, and cleared by a
    /// call.
    pub(crate) lined_up_ms: Option<i64>,
    /// Messages in a row that were postponed.
    pub(crate) postponed_in_a_row: u32,
    /// Payloads and results are gone.
    pub is_emptied: bool,
    /// Retention of results and of counts, in milliseconds. Copied from the queue, which may be deleted first.
    pub(crate) keep_ms: (i64, i64),
    /// Time of the last upload activity, on the group's clock.
    pub(crate) touched_ms: i64,
}

/// The lifecycle phase of a batch.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum BatchPhase {
    /// Messages are still being uploaded. None runs, and clients cannot see the batch.
    Uploading,
    /// The batch is being removed after a delete request, the end of its retention or an abandoned upload.
    Discarded,
    /// Its messages are run.
    Running,
    /// It was closed, and workers still have messages of it.
    Closing,
    /// All messages have ended.
    Finalizing,
    /// The batch has ended. Its webhook may still be pending.
    Ended,
}

/// Why a batch stopped starting messages.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Closed {
    /// Cancelled by a client.
    Cancelled,
    /// Expired before all messages were run.
    Expired,
}

/// Number of messages by how they ended.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Ended {
    /// A provider answered.
    pub succeeded: u32,
    /// No attempt succeeded.
    pub failed: u32,
    /// Cancelled before they were run.
    pub cancelled: u32,
    /// Not run in time.
    pub expired: u32,
}

impl Ended {
    /// All that ended.
    pub fn total(&self) -> u32 {
        self.succeeded + self.failed + self.cancelled + self.expired
    }
}

/// Tokens and costs of calls.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Usage {
    /// Tokens of the inputs.
    pub input_tokens: u64,
    /// Tokens of the outputs.
    pub output_tokens: u64,
    /// Costs in millionths of the currency of the prices.
    pub cost_micros: u64,
}

impl Usage {
    pub(crate) fn add(&mut self, other: Self) {
        self.input_tokens = self.input_tokens.saturating_add(other.input_tokens);
        self.output_tokens = self.output_tokens.saturating_add(other.output_tokens);
        self.cost_micros = self.cost_micros.saturating_add(other.cost_micros);
    }
}

impl Progress {
    pub(crate) fn new(now_ms: i64) -> Self {
        Self {
            phase: BatchPhase::Uploading,
            closed: None,
            closed_unix_ms: None,
            waiting: 0,
            leased: 0,
            ended: Ended::default(),
            bytes: 0,
            waiting_tokens: 0,
            priorities: 0,
            usage: Usage::default(),
            by_provider: BTreeMap::new(),
            endings: 0,
            ended_unix_ms: None,
            held_until_ms: None,
            lined_up_ms: None,
            postponed_in_a_row: 0,
            is_emptied: false,
            keep_ms: (0, 0),
            touched_ms: now_ms,
        }
    }

    /// Number of messages.
    pub fn messages(&self) -> u32 {
        self.waiting + self.leased + self.ended.total()
    }
}
