//! Proofs by which nodes know that they belong together.

use tokio::net::TcpStream;

use super::certificates::{self, PeerCertificates};
use super::noise;
use super::proof::Proof;
use super::stream::{ConnectionError, Ends, MAX_HELLO_BYTES};
use crate::claim::Claim;
use crate::refusal::encode_verdict;
use crate::{ClusterKeys, HelloRefusal, NodeId};

/// Proof that a node asks of the others, and gives them.
#[derive(Clone, Debug)]
pub enum PeerTrust {
    /// None: for nodes that reach each other over loopback, where nobody else listens.
    Everybody,
    /// One of the cluster's keys.
    Keys(ClusterKeys),
    /// A certificate.
    Certificates(PeerCertificates),
}

impl PeerTrust {
    /// Proves to the node `to` on `host` that this one belongs there, and has it prove the same.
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

    /// Has whoever connected prove that it belongs here.
    pub(super) async fn accept(&self, stream: TcpStream) -> Result<(Ends, Proof), ConnectionError> {
        match (self, certificates::is_tls(&stream).await?) {
            (Self::Certificates(certificates), true) => certificates.accept(stream).await,
            (Self::Certificates(_), false) => {
                let refusal = HelloRefusal::CertificateRequired;
                Ends::plain(stream, MAX_HELLO_BYTES).write([encode_verdict(Err(refusal))]).await?;
                Err(ConnectionError::RefusedHere(refusal))
            }
            // It would not understand an answer.
            (Self::Everybody | Self::Keys(_), true) => Err(ConnectionError::RefusedHere(HelloRefusal::NoCertificates)),
            (Self::Keys(keys), false) => noise::respond(stream, keys).await,
            (Self::Everybody, false) => Ok((Ends::plain(stream, MAX_HELLO_BYTES), Proof::None)),
        }
    }
}
