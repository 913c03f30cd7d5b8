//! Recognizes the protocol in the first bytes of a connection.

/// The signature of version 2 of HAProxy's PROXY protocol.
const PROXY_V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// The protocol that a client speaks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Opening {
    /// A TLS handshake.
    Tls,
    /// An array of bulk strings, as every Redis client library sends.
    Redis,
    /// An HTTP/1 request line, or the preface of HTTP/2.
    Http,
    /// The header of the PROXY protocol, which a load balancer sends.
    Proxy,
    /// Anything else, such as an inline Redis command.
    Other,
}

impl Opening {
    /// Classifies the first bytes that were read from a client.
    pub fn of(bytes: &[u8]) -> Self {
        let line = || bytes.split(|byte| *byte == b'\n').next().unwrap_or_default().trim_ascii_end();
        match bytes {
            [0x16, 0x03, ..] => Self::Tls,
            [b'*', b'1'..=b'9', ..] => Self::Redis,
            _ if [PROXY_V2, b"PROXY TCP", b"PROXY UNKNOWN"].iter().any(|start| bytes.starts_with(start)) => Self::Proxy,
            _ if matches!(line(), [.., b' ', b'H', b'T', b'T', b'P', b'/', _, b'.', _]) => Self::Http,
            _ => Self::Other,
        }
    }
}
