//! Metrics for alerts and their notifications.

use metrics::{Counter, Gauge};
use tollgate_alerts::{DeliveryOutcome, Severity};

use super::registry::MetricRegistry;
use crate::names;

/// The type of a notification receiver.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ReceiverKind {
    /// A Slack channel.
    Slack,
    /// A PagerDuty service.
    PagerDuty,
    /// Email over SMTP.
    Email,
    /// A webhook that accepts Tollgate's JSON format.
    Webhook,
    /// Prometheus Alertmanager.
    Alertmanager,
}

impl ReceiverKind {
    const ALL: [Self; 5] = [Self::Slack, Self::PagerDuty, Self::Email, Self::Webhook, Self::Alertmanager];

    /// Looks up a receiver type by its name in the configuration.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.label() == name)
    }

    fn label(self) -> &'static str {
        match self {
            Self::Slack => "slack",
            Self::PagerDuty => "pagerduty",
            Self::Email => "email",
            Self::Webhook => "webhook",
            Self::Alertmanager => "alertmanager",
        }
    }
}

/// Delivery counters for one receiver type, by outcome.
struct Messages {
    delivered: Counter,
    later: Counter,
    given_up: Counter,
}

impl Messages {
    fn new(registry: &MetricRegistry, receiver: ReceiverKind) -> Self {
        let counter = |outcome| {
            registry.counter_of(&names::ALERT_MESSAGES, &[("receiver", receiver.label()), ("outcome", outcome)])
        };
        Self { delivered: counter("delivered"), later: counter("later"), given_up: counter("given_up") }
    }

    fn of(&self, outcome: DeliveryOutcome) -> &Counter {
        match outcome {
            DeliveryOutcome::Delivered(()) => &self.delivered,
            DeliveryOutcome::Retry(()) => &self.later,
            DeliveryOutcome::GivenUp(()) => &self.given_up,
        }
    }
}

/// The metrics of alerts.
pub(super) struct AlertMetrics {
    firing: [Gauge; Severity::ALL.len()],
    messages: [Messages; ReceiverKind::ALL.len()],
    dead_letters: Counter,
    waiting: Gauge,
    overlooked: Counter,
}

impl AlertMetrics {
    pub(super) fn new(registry: &MetricRegistry) -> Self {
        let firing = |severity: Severity| registry.gauge_of(&names::ALERTS_FIRING, &[("severity", severity.name())]);
        Self {
            firing: Severity::ALL.map(firing),
            messages: ReceiverKind::ALL.map(|receiver| Messages::new(registry, receiver)),
            dead_letters: registry.counter(&names::ALERT_DEAD_LETTERS),
            waiting: registry.gauge(&names::ALERT_MESSAGES_WAITING),
            overlooked: registry.counter(&names::ALERTS_OVERLOOKED),
        }
    }

    pub(super) fn firing(&self, severity: Severity, alerts: usize) {
        self.firing[severity as usize].set(alerts as f64);
    }

    pub(super) fn message(&self, receiver: ReceiverKind, outcome: DeliveryOutcome) {
        self.messages[receiver as usize].of(outcome).increment(1);
    }

    pub(super) fn given_up(&self) {
        self.dead_letters.increment(1);
    }

    pub(super) fn waiting(&self, messages: usize) {
        self.waiting.set(messages as f64);
    }

    pub(super) fn overlooked(&self, alerts: u64) {
        self.overlooked.increment(alerts);
    }
}
