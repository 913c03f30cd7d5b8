//! The subscriptions to a sentinel's events. The only event that a node publishes is `+switch-master`.

use std::collections::BTreeSet;

use tollgate_limiter::Pattern;

use crate::error::CommandError;
use crate::frames::Words;
use crate::replies::Replies;

const SWITCH_MASTER: &str = "+switch-master";

/// Maximum channels of a connection, and likewise patterns. Redis Sentinel has about 50 events.
const MAX_NAMES: usize = 64;

/// Maximum length of a channel or a pattern. That of an event is below 40.
const MAX_NAME_BYTES: usize = 64;

/// The subscriptions of one connection.
#[derive(Default)]
pub(super) struct Subscriptions {
    channels: BTreeSet<String>,
    patterns: BTreeSet<String>,
}

impl Subscriptions {
    pub(super) fn count(&self) -> usize {
        self.channels.len() + self.patterns.len()
    }

    /// `SUBSCRIBE` and `PSUBSCRIBE`.
    pub(super) fn add(
        &mut self,
        is_pattern: bool,
        words: Words<'_>,
        replies: &mut Replies,
    ) -> Result<(), CommandError> {
        let names: Vec<_> = words.map(event_name).collect::<Result<_, _>>()?;
        if BTreeSet::from_iter(self.names(is_pattern).iter().chain(&names)).len() > MAX_NAMES {
            return Err(CommandError::invalid(format!("a connection can have up to {MAX_NAMES} subscriptions")));
        }
        for name in names {
            self.names(is_pattern).insert(name.clone());
            self.confirm(if is_pattern { "psubscribe" } else { "subscribe" }, Some(&name), replies);
        }
        Ok(())
    }

    /// `UNSUBSCRIBE` and `PUNSUBSCRIBE`. Without arguments, they end all subscriptions of their kind.
    pub(super) fn remove(&mut self, is_pattern: bool, words: Words<'_>, replies: &mut Replies) {
        let kind = if is_pattern { "punsubscribe" } else { "unsubscribe" };
        let mut names: Vec<_> = words.map(|word| String::from_utf8_lossy(word).into_owned()).collect();
        if names.is_empty() {
            names.extend(self.names(is_pattern).iter().cloned());
        }
        if names.is_empty() {
            self.confirm(kind, None, replies);
        }
        for name in names {
            self.names(is_pattern).remove(&name);
            self.confirm(kind, Some(&name), replies);
        }
    }

    /// Writes a `+switch-master` message for each subscription that matches it.
    pub(super) fn publish(&self, message: &str, replies: &mut Replies) {
        if self.channels.contains(SWITCH_MASTER) {
            replies.push(3);
            replies.texts(&["message", SWITCH_MASTER, message]);
        }
        for pattern in self.patterns.iter().filter(|pattern| Pattern::new(*pattern).matches(SWITCH_MASTER)) {
            replies.push(4);
            replies.texts(&["pmessage", pattern, SWITCH_MASTER, message]);
        }
    }

    fn names(&mut self, is_pattern: bool) -> &mut BTreeSet<String> {
        if is_pattern { &mut self.patterns } else { &mut self.channels }
    }

    fn confirm(&self, kind: &str, name: Option<&str>, replies: &mut Replies) {
        replies.push(3);
        replies.bulk(kind.as_bytes());
        match name {
            Some(name) => replies.bulk(name.as_bytes()),
            None => replies.null(),
        }
        replies.amount(self.count() as u64);
    }
}

/// Accepts the events of a sentinel and the patterns for them. An application's own channel would never get a message.
fn event_name(word: &[u8]) -> Result<String, CommandError> {
    // node-redis omits the sign of the first.
    let is_event = matches!(word, b"switch-master" | b"*" | [b'+' | b'-', ..] | [b'[', b'+' | b'-', ..]);
    if let Ok(name) = str::from_utf8(word)
        && is_event
        && name.len() <= MAX_NAME_BYTES
    {
        return Ok(name.to_owned());
    }

    // StackExchange.Redis subscribes to this on every server, and ignores the error.
    let error = CommandError::unsupported("Tollgate publishes only the events of a sentinel, such as +switch-master");
    Err(if word.to_ascii_lowercase().starts_with(b"__booksleeve_") { error.expected() } else { error })
}
