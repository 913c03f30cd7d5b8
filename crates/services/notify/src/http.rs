//! Sends one HTTP request to a receiver and classifies the response.
//!
//! The client uses the system's trust store, so an installed private CA works. It does not follow redirects, because
//! requests contain secrets. It ignores proxy environment variables, so that the configuration alone determines where
//! secrets go.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, Response, StatusCode};
use tokio::time::{Instant, timeout_at};
use tollgate_alerts::{Attempt, RetryLater};

use super::ReceiversError;
use super::redactor::Redactor;
use super::rendered::RenderedMessage;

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
/// Maximum `Retry-After` delay. Older notifications are abandoned anyway.
const LONGEST_PAUSE: Duration = Duration::from_secs(86_400);

/// A receiver's HTTP client.
#[derive(Clone)]
pub(super) struct Http {
    client: Client,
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
    /// Creates a client for `url`.
    ///
    /// # Errors
    /// Fails for an `https://` URL if the system has no trusted CA certificates, as in a container without the
    /// `ca-certificates` package.
    pub(super) fn new(receiver: &'static str, url: &str, redactor: &Arc<Redactor>) -> Result<Self, ReceiversError> {
        let client = Client::builder()
            .redirect(Policy::none())
            .no_proxy()
            .connect_timeout(CONNECT)
            // Notifications are minutes apart, and an idle connection can break silently.
            .pool_max_idle_per_host(0)
            .user_agent(concat!("tollgate/", env!("CARGO_PKG_VERSION")));
        let client = if url.starts_with("http://") { client.tls_certs_only([]) } else { client };
        let client = client.build().map_err(|error| ReceiversError::new(receiver, cause(error)))?;
        Ok(Self { client, redactor: Arc::clone(redactor) })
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
    pub(super) async fn get(&self, rendered: &RenderedMessage, url: reqwest::Url) -> Result<Answer, Attempt> {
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
            Ok(Err(error)) => Err(unanswered(error)),
            // The deadline includes the response, so the receiver may have processed the request.
            Err(_) => Err(Attempt::Retry(RetryLater {
                after: None,
                may_have_arrived: true,
                reason: "timed out waiting for a response".to_owned(),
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
            408 | 425 | 429 | 500..=599 => self.later(),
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
        Attempt::Retry(RetryLater { after: self.retry_after, may_have_arrived, reason: self.words() })
    }
}

/// Classifies a request that got no response.
fn unanswered(error: reqwest::Error) -> Attempt {
    if error.is_builder() {
        return Attempt::GivenUp(format!("failed to build a request from the receiver's settings: {}", cause(error)));
    }
    let (may_have_arrived, problem) = if error.is_connect() {
        let timed_out = error.is_timeout();
        (false, if timed_out { "failed to connect within 5 s" } else { "failed to connect" })
    } else {
        (true, "request sent, but no response received")
    };
    Attempt::Retry(RetryLater { after: None, may_have_arrived, reason: format!("{problem}: {}", cause(error)) })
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

/// Parses `Retry-After` as seconds or a date (RFC 9110, 10.2.3). Ignores invalid values.
pub(super) fn retry_after(headers: &HeaderMap, now: Timestamp) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let seconds = match text.parse::<f64>() {
        Ok(seconds) if text.starts_with(|first: char| first.is_ascii_digit()) => seconds,
        _ => date(text)?.duration_since(now).as_secs_f64(),
    };
    Some(Duration::from_secs_f64(seconds.clamp(0.0, LONGEST_PAUSE.as_secs_f64())))
}

/// Parses any of the three HTTP date formats (RFC 9110, 5.6.7), or an email-style date with a time zone.
fn date(text: &str) -> Option<Timestamp> {
    match httpdate::parse_http_date(text) {
        Ok(date) => Some(Timestamp::try_from(date).unwrap_or(Timestamp::MAX)),
        Err(_) => DateTimeParser::new().relaxed_weekday(true).parse_timestamp(text).ok(),
    }
}

/// Appends `path` to `base`, preserving the query and fragment.
pub(super) fn below(base: &str, path: &str) -> String {
    let (base, query) = base.split_at(base.find(['?', '#']).unwrap_or(base.len()));
    format!("{}{path}{query}", base.trim_end_matches('/'))
}

/// Builds a header, or returns `None` if `text` is not a valid header value.
pub(super) fn header(name: &'static str, text: &str) -> Option<(HeaderName, HeaderValue)> {
    Some((HeaderName::from_static(name), HeaderValue::from_str(text).ok()?))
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
            assert_eq!(below(base, "/api"), expected);
        }
    }
}
