//! Batches, as they are submitted and as they go on.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::{BatchId, QueueName};
use crate::webhook::Webhook;

/// The most messages of a batch.
pub const MAX_MESSAGES: u32 = 50_000;
/// The most bytes of a batch's messages.
pub const MAX_BATCH_BYTES: u64 = 200 << 20;

/// A batch that is submitted.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NewBatch {
    /// Id, which whoever submits it has chosen.
    pub id: BatchId,
    /// The queue.
    pub queue: QueueName,
    /// Its tenant: a prefix, or `prefix@id` for a token with labels. Tenants of a queue are served in turns.
    pub tenant: String,
    /// Labels of its calls, by which limits know whose they are.
    pub labels: BTreeMap<String, String>,
    /// Priority of its messages, from 1, the highest, to 5.
    pub priority: u8,
    /// Milliseconds before the first message is run.
    pub delay_ms: i64,
    /// Milliseconds after which messages that wait expire; `None` if they never do.
    pub expires_in_ms: Option<i64>,
    /// Receiver of the news that the batch has ended.
    pub webhook: Option<Webhook>,
    /// Free text of whoever submits it.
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
    /// Hash of all that the client submitted: another body must not be taken for the same.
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

/// How far a batch is.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Progress {
    /// Where it stands.
    pub phase: BatchPhase,
    /// Why no message is begun any more; those that waited then have ended so. `None` while it is not closed.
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
    /// Number of times that it ended: once, and again each time that failed messages were run anew.
    pub endings: u32,
    /// When it ended last, in Unix milliseconds.
    pub ended_unix_ms: Option<i64>,
    /// By the group's clock, the time before which no message is begun; `None` once it has come.
    pub(crate) held_until_ms: Option<i64>,
    /// By the group's clock, the time since which its messages wait for limits; `None` once one was called. Their priority rises from then on.
    pub(crate) lined_up_ms: Option<i64>,
    /// Messages in a row that were postponed.
    pub(crate) postponed_in_a_row: u32,
    /// Payloads and results are gone.
    pub is_emptied: bool,
    /// Milliseconds for which results and counts are kept after the end, as its queue said last: that may be gone by then.
    pub(crate) keep_ms: (i64, i64),
    /// By the group's clock, when the upload went on last.
    pub(crate) touched_ms: i64,
}

/// Where a batch stands.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum BatchPhase {
    /// Messages are still being uploaded, and none is run. The batch does not exist yet for whoever asks.
    Uploading,
    /// It is being removed: somebody asked for it, its time was over, or its upload was cut off.
    Discarded,
    /// Its messages are run.
    Running,
    /// It was closed, and workers still have messages of it.
    Closing,
    /// All messages have ended.
    Finalizing,
    /// It is over, and whoever waits was told or is being told.
    Ended,
}

/// Why no message of a batch is begun any more.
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
