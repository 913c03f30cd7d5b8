//! Posts alerts as JSON to an HTTP endpoint.
//!
//! These fields are stable, and more may be added:
//!
//! | Field | Meaning |
//! | --- | --- |
//! | `version` | 1 |
//! | `id` | Unique in the cluster, and the same on every attempt. Also sent as `Idempotency-Key` |
//! | `receiver` | `webhook` |
//! | `kind` | `alerts`, `undelivered`, `digest`, `quota_warning` or `test` |
//! | `at_ms` | Creation time, in Unix milliseconds |
//! | `may_be_repeat` | Whether an earlier attempt may have arrived |
//! | `severity` | `info`, `warning`, `error` or `critical` |
//! | `summary` | One human-readable line |
//! | `rule`, `status`, `episode`, `since_ms`, `alerts`, `more` | For kind `alerts`: see below |
//! | `runbook` | For kind `alerts`: the runbook section to follow |
//! | `undelivered` | For kind `undelivered`: `receiver`, `rule` (null for a digest), `reason` |
//! | `digest` | For kind `digest`: `day`, `rules` (each with `rule`, `fired` and `firing`), `undelivered` |
//! | `quota_warning` | For that kind: `labels`, `percent`, `used`, `quota`, `unit`, `at_ms`, `until_ms` |
//!
//! `status` is `firing`, `resolved` or `flapping`. `episode` stays the same from the first alert, which fired at
//! `since_ms`, until all are resolved. Each entry of `alerts` has `labels`, `signal`, `value` (null if not finite),
//! `unit`, `since_ms` and `flaps`. `more` counts the unlisted alerts. Labels are neither truncated nor sanitized.
//!
//! With a secret, each request has two more headers. `Tollgate-Timestamp` is the send time in Unix seconds.
//! `Tollgate-Signature` is `v1=` and the hexadecimal HMAC-SHA256 of `<timestamp>.<body>`. A receiver should compare
//! signatures in constant time, and reject requests older than a few minutes.

use std::sync::Arc;

use hmac::{Hmac, KeyInit, Mac};
use reqwest::header::HeaderMap;
use serde_json::{Map, Value, json};
use sha2::Sha256;
use tollgate_alerts::{Alerts, Attempt, Content, Digest, Named};

use super::ReceiversError;
use super::context::status;
use super::http::{Http, header};
use super::pagerduty::hex;
use super::redactor::Redactor;
use super::rendered::RenderedMessage;
use crate::settings;

const VERSION: u64 = 1;

/// A generic webhook receiver.
#[derive(Debug)]
pub(super) struct Webhook {
    settings: settings::Webhook,
    pub(super) http: Http,
}

impl Webhook {
    pub(super) fn new(settings: &settings::Webhook, redactor: &Arc<Redactor>) -> Result<Self, ReceiversError> {
        Ok(Self { settings: settings.clone(), http: Http::new(settings.target(), redactor)? })
    }

    /// Makes one delivery attempt.
    pub(super) async fn deliver(&self, rendered: &RenderedMessage) -> Attempt {
        let body = body(rendered).to_string().into_bytes();
        let headers = self.headers(rendered, &body);
        let answer = self.http.post(rendered, self.settings.url.expose(), headers, body).await;
        answer.map_or_else(|attempt| attempt, |answer| answer.attempt())
    }

    fn headers(&self, rendered: &RenderedMessage, body: &[u8]) -> HeaderMap {
        let timestamp = rendered.now.as_second().to_string();
        let signature = self.settings.secret.as_ref().map(|secret| signature(secret.expose(), &timestamp, body));
        let signed = signature
            .into_iter()
            .flat_map(|signature| [header("tollgate-timestamp", &timestamp), header("tollgate-signature", &signature)]);
        [header("idempotency-key", &rendered.id)].into_iter().chain(signed).flatten().collect()
    }
}

fn signature(secret: &str, timestamp: &str, body: &[u8]) -> String {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret.as_bytes()).expect("HMAC accepts keys of any length");
    mac.update(timestamp.as_bytes());
    mac.update(b".");
    mac.update(body);
    format!("v1={}", hex(&mac.finalize().into_bytes()))
}

fn body(rendered: &RenderedMessage) -> Value {
    let message = &rendered.message;
    let mut body = json!({
        "version": VERSION,
        "id": rendered.id,
        "receiver": message.receiver,
        "kind": rendered.kind(),
        "at_ms": message.at_ms,
        "may_be_repeat": rendered.may_be_repeat,
        "severity": message.content.severity().name(),
        "summary": rendered.summary,
    });

    if let Some(runbook) = &rendered.runbook {
        body["runbook"] = json!(runbook);
    }

    // Add the fields specific to this kind of notification.
    let rest = match &message.content {
        Content::Alerts(alerts) => of_alerts(alerts),
        Content::Undelivered { receiver, rule, reason } => {
            json!({"undelivered": {"receiver": receiver, "rule": rule, "reason": reason}})
        }
        Content::Digest(digest) => of_digest(digest),
        Content::Test => Value::Object(Map::new()),
        Content::QuotaWarning(warning) => json!({"quota_warning": warning}),
    };

    if let (Value::Object(body), Value::Object(rest)) = (&mut body, rest) {
        body.extend(rest);
    }

    body
}

fn of_alerts(alerts: &Alerts) -> Value {
    json!({
        "rule": alerts.rule,
        "status": status(alerts.status),
        "episode": alerts.episode,
        "since_ms": alerts.since_ms,
        "alerts": alerts.named.iter().map(of_named).collect::<Vec<_>>(),
        "more": alerts.more,
    })
}

fn of_named(named: &Named) -> Value {
    json!({
        "labels": named.labels,
        "signal": named.signal.name(),
        "value": named.value,
        "unit": named.signal.unit().trim(),
        "since_ms": named.since_ms,
        "flaps": named.flaps,
    })
}

fn of_digest(digest: &Digest) -> Value {
    let rule =
        |line: &tollgate_alerts::DigestedRule| json!({"rule": line.rule, "fired": line.fired, "firing": line.firing});
    json!({"digest": {
        "day": digest.day,
        "rules": digest.rules.iter().map(rule).collect::<Vec<_>>(),
        "undelivered": digest.undelivered,
    }})
}
