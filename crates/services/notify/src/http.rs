//! Sends one HTTP request to a receiver and classifies the response.
//!
//! The client does not follow redirects, because requests contain secrets.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::redirect::Policy;
use reqwest::{Client, Proxy, RequestBuilder, Response, StatusCode, Url};
use tokio::time::{Instant, timeout_at};
use tollgate_alerts::{Attempt, RetryLater};
use tollgate_llm::parse_retry_after;

use super::ReceiversError;
use super::redactor::Redactor;
use super::rendered::RenderedMessage;
use super::settings::Target;
use super::trust::Trust;

/// Connect timeout, including DNS, TCP and TLS.
const CONNECT: Duration = Duration::from_secs(5);
/// Maximum bytes read from a delivery response. Real responses are shorter, but a stream could be endless.
const MOST_BODY_BYTES: usize = 64 * 1024;
/// Maximum bytes read from an alert list, enough for thousands of alerts.
const MOST_LIST_BYTES: usize = 16 * 1024 * 1024;
/// Maximum characters of a response body quoted in a receipt or error.
const MOST_SAID: usize = 200;
/// Timeout for reading the body after the status has arrived.
const BODY: Duration = Duration::from_secs(5);

/// A receiver's HTTP client.
#[derive(Clone)]
pub(super) struct Http {
    client: Client,
    /// The scheme, host and port of the receiver.
    origin: String,
    /// The same of the proxy, if one is used.
    proxy: Option<String>,
    redactor: Arc<Redactor>,
}

/// A response, possibly truncated.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: StatusCode,
    /// The `Retry-After` delay.
    pub(super) retry_after: Option<Duration>,
    /// The beginning of the body.
    pub(super) body: String,
    /// The start of the body, redacted and sanitized for display.
    said: String,
    /// True if the body was read completely.
    pub(super) is_whole: bool,
}

impl Http {
    /// Creates a client for a receiver.
    ///
    /// # Errors
    /// Fails if the `ca_file` is invalid. Without one, TLS needs the system's CA certificates, which a container may
    /// lack.
    pub(super) fn new(target: Target<'_>, redactor: &Arc<Redactor>) -> Result<Self, ReceiversError> {
        let Target { receiver, url, ca_file, proxy } = target;
        let invalid = |problem: String| ReceiversError::new(receiver, problem);

        // The variable may be meant for other programs, so it must not prevent a start.
        let proxy = crate::proxy::select(url, proxy).unwrap_or_else(|variable| {
            tracing::warn!(receiver, variable, "variable does not name an HTTP proxy; connecting directly");
            None
        });
        let mut client = Client::builder()
            .redirect(Policy::none())
            .no_proxy()
            .connect_timeout(CONNECT)
            // Notifications are minutes apart, and an idle connection can break silently.
            .pool_max_idle_per_host(0)
            .user_agent(concat!("tollgate/", env!("CARGO_PKG_VERSION")));
        if let Some(proxy) = &proxy {
            client = client.proxy(Proxy::all(proxy.as_str()).map_err(|error| invalid(cause(error)))?);
        }
        if let Some(file) = ca_file {
            client = client.tls_backend_preconfigured(Trust::read(file).map_err(invalid)?.into_config());
        } else if url.starts_with("http://") && proxy.as_ref().is_none_or(|proxy| proxy.scheme() == "http") {
            client = client.tls_certs_only([]);
        }

        let origin = |url: Url| url.origin().ascii_serialization();
        Ok(Self {
            client: client.build().map_err(|error| invalid(cause(error)))?,
            origin: Url::parse(url).map(origin).unwrap_or_default(),
            proxy: proxy.map(origin),
            redactor: Arc::clone(redactor),
        })
    }

    /// Checks that the receiver's server responds. Requests its root, because any request could trigger a webhook.
    pub(super) async fn probe(&self) -> Result<(), String> {
        self.status(self.client.head(&self.origin)).await.map(drop)
    }

    /// Returns the status with which the server responds to a GET request.
    pub(super) async fn status_of(&self, url: Url) -> Result<StatusCode, String> {
        self.status(self.client.get(url)).await
    }

    async fn status(&self, request: RequestBuilder) -> Result<StatusCode, String> {
        let failed = |cause: String| format!("failed to connect{}: {cause}", self.route());
        let status = request.send().await.map_err(|error| failed(cause(error)))?.status();

        // Without a tunnel, a proxy reports its own failure as the response.
        let is_forwarded = self.proxy.is_some() && self.origin.starts_with("http://");
        if is_forwarded && matches!(status.as_u16(), 407 | 502..=504) {
            Err(failed(status.to_string()))
        } else {
            Ok(status)
        }
    }

    /// Names the proxy for an error message.
    fn route(&self) -> String {
        self.proxy.as_ref().map(|proxy| format!(" through the proxy {proxy}")).unwrap_or_default()
    }

    /// Posts JSON.
    ///
    /// # Errors
    /// Returns the attempt's outcome if no response arrives.
    pub(super) async fn post(
        &self,
        rendered: &RenderedMessage,
        url: &str,
        headers: HeaderMap,
        body: Vec<u8>,
    ) -> Result<Answer, Attempt> {
        let json = (CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let request = self.client.post(url).headers(headers).header(json.0, json.1);
        self.send(rendered, request.body(body), MOST_BODY_BYTES).await
    }

    /// Sends a GET request.
    ///
    /// # Errors
    /// Returns the attempt's outcome if no response arrives.
    pub(super) async fn get(&self, rendered: &RenderedMessage, url: Url) -> Result<Answer, Attempt> {
        self.send(rendered, self.client.get(url), MOST_LIST_BYTES).await
    }

    async fn send(
        &self,
        rendered: &RenderedMessage,
        request: RequestBuilder,
        most_bytes: usize,
    ) -> Result<Answer, Attempt> {
        match timeout_at(rendered.deadline, request.send()).await {
            Ok(Ok(response)) => Ok(self.read(response, rendered, most_bytes).await),
            Ok(Err(error)) => Err(unanswered(error, &self.route())),
            // The deadline includes the response, so the receiver may have processed the request.
            Err(_) => Err(Attempt::Retry(RetryLater {
                after: None,
                may_have_arrived: true,
                reason: "timed out waiting for a response".to_owned(),
                recipients: Vec::new(),
            })),
        }
    }

    async fn read(&self, response: Response, rendered: &RenderedMessage, most_bytes: usize) -> Answer {
        let (status, retry_after) = (response.status(), retry_after(response.headers(), rendered.now));
        let deadline = rendered.deadline.min(Instant::now() + BODY);
        let (body, is_whole) = read_body(response, deadline, most_bytes).await;
        let body = String::from_utf8_lossy(&body).into_owned();
        let beginning: String = body.chars().take(MOST_BODY_BYTES).collect();
        Answer { status, retry_after, said: self.redactor.clean(&beginning, MOST_SAID), body, is_whole }
    }
}

impl fmt::Debug for Http {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Http")
    }
}

impl Answer {
    /// Summarizes the response as its status and the start of its body.
    pub(super) fn words(&self) -> String {
        let answered = format!("returned {}", self.status);
        match self.said.trim() {
            "" => answered,
            body => format!("{answered}: {body}"),
        }
    }

    /// Classifies the response by standard HTTP semantics.
    pub(super) fn attempt(&self) -> Attempt {
        match self.status.as_u16() {
            200..=299 => Attempt::Delivered(self.words()),
            407 | 408 | 425 | 429 | 500..=599 => self.later(),
            300..=399 => {
                Attempt::GivenUp(format!("{}; redirects are not followed, so configure the target URL", self.words()))
            }
            _ => Attempt::GivenUp(self.words()),
        }
    }

    /// Returns a retryable outcome.
    pub(super) fn later(&self) -> Attempt {
        // After a gateway error, the server behind the gateway may have received the request.
        let of_gateway = matches!(self.status, StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT);
        let may_have_arrived = of_gateway || (self.status.is_success() && !self.is_whole);
        Attempt::Retry(RetryLater {
            after: self.retry_after,
            may_have_arrived,
            reason: self.words(),
            recipients: Vec::new(),
        })
    }
}

/// Classifies a request that got no response.
fn unanswered(error: reqwest::Error, route: &str) -> Attempt {
    if error.is_builder() {
        return Attempt::GivenUp(format!("failed to build a request from the receiver's settings: {}", cause(error)));
    }
    let (may_have_arrived, problem) = if error.is_connect() {
        let timed_out = error.is_timeout();
        (false, if timed_out { "failed to connect within 5 s" } else { "failed to connect" })
    } else {
        (true, "request sent, but no response received")
    };
    Attempt::Retry(RetryLater {
        after: None,
        may_have_arrived,
        reason: format!("{problem}{route}: {}", cause(error)),
        recipients: Vec::new(),
    })
}

/// Returns the root cause of an error. Outer errors can include the URL, which is a secret.
fn cause(error: reqwest::Error) -> String {
    let error = error.without_url();
    let mut cause: &dyn std::error::Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// Reads a body, up to `most_bytes` and the deadline. Also returns whether it is complete.
async fn read_body(mut response: Response, deadline: Instant, most_bytes: usize) -> (Vec<u8>, bool) {
    let mut body = Vec::new();
    while body.len() < most_bytes {
        match timeout_at(deadline, response.chunk()).await {
            Ok(Ok(Some(chunk))) => body.extend_from_slice(&chunk[..chunk.len().min(most_bytes - body.len())]),
            Ok(Ok(None)) => return (body, true),
            Ok(Err(_)) | Err(_) => return (body, false),
        }
    }
    (body, false)
}

/// Returns the delay in `Retry-After`, unless it is absent or invalid.
pub(super) fn retry_after(headers: &HeaderMap, now: Timestamp) -> Option<Duration> {
    parse_retry_after(headers.get(RETRY_AFTER)?.to_str().ok()?, now.as_millisecond())
}

/// Appends `path` to `url`, before the query. It replaces the first of the `pasted` paths that the URL ends with. In
/// these, `*` matches one segment.
pub(super) fn below(url: &str, path: &str, pasted: &[&str]) -> String {
    let Ok(mut url) = Url::parse(url) else { return url.to_owned() };
    let written = url.path().trim_end_matches('/');
    let without = |suffix: &&str| {
        suffix.rsplit('/').try_fold(written, |rest, expected| {
            let (rest, segment) = rest.rsplit_once('/')?;
            (expected == "*" || expected == segment).then_some(rest)
        })
    };
    let path = format!("{}/{path}", [path].iter().chain(pasted).find_map(without).unwrap_or(written));
    url.set_path(&path);
    url.into()
}

/// Builds a header, or returns `None` if `text` is not a valid header value.
pub(super) fn header(name: &'static str, text: &str) -> Option<(HeaderName, HeaderValue)> {
    Some((HeaderName::from_static(name), HeaderValue::from_bytes(text.as_bytes()).ok()?))
}

#[cfg(test)]
mod tests {
    use super::below;

    #[test]
    fn a_path_goes_before_the_query() {
        for (base, expected) in [
            ("http://host", "http://host/api"),
            ("http://host?x=1/", "http://host/api?x=1/"),
            ("http://host/a/#b", "http://host/a/api#b"),
        ] {
            assert_eq!(below(base, "api", &[]), expected);
        }
    }
}
