//! Opens connections, with or without TLS.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// How the generator connects to the servers.
#[derive(Clone)]
pub(super) enum Transport {
    Plain,
    Tls(TlsConnector),
}

/// A connection to a server.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

impl Transport {
    /// TLS to servers whose certificates this authority has signed.
    pub(super) fn tls(authority: &Path) -> Result<Self> {
        let mut authorities = RootCertStore::empty();
        authorities.add(CertificateDer::from_pem_file(authority)?)?;
        let config = ClientConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(authorities)
            .with_no_client_auth();
        Ok(Self::Tls(TlsConnector::from(Arc::new(config))))
    }

    #[expect(clippy::disallowed_types, reason = "a load generator opens real connections")]
    pub(super) async fn connect(&self, address: SocketAddr) -> Result<Box<dyn Stream>> {
        let stream = tokio::net::TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;

        // Skip TIME_WAIT, which would exhaust the ephemeral ports.
        stream.set_zero_linger()?;
        Ok(match self {
            Self::Plain => Box::new(stream),
            Self::Tls(tls) => Box::new(tls.connect(ServerName::from(address.ip()), stream).await?),
        })
    }
}
