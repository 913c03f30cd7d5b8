//! A rendered notification, ready for delivery.

use jiff::Timestamp;
use tokio::time::Instant;
use tollgate_alerts::{Content, Message, QuotaWarning};

/// A notification and its rendered text.
#[derive(Clone, Debug)]
pub(super) struct RenderedMessage {
    /// The notification ID, unique in the cluster.
    pub(super) id: String,
    /// The message.
    pub(super) message: Message,
    /// True if an earlier attempt may have arrived.
    pub(super) may_be_repeat: bool,
    /// Summary, on one line that is never empty.
    pub(super) summary: String,
    /// Multi-line details.
    pub(super) details: String,
    /// The summary and details as an HTML page.
    pub(super) page: String,
    /// Start time of this attempt.
    pub(super) now: Timestamp,
    /// Deadline of this attempt.
    pub(super) deadline: Instant,
    /// The Tollgate URL to link to, if any.
    pub(super) client_url: Option<String>,
    /// URL or path of the runbook section; `None` if the notification is not an alert.
    pub(super) runbook: Option<String>,
    /// Each listed alert rendered separately, for a receiver that does its own grouping.
    pub(super) parts: Vec<Self>,
}

impl RenderedMessage {
    /// Returns the cluster ID, which prefixes the notification ID.
    pub(super) fn cluster(&self) -> &str {
        self.id.rsplit_once('-').map_or(&self.id, |(cluster, _)| cluster)
    }

    /// Section of the runbook, if it has a URL.
    pub(super) fn runbook_link(&self) -> Option<&str> {
        self.runbook.as_deref().filter(|runbook| runbook.contains("://"))
    }

    /// Returns the notification's creation time.
    pub(super) fn written(&self) -> Timestamp {
        timestamp(self.message.at_ms)
    }

    /// Returns the name of the notification's kind.
    pub(super) fn kind(&self) -> &'static str {
        kind(&self.message.content)
    }
}

/// Returns the name of a notification's kind.
pub(super) fn kind(content: &Content) -> &'static str {
    match content {
        Content::Alerts(_) => "alerts",
        Content::Undelivered { .. } => "undelivered",
        Content::Digest(_) => "digest",
        Content::Test => "test",
        Content::QuotaWarning(_) => QuotaWarning::RULE,
    }
}

/// Converts Unix milliseconds to a timestamp, clamped to the supported range.
pub(super) fn timestamp(unix_ms: i64) -> Timestamp {
    let limit = if unix_ms < 0 { Timestamp::MIN } else { Timestamp::MAX };
    Timestamp::from_millisecond(unix_ms).unwrap_or(limit)
}
