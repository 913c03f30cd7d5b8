//! Requests to providers.
//!
//! Redirects are not followed, for they may lead anywhere and a request holds a key. Proxies of the environment are not used, because nobody would
//! see from the configuration where keys go.

use std::time::Duration;

use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder};
use tollgate_llm::{Operation, Provider, ProviderKind, WireForm};

/// Longest time for a connection: names, TCP and TLS.
const CONNECT: Duration = Duration::from_secs(10);

/// Time for which a connection without a call is kept.
const IDLE_CONNECTION: Duration = Duration::from_secs(60);

/// Version of Anthropic's API for clients that name none.
const ANTHROPIC_VERSION: &str = "2023-06-01";

/// A client for all providers.
///
/// # Errors
/// The operating system has no source of random numbers.
pub(crate) fn client() -> Result<Client, reqwest::Error> {
    let builder = || {
        let client = Client::builder().redirect(Policy::none()).no_proxy().connect_timeout(CONNECT);
        let client = client.pool_idle_timeout(IDLE_CONNECTION).tcp_nodelay(true);
        client.user_agent(concat!("tollgate/", env!("CARGO_PKG_VERSION")))
    };

    // A container without the package `ca-certificates` can still call providers by HTTP, and limit whatever it limits.
    builder().build().or_else(|error| {
        tracing::warn!(%error, "providers cannot be called by https: no certificates are trusted here");
        builder().tls_certs_only([]).build()
    })
}

/// The request of a call to a provider. `passed_on` are headers of the client that mean something to it.
pub(crate) fn request(
    client: &Client,
    provider: &Provider,
    key: Option<&str>,
    operation: Operation,
    passed_on: &[(&'static str, String)],
) -> RequestBuilder {
    let mut headers = HeaderMap::new();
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
    client.post(url(provider, operation)).headers(headers)
}

fn credential(kind: ProviderKind, form: WireForm, key: &str) -> Option<(&'static str, HeaderValue)> {
    let (name, value) = match (kind, form) {
        (ProviderKind::AzureOpenAi, _) => ("api-key", HeaderValue::from_str(key)),
        (_, WireForm::Anthropic) => ("x-api-key", HeaderValue::from_str(key)),
        (_, WireForm::OpenAi) => ("authorization", HeaderValue::from_str(&format!("Bearer {key}"))),
    };
    Some((name, value.ok()?))
}

/// Anthropic's own client takes an address without the version, unlike OpenAI's.
fn url(provider: &Provider, operation: Operation) -> String {
    let needs_version = provider.kind == ProviderKind::Anthropic && operation.form() == WireForm::OpenAi;
    let version = if needs_version { "v1/" } else { "" };
    format!("{}/{version}{}", provider.base_url, operation.path())
}
