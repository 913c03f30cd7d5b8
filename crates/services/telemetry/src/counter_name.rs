//! The names of counters, as requests send them and as reports show them.
//!
//! A name of the Redis protocol is arbitrary bytes. Its text has `\xNN` for each byte that is not part of a printable
//! character, so it is safe in a page or a terminal, and [`unescape_counter_name`] restores the bytes.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tollgate_auth::Token;
use tollgate_limiter::Key;
use tollgate_text::{hide_secret, redact};

use crate::denials::printable;

/// Maximum length of a retained name, in bytes. The rest is dropped, because the address identifies the counter.
const MAX_NAME_BYTES: usize = 256;

/// A shorter part of a name is taken for a caller even after a word such as `token`. An IPv4 address has up to 15 bytes.
const MIN_SECRET_BYTES: usize = 16;

/// Separates an endpoint and the names and values of its labels, none of which can contain it.
const SEPARATOR: &str = "\0";

/// The hashes by which a counter is read and deleted without its name.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct CounterAddress {
    /// The counter's key.
    pub key: Key,
    /// The hash of the name in its key space, which selects the `INCREX` window of that name.
    pub name_hash: u128,
}

/// A counter as a request names it. A table reuses its buffers.
#[derive(Clone, Default)]
pub struct CounterName {
    /// Where the counter is.
    pub address: CounterAddress,
    /// The prefix of its key space.
    pub prefix: String,
    /// The token of the request, if any.
    pub token: Option<Arc<Token>>,
    /// The database of the Redis protocol; `None` for a counter of the HTTP API.
    database: Option<u8>,
    bytes: Vec<u8>,
    is_truncated: bool,
}

/// A counter as reports show it. The encoding is positional, so a change needs a new survey topic.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct ShownCounter {
    /// The name as printable text, without secrets. It ends in `…` if it is truncated.
    pub name: String,
    /// The database of the Redis protocol; `None` for a counter of the HTTP API.
    pub database: Option<u8>,
    /// The prefix of its key space.
    pub prefix: String,
    /// The labels that the request's token binds. They decide who may see the counter, so secrets are not hidden yet.
    pub labels: BTreeMap<String, String>,
    /// Where the counter is.
    pub address: CounterAddress,
}

impl CounterName {
    /// Sets the name to a key of the Redis protocol.
    pub fn set_redis_key(&mut self, database: u8, key: &[u8]) {
        self.set(Some(database), [key]);
    }

    /// Sets the name to that of a counter of the HTTP API. `labels` alternates between names and values.
    pub fn set_endpoint<'a>(&mut self, endpoint: &'a str, labels: impl Iterator<Item = &'a str>) {
        self.set(None, [endpoint].into_iter().chain(labels.flat_map(|text| [SEPARATOR, text])).map(str::as_bytes));
    }

    fn set<'a>(&mut self, database: Option<u8>, parts: impl IntoIterator<Item = &'a [u8]>) {
        (self.database, self.is_truncated) = (database, false);
        self.bytes.clear();
        for part in parts {
            let fitting = part.len().min(MAX_NAME_BYTES - self.bytes.len());
            self.bytes.extend_from_slice(&part[..fitting]);
            self.is_truncated |= fitting < part.len();
        }
    }

    /// Returns the form for reports.
    pub fn shown(&self) -> ShownCounter {
        let mut name = if self.database.is_some() { shown_key(&self.bytes) } else { shown_endpoint(&self.bytes) };
        name.extend(self.is_truncated.then_some('…'));
        let labels = self.token.as_ref().map(|token| token.labels.clone()).unwrap_or_default();
        ShownCounter { name, database: self.database, prefix: self.prefix.clone(), labels, address: self.address }
    }
}

/// Libraries put the caller into a key, and that can be an API key. Each part between colons is judged like a label's
/// value, with the part before it as the label's name.
fn shown_key(key: &[u8]) -> String {
    let (mut parts, mut previous) = (Vec::new(), Cow::Borrowed(""));
    for part in key.split(|byte| *byte == b':') {
        let text = String::from_utf8_lossy(part);
        let shown = hide_secret(if part.len() < MIN_SECRET_BYTES { "" } else { &previous }, &text);
        parts.push(if shown == text { escape_counter_name(part) } else { shown.into_owned() });
        previous = text;
    }
    parts.join(":")
}

fn shown_endpoint(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let mut parts = text.split(SEPARATOR);
    let endpoint = parts.next().unwrap_or_default();
    let mut shown = endpoint.to_owned();
    while let (Some(name), Some(value)) = (parts.next(), parts.next()) {
        shown.extend([" ", name, "=", &redact(endpoint, name, value, true)]);
    }
    escape_counter_name(shown.as_bytes())
}

/// A backslash stays as it is unless it would start an escape, because PHP's class names are common in keys.
pub fn escape_counter_name(bytes: &[u8]) -> String {
    let mut text = String::new();
    let push_escapes = |text: &mut String, bytes: &[u8]| {
        bytes.iter().for_each(|byte| write!(text, "\\x{byte:02x}").expect("writing to a String cannot fail"));
    };
    for chunk in bytes.utf8_chunks() {
        for (start, character) in chunk.valid().char_indices() {
            let rest = &chunk.valid().as_bytes()[start..];
            if printable(character) == character && escaped_byte(rest).is_none() {
                text.push(character);
            } else {
                push_escapes(&mut text, &rest[..character.len_utf8()]);
            }
        }
        push_escapes(&mut text, chunk.invalid());
    }
    text
}

/// Returns the bytes of a name in which `\xNN` stands for one byte.
pub fn unescape_counter_name(text: &str) -> Vec<u8> {
    let (mut bytes, mut rest) = (Vec::new(), text.as_bytes());
    while let Some(first) = rest.first() {
        let (byte, length) = escaped_byte(rest).map_or((*first, 1), |byte| (byte, r"\xNN".len()));
        bytes.push(byte);
        rest = &rest[length..];
    }
    bytes
}

/// Returns the byte of the escape with which `text` starts, if any.
fn escaped_byte(text: &[u8]) -> Option<u8> {
    let [b'\\', b'x', high, low, ..] = *text else { return None };
    u8::try_from(char::from(high).to_digit(16)? * 16 + char::from(low).to_digit(16)?).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tollgate_text::hashed;

    use super::*;

    #[test]
    fn a_key_is_shown_as_printable_text_without_secrets() {
        let (credential, random, long) = ("sk-proj-0123456789abcdefghij", "0123456789abcdef", "k".repeat(256));
        let mut name = CounterName::default();
        for (key, expected) in [
            (format!("{long}k").as_bytes(), &*format!("{long}…")),
            (long.as_bytes(), &long),
            (b"", ""),
            ("rl:{zoë}:App\\Jobs".as_bytes(), "rl:{zoë}:App\\Jobs"),
            (b"\xff\x1b[2J\n\\x41", r"\xff\x1b[2J\x0a\x5cx41"),
            ("a\u{202e}b".as_bytes(), r"a\xe2\x80\xaeb"),
            (format!("rl:{credential}:60").as_bytes(), &format!("rl:{}:60", hashed(credential))),
            (format!("api_key:{random}").as_bytes(), &format!("api_key:{}", hashed(random))),
            (format!("user:{random}").as_bytes(), &format!("user:{random}")),
            (b"token_bucket:203.113.113.113", "token_bucket:203.113.113.113"),
        ] {
            name.set_redis_key(0, key);
            assert_eq!(name.shown().name, expected);
        }
    }

    #[test]
    fn a_counter_of_the_http_api_is_shown_as_its_endpoint_and_labels() {
        let mut name = CounterName::default();
        name.set_endpoint("login", ["api_key", "k", "user", "ann"].into_iter());
        let ShownCounter { name, database, .. } = name.shown();
        assert_eq!((name, database), (format!("login api_key={} user=ann", hashed("k")), None));
    }

    proptest! {
        #[test]
        fn the_text_of_a_name_restores_its_bytes(
            bytes in prop::collection::vec(prop_oneof![any::<u8>(), prop::sample::select(&br"\x5c"[..])], 0..40),
        ) {
            let text = escape_counter_name(&bytes);
            prop_assert!(!text.contains(char::is_control));
            prop_assert_eq!(unescape_counter_name(&text), bytes);
        }
    }
}
