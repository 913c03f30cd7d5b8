//! Serves TLS connections, and negotiates HTTP/1.1 or HTTP/2 with ALPN (RFC 7301).

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use axum::body::{Body, BodyDataStream, HttpBody};
use axum::extract::Request;
use axum::http::HeaderValue;
use axum::http::header::STRICT_TRANSPORT_SECURITY;
use axum::response::Response;
use axum::routing::RouterIntoService;
use futures::stream::{StreamExt, unfold};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{Error, RootCertStore, ServerConfig};

use crate::Api;
use crate::access::Origin;
use crate::conn::connection_table::Admission;
use crate::conn::http1::Http1;
use crate::conn::protocol::HSTS;
use crate::conn::shared_stream::SharedStream;

/// Timeout for the handshake, and again for the first request.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(10);

/// Maximum number of concurrent requests on an HTTP/2 connection.
const MAX_STREAMS: u32 = 250;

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

    /// Serves requests until the connection closes. Closes it gracefully when the node stops or finishes starting.
    ///
    /// # Errors
    /// Fails on a handshake or I/O error.
    pub(crate) async fn serve(
        &self,
        socket: SharedStream,
        admission: Admission,
        mut apis: watch::Receiver<Api>,
        mut stopping: watch::Receiver<bool>,
    ) -> io::Result<()> {
        let accepting = timeout(HANDSHAKE_DEADLINE, TlsAcceptor::from(self.0.load_full()).accept(socket.clone()));
        let mut stream = tokio::select! {
            accepted = accepting => accepted??,
            _ = stopping.wait_for(|stopping| *stopping) => return Ok(()),
        };

        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");

        let api = apis.borrow_and_update().clone();
        if !is_http2 {
            socket.end_handshake();
            Http1 { api: &api, socket: &socket, admission, stopping: &stopping, is_secure: true }
                .serve(&mut stream)
                .await?;
            return stream.shutdown().await;
        }

        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.timer(TokioTimer::new()).max_concurrent_streams(MAX_STREAMS);
        let (router, client) = (TowerToHyperService::new(api.router.clone().into_service()), socket.clone());
        let service = service_fn(move |request| respond(router.clone(), client.clone(), admission, request));
        let connection = builder.serve_connection(TokioIo::new(stream), service);
        tokio::pin!(connection);
        tokio::select! {
            biased;
            ended = &mut connection => return ended.map_err(io::Error::other),
            () = never_used(&socket) => return Ok(()),
            _ = stopping.wait_for(|stopping| *stopping) => {}
            // An HTTP/2 client would otherwise keep using the startup API.
            _ = apis.changed(), if api.llm.is_none() => {}
        }
        connection.as_mut().graceful_shutdown();
        connection.await.map_err(io::Error::other)
    }
}

/// Resolves if the first request does not come in time.
async fn never_used(stream: &SharedStream) {
    tokio::time::sleep(HANDSHAKE_DEADLINE).await;
    if !stream.is_unused() {
        std::future::pending().await
    }
}

/// Routes a request, with its origin. The connection is in use until the response is ready.
async fn respond(
    router: TowerToHyperService<RouterIntoService<Incoming>>,
    stream: SharedStream,
    admission: Admission,
    mut request: Request<Incoming>,
) -> Result<Response, Infallible> {
    request.extensions_mut().insert(Origin::Client(stream.client_address()));
    request.extensions_mut().insert(admission);
    let _in_use = stream.in_use();
    let mut response = router.call(request).await?;
    response.headers_mut().insert(STRICT_TRANSPORT_SECURITY, HeaderValue::from_static(HSTS));
    Ok(in_use_while_streaming(response, stream))
}

/// Keeps the connection in use until a streamed response has ended.
fn in_use_while_streaming(response: Response, stream: SharedStream) -> Response {
    if response.body().size_hint().exact().is_some() {
        return response;
    }

    // Only waiting for the next chunk counts as use. An HTTP/2 client can stop reading without blocking the socket, and
    // must then count as idle.
    let next_part = async |(mut parts, stream): (BodyDataStream, SharedStream)| {
        let _in_use = stream.in_use();
        Some((parts.next().await?, (parts, stream)))
    };
    response.map(|body| Body::from_stream(unfold((body.into_data_stream(), stream), next_part).fuse()))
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
    let mut settings = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    settings.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(settings)
}
