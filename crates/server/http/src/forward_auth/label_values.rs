//! Converts arbitrary bytes from a visitor to label values.
//!
//! Only the size of the head bounds their length. Shortening a value would let padding hide it from a pattern.

use std::borrow::Cow;
use std::net::IpAddr;

use percent_encoding::{CONTROLS, percent_encode};
use sha2::{Digest, Sha256};
use tollgate_limiter::Grouping;

/// Length of a hash in hexadecimal digits.
pub(super) const HASH_DIGITS: usize = 32;

/// Returns the start of the SHA-256 hash, which an operator can compute to find a secret's bucket.
pub(super) fn hashed(value: &[u8]) -> String {
    let mut text = String::with_capacity(HASH_DIGITS);
    for byte in &Sha256::digest(value)[..HASH_DIGITS / 2] {
        text.extend([byte >> 4, byte & 15].map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])));
    }
    text
}

/// Returns the value as text, percent-encoded if it has control characters or is not UTF-8.
pub(super) fn text(value: &[u8]) -> Cow<'_, str> {
    match str::from_utf8(value) {
        Ok(text) if value.iter().all(u8::is_ascii_graphic) || !text.contains(char::is_control) => text.into(),
        _ => percent_encode(value, CONTROLS).into(),
    }
}

/// Formats an address. For IPv4, this avoids the formatting machinery and a reallocation.
pub(super) fn address(address: IpAddr) -> String {
    let IpAddr::V4(address) = address else { return address.to_string() };
    let mut text = String::with_capacity("255.".len() * 4);
    for octet in address.octets() {
        text.push_str(itoa::Buffer::new().format(octet));
        text.push('.');
    }
    text.pop();
    text
}

/// Returns an address as the identity of a visitor. A subscriber can use any IPv6 address of its /64 network.
pub(super) fn visitor(address: &str) -> Cow<'_, str> {
    Grouping::new("ip/64").normalised(address)
}

/// Returns the method in uppercase, because some frameworks ignore its case.
pub(super) fn method(method: &[u8]) -> Cow<'_, str> {
    if method.iter().any(u8::is_ascii_lowercase) { text(method).to_ascii_uppercase().into() } else { text(method) }
}

/// Returns the normalized path, or `None` if it is ambiguous.
pub(super) fn path(path: &[u8]) -> Option<Cow<'_, str>> {
    (!tollgate_url_path::is_ambiguous(path)).then(|| tollgate_url_path::normalize(path))
}

/// Returns the last host of a list in lowercase, without a port or a final dot.
pub(super) fn host(hosts: &[u8]) -> Cow<'_, str> {
    let authority = hosts.rsplit(|byte| *byte == b',').next().unwrap_or_default().trim_ascii();
    let name = if authority.starts_with(b"[") {
        authority.split_inclusive(|byte| *byte == b']').next().unwrap_or_default()
    } else {
        authority.split(|byte| *byte == b':').next().unwrap_or_default()
    };
    let name = name.strip_suffix(b".").unwrap_or(name);
    if name.iter().any(u8::is_ascii_uppercase) { text(name).to_ascii_lowercase().into() } else { text(name) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_become_valid_and_distinct_values() {
        let inputs = [b"a\tb".to_vec(), "\u{85}".into(), vec![0xff], vec![0xfe]];
        let values: std::collections::BTreeSet<_> = inputs.iter().map(|input| text(input)).collect();
        assert_eq!(values.len(), inputs.len());
        tollgate_api::validate_labels(values.iter().map(|value| ("name", value))).unwrap();
    }

    #[test]
    fn hosts_are_normalized() {
        for (sent, expected) in [("Shop.Example.:443", "shop.example"), ("[::1]:80", "[::1]"), ("a, b", "b"), ("", "")]
        {
            assert_eq!(host(sent.as_bytes()), expected);
        }
    }
}
