//! The TLS settings that all client ports share.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{Error, RootCertStore, ServerConfig};

use crate::client_io::ClientIo;
use crate::shared_stream::SharedStream;

/// Timeout for the handshake.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(10);

/// The server's reloadable TLS configuration, shared by all clones.
#[derive(Clone, Debug)]
pub struct Tls(Arc<ArcSwap<ServerConfig>>);

impl Tls {
    /// Uses `own` as the server certificate. If `clients` is set, requires a client certificate from one of those CAs.
    ///
    /// # Errors
    /// Fails if `clients` is an empty store.
    pub fn new(own: CertifiedKey, clients: Option<RootCertStore>) -> Result<Self, Error> {
        Ok(Self(Arc::new(ArcSwap::from_pointee(settings(own, clients)?))))
    }

    /// Replaces the certificates for new connections. Existing connections stay open.
    ///
    /// # Errors
    /// See [`Tls::new`].
    pub fn renew(&self, own: CertifiedKey, clients: Option<RootCertStore>) -> Result<(), Error> {
        self.0.store(Arc::new(settings(own, clients)?));
        Ok(())
    }

    /// Performs the handshake, offering the protocols in `alpn`. Returns `None` if the client sends nothing, like a
    /// TCP health probe.
    pub(crate) async fn accept(&self, socket: &SharedStream, alpn: &[&[u8]]) -> io::Result<Option<ClientIo>> {
        let deadline = Instant::now() + HANDSHAKE_DEADLINE;
        if timeout_at(deadline, socket.has_data()).await != Ok(true) {
            return Ok(None);
        }

        // The clone is shallow: it shares the certificates and the session cache.
        let mut settings = ServerConfig::clone(&self.0.load());
        settings.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();

        let stream = timeout_at(deadline, TlsAcceptor::from(Arc::new(settings)).accept(socket.clone())).await??;
        socket.expect_head();
        Ok(Some(ClientIo::Tls(Box::new(stream))))
    }
}

fn settings(own: CertifiedKey, clients: Option<RootCertStore>) -> Result<ServerConfig, Error> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions()?;
    let builder = match clients {
        None => builder.with_no_client_auth(),
        Some(authorities) => {
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(authorities), provider).build();
            builder.with_client_cert_verifier(verifier.map_err(|error| Error::General(error.to_string()))?)
        }
    };
    Ok(builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(own))))
}
