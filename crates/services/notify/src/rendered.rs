//! A rendered notification, ready for delivery.

use jiff::Timestamp;
use tokio::time::Instant;
use tollgate_alerts::{Content, Message};

/// A message to deliver, with its texts.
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
    /// Details, in lines.
    pub(super) details: String,
    /// Both as a page of HTML.
    pub(super) page: String,
    /// Present time.
    pub(super) now: Timestamp,
    /// When the attempt must have ended.
    pub(super) deadline: Instant,
    /// The Tollgate URL to link to, if any.
    pub(super) client_url: Option<String>,
    /// Section of the runbook, as a URL or a path; `None` for a message that is no alert.
    pub(super) runbook: Option<String>,
}

impl RenderedMessage {
    /// The cluster's name.
    pub(super) fn cluster(&self) -> &str {
        self.id.rsplit_once('-').map_or(&self.id, |(cluster, _)| cluster)
    }

    /// Section of the runbook, if it has a URL.
    pub(super) fn runbook_link(&self) -> Option<&str> {
        self.runbook.as_deref().filter(|runbook| runbook.contains("://"))
    }

    /// When the message was written.
    pub(super) fn written(&self) -> Timestamp {
        timestamp(self.message.at_ms)
    }

    /// Kind of the message, in a word.
    pub(super) fn kind(&self) -> &'static str {
        kind(&self.message.content)
    }
}

/// Kind of the message, in a word.
pub(super) fn kind(content: &Content) -> &'static str {
    match content {
        Content::Alerts(_) => "alerts",
        Content::Undelivered { .. } => "undelivered",
        Content::Digest(_) => "digest",
        Content::Test => "test",
    }
}

/// Converts Unix milliseconds to a timestamp, clamped to the supported range.
pub(super) fn timestamp(unix_ms: i64) -> Timestamp {
    let limit = if unix_ms < 0 { Timestamp::MIN } else { Timestamp::MAX };
    Timestamp::from_millisecond(unix_ms).unwrap_or(limit)
}
