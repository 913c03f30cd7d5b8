//! Builds the variables that notification templates can use.

use std::collections::BTreeMap;

use minijinja::Value;
use serde::Serialize;
use tollgate_alerts::traffic::{TrafficKey, TrafficSummary};
use tollgate_alerts::{
    Alerts, Content, Delivery, Digest, Labels, Message, Named, QuotaWarning, Severity, Signal, Status,
};

use super::condition::condition;
use super::printable::one_line;
use super::rendered::{kind, timestamp};

/// Maximum characters in a label, name or reason. Only [`super::webhook`] sends untruncated values.
const MOST_VALUE: usize = 200;

/// Label names of the sample notifications that validate templates.
const LABELS: [&str; 10] =
    ["endpoint", "key", "limit", "model", "node", "prefix", "provider", "queue", "shard", Signal::LABEL];

/// Template variables. Untrusted strings are sanitized and truncated. Fields of other notification kinds are absent.
#[derive(Debug, Serialize)]
pub(super) struct TemplateContext {
    /// `alerts`, `undelivered`, `digest`, `quota_warning` or `test`.
    pub(super) kind: &'static str,
    /// The receiver's name.
    receiver: String,
    /// When the notification was created.
    at: String,
    /// `info`, `warning`, `error` or `critical`.
    severity: &'static str,
    /// True if an earlier attempt may have arrived.
    may_be_repeat: bool,
    /// URL that the notification links to.
    client_url: Option<String>,
    /// Section of the runbook.
    pub(super) runbook: Option<String>,
    /// Fields of an alert notification.
    #[serde(flatten)]
    pub(super) alerts: Option<AlertContext>,
    /// A failed delivery to another receiver.
    #[serde(skip_serializing_if = "Option::is_none")]
    lost: Option<UndeliveredContext>,
    /// The daily digest.
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<DigestContext>,
    /// A key's usage of its quota.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<WarningContext>,
    /// The one-line summary; empty until rendered.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) summary: String,
    /// The details; empty until rendered.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) details: String,
}

/// Template variables for one rule's alerts.
#[derive(Debug, Serialize)]
pub(super) struct AlertContext {
    rule: String,
    /// `firing`, `resolved` or `flapping`.
    status: &'static str,
    episode: u64,
    /// When the first alert fired.
    since: String,
    /// Fields of the first listed alert.
    #[serde(flatten)]
    first: Option<NamedFacts>,
    alerts: Vec<NamedFacts>,
    /// Number of unlisted alerts.
    more: u64,
    /// Number of alerts other than the first.
    others: u64,
}

/// Template variables for one alert.
#[derive(Clone, Debug, Serialize)]
struct NamedFacts {
    labels: BTreeMap<String, String>,
    /// The labels on one line; empty for the whole cluster.
    subject: String,
    signal: &'static str,
    value: Value,
    /// Unit of the value.
    unit: &'static str,
    /// The value in words.
    condition: String,
    #[serde(rename = "fired_at")]
    since: String,
    flaps: bool,
}

#[derive(Debug, Serialize)]
struct UndeliveredContext {
    receiver: String,
    rule: Option<String>,
    reason: String,
}

#[derive(Debug, Serialize)]
struct WarningContext {
    subject: String,
    percent: u8,
    /// The used units and the quota, in words.
    usage: String,
    until: String,
}

#[derive(Debug, Serialize)]
struct DigestContext {
    day: String,
    rules: Vec<DigestLine>,
    undelivered: u64,
    traffic: Option<TrafficContext>,
}

#[derive(Debug, Serialize)]
struct TrafficContext {
    observed: String,
    requests: u64,
    allowed: u64,
    denied: u64,
    failed: u64,
    keys: Vec<(String, u64)>,
    denied_keys: Vec<(String, u64)>,
}

#[derive(Debug, Serialize)]
struct DigestLine {
    rule: String,
    fired: u64,
    firing: u64,
}

impl TemplateContext {
    /// Builds the template variables for a delivery.
    pub(super) fn new(delivery: &Delivery, client_url: Option<&str>) -> Self {
        let Message { receiver, at_ms, content } = &delivery.message;
        let mut context = Self {
            kind: kind(content),
            receiver: short(receiver),
            at: timestamp(*at_ms).to_string(),
            severity: content.severity().name(),
            may_be_repeat: delivery.may_be_repeat,
            client_url: client_url.map(str::to_owned),
            runbook: None,
            alerts: None,
            lost: None,
            digest: None,
            warning: None,
            summary: String::new(),
            details: String::new(),
        };

        // Set only the fields for this kind of notification.
        match content {
            Content::Alerts(alerts) => context.alerts = Some(AlertContext::new(alerts)),
            Content::Undelivered { receiver, rule, reason } => {
                let (receiver, rule) = (short(receiver), rule.as_deref().map(short));
                context.lost = Some(UndeliveredContext { receiver, rule, reason: short(reason) });
            }
            Content::Digest(digest) => context.digest = Some(DigestContext::new(digest)),
            Content::QuotaWarning(warning) => context.warning = Some(WarningContext::new(warning)),
            Content::Test => {}
        }

        context
    }
}

impl AlertContext {
    fn new(alerts: &Alerts) -> Self {
        let named: Vec<_> = alerts.named.iter().map(|named| NamedFacts::new(alerts, named)).collect();
        Self {
            rule: short(&alerts.rule),
            status: status(alerts.status),
            episode: alerts.episode,
            since: timestamp(alerts.since_ms).to_string(),
            first: named.first().cloned(),
            more: alerts.more,
            others: alerts.more.saturating_add(named.len().saturating_sub(1) as u64),
            alerts: named,
        }
    }
}

impl NamedFacts {
    fn new(alerts: &Alerts, named: &Named) -> Self {
        let labels = named.labels.iter().map(|(name, value)| (short(name), short(value))).collect();
        Self {
            subject: subject(&labels),
            labels,
            signal: named.signal.name(),
            value: number(named.value),
            unit: named.signal.unit(),
            condition: condition(alerts, named, &number(named.value)),
            since: timestamp(named.since_ms).to_string(),
            flaps: named.flaps,
        }
    }
}

impl WarningContext {
    fn new(QuotaWarning { labels, percent, used, quota, unit, until_ms, .. }: &QuotaWarning) -> Self {
        let usage = format!("{used} of {quota} {}", short(unit));
        Self { subject: subject(labels), percent: *percent, usage, until: timestamp(*until_ms).to_string() }
    }
}

impl DigestContext {
    fn new(digest: &Digest) -> Self {
        let line = |line: &tollgate_alerts::DigestedRule| DigestLine {
            rule: short(&line.rule),
            fired: line.fired,
            firing: line.firing,
        };
        Self {
            day: short(&digest.day),
            rules: digest.rules.iter().map(line).collect(),
            undelivered: digest.undelivered,
            traffic: digest.traffic.as_deref().map(TrafficContext::new),
        }
    }
}

impl TrafficContext {
    fn new(traffic: &TrafficSummary) -> Self {
        let TrafficSummary { observed_ms, allowed, denied, failed, .. } = *traffic;
        let line = |(TrafficKey { prefix, limit, key }, count): &(TrafficKey, u64)| {
            (format!("{} (limit {}, prefix {})", short(key), short(limit), short(prefix)), *count)
        };
        Self {
            observed: tollgate_text::duration_rounded_down(observed_ms.saturating_add(30_000) / 60_000 * 60),
            requests: allowed.saturating_add(denied).saturating_add(failed),
            allowed,
            denied,
            failed,
            keys: traffic.keys.iter().map(line).collect(),
            denied_keys: traffic.denied_keys.iter().map(line).collect(),
        }
    }
}

/// Returns the status's name.
pub(super) fn status(status: Status) -> &'static str {
    match status {
        Status::Firing => "firing",
        Status::Resolved => "resolved",
        Status::Flapping => "flapping",
    }
}

/// Labels on one line: `limit=search, node=2`.
pub(super) fn subject(labels: &Labels) -> String {
    let labels = labels.iter().map(|(name, value)| format!("{}={}", short(name), short(value)));
    labels.collect::<Vec<_>>().join(", ")
}

/// Rounds a value to two decimals for display. Whole numbers have no decimals.
#[expect(clippy::cast_possible_truncation, reason = "it is whole and small")]
fn number(value: f64) -> Value {
    const MOST_EXACT: f64 = 1e15;
    let rounded = (value * 100.0).round() / 100.0;
    if rounded.fract() == 0.0 && rounded.abs() < MOST_EXACT {
        Value::from(rounded as i64)
    } else {
        Value::from(rounded)
    }
}

fn short(text: &str) -> String {
    one_line(text, MOST_VALUE)
}

/// Returns a sample notification for each status, with all labels in `LABELS`.
pub(super) fn sample() -> [Delivery; 3] {
    [Status::Firing, Status::Resolved, Status::Flapping].map(|status| {
        let labels = LABELS.into_iter().map(|label| (label.to_owned(), "1".to_owned())).collect();

        // Fill every field, so that a faulty template fails at startup and not during an incident.
        let named = Named { labels, signal: Signal::Breaches, value: 7.25, since_ms: 0, flaps: false };
        let alerts = Alerts {
            rule: "breaches".to_owned(),
            severity: Severity::Warning,
            status,
            episode: 1,
            since_ms: 0,
            named: vec![named],
            more: 1,
        };

        let message = Message { receiver: "slack".to_owned(), at_ms: 0, content: Content::Alerts(alerts) };
        Delivery { id: "sample-1".to_owned(), message, may_be_repeat: false }
    })
}
