//! Sends alerts to Prometheus Alertmanager through its API v2.
//!
//! Alertmanager identifies an alert by its labels: `alertname` (the rule), `severity`, `cluster` and the alert's own.
//! Alerts that a notification counts but does not list become one alert with the label `aggregated`.
//!
//! The cluster resends firing alerts every minute, and each expires an hour after it was last sent. An alert
//! therefore survives a restart of Alertmanager, and ends even if its resolution is lost.
//!
//! A notification does not list every resolved alert. Each delivery therefore also resolves the unlisted alerts that
//! Alertmanager holds for the same rule and cluster, unless the list of firing alerts is truncated.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use reqwest::Url;
use reqwest::header::HeaderMap;
use serde::{Deserialize, Serialize};
use tollgate_alerts::{Alerts, Attempt, Content, Labels, QuotaWarning, RetryLater, Status};

use super::ReceiversError;
use super::http::{Http, below};
use super::redactor::Redactor;
use super::rendered::{RenderedMessage, timestamp};
use crate::settings;

/// Time after which a firing alert expires. Refreshes stop without a quorum, and an outage must not look resolved.
const FIRES_FOR: SignedDuration = SignedDuration::from_hours(1);
/// Time after which a quota warning, or a notice about another receiver, expires. It is sent only once.
const NOTICE_FOR: SignedDuration = SignedDuration::from_hours(24);
/// Time after which a test or digest expires.
const TOLD_FOR: SignedDuration = SignedDuration::from_mins(5);

const ALERT_NAME: &str = "alertname";
const SEVERITY: &str = "severity";
const CLUSTER: &str = "cluster";
const AGGREGATED: &str = "aggregated";

/// An Alertmanager receiver.
#[derive(Debug)]
pub(super) struct Alertmanager {
    settings: settings::Alertmanager,
    http: Http,
}

/// An alert in Alertmanager's request format.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Posted {
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
    starts_at: Timestamp,
    ends_at: Timestamp,
    #[serde(rename = "generatorURL", skip_serializing_if = "Option::is_none")]
    generator_url: Option<String>,
}

/// An alert that Alertmanager holds.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Held {
    labels: BTreeMap<String, String>,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
    starts_at: Timestamp,
}

impl Alertmanager {
    pub(super) fn new(settings: &settings::Alertmanager, redactor: &Arc<Redactor>) -> Result<Self, ReceiversError> {
        Ok(Self { settings: settings.clone(), http: Http::new(settings.target(), redactor)? })
    }

    /// Makes one delivery attempt.
    pub(super) async fn deliver(&self, rendered: &RenderedMessage) -> Attempt {
        let mut alerts = alerts(rendered);
        if let Content::Alerts(told) = &rendered.message.content
            && (told.status == Status::Resolved || told.more == 0)
        {
            match self.held(rendered, &told.rule).await {
                Ok(held) => add_ends(&mut alerts, held, rendered),
                Err(attempt) => return attempt,
            }
        }
        let body = serde_json::to_vec(&alerts).expect("alerts serialize to JSON");
        let answer = self.http.post(rendered, &self.url(), HeaderMap::new(), body).await;
        answer.map_or_else(|attempt| attempt, |answer| answer.attempt())
    }

    /// Checks the path and the credentials by listing the test alerts.
    pub(super) async fn probe(&self) -> Result<(), String> {
        let mut url = Url::parse(&self.url()).map_err(|error| error.to_string())?;
        url.query_pairs_mut().append_pair("filter", "alertname=\"TollgateTest\"");
        let status = self.http.status_of(url).await?;

        // A proxy may allow only POST.
        if matches!(status.as_u16(), 200..=299 | 403 | 405) { Ok(()) } else { Err(format!("returned {status}")) }
    }

    fn url(&self) -> String {
        below(self.settings.url.expose(), "api/v2/alerts", &["api/v2", "api/v1/alerts"])
    }

    /// Fetches this cluster's alerts for a rule. Returns an empty list if the query is rejected.
    async fn held(&self, rendered: &RenderedMessage, rule: &str) -> Result<Vec<Held>, Attempt> {
        let Ok(mut url) = Url::parse(&self.url()) else { return Ok(Vec::new()) };
        let (rule, cluster) = (value(rule), value(rendered.cluster()));
        let filters = [(ALERT_NAME, rule), (CLUSTER, cluster)].map(|(name, value)| format!("{name}={value:?}"));
        url.query_pairs_mut().extend_pairs(filters.iter().map(|filter| ("filter", filter)));
        let answer = self.http.get(rendered, url).await.map_err(nothing_was_told)?;
        match answer.attempt() {
            Attempt::Delivered(_) => {}
            Attempt::Retry(RetryLater { after, reason, .. }) => {
                return Err(Attempt::Retry(RetryLater {
                    after,
                    may_have_arrived: false,
                    reason,
                    recipients: Vec::new(),
                }));
            }

            // A proxy may allow only POST. The listed alerts can still be sent.
            Attempt::GivenUp(_) => return Ok(Vec::new()),
        }

        serde_json::from_str(&answer.body).map_err(|_| {
            Attempt::Retry(RetryLater {
                after: None,
                may_have_arrived: false,
                reason: format!("invalid alert list: {}", answer.words()),
                recipients: Vec::new(),
            })
        })
    }
}

/// Clears `may_have_arrived`, because a failed query delivers nothing.
fn nothing_was_told(attempt: Attempt) -> Attempt {
    match attempt {
        Attempt::Retry(RetryLater { after, reason, .. }) => {
            Attempt::Retry(RetryLater { after, may_have_arrived: false, reason, recipients: Vec::new() })
        }
        other => other,
    }
}

/// Adds resolutions for the held alerts that the notification does not list.
fn add_ends(alerts: &mut Vec<Posted>, held: Vec<Held>, rendered: &RenderedMessage) {
    for Held { labels, annotations, starts_at } in held {
        if alerts.iter().all(|alert| alert.labels != labels) {
            alerts.push(Posted { annotations, ..posted(rendered, labels, starts_at, rendered.now) });
        }
    }
}

/// Converts a notification to Alertmanager alerts.
fn alerts(rendered: &RenderedMessage) -> Vec<Posted> {
    match &rendered.message.content {
        Content::Alerts(alerts) => of_alerts(rendered, alerts),
        Content::Undelivered { receiver, .. } => {
            let about = Labels::from([("receiver".to_owned(), receiver.clone())]);
            vec![told(rendered, "TollgateUndelivered", &about, NOTICE_FOR)]
        }
        Content::QuotaWarning(warning) => {
            vec![told(rendered, QuotaWarning::RULE, &warning.routing_labels(), NOTICE_FOR)]
        }
        Content::Digest(_) => vec![told(rendered, "TollgateDigest", &Labels::new(), TOLD_FOR)],
        Content::Test => vec![told(rendered, "TollgateTest", &Labels::new(), TOLD_FOR)],
    }
}

fn told(rendered: &RenderedMessage, name: &str, about: &Labels, lasts: SignedDuration) -> Posted {
    posted(rendered, labels(rendered, name, about), rendered.written(), rendered.now + lasts)
}

fn of_alerts(rendered: &RenderedMessage, alerts: &Alerts) -> Vec<Posted> {
    let ends_at = if alerts.status == Status::Resolved { rendered.now } else { rendered.now + FIRES_FOR };
    let named =
        alerts.named.iter().zip(&rendered.parts).map(|(named, part)| (part, named.labels.clone(), named.since_ms));
    let aggregated = Labels::from([(AGGREGATED.to_owned(), "true".to_owned())]);
    let aggregated = (alerts.more > 0 || alerts.named.is_empty()).then_some((rendered, aggregated, alerts.since_ms));
    let of =
        |(text, about, since_ms)| posted(text, labels(rendered, &alerts.rule, &about), timestamp(since_ms), ends_at);
    named.chain(aggregated).map(of).collect()
}

fn posted(
    rendered: &RenderedMessage,
    labels: BTreeMap<String, String>,
    starts_at: Timestamp,
    ends_at: Timestamp,
) -> Posted {
    // Alertmanager shows the status itself, and keeps the summary when an alert expires.
    let summary = ["[FIRING] ", "[RESOLVED] "].iter().find_map(|status| rendered.summary.strip_prefix(status));
    let annotations =
        [("summary", summary.unwrap_or(&rendered.summary).to_owned()), ("description", rendered.details.clone())];
    let runbook = rendered.runbook.clone().map(|runbook| ("runbook_url", runbook));
    Posted {
        labels,
        annotations: annotations.into_iter().chain(runbook).map(|(name, text)| (name.to_owned(), text)).collect(),
        // Another node's clock may be ahead, and Alertmanager rejects an alert that ends before it starts.
        starts_at: starts_at.min(ends_at),
        ends_at,
        generator_url: rendered.client_url.clone(),
    }
}

/// Returns the alert's sanitized labels, plus `alertname`, `severity` and `cluster`.
fn labels(rendered: &RenderedMessage, name: &str, about: &Labels) -> BTreeMap<String, String> {
    let mut labels: BTreeMap<_, _> = about.iter().map(|(name, text)| (label_name(name), value(text))).collect();
    labels.insert(ALERT_NAME.to_owned(), value(name));
    labels.insert(SEVERITY.to_owned(), rendered.message.content.severity().name().to_owned());
    labels.insert(CLUSTER.to_owned(), value(rendered.cluster()));
    labels
}

/// Converts `name` to a valid Prometheus label name.
fn label_name(name: &str) -> String {
    let fit = |character: char| if character.is_ascii_alphanumeric() { character } else { '_' };
    let name: String = name.chars().map(fit).collect();
    if name.starts_with(|first: char| !first.is_ascii_alphabetic()) || name.is_empty() {
        format!("label_{name}")
    } else {
        name
    }
}

/// Sanitizes a label value. The result is never empty, because Alertmanager drops empty labels.
fn value(text: &str) -> String {
    const MOST_VALUE: usize = 200;
    let text = super::printable::one_line(text, MOST_VALUE);
    if text.is_empty() { "(empty)".to_owned() } else { text }
}
