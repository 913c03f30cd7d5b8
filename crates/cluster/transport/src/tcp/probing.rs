//! Probes an address to identify the node that listens on it.

use std::io;
use std::time::Duration;

use thiserror::Error;
use tokio::net::TcpStream;

use super::stream::ConnectionError;
use super::trust::PeerTrust;
use crate::address::host_and_port;
use crate::probe_frames::{decode_probe_response, decode_standing, encode_probe};
use crate::{HelloRejection, PROTOCOL_VERSION, ProbedNode, Standing};

/// An error from a probe or join request.
#[derive(Debug, Error)]
pub enum ProbeError {
    /// The port is closed, the name does not resolve, or the host is unreachable.
    #[error("cannot connect to {address}: {source}")]
    CannotConnect {
        /// The target address.
        address: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The request timed out.
    #[error("no response from {address} within {timeout:?}")]
    Timeout {
        /// The target address.
        address: String,
        /// The timeout that elapsed.
        timeout: Duration,
    },
    /// The server sent an invalid response or closed the connection without responding.
    #[error("{address} is not the cluster port of a Tollgate node: check that it is not the HTTP API port")]
    NotANode {
        /// The target address.
        address: String,
    },
    /// The peer uses a different protocol version.
    #[error(
        "the node at {address} uses protocol version {theirs}, but this node uses version {PROTOCOL_VERSION}: \
         run releases with the same protocol version on all nodes"
    )]
    OtherProtocol {
        /// The target address.
        address: String,
        /// The peer's protocol version.
        theirs: u32,
    },
    /// The peer rejected this node.
    #[error("the node at {address} rejected the connection: {rejection}")]
    Rejected {
        /// The target address.
        address: String,
        /// The reason for the rejection.
        rejection: HelloRejection,
    },
    /// The peer reset the connection, as a standalone node does until it has issued a join token.
    #[error("the node at {address} accepts no peers")]
    Reset {
        /// The target address.
        address: String,
    },
    /// The connection was interrupted, or the peer failed authentication.
    #[error("request to the node at {address} failed: {reason}")]
    Failed {
        /// The target address.
        address: String,
        /// A description of the connection error.
        reason: String,
    },
}

/// Returns the identity of the node at `address` (`host:port`). A joining node uses this when it has only an address
/// and credentials for the cluster.
///
/// # Errors
/// See [`ProbeError`].
pub async fn probe(address: &str, trust: &PeerTrust, timeout: Duration) -> Result<ProbedNode, ProbeError> {
    Ok(probe_standing(address, trust, timeout).await?.0)
}

/// Like [`probe`], but also returns the node's standing, if it is readable.
///
/// # Errors
/// See [`ProbeError`].
pub async fn probe_standing(
    address: &str,
    trust: &PeerTrust,
    timeout: Duration,
) -> Result<(ProbedNode, Option<Standing>), ProbeError> {
    within(address, timeout, async |stream: TcpStream| {
        let (host, _) = host_and_port(address).map_err(io::Error::other)?;
        let mut ends = trust.connect(stream, host, None).await?;
        ends.write([encode_probe()]).await?;
        let response = ends.reader.next().await?;
        let standing = decode_standing(&response);
        Ok((decode_probe_response(response).map_err(ConnectionError::RejectedByPeer)?, standing))
    })
    .await
}

/// Connects to `address` and runs `exchange`, all within `timeout`.
pub(super) async fn within<T>(
    address: &str,
    timeout: Duration,
    exchange: impl AsyncFnOnce(TcpStream) -> Result<T, ConnectionError>,
) -> Result<T, ProbeError> {
    let exchanged = tokio::time::timeout(timeout, async {
        let connected = TcpStream::connect(address).await;
        let stream = connected.map_err(|source| ProbeError::CannotConnect { address: address.to_owned(), source })?;
        exchange(stream).await.map_err(|error| probe_error(address, error))
    });
    exchanged.await.unwrap_or_else(|_| Err(ProbeError::Timeout { address: address.to_owned(), timeout }))
}

fn probe_error(address: &str, error: ConnectionError) -> ProbeError {
    let address = address.to_owned();
    match error {
        ConnectionError::RejectedByPeer(HelloRejection::OtherProtocol { theirs }) => {
            ProbeError::OtherProtocol { address, theirs }
        }
        ConnectionError::RejectedByPeer(HelloRejection::NotANode) => ProbeError::NotANode { address },
        ConnectionError::RejectedByPeer(rejection) => ProbeError::Rejected { address, rejection },
        // A Tollgate node would have sent a valid response.
        ConnectionError::ClosedByPeer | ConnectionError::Frame(_) => ProbeError::NotANode { address },
        ConnectionError::Io(error) if error.kind() == io::ErrorKind::ConnectionReset => ProbeError::Reset { address },
        error => ProbeError::Failed { address, reason: error.to_string() },
    }
}
