//! Batch submissions, stored batches and their progress.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::details::{BatchOptions, BatchState, ProgressDetails};
use crate::ids::{BatchId, QueueName};
use crate::webhook::Webhook;

/// Maximum number of messages in a batch.
pub const MAX_MESSAGES: u32 = 50_000;
/// Maximum total size of a batch's messages, in bytes.
pub const MAX_BATCH_BYTES: u64 = 200 << 20;

/// A batch submission.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NewBatch {
    /// The ID, chosen by the submitting node.
    pub id: BatchId,
    /// The queue.
    pub queue: QueueName,
    /// The tenant: a prefix, or `prefix@id` for a token with labels. A queue schedules its tenants fairly.
    pub tenant: String,
    /// The labels used to match the batch's calls against limits.
    pub labels: BTreeMap<String, String>,
    /// Priority of its messages, from 1, the highest, to 5.
    pub priority: u8,
    /// Milliseconds before the first message is run.
    pub delay_ms: i64,
    /// Milliseconds until waiting messages expire, or `None` for no expiry.
    pub expires_in_ms: Option<i64>,
    /// The completion webhook.
    pub webhook: Option<Webhook>,
    /// Free-form client metadata.
    pub metadata: String,
    /// State of a foreign protocol, such as OpenAI's, stored with the batch as JSON; empty for the native API.
    pub protocol: String,
    /// Optional settings.
    #[serde(skip)]
    pub options: BatchOptions,
}

/// Marks an upload as complete.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Completion {
    /// The submission's idempotency key, if any.
    pub idempotency: Option<IdempotencyKey>,
}

/// A key that identifies retries of the same submission.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct IdempotencyKey {
    /// The client-supplied key.
    pub key: String,
    /// Hash of the submission, which detects reuse of the key with a different body.
    pub digest: [u8; 32],
}

/// A stored batch.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Batch {
    /// The original submission.
    pub submitted: NewBatch,
    /// When it was submitted, in Unix milliseconds.
    pub created_unix_ms: i64,
    /// The log index of the submission. Earlier batches run first.
    pub order: u64,
}

impl Batch {
    /// Returns the expiry that the submission requested, in Unix milliseconds.
    pub(crate) fn original_expiry_unix_ms(&self) -> Option<i64> {
        self.submitted.expires_in_ms.map(|wait_ms| self.created_unix_ms.saturating_add(wait_ms))
    }
}

/// The state and counters of a batch.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Progress {
    /// The lifecycle phase.
    pub phase: BatchPhase,
    /// Why the batch was closed, if it was. This is also the outcome of all messages that were waiting.
    pub closed: Option<Closed>,
    /// When the batch was closed, in Unix milliseconds.
    pub closed_unix_ms: Option<i64>,
    /// Number of messages that are ready, delayed or blocked by an ordering key.
    pub waiting: u32,
    /// Number of messages leased to workers.
    pub leased: u32,
    /// Number of ended messages, by outcome.
    pub ended: Ended,
    /// Total size of the messages, in bytes.
    pub bytes: u64,
    /// Estimated tokens of the waiting messages.
    pub(crate) waiting_tokens: u64,
    /// A bit set of the messages' priorities.
    pub(crate) priorities: u8,
    /// Token usage and cost of all attempts.
    pub usage: Usage,
    /// Number of ended messages, by the provider of their last attempt.
    pub by_provider: BTreeMap<String, u32>,
    /// How many times the batch has ended. A redrive or a resume makes it end again.
    pub endings: u32,
    /// When the batch last ended, in Unix milliseconds.
    pub ended_unix_ms: Option<i64>,
    /// No message starts before this time on the group's clock. `None` if the batch is not held.
    pub(crate) held_until_ms: Option<i64>,
    /// When its messages started waiting for limits, on the group's clock. Used for priority aging, and cleared by a
    /// call.
    pub(crate) lined_up_ms: Option<i64>,
    /// Number of consecutive postponements.
    pub(crate) postponed_in_a_row: u32,
    /// Whether the payloads and results have been deleted.
    pub is_emptied: bool,
    /// Retention of results and of counts, in milliseconds. Copied from the queue, which may be deleted first.
    pub(crate) keep_ms: (i64, i64),
    /// Time of the last upload activity, on the group's clock.
    pub(crate) touched_ms: i64,
    /// Further counters and state.
    #[serde(skip)]
    pub details: ProgressDetails,
    /// Expiry, cost reservations and account trouble.
    #[serde(skip)]
    pub(crate) state: BatchState,
}

/// The lifecycle phase of a batch.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum BatchPhase {
    /// Messages are still being uploaded. None runs, and clients cannot see the batch.
    Uploading,
    /// The batch is being removed after a delete request, the end of its retention or an abandoned upload.
    Discarded,
    /// Workers can lease the batch's messages.
    Running,
    /// The batch was cancelled or has expired, but some messages are still leased.
    Closing,
    /// All messages have ended.
    Finalizing,
    /// The batch has ended. Its webhook may still be pending.
    Ended,
}

/// Why a batch stopped starting messages.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Closed {
    /// Cancelled by a client, or stopped by its maximum cost.
    Cancelled,
    /// Expired before all messages were run.
    Expired,
}

/// Message counts by outcome.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Ended {
    /// Messages that received a successful response.
    pub succeeded: u32,
    /// Messages with no successful attempt.
    pub failed: u32,
    /// Messages that were cancelled.
    pub cancelled: u32,
    /// Messages that expired.
    pub expired: u32,
}

impl Ended {
    /// Returns the number of ended messages.
    pub fn total(&self) -> u32 {
        self.succeeded + self.failed + self.cancelled + self.expired
    }
}

/// The token usage and cost of LLM calls.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Usage {
    /// Number of input tokens.
    pub input_tokens: u64,
    /// Number of output tokens.
    pub output_tokens: u64,
    /// Cost in millionths of the pricing currency.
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
            details: ProgressDetails::default(),
            state: BatchState::default(),
        }
    }

    /// Returns when the payloads and results are deleted, in Unix milliseconds, or `None` until the batch ends.
    pub fn results_expire_unix_ms(&self) -> Option<i64> {
        self.ended_unix_ms.map(|ended_ms| ended_ms.saturating_add(self.keep_ms.0))
    }

    /// Returns the part of the cost that is estimated, because the providers have reported no usage for it.
    pub fn estimated_micros(&self) -> u64 {
        self.state.estimated_micros
    }

    /// Returns whether clients can see the batch.
    pub(crate) fn is_visible(&self) -> bool {
        !matches!(self.phase, BatchPhase::Uploading | BatchPhase::Discarded)
    }

    /// Number of messages.
    pub fn messages(&self) -> u32 {
        self.waiting + self.leased + self.ended.total()
    }
}
