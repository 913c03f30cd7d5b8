//! Sends alerts to PagerDuty through the Events API v2.
//!
//! All notifications of an episode share a `dedup_key`, so they form one incident and duplicates are merged. Tests and
//! digests are triggered with severity `info` and resolved immediately.

use std::sync::Arc;

use reqwest::StatusCode;
use reqwest::header::HeaderMap;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tollgate_alerts::{Attempt, Content, RetryLater, Status};

use super::ReceiversError;
use super::context::{status, subject};
use super::http::{Answer, Http, below};
use super::printable::{cut, one_line};
use super::redactor::Redactor;
use super::rendered::RenderedMessage;
use crate::settings;

/// Other paths that PagerDuty shows beside an integration key.
const PASTED: [&str; 5] =
    ["v2", "v2/change/enqueue", "integration/*/enqueue", "generic/*/create_event.json", "x-ere/*"];
/// PagerDuty's limits.
const MOST_SUMMARY: usize = 1_024;
const MOST_DEDUP_KEY: usize = 255;
/// Maximum characters in the other fields.
const MOST_FIELD: usize = 255;
const MOST_DETAILS: usize = 20_000;

/// A PagerDuty receiver.
#[derive(Debug)]
pub(super) struct PagerDuty {
    settings: settings::PagerDuty,
    url: String,
    pub(super) http: Http,
}

impl PagerDuty {
    pub(super) fn new(settings: &settings::PagerDuty, redactor: &Arc<Redactor>) -> Result<Self, ReceiversError> {
        let url = below(&settings.url, "v2/enqueue", &PASTED);
        Ok(Self { settings: settings.clone(), url, http: Http::new(settings.target(), redactor)? })
    }

    /// Makes one attempt. A test or digest takes two events: trigger and resolve.
    pub(super) async fn deliver(&self, rendered: &RenderedMessage) -> Attempt {
        match &rendered.message.content {
            Content::Alerts(alerts) if alerts.status == Status::Resolved => {
                self.send(rendered, self.resolve(rendered)).await
            }
            Content::Alerts(_) | Content::Undelivered { .. } | Content::QuotaWarning(_) => {
                self.send(rendered, self.trigger(rendered)).await
            }
            Content::Digest(_) | Content::Test => match self.send(rendered, self.trigger(rendered)).await {
                Attempt::Delivered(receipt) => told(self.send(rendered, self.resolve(rendered)).await, &receipt),
                other => other,
            },
        }
    }

    async fn send(&self, rendered: &RenderedMessage, event: Value) -> Attempt {
        let answer = self.http.post(rendered, &self.url, HeaderMap::new(), event.to_string().into_bytes()).await;
        answer.map_or_else(|attempt| attempt, |answer| judge(&answer))
    }

    fn resolve(&self, rendered: &RenderedMessage) -> Value {
        json!({
            "routing_key": self.settings.routing_key.expose(),
            "event_action": "resolve",
            "dedup_key": dedup_key(rendered),
        })
    }

    fn trigger(&self, rendered: &RenderedMessage) -> Value {
        let links = rendered.client_url.iter().map(|url| json!({"href": url, "text": "Tollgate"}));
        let links = links.chain(rendered.runbook_link().map(|url| json!({"href": url, "text": "Runbook"})));
        let mut event = json!({
            "routing_key": self.settings.routing_key.expose(),
            "event_action": "trigger",
            "dedup_key": dedup_key(rendered),
            "payload": payload(rendered),
            "client": "Tollgate",
            "links": links.collect::<Vec<_>>(),
        });

        // Omit the field rather than send an empty URL.
        if let Some(url) = &rendered.client_url {
            event["client_url"] = json!(url);
        }

        event
    }
}

/// Returns the outcome of a successful trigger followed by the resolve attempt `ended`.
fn told(ended: Attempt, receipt: &str) -> Attempt {
    match ended {
        Attempt::Delivered(_) => ended,
        Attempt::Retry(RetryLater { after, reason, .. }) => {
            Attempt::Retry(RetryLater { after, may_have_arrived: true, reason, recipients: Vec::new() })
        }
        Attempt::GivenUp(reason) => Attempt::Delivered(format!("{receipt}; failed to resolve the incident: {reason}")),
    }
}

/// Classifies a response. Only 202 means that PagerDuty accepted the event.
fn judge(answer: &Answer) -> Attempt {
    match answer.status {
        StatusCode::ACCEPTED => answer.attempt(),
        status if status.is_success() => {
            Attempt::GivenUp(format!("{}; expected 202, so check the PagerDuty URL", answer.words()))
        }
        _ => answer.attempt(),
    }
}

fn payload(rendered: &RenderedMessage) -> Value {
    let content = &rendered.message.content;
    let mut details = json!({"text": cut(&rendered.details, MOST_DETAILS), "message": rendered.id});
    let component = match content {
        Content::Alerts(alerts) => {
            details["status"] = json!(status(alerts.status));
            details["episode"] = json!(alerts.episode);
            details["more"] = json!(alerts.more);
            alerts.named.first().map(|named| subject(&named.labels)).unwrap_or_default()
        }
        Content::Undelivered { receiver, .. } => receiver.clone(),
        Content::QuotaWarning(warning) => subject(&warning.labels),
        Content::Digest(_) | Content::Test => String::new(),
    };

    // Truncate the fields, because the Events API v2 rejects an event that exceeds its limits.
    json!({
        "summary": cut(&rendered.summary, MOST_SUMMARY),
        "severity": content.severity().name(),
        "source": one_line(&format!("tollgate {}", rendered.cluster()), MOST_FIELD),
        "component": if component.is_empty() { "cluster".to_owned() } else { one_line(&component, MOST_FIELD) },
        "group": "tollgate",
        "class": one_line(content.rule().unwrap_or(rendered.kind()), MOST_FIELD),
        "timestamp": rendered.written().to_string(),
        "custom_details": details,
    })
}

/// Returns the incident key: one per episode for alerts, and one per notification otherwise.
fn dedup_key(rendered: &RenderedMessage) -> String {
    let of = match &rendered.message.content {
        Content::Alerts(alerts) => format!("rule/{}/{}", alerts.rule, alerts.episode),
        Content::Undelivered { .. } | Content::Digest(_) | Content::Test | Content::QuotaWarning(_) => {
            format!("message/{}", rendered.id)
        }
    };
    let key = format!("{}/{of}", rendered.cluster());
    let is_fit = key.len() <= MOST_DEDUP_KEY && !key.contains(char::is_control);
    if is_fit { key } else { hex(&Sha256::digest(key)) }
}

/// Encodes bytes as hexadecimal.
pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
