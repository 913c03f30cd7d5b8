//! Explains why a request to a provider got no response.

use std::error::Error;
use std::{io, iter};

use hyper_util::client::legacy;
use tokio::time::error::Elapsed;
use tokio_rustls::rustls::{self, CertificateError};

use crate::connector::ProxyError;

/// A failed request. Messages contain no addresses or secrets, so clients may see them.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum SendError {
    /// The base URL and the path do not form a URL.
    #[error("the provider's URL is invalid")]
    InvalidUrl,
    /// No connection to the provider was established.
    #[error("failed to connect: {0}")]
    Connect(&'static str),
    /// The proxy did not forward the request.
    #[error("failed to connect through the outbound proxy: {0}")]
    Proxy(&'static str),
    /// The connection failed after it was established.
    #[error("the connection failed before a response arrived")]
    Interrupted,
}

/// The reason for a proxy's status 407.
pub(crate) const PROXY_REJECTED: &str = "its credentials are missing or were rejected";

impl SendError {
    /// Returns whether the provider may have received the request, and so may bill it.
    pub(crate) fn was_sent(&self) -> bool {
        *self == Self::Interrupted
    }
}

impl From<legacy::Error> for SendError {
    fn from(error: legacy::Error) -> Self {
        tracing::debug!(?error, "request to provider failed");
        if !error.is_connect() {
            return Self::Interrupted;
        }
        let causes = || iter::successors(error.source(), |error| cause(*error));
        let reason = causes().find_map(reason).unwrap_or("the host is unreachable or closed the connection");
        if causes().any(|cause| cause.is::<ProxyError>()) { Self::Proxy(reason) } else { Self::Connect(reason) }
    }
}

/// Returns an error's cause. `io::Error::source` would skip the wrapped error.
fn cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(wrapped) => Some(wrapped),
        None => error.source(),
    }
}

fn reason(error: &(dyn Error + 'static)) -> Option<&'static str> {
    if let Some(error) = error.downcast_ref() {
        return Some(match error {
            rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => "the TLS certificate is not trusted",
            rustls::Error::InvalidCertificate(_) => "the TLS certificate is invalid, expired or for another host",
            _ => "the TLS handshake failed",
        });
    }
    let kind = error.downcast_ref().map(io::Error::kind);
    if kind == Some(io::ErrorKind::TimedOut) || error.is::<Elapsed>() {
        return Some("timed out");
    }
    if kind == Some(io::ErrorKind::ConnectionRefused) {
        return Some("connection refused");
    }

    // hyper-util does not export these error types.
    match error.to_string().as_str() {
        "dns error" => Some("the DNS lookup failed"),
        "tunnel error: proxy authorization required" => Some(PROXY_REJECTED),
        "tunnel error: unsuccessful" => Some("it did not open a tunnel to the provider"),
        _ => None,
    }
}
