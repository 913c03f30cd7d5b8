//! Adapts the ID of an end user.

use super::error::Result;
use super::reader::Field;

/// The length of a hash, which both APIs accept.
const MAX_BYTES: usize = 64;

/// Fewer digits are no phone number.
const MIN_PHONE_DIGITS: usize = 7;

/// Returns an ID that both APIs accept. Anthropic rejects email addresses and phone numbers, so those become a hash.
pub(super) fn portable_user(user: &Field<'_>) -> Result<String> {
    let user = if user.is_string() { user.string()? } else { user.json().to_owned() };
    let is_plain = user.len() <= MAX_BYTES
        && user.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'))
        && (user.len() < MIN_PHONE_DIGITS || user.bytes().any(|byte| byte.is_ascii_alphabetic()));
    Ok(if is_plain { user } else { blake3::hash(user.as_bytes()).to_string() })
}
