//! Opens connections to providers, directly or through an HTTP proxy.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::TryFutureExt;
use futures::future::BoxFuture;
use http::uri::Scheme;
use http::{HeaderValue, Uri};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore};
use tower_service::Service;

/// Connect timeout, including DNS, TCP, the proxy's tunnel and TLS.
const CONNECT: Duration = Duration::from_secs(10);

/// A silent connection is probed at this interval, so that a long call notices a dead provider.
const KEEPALIVE: Duration = Duration::from_secs(15);

pub(crate) type Direct = Connector<HttpsConnector<HttpConnector>>;
pub(crate) type Proxied = Connector<HttpsConnector<ProxyHop>>;
type BoxError = Box<dyn Error + Send + Sync>;

/// Opens a connection within [`CONNECT`].
#[derive(Clone)]
pub(crate) struct Connector<S>(Arc<S>);

impl<S> Service<Uri> for Connector<S>
where
    S: Service<Uri, Error = BoxError> + Clone,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = S::clone(&self.0).call(uri);
        Box::pin(async { tokio::time::timeout(CONNECT, connecting).await? })
    }
}

pub(crate) fn direct() -> Result<Direct, rustls::Error> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT));
    tcp.set_keepalive(Some(KEEPALIVE));
    tcp.set_keepalive_interval(Some(KEEPALIVE));
    tcp.set_keepalive_retries(Some(3));
    #[cfg(target_os = "linux")]
    tcp.set_tcp_user_timeout(Some(2 * KEEPALIVE));
    with_tls(tcp)
}

/// Adds TLS for `https` URLs, verified against the platform's trust store.
pub(crate) fn with_tls<S>(transport: S) -> Result<Connector<HttpsConnector<S>>, rustls::Error> {
    // Without `ca-certificates`, a container can still call providers over plain HTTP.
    let crypto = Arc::new(aws_lc_rs::default_provider());
    let tls = match HttpsConnectorBuilder::new().with_provider_and_platform_verifier(Arc::clone(&crypto)) {
        Ok(tls) => tls,
        Err(error) => {
            tracing::warn!(%error, "failed to load trusted CA certificates; HTTPS calls to providers will fail");
            let config = ClientConfig::builder_with_provider(crypto).with_safe_default_protocol_versions()?;
            HttpsConnectorBuilder::new()
                .with_tls_config(config.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
        }
    };
    Ok(Connector(Arc::new(tls.https_or_http().enable_http1().wrap_connector(transport))))
}

/// Connects to a proxy, and opens a `CONNECT` tunnel if the destination uses `https`.
#[derive(Clone)]
pub(crate) struct ProxyHop {
    pub(crate) direct: Direct,
    pub(crate) proxy: Uri,
    pub(crate) authorization: Option<HeaderValue>,
}

/// The proxy is unreachable or did not open a tunnel.
#[derive(Debug, thiserror::Error)]
#[error("failed to connect through the outbound proxy")]
pub(crate) struct ProxyError(#[source] BoxError);

impl Service<Uri> for ProxyHop {
    type Response = ProxyStream;
    type Error = ProxyError;
    type Future = BoxFuture<'static, Result<ProxyStream, ProxyError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ProxyError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, destination: Uri) -> Self::Future {
        let Self { mut direct, proxy, authorization } = self.clone();
        let is_tunnel = destination.scheme() == Some(&Scheme::HTTPS);
        let connecting: <Direct as Service<Uri>>::Future = if is_tunnel {
            let mut tunnel = Tunnel::new(proxy, direct);
            if let Some(authorization) = authorization {
                tunnel = tunnel.with_auth(authorization);
            }
            Box::pin(tunnel.call(destination).err_into())
        } else {
            direct.call(proxy)
        };
        Box::pin(connecting.map_ok(move |stream| ProxyStream { stream, is_tunnel }).map_err(ProxyError))
    }
}

/// A connection to a proxy. Outside a tunnel, it makes the client send absolute URLs (RFC 9112, section 3.2.2).
pub(crate) struct ProxyStream {
    stream: <Direct as Service<Uri>>::Response,
    is_tunnel: bool,
}

impl Connection for ProxyStream {
    fn connected(&self) -> Connected {
        self.stream.connected().proxy(!self.is_tunnel)
    }
}

impl Read for ProxyStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl Write for ProxyStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
