//! One attempt to deliver a message, and its outcome.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Message;

/// A message on its way, and what its receiver may have to know of it.
#[derive(Clone, Debug, PartialEq)]
pub struct Delivery {
    /// Tells the message from all others of the cluster, and is the same at each attempt.
    pub id: String,
    /// The message.
    pub message: Message,
    /// An attempt was made of which nobody knows what became: the message may have arrived already.
    pub may_be_repeat: bool,
}

/// Outcome of an attempt to deliver a message, with as much about it as whoever says it knows: an [`Attempt`] or a [`RecordedOutcome`];
/// by default nothing, as where outcomes are counted.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum DeliveryOutcome<Delivered = (), Retry = (), GivenUp = ()> {
    /// It arrived.
    Delivered(Delivered),
    /// It is tried again.
    Retry(Retry),
    /// It will never arrive.
    GivenUp(GivenUp),
}

/// Outcome by the answer of the receiver: its receipt; or when it is to be tried again; or why it will never arrive. Reasons are in words
/// for people, and say no secret.
pub type Attempt = DeliveryOutcome<String, RetryLater, String>;

/// A receiver did not take a message now.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RetryLater {
    /// For how long the receiver wants to be left alone; `None` if it did not say so.
    pub after: Option<Duration>,
    /// True if it may have arrived all the same, as when it was sent and no answer was heard.
    pub may_have_arrived: bool,
    /// Why not now.
    pub reason: String,
}

/// Outcome as the ledger records it: when the message is tried again, or why it is given up.
pub type RecordedOutcome = DeliveryOutcome<(), Retry, String>;

/// The next attempt.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Retry {
    /// When, in Unix milliseconds.
    pub due_ms: i64,
    /// True if the last attempt may have arrived all the same: its answer was not heard.
    pub may_have_arrived: bool,
    /// Until when the receiver wants no messages at all; `None` if it did not say so.
    pub paused_until_ms: Option<i64>,
}

impl<Delivered, Retry, GivenUp> DeliveryOutcome<Delivered, Retry, GivenUp> {
    /// The outcome alone.
    #[must_use]
    pub fn kind(&self) -> DeliveryOutcome {
        match self {
            Self::Delivered(_) => DeliveryOutcome::Delivered(()),
            Self::Retry(_) => DeliveryOutcome::Retry(()),
            Self::GivenUp(_) => DeliveryOutcome::GivenUp(()),
        }
    }
}
