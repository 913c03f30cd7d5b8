//! Parses the arguments of commands: keywords, integers and text.

use crate::error::CommandError;
use crate::frames::Words;

/// Maximum bytes of an argument that an error message repeats.
const MAX_SHOWN_BYTES: usize = 128;

/// A word in lowercase, for case-insensitive matching without allocation.
pub(crate) struct Keyword([u8; 16], usize);

impl Keyword {
    /// A word that is longer than every keyword becomes empty.
    #[inline]
    pub(crate) fn new(word: &[u8]) -> Self {
        let mut lowercase = [0; 16];
        let length = if word.len() <= lowercase.len() { word.len() } else { 0 };
        lowercase.iter_mut().zip(word).for_each(|(target, byte)| *target = byte.to_ascii_lowercase());
        Self(lowercase, length)
    }

    #[inline]
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0[..self.1]
    }
}

/// Parses an integer as Redis does: without a plus sign or leading zeros.
#[inline]
pub(crate) fn integer(word: &[u8]) -> Option<i64> {
    if matches!(word, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]) { lenient_integer(word) } else { None }
}

/// Parses an integer as redis-cell and throttlecrab do.
#[inline]
pub(crate) fn lenient_integer(word: &[u8]) -> Option<i64> {
    // Up to 18 digits cannot overflow, and need no UTF-8 validation.
    if (1..=18).contains(&word.len()) && word.iter().all(u8::is_ascii_digit) {
        return Some(word.iter().fold(0, |value, digit| value * 10 + i64::from(digit - b'0')));
    }
    str::from_utf8(word).ok()?.parse().ok()
}

/// Takes the next word as a non-negative integer. Errors refer to it as `name`.
pub(crate) fn amount(words: &mut Words<'_>, name: &str) -> Result<u64, CommandError> {
    let amount = words.next().and_then(integer).and_then(|amount| u64::try_from(amount).ok());
    amount.ok_or_else(|| CommandError::invalid(format!("{name} must be a non-negative integer")))
}

/// Takes the next word as text. Errors refer to it as `name`.
pub(crate) fn text<'a>(words: &mut Words<'a>, name: &str) -> Result<&'a str, CommandError> {
    let word = words.next().ok_or_else(|| CommandError::invalid(format!("{name} is missing")))?;
    str::from_utf8(word).map_err(|_| CommandError::invalid(format!("{name} must be valid UTF-8")))
}

/// Shortens a word for an error message.
pub(crate) fn shown(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(MAX_SHOWN_BYTES)]).into_owned()
}

/// The error for a subcommand that is unknown or has the wrong number of arguments.
pub(crate) fn unknown_subcommand(word: &[u8], supported: &str) -> CommandError {
    let word = shown(word);
    CommandError::unsupported(format!("unknown subcommand '{word}' or wrong arguments; supported: {supported}"))
}

/// Returns whether the words are the optional `SYNC` or `ASYNC` of a command that flushes.
pub(crate) fn is_flush_mode(mut words: Words<'_>) -> bool {
    words.len() <= 1 && words.all(|mode| matches!(Keyword::new(mode).as_bytes(), b"sync" | b"async"))
}
