//! Messages, their leases and their results.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::batch::{Closed, Usage};
use crate::details::{CallDetails, MessageState};
use crate::ids::{MessageId, WorkerId};

/// Maximum size of a message, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 16 << 20;

/// Maximum size of a message under the base rules, in bytes.
pub(crate) const MAX_UNEXTENDED_MESSAGE_BYTES: usize = 1 << 20;

/// A message in a batch submission.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NewMessage {
    /// The client-supplied ID. May be empty.
    pub custom_id: String,
    /// The ordering key, or empty for none. Messages that share a key run sequentially, in order.
    pub key: String,
    /// Overrides the batch's priority.
    pub priority: Option<u8>,
    /// Delay before the message can run, in milliseconds.
    pub delay_ms: i64,
    /// Estimated tokens, at least 1. Used for fair scheduling between tenants.
    pub tokens: u32,
    /// The request, opaque to this crate. A large payload continues in further parts.
    pub payload: Bytes,
}

/// A stored message.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Message {
    /// The client-supplied ID. May be empty.
    pub custom_id: String,
    /// The ordering key, or empty for none. Messages that share a key run sequentially, in order.
    pub key: String,
    /// Priority, from 1, the highest, to 5.
    pub priority: u8,
    /// Estimated tokens.
    pub tokens: u32,
    /// Number of attempts started.
    pub attempts: u32,
    /// Attempts whose worker stopped before reporting. The provider may have processed them.
    pub lost_attempts: u32,
    /// Number of times the message was requeued because of a limit or backoff.
    pub postponements: u32,
    /// The lifecycle phase. In a closed batch, a waiting message counts as ended.
    pub phase: MessagePhase,
    /// Private state of the state machine.
    #[serde(skip)]
    pub state: MessageState,
}

/// The lifecycle phase of a message.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum MessagePhase {
    /// Waiting for a worker, or for another message with the same ordering key.
    Waiting,
    /// Delayed until this time, in milliseconds on the group's clock.
    Delayed(i64),
    /// Leased to a worker.
    Leased(Lease),
    /// Ended with this result.
    Ended(Box<End>),
}

/// A worker's exclusive right to run a message and report its result.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Lease {
    /// The fencing token: the index of the log entry that granted the lease. A later lease has a higher token.
    pub token: u64,
    /// The worker.
    pub worker: WorkerId,
}

/// The final result of a message.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct End {
    /// How the message ended.
    pub outcome: Outcome,
    /// When the message ended, in Unix milliseconds.
    pub unix_ms: i64,
    /// The last call, if one was made.
    pub call: CallSummary,
}

/// How a message ended.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Outcome {
    /// A provider returned a successful response.
    Succeeded,
    /// No attempt succeeded.
    Failed,
    /// The message or its batch was cancelled.
    Cancelled,
    /// The batch expired before the message could complete.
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

/// A summary of an LLM call. The response body is stored separately.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct CallSummary {
    /// The last provider called, or empty if there was none.
    pub provider: String,
    /// Model that was called.
    pub model: String,
    /// The HTTP status, or 0 if there was no response.
    pub status: u16,
    /// Class of the failure; empty after a success.
    pub class: String,
    /// A human-readable description of the failure.
    pub error: String,
    /// Token usage and cost.
    pub usage: Usage,
    /// Duration of the call.
    pub took_ms: u64,
    /// The finish reason and token breakdown.
    #[serde(skip)]
    pub details: CallDetails,
}

const WORKER_LOST: &str = "worker_lost";
const INTERRUPTED: &str = "interrupted";

impl CallSummary {
    /// Describes an attempt whose worker stopped before its report.
    pub fn lost() -> Self {
        let error = "the worker stopped while it was processing the message".to_owned();
        Self { class: WORKER_LOST.to_owned(), error, ..Self::default() }
    }

    /// Describes a call that a shutdown has cancelled. It is billed, but uses no attempt.
    pub fn interrupted() -> Self {
        Self { class: INTERRUPTED.to_owned(), error: "a shutdown interrupted the call".to_owned(), ..Self::default() }
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.class == INTERRUPTED
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.class == WORKER_LOST
    }
}

/// A worker's report on a leased message.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Report {
    /// The message.
    pub message: MessageId,
    /// The lease's fencing token.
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
        /// The provider's response, if any.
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
    /// Like [`CallResult::Postponed`], with a reason.
    Waiting {
        /// Milliseconds before the message may be leased again.
        wait_ms: i64,
        /// The kind of obstacle.
        cause: WaitCause,
        /// A description for clients, such as the provider's error message.
        reason: String,
    },
}

impl CallResult {
    /// Returns the call, unless the message only waits.
    pub fn call(&self) -> Option<&CallSummary> {
        match self {
            Self::Succeeded(call, _) | Self::Failed { call, .. } => Some(call),
            Self::Postponed { .. } | Self::Waiting { .. } => None,
        }
    }
}

/// Why a call must wait.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum WaitCause {
    /// A Tollgate limit denied the call. The queue's `on_limit` applies.
    Limit,
    /// The provider is throttling or unavailable.
    Provider,
    /// The provider rejects the account. The whole batch waits, except for one probe per wait.
    Account,
}
