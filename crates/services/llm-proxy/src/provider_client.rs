//! The HTTP client for providers.
//!
//! It does not follow redirects, which could send an API key anywhere. It also ignores proxy environment variables, so
//! that the configuration alone determines where keys go.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{ACCEPT, CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore};
use tollgate_llm::{Operation, Provider, ProviderKind, WireForm};
use tower_service::Service;

/// Connect timeout, including DNS, TCP and TLS.
const CONNECT: Duration = Duration::from_secs(10);

/// Idle timeout of a pooled connection.
const IDLE_CONNECTION: Duration = Duration::from_secs(60);

/// The default `anthropic-version` header.
const ANTHROPIC_VERSION: &str = "2023-06-01";

/// A silent connection is probed at this interval, so that a long call notices a dead provider.
const KEEPALIVE: Duration = Duration::from_secs(15);

pub(crate) type Client = legacy::Client<Connector, Full<Bytes>>;
pub(crate) type Response = http::Response<Incoming>;
type Https = HttpsConnector<HttpConnector>;

/// Opens a connection within [`CONNECT`].
#[derive(Clone)]
pub(crate) struct Connector(Arc<Https>);

impl Service<Uri> for Connector {
    type Response = <Https as Service<Uri>>::Response;
    type Error = <Https as Service<Uri>>::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = Https::clone(&self.0).call(uri);
        Box::pin(async { tokio::time::timeout(CONNECT, connecting).await? })
    }
}

/// A client for all providers.
pub(crate) fn client() -> Result<Client, rustls::Error> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT));
    tcp.set_keepalive(Some(KEEPALIVE));
    tcp.set_keepalive_interval(Some(KEEPALIVE));
    tcp.set_keepalive_retries(Some(3));
    #[cfg(target_os = "linux")]
    tcp.set_tcp_user_timeout(Some(2 * KEEPALIVE));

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
    let connector = Connector(Arc::new(tls.https_or_http().enable_http1().wrap_connector(tcp)));
    Ok(legacy::Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_CONNECTION)
        .build(connector))
}

/// Reads the next chunk of a response body, or returns `None` at the end.
pub(crate) async fn next_chunk(response: &mut Response) -> Result<Option<Bytes>, hyper::Error> {
    // The only non-data frames are trailers, which come last.
    Ok(response.body_mut().frame().await.transpose()?.and_then(|frame| frame.into_data().ok()))
}

/// Builds a provider request that forwards the client headers in `passed_on`. Returns `None` if the URL is invalid.
pub(crate) fn request(
    provider: &Provider,
    key: Option<&str>,
    operation: Operation,
    passed_on: &[(&'static str, String)],
    body: Vec<u8>,
) -> Option<Request<Full<Bytes>>> {
    let mut headers = HeaderMap::new();
    headers.insert(ACCEPT, const { HeaderValue::from_static("*/*") });
    headers.insert(USER_AGENT, const { HeaderValue::from_static(concat!("tollgate/", env!("CARGO_PKG_VERSION"))) });
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if operation.form() == WireForm::Anthropic {
        headers.insert("anthropic-version", HeaderValue::from_static(ANTHROPIC_VERSION));
    }
    for (name, value) in passed_on {
        if let Ok(value) = HeaderValue::from_str(value) {
            headers.insert(*name, value);
        }
    }
    for (name, value) in &provider.headers {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name.as_str()), HeaderValue::from_str(value)) {
            headers.insert(name, value);
        }
    }
    if let Some((name, mut value)) = key.and_then(|key| credential(provider.kind, operation.form(), key)) {
        value.set_sensitive(true);
        headers.insert(name, value);
    }

    let mut request = Request::new(body.into());
    (*request.method_mut(), *request.uri_mut(), *request.headers_mut()) =
        (Method::POST, uri(url(provider, operation))?, headers);
    Some(request)
}

/// Parses a URL. Simple URLs take a fast path that skips percent-encoding and internationalized host names.
fn uri(url: String) -> Option<Uri> {
    let is_plain = url.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-'..=b':' | b'_'))
        && !url.contains("/.");
    Uri::try_from(if is_plain { url } else { url::Url::parse(&url).ok()?.into() }).ok()
}

fn credential(kind: ProviderKind, form: WireForm, key: &str) -> Option<(&'static str, HeaderValue)> {
    let (name, value) = match (kind, form) {
        (ProviderKind::AzureOpenAi, _) => ("api-key", HeaderValue::from_str(key)),
        (_, WireForm::Anthropic) => ("x-api-key", HeaderValue::from_str(key)),
        (_, WireForm::OpenAi) => ("authorization", HeaderValue::from_str(&format!("Bearer {key}"))),
    };
    Some((name, value.ok()?))
}

/// Builds an operation's URL. Unlike OpenAI's base URL, Anthropic's omits the API version.
fn url(provider: &Provider, operation: Operation) -> String {
    let needs_version = provider.kind == ProviderKind::Anthropic && operation.form() == WireForm::OpenAi;
    let version = if needs_version { "v1/" } else { "" };
    [&provider.base_url, "/", version, operation.path()].concat()
}

#[cfg(test)]
mod tests {
    #[test]
    fn urls_are_normalized() {
        for (url, expected) in [
            ("http://a.example:81/v1/x", "http://a.example:81/v1/x"),
            ("http://[::1]/a/../v1", "http://[::1]/v1"),
            ("https://bücher.example/ä", "https://xn--bcher-kva.example/%C3%A4"),
        ] {
            assert_eq!(super::uri(url.to_owned()).expect(url), expected);
        }
    }
}
