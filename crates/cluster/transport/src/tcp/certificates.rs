//! Secures peer connections with mutual TLS 1.3, using rustls.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{Resumption, WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor};
use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig, SignatureScheme};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::proof::{Proof, names, without_brackets};
use super::stream::{ConnectionError, Ends, MAX_HELLO_BYTES};
use crate::{HelloRejection, NodeId};

/// The first byte of every TLS connection: the handshake record type (RFC 8446 §5.1). No non-TLS peer connection starts
/// with it.
const HANDSHAKE_RECORD: u8 = 22;

/// This node's certificate and the certificate authorities that it trusts.
#[derive(Clone, Debug)]
pub struct PeerCertificates {
    accepts: Arc<ServerConfig>,
    connects: Arc<ClientConfig>,
}

impl PeerCertificates {
    /// Creates a configuration that presents `own` and accepts certificates issued by `authorities`.
    ///
    /// # Errors
    /// Fails if `authorities` is empty.
    pub fn new(own: CertifiedKey, authorities: RootCertStore) -> Result<Self, Error> {
        let (provider, authorities) = (Arc::new(aws_lc_rs::default_provider()), Arc::new(authorities));
        let own = Arc::new(SingleCertAndKey::from(own));
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&authorities), Arc::clone(&provider));
        let clients = clients.build().map_err(|error| Error::General(error.to_string()))?;
        let mut accepts = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(clients)
            .with_cert_resolver(Arc::clone(&own) as _);

        // Disable session resumption, so that every connection is verified against the current certificates.
        accepts.session_storage = Arc::new(NoServerSessionStorage {});
        accepts.send_tls13_tickets = 0;

        let nodes = Arc::new(NodeVerifier::new(authorities, &provider)?);
        let mut connects = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(nodes)
            .with_client_cert_resolver(own);
        connects.resumption = Resumption::disabled();
        Ok(Self { accepts: Arc::new(accepts), connects: Arc::new(connects) })
    }

    /// Runs the client side of the TLS handshake with `host`. If `to` is `None`, accepts any node's certificate.
    pub(super) async fn connect(
        &self,
        stream: TcpStream,
        host: &str,
        to: Option<NodeId>,
    ) -> Result<Ends, ConnectionError> {
        let name = ServerName::try_from(without_brackets(host).to_owned()).map_err(io::Error::other)?;
        let connected = TlsConnector::from(Arc::clone(&self.connects)).connect(name, stream).await;
        let stream = connected.map_err(|error| match error.kind() {
            // The peer does not use TLS, or is still starting.
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => ConnectionError::NoTls,
            _ if matches!(error.get_ref().and_then(|cause| cause.downcast_ref()), Some(Error::InvalidMessage(_))) => {
                ConnectionError::RejectedByPeer(HelloRejection::NotANode)
            }
            _ => error.into(),
        })?;
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        if let Some(node) = to
            && !shown.is_some_and(|certificate| names(certificate, host, node))
        {
            return Err(ConnectionError::RejectedHere(HelloRejection::OtherCertificate));
        }
        Ok(Ends::tls(TlsStream::from(stream), MAX_HELLO_BYTES))
    }

    /// Runs the server side of the TLS handshake, which requires a client certificate.
    pub(super) async fn accept(&self, stream: TcpStream) -> Result<(Ends, Proof), ConnectionError> {
        let stream = TlsAcceptor::from(Arc::clone(&self.accepts)).accept(stream).await?;
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned();
        let shown = shown.ok_or(ConnectionError::RejectedHere(HelloRejection::CertificateRequired))?;
        Ok((Ends::tls(TlsStream::from(stream), MAX_HELLO_BYTES), Proof::Certificate(shown)))
    }
}

/// Waits for the peer's first byte, and returns whether it starts a TLS handshake.
pub(super) async fn is_tls(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    let read = stream.peek(&mut first).await?;
    Ok(read == 1 && first[0] == HANDSHAKE_RECORD)
}

/// Verifies only the certificate chain. The host or node number is checked after the handshake.
#[derive(Debug)]
struct NodeVerifier {
    authorities: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
    signatures: Arc<WebPkiServerVerifier>,
}

impl NodeVerifier {
    fn new(authorities: Arc<RootCertStore>, provider: &Arc<CryptoProvider>) -> Result<Self, Error> {
        let signatures = WebPkiServerVerifier::builder_with_provider(Arc::clone(&authorities), Arc::clone(provider));
        let signatures = signatures.build().map_err(|error| Error::General(error.to_string()))?;
        Ok(Self { authorities, provider: Arc::clone(provider), signatures })
    }
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let own = ParsedCertificate::try_from(own)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&own, &self.authorities, intermediates, now, algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signatures.supported_verify_schemes()
    }
}
