//! Parses node addresses. They stay in `host:port` text form because DNS records may change at runtime.

use thiserror::Error;

/// A hello encodes the address length in one byte.
const MAX_ADDRESS_BYTES: usize = u8::MAX as usize;

/// An invalid node address.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum AddressError {
    /// The address is too long for the handshake.
    #[error("node address is {bytes} bytes long; the maximum is {MAX_ADDRESS_BYTES}")]
    TooLong {
        /// The address length in bytes.
        bytes: usize,
    },
    /// The address is not in `host:port` form.
    #[error("{address:?} is not a valid node address: must be host:port, such as node-1.example:7000 or [::1]:7000")]
    NotHostAndPort {
        /// The invalid address.
        address: String,
    },
}

/// Splits an address into its host and port.
pub(crate) fn host_and_port(address: &str) -> Result<(&str, u16), AddressError> {
    if address.len() > MAX_ADDRESS_BYTES {
        return Err(AddressError::TooLong { bytes: address.len() });
    }
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.filter(|(host, _)| is_host(host)).ok_or_else(|| AddressError::NotHostAndPort { address: address.to_owned() })
}

/// Returns whether `host` is a plausible name or IP address. The resolver does the full validation. Only printable
/// characters are allowed, because hosts appear in logs.
fn is_host(host: &str) -> bool {
    let is_bracketed = host.starts_with('[') && host.ends_with(']');
    !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_graphic()) && (is_bracketed || !host.contains(':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(address: &str, expected: Option<(&str, u16)>) {
        assert_eq!(host_and_port(address).ok(), expected, "{address:?}");
    }

    #[test]
    fn only_a_host_with_a_port_is_an_address() {
        check("node-1.example:7000", Some(("node-1.example", 7000)));
        check("127.0.0.1:0", Some(("127.0.0.1", 0)));
        check("[::1]:7000", Some(("[::1]", 7000)));
        for nonsense in ["", ":", "a", "a:", ":7000", "a:65536", "a:-1", "a:b", "::1:7000", "a b:7000", "a\n:7000"] {
            check(nonsense, None);
        }
    }

    #[test]
    fn an_address_fits_in_a_hello() {
        let longest = format!("{}:7000", "a".repeat(250));
        assert!(host_and_port(&longest).is_ok());
        assert_eq!(host_and_port(&format!("a{longest}")), Err(AddressError::TooLong { bytes: 256 }));
    }
}
