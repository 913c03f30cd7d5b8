//! Sends alerts to a Slack channel through an incoming webhook.
//!
//! Incoming webhooks are not idempotent, so possible duplicates are marked. Slack confirms delivery with status 200 and
//! the body `ok`. Any other 200 response is attributed to a proxy and retried, unless it is one of Slack's permanent
//! error codes.

use std::sync::Arc;

use reqwest::StatusCode;
use reqwest::header::HeaderMap;
use serde_json::{Value, json};
use tollgate_alerts::{Attempt, RetryLater};

use super::ReceiversError;
use super::http::{Answer, Http};
use super::printable::cut;
use super::redactor::Redactor;
use super::rendered::RenderedMessage;
use crate::settings;

/// Slack's character limits. They are applied to byte lengths, which is conservative.
const MOST_HEADER: usize = 150;
const MOST_SECTION: usize = 3_000;
/// Maximum number of sections. With the header and `text`, a message stays below 12,000 characters.
const MOST_SECTIONS: usize = 3;
/// Maximum length of a line, so that one long line cannot displace the others.
const MOST_LINE: usize = 1_000;
const MOST_TEXT: usize = 1_500;

/// Slack's error codes for a permanently broken webhook.
const BROKEN: [&str; 9] = [
    "action_prohibited",
    "channel_is_archived",
    "channel_not_found",
    "invalid_token",
    "no_active_hooks",
    "no_service",
    "no_service_id",
    "no_team",
    "team_disabled",
];

/// A Slack receiver.
#[derive(Debug)]
pub(super) struct Slack {
    settings: settings::Slack,
    pub(super) http: Http,
}

impl Slack {
    pub(super) fn new(settings: &settings::Slack, redactor: &Arc<Redactor>) -> Result<Self, ReceiversError> {
        Ok(Self { settings: settings.clone(), http: Http::new(settings.target(), redactor)? })
    }

    /// Makes one attempt. Falls back to plain text if Slack rejects the blocks.
    pub(super) async fn deliver(&self, rendered: &RenderedMessage) -> Attempt {
        // The webhook of a workflow accepts only flat variables.
        let is_workflow = ["/triggers/", "/workflows/"].iter().any(|path| self.settings.url.expose().contains(path));
        let body = if is_workflow { plain(rendered) } else { with_blocks(rendered) };
        let answer = match self.post(rendered, &body).await {
            Ok(answer) if answer.status == StatusCode::BAD_REQUEST => self.post(rendered, &plain(rendered)).await,
            answer => answer,
        };
        answer.map_or_else(|attempt| attempt, |answer| judge(&answer))
    }

    async fn post(&self, rendered: &RenderedMessage, body: &Value) -> Result<Answer, Attempt> {
        self.http.post(rendered, self.settings.url.expose(), HeaderMap::new(), body.to_string().into_bytes()).await
    }
}

/// Classifies Slack's response.
fn judge(answer: &Answer) -> Attempt {
    let said = answer.body.trim();
    match answer.status.as_u16() {
        // Incoming webhooks return `ok` in plain text. An unknown 200 response comes from a proxy or login page.
        200 if answer.is_whole && is_confirmation(said) => Attempt::Delivered("ok".to_owned()),
        200 if !BROKEN.contains(&said) => Attempt::Retry(RetryLater {
            after: answer.retry_after,
            may_have_arrived: true,
            reason: format!("{}; expected `ok`, so a proxy may have intercepted the request", answer.words()),
            recipients: Vec::new(),
        }),
        200 | 403 | 404 | 410 => {
            Attempt::GivenUp(format!("{}; the webhook is invalid, so create a new one in Slack", answer.words()))
        }
        201..=299 => Attempt::GivenUp(format!("{}; expected `ok`, so check the Slack webhook URL", answer.words())),
        400 => Attempt::GivenUp(format!("{}; the plain text fallback was also rejected", answer.words())),
        _ => answer.attempt(),
    }
}

/// True for the response of an incoming webhook, of a workflow, or of Rocket.Chat's compatible webhook.
fn is_confirmation(body: &str) -> bool {
    body == "ok" || serde_json::from_str::<Value>(body).is_ok_and(|body| body["ok"] == true || body["success"] == true)
}

fn with_blocks(rendered: &RenderedMessage) -> Value {
    let header = json!({
        "type": "header",
        "text": {"type": "plain_text", "text": escaped(&rendered.summary, MOST_HEADER), "emoji": false},
    });

    let sections = sections(&rendered.details)
        .into_iter()
        .map(|text| json!({"type": "section", "text": {"type": "mrkdwn", "text": text, "verbatim": true}}));

    let mut blocks: Vec<Value> = [header].into_iter().chain(sections).collect();
    for (name, url) in [("Runbook", rendered.runbook_link()), ("Tollgate", rendered.client_url.as_deref())] {
        let Some(url) = url else { continue };

        // A bar would end the URL within Slack's `<url|text>`.
        let link = format!("<{}|{name}>", escaped(&url.replace('|', "%7C"), MOST_LINE));
        blocks.push(json!({"type": "context", "elements": [{"type": "mrkdwn", "text": link}]}));
    }

    json!({"text": text(rendered), "blocks": blocks})
}

fn plain(rendered: &RenderedMessage) -> Value {
    let details = sections(&rendered.details).into_iter().next().unwrap_or_default();
    json!({"text": format!("{}\n{details}", text(rendered))})
}

/// Returns the text that Slack shows in push notifications.
fn text(rendered: &RenderedMessage) -> String {
    let repeat = if rendered.may_be_repeat { " (possible duplicate)" } else { "" };
    format!("{}{repeat}", escaped(&rendered.summary, MOST_TEXT))
}

/// Escapes the lines and packs them into sections. Truncates any overflow with an ellipsis.
fn sections(text: &str) -> Vec<String> {
    let mut sections: Vec<String> = Vec::new();
    for line in text.lines().map(|line| escaped(line, MOST_LINE)) {
        let count = sections.len();
        match sections.last_mut() {
            Some(last) if last.len() + line.len() + '…'.len_utf8() < MOST_SECTION => {
                last.push('\n');
                last.push_str(&line);
            }
            Some(last) if count == MOST_SECTIONS => {
                last.push('…');
                break;
            }
            _ => sections.push(line),
        }
    }

    // Slack rejects empty sections.
    sections.retain(|section| !section.trim().is_empty());
    sections
}

/// Escapes Slack mentions and links, and truncates to `most` bytes at a character boundary.
fn escaped(text: &str, most: usize) -> String {
    let escape = |text: &str| text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let whole = escape(text);
    if whole.len() <= most {
        return whole;
    }
    let fitting = text.char_indices().map(|(_, character)| escape(&character.to_string()).len()).scan(0, |sum, len| {
        *sum += len;
        Some(*sum)
    });
    let characters = fitting.take_while(|sum| *sum + '…'.len_utf8() <= most).count();
    escape(&cut(text, characters + 1))
}
