//! Formats labels, timestamps and durations for table cells.

use std::collections::BTreeMap;
use std::time::Duration;

/// Table cell for an absent value.
pub(super) const NOTHING: &str = "-";

pub(super) fn pairs<V: std::fmt::Display>(labels: &BTreeMap<String, V>) -> String {
    let pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    pairs.join(" ")
}

pub(crate) fn or_nothing(text: String) -> String {
    if text.is_empty() { NOTHING.to_owned() } else { text }
}

/// Escapes the characters with which a client's text could control a terminal or reorder a line.
pub(crate) fn printable(text: &str) -> String {
    let mut escaped = String::new();
    for letter in text.chars() {
        let is_layout = matches!(letter, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if is_layout || letter.is_control() {
            escaped.extend(letter.escape_default());
        } else {
            escaped.push(letter);
        }
    }
    escaped
}

/// Formats Unix milliseconds as RFC 3339, truncated to seconds.
pub(super) fn time(unix_ms: i64) -> String {
    let time = jiff::Timestamp::from_second(unix_ms.div_euclid(1_000));
    time.map_or(NOTHING.to_owned(), |time| time.to_string())
}

/// Formats milliseconds. A cell shows no duration of 0.
pub(super) fn duration(duration_ms: u64) -> String {
    if duration_ms == 0 { NOTHING.to_owned() } else { tollgate_text::duration(Duration::from_millis(duration_ms)) }
}
