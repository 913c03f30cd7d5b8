//! HTTP clients for tests. They check each JSON response against the [OpenAPI document](crate::openapi).

use futures::FutureExt;
use futures::future::BoxFuture;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Body, Client, ClientBuilder, Method, RequestBuilder, Response, ResponseBuilderExt};
use serde_json::Value;

use crate::openapi::{self, Exchange};

/// A response that has been read to its end.
#[derive(Clone, Debug, PartialEq)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The body, or `Null` if it is not JSON.
    pub body: Value,
}

/// A builder of clients that ignore proxies and trust no certificate. Loading the system's certificates is slow in a debug build.
pub fn client_builder() -> ClientBuilder {
    Client::builder().no_proxy().tls_certs_only([])
}

/// A client with the defaults of [`client_builder`].
#[must_use]
pub fn client() -> Client {
    client_builder().build().expect("a client can be built")
}

/// Sends a request and reads the response.
pub fn call(
    client: &Client,
    method: Method,
    url: String,
    body: impl Into<Body>,
) -> BoxFuture<'static, reqwest::Result<Answer>> {
    answer(client.request(method, url).body(body))
}

// The futures below are boxed so that their code is compiled here, and not again in every test binary.

fn answer(request: RequestBuilder) -> BoxFuture<'static, reqwest::Result<Answer>> {
    async move {
        let response = request.send_checked().await?;
        let status = response.status().as_u16();
        let text = response.text().await?;
        Ok(Answer { status, body: serde_json::from_str(&text).unwrap_or(Value::Null) })
    }
    .boxed()
}

/// Replaces [`RequestBuilder::send`] for requests to a node.
pub trait SendChecked {
    /// Sends the request. A JSON response is read to its end, and must match the OpenAPI document.
    fn send_checked(self) -> BoxFuture<'static, reqwest::Result<Response>>;
}

impl SendChecked for RequestBuilder {
    fn send_checked(self) -> BoxFuture<'static, reqwest::Result<Response>> {
        async move {
            let (client, request) = self.build_split();
            let request = request?;
            let method = request.method().clone();
            checked(&method, client.execute(request).await?).await
        }
        .boxed()
    }
}

async fn checked(method: &Method, response: Response) -> reqwest::Result<Response> {
    let media_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
    let is_json = |media_type: &&str| media_type.ends_with("/json") || media_type.ends_with("+json");
    let Some(media_type) = media_type.filter(is_json).map(str::to_owned) else { return Ok(response) };
    let (url, status, version) = (response.url().clone(), response.status(), response.version());
    let headers = response.headers().clone();
    let bytes = response.bytes().await?;

    // A response to HEAD has no body, and a compressed one is not JSON.
    if let Ok(body) = &serde_json::from_slice(&bytes) {
        let exchange = Exchange { method, path: url.path(), status: status.as_u16(), media_type: &media_type, body };
        openapi::check(exchange)
            .unwrap_or_else(|error| panic!("the response differs from openapi.json: {error}\n{body}"));
    }
    let mut copy =
        axum::http::Response::builder().status(status).version(version).url(url).body(bytes).expect("it is valid");
    *copy.headers_mut() = headers;
    Ok(copy.into())
}

pub(crate) fn text(request: RequestBuilder) -> BoxFuture<'static, reqwest::Result<String>> {
    async move { request.send_checked().await?.text().await }.boxed()
}
