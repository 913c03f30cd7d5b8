//! Notification delivery attempts and their outcomes.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Message;

/// A notification to deliver, with the metadata needed to deduplicate it.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Delivery {
    /// Unique within the cluster, and stable across retries.
    pub id: String,
    /// The message.
    pub message: Message,
    /// True if an earlier attempt has an unknown outcome, so this may be a duplicate.
    pub may_be_repeat: bool,
}

/// The outcome of a delivery attempt. [`Attempt`] and [`RecordedOutcome`] carry details; the default carries none.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum DeliveryOutcome<Delivered = (), Retry = (), GivenUp = ()> {
    /// The receiver accepted the message.
    Delivered(Delivered),
    /// The delivery failed and will be retried.
    Retry(Retry),
    /// The delivery failed permanently.
    GivenUp(GivenUp),
}

/// The receiver's response: a receipt, a temporary failure or the reason for a permanent one. Reasons are
/// human-readable and contain no secrets.
pub type Attempt = DeliveryOutcome<String, RetryLater, String>;

/// A temporary delivery failure.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct RetryLater {
    /// The backoff that the receiver requested, if any.
    pub after: Option<Duration>,
    /// True if the message may have arrived anyway, for example because only the response was lost.
    pub may_have_arrived: bool,
    /// Why the attempt failed.
    pub reason: String,
    /// If only some of the receiver's recipients lack the message, their addresses. Each gets a copy of its own.
    pub recipients: Vec<String>,
}

/// An outcome as stored in the ledger, with the retry schedule or the reason for a permanent failure.
pub type RecordedOutcome = DeliveryOutcome<(), Retry, String>;

/// The schedule of a retry.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Retry {
    /// Time of the next attempt, in Unix milliseconds.
    pub due_ms: i64,
    /// True if the last attempt got no response and may have succeeded.
    pub may_have_arrived: bool,
    /// End of the backoff that the receiver requested for all its messages, if any.
    pub paused_until_ms: Option<i64>,
}

impl<Delivered, Retry, GivenUp> DeliveryOutcome<Delivered, Retry, GivenUp> {
    /// Returns the outcome without its details.
    #[must_use]
    pub fn kind(&self) -> DeliveryOutcome {
        match self {
            Self::Delivered(_) => DeliveryOutcome::Delivered(()),
            Self::Retry(_) => DeliveryOutcome::Retry(()),
            Self::GivenUp(_) => DeliveryOutcome::GivenUp(()),
        }
    }
}
