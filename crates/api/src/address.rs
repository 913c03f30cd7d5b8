//! Syntax checks for network addresses and URLs.

use std::net::Ipv6Addr;

use crate::FieldError;

/// Maximum length of a host name, in bytes (RFC 1035, section 2.3.4).
const MAX_HOST_BYTES: usize = 253;

/// Returns the port of an address such as `127.0.0.1:8080`, `[::1]:8080` or `host:8080`, or `None` if it is malformed.
///
/// Host names are not resolved.
pub fn port_of_address(text: &str) -> Option<u16> {
    let (host, port) = text.rsplit_once(':')?;
    let is_number = (1..=5).contains(&port.len()) && port.bytes().all(|byte| byte.is_ascii_digit());
    if is_number && is_host(host) { port.parse().ok() } else { None }
}

/// Checks that `url` has one of `schemes` (such as `https://`), a host, and no whitespace.
///
/// # Errors
/// A [`FieldError`] about `field`, which does not quote the URL: it may hold a password.
pub fn validate_url(field: &str, url: &str, schemes: &[&str]) -> Result<(), FieldError> {
    let rest = schemes.iter().find_map(|scheme| url.strip_prefix(scheme));
    let authority = rest.and_then(|rest| rest.split(['/', '?', '#']).next()).unwrap_or_default();
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);

    // Some schemes allow a comma-separated list of hosts, each with its own port.
    let has_host = !host.is_empty() && host.split(',').all(has_port_if_any);
    if has_host && !url.contains(|character: char| character.is_whitespace() || character.is_control()) {
        Ok(())
    } else {
        Err(FieldError::new(field, format!("must be a URL that begins with one of {}", schemes.join(", "))))
    }
}

/// Returns false if the host has an invalid port or an unclosed IPv6 bracket.
fn has_port_if_any(host: &str) -> bool {
    let port = match host.strip_prefix('[') {
        Some(rest) => match rest.split_once(']') {
            Some((_, port)) => port.strip_prefix(':').or((!port.is_empty()).then_some("")),
            None => return false,
        },
        None => host.split_once(':').map(|(_, port)| port),
    };
    port.is_none_or(|port| port.parse::<u16>().is_ok_and(|port| port > 0))
}

fn is_host(host: &str) -> bool {
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(ipv6) => ipv6.parse::<Ipv6Addr>().is_ok(),
        None => (1..=MAX_HOST_BYTES).contains(&host.len()) && host.bytes().all(is_name_byte),
    }
}
