//! The content of alert notifications.

use serde::{Deserialize, Serialize};

use super::{Labels, QuotaWarning, Severity, Signal};
use crate::traffic::TrafficSummary;

/// Maximum number of alerts listed in a notification. The rest are only counted.
pub const MOST_NAMED: usize = 10;

/// A notification addressed to one receiver.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Message {
    /// The receiver's name, or `name:address` in a copy for one recipient.
    pub receiver: String,
    /// Creation time, in Unix milliseconds.
    pub at_ms: i64,
    /// Content of the message.
    pub content: Content,
}

/// Content of a message.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub enum Content {
    /// A status update on one rule's alerts.
    Alerts(Alerts),
    /// A notice that a delivery to another receiver failed permanently.
    Undelivered {
        /// Name of the receiver that failed.
        receiver: String,
        /// The rule of the undelivered message; `None` for a digest.
        rule: Option<String>,
        /// Human-readable reason for the failure.
        reason: String,
    },
    /// The daily digest.
    Digest(Digest),
    /// A test notification, which checks that the receiver is reachable.
    Test,
    /// A key has reached a percentage of its quota.
    QuotaWarning(QuotaWarning),
}

/// A status update on one rule's alerts.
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
    /// When the first alert fired, in Unix milliseconds.
    pub since_ms: i64,
    /// Some of the firing alerts, the new ones first. In a resolution, the alerts of the previous notification.
    pub named: Vec<Named>,
    /// Number of alerts not listed in `named`.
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

/// An alert listed in a notification.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Named {
    /// The labels that identify the alert within its rule.
    pub labels: Labels,
    /// The signal that the rule evaluates.
    pub signal: Signal,
    /// The signal value at the last transition.
    pub value: f64,
    /// When the alert fired, in Unix milliseconds.
    pub since_ms: i64,
    /// True if the alert is flapping.
    pub flaps: bool,
}

/// Summary of a day.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Digest {
    /// The day, as `2026-11-23`.
    pub day: String,
    /// The rules that fired during the day or are still firing, sorted by name.
    pub rules: Vec<DigestedRule>,
    /// Number of permanent delivery failures during the day.
    pub undelivered: u64,
    /// The cluster's traffic. It is not replicated: the node that delivers the digest adds it, if it has counted any.
    #[serde(skip)]
    pub traffic: Option<Box<TrafficSummary>>,
}

/// A rule's entry in a digest.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct DigestedRule {
    /// The rule's name.
    pub rule: String,
    /// Number of the rule's alerts that fired during the day.
    pub fired: u64,
    /// Number of its alerts that are firing when the digest is created.
    pub firing: u64,
}

impl Message {
    /// Returns the receiver's name, and the recipient if the message is a copy for one.
    #[must_use]
    pub fn destination(&self) -> (&str, Option<&str>) {
        self.receiver.split_once(':').map_or((&self.receiver, None), |(name, recipient)| (name, Some(recipient)))
    }

    pub(crate) fn copy_for(&self, recipient: &str) -> Self {
        Self { receiver: format!("{}:{recipient}", self.destination().0), ..self.clone() }
    }
}

impl Content {
    /// Returns the message's severity. Digests and tests have the lowest.
    #[must_use]
    pub fn severity(&self) -> Severity {
        match self {
            Self::Alerts(alerts) => alerts.severity,
            Self::Undelivered { .. } => Severity::Error,
            Self::Digest(_) | Self::Test => Severity::Info,
            Self::QuotaWarning(_) => QuotaWarning::SEVERITY,
        }
    }

    /// Returns the name of the rule that the message concerns, if any.
    #[must_use]
    pub fn rule(&self) -> Option<&str> {
        match self {
            Self::Alerts(alerts) => Some(&alerts.rule),
            Self::Undelivered { rule, .. } => rule.as_deref(),
            Self::Digest(_) | Self::Test => None,
            Self::QuotaWarning(_) => Some(QuotaWarning::RULE),
        }
    }
}
