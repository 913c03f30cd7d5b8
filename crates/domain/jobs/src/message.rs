//! Messages, their leases and their results.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::batch::{Closed, Usage};
use crate::ids::{MessageId, WorkerId};

/// Maximum size of a message, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// A message that is submitted.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NewMessage {
    /// Id that the client knows it by; may be empty.
    pub custom_id: String,
    /// Messages of one key are run one after the other, in their order; none if empty.
    pub key: String,
    /// Priority, if it is another than the batch's.
    pub priority: Option<u8>,
    /// Milliseconds before it is run.
    pub delay_ms: i64,
    /// Estimated tokens, by which tenants are served; at least 1.
    pub tokens: u32,
    /// The request, opaque to this crate. A large payload continues in further parts.
    pub payload: Bytes,
}

/// A message.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Message {
    /// Id that the client knows it by; may be empty.
    pub custom_id: String,
    /// Messages of one key are run one after the other, in their order; none if empty.
    pub key: String,
    /// Priority, from 1, the highest, to 5.
    pub priority: u8,
    /// Estimated tokens.
    pub tokens: u32,
    /// Number of attempts that were begun.
    pub attempts: u32,
    /// Attempts whose worker stopped before reporting. The provider may have processed them.
    pub lost_attempts: u32,
    /// Number of times that it was put back because of a limit or a pause.
    pub postponements: u32,
    /// The lifecycle phase. In a closed batch, a waiting message counts as ended.
    pub phase: MessagePhase,
}

/// The lifecycle phase of a message.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum MessagePhase {
    /// It waits for a worker, or for another message of its key.
    Waiting,
    /// It waits until a time by the group's clock, in milliseconds.
    Delayed(i64),
    /// A worker has it.
    Leased(Lease),
    /// It has ended.
    Ended(Box<End>),
}

/// A worker's exclusive right to run a message and report its result.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Lease {
    /// Position in the log of the entry that gave it: a fencing token, since a later lease of the message has a higher one.
    pub token: u64,
    /// The worker.
    pub worker: WorkerId,
}

/// End of a message.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct End {
    /// How it ended.
    pub outcome: Outcome,
    /// When, in Unix milliseconds.
    pub unix_ms: i64,
    /// The last call, if one was made.
    pub call: CallSummary,
}

/// How a message ended.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Outcome {
    /// A provider answered.
    Succeeded,
    /// No attempt succeeded.
    Failed,
    /// It was cancelled before it was run.
    Cancelled,
    /// It was not run in time.
    Expired,
}

impl From<Closed> for Outcome {
    fn from(closed: Closed) -> Self {
        match closed {
            Closed::Cancelled => Self::Cancelled,
            Closed::Expired => Self::Expired,
        }
    }
}

/// Summary of a call. Its answer is kept beside it.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct CallSummary {
    /// Provider that was called last; empty if none was.
    pub provider: String,
    /// Model that was called.
    pub model: String,
    /// Status of the answer; 0 without one.
    pub status: u16,
    /// Class of the failure; empty after a success.
    pub class: String,
    /// Description of the failure, for people.
    pub error: String,
    /// Tokens and costs.
    pub usage: Usage,
    /// Duration of the call.
    pub took_ms: u64,
}

/// A worker's report on a message that it has.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Report {
    /// The message.
    pub message: MessageId,
    /// Token of the lease.
    pub lease: u64,
    /// The result of the attempt.
    pub result: CallResult,
}

/// The result of one attempt at a leased message.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum CallResult {
    /// The call succeeded. Holds the response, or the last part of a large one.
    Succeeded(CallSummary, Bytes),
    /// The call failed.
    Failed {
        /// The call.
        call: CallSummary,
        /// Answer of the provider, if it gave one.
        answer: Bytes,
        /// The retry delay in milliseconds, or `None` if the failure is permanent.
        retry_in_ms: Option<i64>,
    },
    /// The call must wait, for example for a limit or a throttling provider. This consumes no attempt.
    Postponed {
        /// Milliseconds before the message may be leased again.
        wait_ms: i64,
        /// Whether a Tollgate limit denied the call. If so, the queue's `on_limit` applies.
        is_limited: bool,
    },
}
