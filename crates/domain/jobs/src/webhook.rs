//! Completion webhooks: subscriptions, retry schedule and delivery state.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::batch::{Closed, Progress};

/// A webhook that is called when a batch ends.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Webhook {
    /// The URL to post to.
    pub url: String,
    /// The encrypted signing secrets. Empty selects the cluster's secrets.
    pub secrets: Vec<u8>,
    /// The subscribed events. Empty means all.
    pub events: BTreeSet<BatchEvent>,
}

impl Webhook {
    /// Returns the scheme, host and port as written in the URL.
    pub fn origin(&self) -> &str {
        let end = self.url.match_indices(['/', '?', '#']).nth(2).map_or(self.url.len(), |(end, _)| end);
        &self.url[..end]
    }

    /// The URL without its query. The path is included because unrelated receivers can share a host.
    pub fn receiver(&self) -> &str {
        self.url.split(['?', '#']).next().unwrap_or(&self.url)
    }
}

/// A batch event that a webhook can subscribe to. Each ending raises two: one for its cause, and one for the aggregate
/// outcome of the messages.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum BatchEvent {
    /// All messages were run.
    Completed,
    /// Cancelled by a client.
    Cancelled,
    /// Expired before all messages were run.
    Expired,
    /// All messages succeeded.
    Succeeded,
    /// Some messages succeeded, and others did not.
    Partial,
    /// No message succeeded.
    Failed,
}

/// Aggregate outcome of a batch's messages.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BatchOutcome {
    /// All succeeded.
    Succeeded,
    /// Some succeeded, and others did not.
    Partial,
    /// None succeeded.
    Failed,
}

impl Progress {
    /// Aggregate outcome of the messages, final once the batch has ended.
    pub fn outcome(&self) -> BatchOutcome {
        let others = self.ended.total() - self.ended.succeeded;
        match (self.ended.succeeded, others) {
            // A batch without messages has failed validation.
            (0, 0) if self.messages() == 0 => BatchOutcome::Failed,
            (_, 0) => BatchOutcome::Succeeded,
            (0, _) => BatchOutcome::Failed,
            _ => BatchOutcome::Partial,
        }
    }
}

impl Webhook {
    /// Returns whether the webhook subscribes to this ending.
    pub fn wants(&self, ended: &Progress) -> bool {
        let cause = match ended.closed {
            None => BatchEvent::Completed,
            Some(Closed::Cancelled) => BatchEvent::Cancelled,
            Some(Closed::Expired) => BatchEvent::Expired,
        };
        let outcome = match ended.outcome() {
            BatchOutcome::Succeeded => BatchEvent::Succeeded,
            BatchOutcome::Partial => BatchEvent::Partial,
            BatchOutcome::Failed => BatchEvent::Failed,
        };
        self.events.is_empty() || self.events.contains(&cause) || self.events.contains(&outcome)
    }
}

/// Delay before each delivery attempt: none, then 5 s, 5 min, 30 min, 2 h, 5 h, 10 h, 14 h, 20 h and 24 h.
pub const SCHEDULE_MS: [i64; 10] = {
    const SECOND: i64 = 1_000;
    const MINUTE: i64 = 60 * SECOND;
    const HOUR: i64 = 60 * MINUTE;
    [0, 5 * SECOND, 5 * MINUTE, 30 * MINUTE, 2 * HOUR, 5 * HOUR, 10 * HOUR, 14 * HOUR, 20 * HOUR, 24 * HOUR]
};

/// A webhook event and its delivery state.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Delivery {
    /// The batch's progress when it ended.
    pub ended: Progress,
    /// Number of attempts started.
    pub attempts: u32,
    /// The delivery state.
    pub phase: DeliveryPhase,
    /// A description of the last attempt's failure.
    pub note: String,
}

/// A summary of a webhook delivery for clients.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct DeliveryState {
    /// The delivery state.
    pub phase: DeliveryPhase,
    /// Number of attempts started.
    pub attempts: u32,
    /// A description of the last attempt's failure. May be empty.
    pub note: String,
    /// When the next attempt is due, in Unix milliseconds, or `None` if there is none.
    pub next_unix_ms: Option<i64>,
}

/// The state of a webhook delivery.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum DeliveryPhase {
    /// The next attempt is due at this time of the group's clock, in milliseconds.
    Due(i64),
    /// The receiver accepted the event.
    Delivered,
    /// All attempts failed, or the receiver returned 410.
    GivenUp,
}

/// Outcome of an attempt.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum AttemptOutcome {
    /// The receiver returned a 2xx status.
    Delivered,
    /// A retryable failure, with its description.
    Failed(String),
    /// The receiver returned 410, so there are no more attempts.
    Gone,
    /// A retryable failure, with its description and the receiver's minimum delay in milliseconds.
    RetryAfter(String, i64),
}
