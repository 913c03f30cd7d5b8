//! HTTP clients for tests.

use futures::FutureExt;
use futures::future::BoxFuture;
use reqwest::{Body, Client, ClientBuilder, Method, RequestBuilder, Response};
use serde_json::Value;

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
        let response = send(request).await?;
        let status = response.status().as_u16();
        let text = response.text().await?;
        Ok(Answer { status, body: serde_json::from_str(&text).unwrap_or(Value::Null) })
    }
    .boxed()
}

pub(crate) fn send(request: RequestBuilder) -> BoxFuture<'static, reqwest::Result<Response>> {
    async move { request.send().await }.boxed()
}

pub(crate) fn text(request: RequestBuilder) -> BoxFuture<'static, reqwest::Result<String>> {
    async move { send(request).await?.text().await }.boxed()
}
