//! Asking an address who is there.

use std::io;
use std::time::Duration;

use thiserror::Error;
use tokio::net::TcpStream;

use super::stream::ConnectionError;
use super::trust::PeerTrust;
use crate::address::host_and_port;
use crate::question::{decode_answer, encode_question};
use crate::{HelloRefusal, Introduced, PROTOCOL_VERSION};

/// No answer came.
#[derive(Debug, Error)]
pub enum ProbeError {
    /// Nothing listens there, the name is unknown, or there is no way to it.
    #[error("cannot connect to {address}: {source}")]
    CannotConnect {
        /// The address that was asked.
        address: String,
        /// Error of the operating system.
        source: io::Error,
    },
    /// Nothing came in time.
    #[error("no answer from {address} within {timeout:?}")]
    Timeout {
        /// The address that was asked.
        address: String,
        /// The time it had.
        timeout: Duration,
    },
    /// Something listens there that answers as no node would, or closes the connection without an answer.
    #[error("what listens at {address} is no tollgate node, or it is the port for clients of one")]
    NotANode {
        /// The address that was asked.
        address: String,
    },
    /// A node of another release.
    #[error(
        "the node at {address} speaks version {theirs} of the protocol, and this one version {PROTOCOL_VERSION}: \
         run releases with the same version on all nodes"
    )]
    OtherProtocol {
        /// The address that was asked.
        address: String,
        /// The version that the node speaks.
        theirs: u32,
    },
    /// The node does not take this one.
    #[error("the node at {address} says: {refusal}")]
    Refused {
        /// The address that was asked.
        address: String,
        /// Why not.
        refusal: HelloRefusal,
    },
    /// The connection broke off, or its other end did not prove that it belongs to the cluster.
    #[error("the node at {address} cannot be asked: {reason}")]
    Failed {
        /// The address that was asked.
        address: String,
        /// The fault of the connection.
        reason: String,
    },
}

/// Asks the node at `address`, which is `host:port`, who it is. For a node that is to join a cluster of which it knows
/// nothing else but the proof that its nodes ask for.
///
/// # Errors
/// See [`ProbeError`].
pub async fn probe(address: &str, trust: &PeerTrust, timeout: Duration) -> Result<Introduced, ProbeError> {
    within(address, timeout, async |stream: TcpStream| {
        let (host, _) = host_and_port(address).map_err(io::Error::other)?;
        let mut ends = trust.connect(stream, host, None).await?;
        ends.write([encode_question()]).await?;
        decode_answer(ends.reader.next().await?).map_err(ConnectionError::RefusedThere)
    })
    .await
}

/// Connects to an address, and has `exchange` end in time.
pub(super) async fn within<T>(
    address: &str,
    timeout: Duration,
    exchange: impl AsyncFnOnce(TcpStream) -> Result<T, ConnectionError>,
) -> Result<T, ProbeError> {
    let exchanged = tokio::time::timeout(timeout, async {
        let connected = TcpStream::connect(address).await;
        let stream = connected.map_err(|source| ProbeError::CannotConnect { address: address.to_owned(), source })?;
        exchange(stream).await.map_err(|error| not_answered(address, error))
    });
    exchanged.await.unwrap_or_else(|_| Err(ProbeError::Timeout { address: address.to_owned(), timeout }))
}

fn not_answered(address: &str, error: ConnectionError) -> ProbeError {
    let address = address.to_owned();
    match error {
        ConnectionError::RefusedThere(HelloRefusal::OtherProtocol { theirs }) => {
            ProbeError::OtherProtocol { address, theirs }
        }
        ConnectionError::RefusedThere(HelloRefusal::NotANode) => ProbeError::NotANode { address },
        ConnectionError::RefusedThere(refusal) => ProbeError::Refused { address, refusal },
        // A node would have answered.
        ConnectionError::ClosedByPeer | ConnectionError::Frame(_) => ProbeError::NotANode { address },
        error => ProbeError::Failed { address, reason: error.to_string() },
    }
}
