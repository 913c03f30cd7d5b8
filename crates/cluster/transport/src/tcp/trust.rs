//! Mutual authentication of cluster nodes.

use tokio::net::TcpStream;

use super::certificates::{self, PeerCertificates};
use super::noise;
use super::proof::Proof;
use super::stream::{ConnectionError, Ends, MAX_HELLO_BYTES};
use crate::claim::Claim;
use crate::rejection::encode_verdict;
use crate::{ClusterKeys, HelloRejection, NodeId};

/// How a node and its peers authenticate each other.
#[derive(Clone, Debug)]
pub enum PeerTrust {
    /// No authentication. Intended for nodes that communicate over a trusted loopback interface.
    Everybody,
    /// Authentication with a shared cluster key.
    Keys(ClusterKeys),
    /// Authentication with mutual TLS.
    Certificates(PeerCertificates),
}

impl PeerTrust {
    /// Runs mutual authentication with the node `to` on `host`.
    pub(super) async fn connect(
        &self,
        stream: TcpStream,
        host: &str,
        to: Option<NodeId>,
    ) -> Result<Ends, ConnectionError> {
        match self {
            Self::Everybody => Ok(Ends::plain(stream, MAX_HELLO_BYTES)),
            Self::Keys(keys) => {
                let key = keys.first();
                noise::initiate(stream, Claim::of_member(key), &key.handshake_secret()).await
            }
            Self::Certificates(certificates) => certificates.connect(stream, host, to).await,
        }
    }

    /// Authenticates an inbound connection.
    pub(super) async fn accept(&self, stream: TcpStream) -> Result<(Ends, Proof), ConnectionError> {
        match (self, certificates::is_tls(&stream).await?) {
            (Self::Certificates(certificates), true) => certificates.accept(stream).await,
            (Self::Certificates(_), false) => {
                let rejection = HelloRejection::CertificateRequired;
                Ends::plain(stream, MAX_HELLO_BYTES).write([encode_verdict(Err(rejection))]).await?;
                Err(ConnectionError::RejectedHere(rejection))
            }
            // A TLS client could not parse a verdict, so none is sent.
            (Self::Everybody | Self::Keys(_), true) => {
                Err(ConnectionError::RejectedHere(HelloRejection::NoCertificates))
            }
            (Self::Keys(keys), false) => noise::respond(stream, keys).await,
            (Self::Everybody, false) => Ok((Ends::plain(stream, MAX_HELLO_BYTES), Proof::None)),
        }
    }
}
