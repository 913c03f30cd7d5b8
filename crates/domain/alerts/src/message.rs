//! The content of alert notifications.

use serde::{Deserialize, Serialize};

use super::{Labels, Severity, Signal};

/// Maximum number of alerts listed in a notification. The rest are only counted.
pub const MOST_NAMED: usize = 10;

/// A notification addressed to one receiver.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Message {
    /// The receiver's name.
    pub receiver: String,
    /// When it was written, in Unix milliseconds.
    pub at_ms: i64,
    /// Content of the message.
    pub content: Content,
}

/// Content of a message.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Content {
    /// Status of alerts of a rule.
    Alerts(Alerts),
    /// A notice that a delivery to another receiver failed permanently.
    Undelivered {
        /// The receiver.
        receiver: String,
        /// Of which rule; `None` if it was a digest.
        rule: Option<String>,
        /// Why, in words.
        reason: String,
    },
    /// Summary of the day that is over.
    Digest(Digest),
    /// A test notification, which checks that the receiver is reachable.
    Test,
}

/// Status of alerts of a rule.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Alerts {
    /// The rule's name.
    pub rule: String,
    /// Severity of the rule.
    pub severity: Severity,
    /// Status of the alerts.
    pub status: Status,
    /// Identifies the incident. All its notifications share this number.
    pub episode: u64,
    /// When the first of them fired, in Unix milliseconds.
    pub since_ms: i64,
    /// The first firing alerts. In a resolution, the alerts of the previous notification.
    pub named: Vec<Named>,
    /// Number of further alerts.
    pub more: u64,
}

/// Status of alerts.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Status {
    /// At least one alert is firing.
    Firing,
    /// All alerts have resolved.
    Resolved,
    /// The alerts fire and resolve repeatedly. Transitions are not reported until they are stable.
    Flapping,
}

/// An alert as a message names it.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Named {
    /// Subject of the alert.
    pub labels: Labels,
    /// Signal that was looked at.
    pub signal: Signal,
    /// Which value it had when it changed last.
    pub value: f64,
    /// Since when it fires, in Unix milliseconds.
    pub since_ms: i64,
    /// True if it goes on and off.
    pub flaps: bool,
}

/// Summary of a day.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Digest {
    /// The day, as `2026-11-23`.
    pub day: String,
    /// The rules of which something fired in it or still does, in the order of their names.
    pub rules: Vec<DigestedRule>,
    /// Messages that could not be delivered in it.
    pub undelivered: u64,
}

/// Entry of a rule in a digest.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct DigestedRule {
    /// The rule's name.
    pub rule: String,
    /// Number of its alerts that fired in the day.
    pub fired: u64,
    /// Number of its alerts that are firing when the digest is created.
    pub firing: u64,
}

impl Content {
    /// Urgency of the message; that of a digest is least.
    #[must_use]
    pub fn severity(&self) -> Severity {
        match self {
            Self::Alerts(alerts) => alerts.severity,
            Self::Undelivered { .. } => Severity::Error,
            Self::Digest(_) | Self::Test => Severity::Info,
        }
    }

    /// The rule that it is of.
    #[must_use]
    pub fn rule(&self) -> Option<&str> {
        match self {
            Self::Alerts(alerts) => Some(&alerts.rule),
            Self::Undelivered { rule, .. } => rule.as_deref(),
            Self::Digest(_) | Self::Test => None,
        }
    }
}
