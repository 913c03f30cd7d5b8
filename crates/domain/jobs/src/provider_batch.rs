//! A provider batch: messages of one batch that run together through a provider's own batch API.
//!
//! ```text
//! Filling ─► Sealed ─► Sending ─► Running ─────────────────────────┐
//!              │          │          │                             │
//!              └──────────┴──────────┴─► Returned or Abandoned ────┴─► Finished
//! ```
//!
//! Its messages stay leased, to [`WorkerId::PROVIDER`](crate::WorkerId::PROVIDER). Only the node that commits `Sending`
//! submits it, and only once. A retry is a new provider batch.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tollgate_kv::Key;

use crate::batch::Usage;
use crate::ids::{BatchId, MessageId, QueueName};
use crate::message::CallResult;

/// Maximum size of a provider batch's requests. A node holds them in memory to submit them.
pub const MAX_PROVIDER_BATCH_BYTES: u64 = 32 << 20;

/// Maximum number of messages in a provider batch. Providers return no result before a batch ends.
pub const MAX_PROVIDER_BATCH_MESSAGES: u32 = 10_000;

/// Identifies a provider batch. It displays as the tag by which the batch is recognized at the provider.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct ProviderBatchId {
    /// The batch of its messages.
    pub batch: BatchId,
    /// Unique across batches and clusters.
    pub random: u128,
}

impl fmt::Display for ProviderBatchId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "tollgate_{:032x}", self.random)
    }
}

impl Key for ProviderBatchId {
    fn encode(&self, bytes: &mut Vec<u8>) {
        (self.batch, self.random).encode(bytes);
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        Key::decode(bytes).map(|(batch, random)| Self { batch, random })
    }
}

/// A stored provider batch. It can outlive its batch, because the provider bills even messages that were cancelled.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ProviderBatch {
    /// The batch's queue.
    pub queue: QueueName,
    /// The batch's tenant.
    pub tenant: String,
    /// The provider, model and endpoint that all of its messages share. Opaque to this crate.
    pub destination: String,
    /// The lifecycle phase.
    pub phase: ProviderPhase,
    /// Number of messages.
    pub messages: u32,
    /// Size of the messages' requests.
    pub bytes: u64,
    /// When it was created, on the group's clock.
    pub opened_ms: i64,
    /// The same in Unix milliseconds.
    pub opened_unix_ms: i64,
    /// When its last message was added, on the group's clock.
    pub extended_ms: i64,
    /// Why it makes no progress, or empty.
    pub problem: String,
}

/// The lifecycle phase of a provider batch.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum ProviderPhase {
    /// Accepts messages.
    Filling,
    /// Complete, and not submitted.
    Sealed,
    /// One node has the right to submit it. The provider may or may not have it.
    Sending(Claim),
    /// The provider has it under this ID.
    Running(String),
    /// The provider has not run it and never will, so it costs nothing.
    Returned(Box<Rejection>),
    /// The provider cannot be reached, for this reason, and may have run it.
    Abandoned(String),
    /// Its cost is charged and its messages are reported. Its records are being removed.
    Finished,
}

/// A node's right to submit a provider batch.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Claim {
    /// A random number, by which the node recognizes its own claim in a retry.
    pub nonce: u128,
    /// The node's wall clock, in Unix milliseconds.
    pub unix_ms: i64,
    /// The node stops sending this long after it proposed the claim.
    pub timeout_ms: u64,
}

/// Bounds on a batch's provider batches, which only ever tighten.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Throttle {
    /// Maximum size of one. A larger message gets its own.
    pub max_bytes: u64,
    /// Whether a destination gets one at a time.
    pub is_serial: bool,
}

impl Default for Throttle {
    fn default() -> Self {
        Self { max_bytes: MAX_PROVIDER_BATCH_BYTES, is_serial: false }
    }
}

/// The outcome for the messages of a provider batch that did not run.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Rejection {
    /// The result of each message that is not among the `invalid`.
    pub result: CallResult,
    /// The messages for which the provider rejected the whole batch: the position among the members, and the result.
    pub invalid: Vec<(u32, CallResult)>,
    /// Bounds the batch's further provider batches.
    pub throttle: Throttle,
}

impl From<CallResult> for Rejection {
    fn from(result: CallResult) -> Self {
        Self { result, invalid: Vec::new(), throttle: Throttle::default() }
    }
}

/// A message's part in a provider batch. It never changes.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Member {
    /// The message.
    pub message: MessageId,
    /// The lease's fencing token.
    pub lease: u64,
    /// Size of the request. It counts as larger if another limit of the provider would be reached first.
    pub bytes: u64,
    /// The highest possible usage.
    pub worst_case: Usage,
    /// The key of each budget bucket, with the units that the message has reserved from it.
    pub holds: Vec<(u128, u64)>,
    /// The message's prices and reservation. Opaque to this crate.
    pub receipt: Bytes,
}

/// A change to a provider batch.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum ProviderStep {
    /// Moves a leased message from its worker into the provider batch that is filling for its destination.
    Join {
        /// The message.
        member: Member,
        /// See [`ProviderBatch::destination`].
        destination: String,
        /// The [`ProviderBatchId::random`] of a new provider batch, should one be needed.
        random: u128,
    },
    /// Moves from the first phase to the second. A node whose view is outdated changes nothing.
    Advance(ProviderBatchId, ProviderPhase, ProviderPhase),
    /// Sets [`ProviderBatch::problem`].
    Note {
        /// The provider batch.
        id: ProviderBatchId,
        /// The problem, or empty.
        problem: String,
        /// Whether it needs an operator. The queue then shows it like account trouble.
        is_lasting: bool,
    },
    /// Ends the batch's account trouble, because the provider is running this provider batch.
    Confirm(ProviderBatchId),
    /// Keeps a batch's provider batches filling for a message that a rate limit admits in this many milliseconds.
    Linger(BatchId, i64),
}

/// A provider batch that a query lists.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct FoundProviderBatch {
    /// Its ID.
    pub id: ProviderBatchId,
    /// Its record.
    pub batch: ProviderBatch,
    /// Whether its batch was cancelled or has expired, or no longer has a running message.
    pub is_unwanted: bool,
}
