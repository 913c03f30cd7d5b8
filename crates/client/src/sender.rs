//! Sends calls over HTTP, with deadlines and retries.

use std::error::Error as StdError;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::client::proxy::matcher::Matcher;
use parking_lot::Mutex;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::multipart::{Form, Part};
use reqwest::redirect::Policy;
use reqwest::{Certificate, ClientBuilder, RequestBuilder, Response, StatusCode, Url};
use tokio::time::{Instant, sleep, timeout_at};

use crate::call::{Call, CallBody};
use crate::direct::Direct;
use crate::reply::Reply;
use crate::retries::Retries;
use crate::route::Route;
use crate::{Error, Options};

/// Maximum deadline: one year, which is effectively unlimited.
const LONGEST_DEADLINE: Duration = Duration::from_secs(365 * 86_400);

/// Sends and retries calls. Clones share connections, options and the retry budget.
#[derive(Clone, Debug)]
pub(crate) struct Sender {
    http: reqwest::Client,
    direct: Arc<Direct>,
    options: Arc<Options>,
    /// Call deadline. Overrides the one in `options`.
    pub(crate) deadline: Duration,
    retries: Arc<Mutex<Retries>>,
}

impl Sender {
    /// Creates a sender for a socket such as `unix:admin.sock`, or for URLs. Also returns the base URL of each node.
    ///
    /// # Errors
    /// [`Error::InvalidUrl`] or [`Error::Setup`].
    pub(crate) fn for_addresses(addresses: &[&str], options: Options) -> Result<(Self, Vec<Arc<Url>>), Error> {
        let http = reqwest::Client::builder();
        let (http, nodes) = match addresses {
            [socket] if let Some(path) = socket.strip_prefix("unix:") => {
                (http.unix_socket(path), vec![Arc::new(socket_base(socket)?)])
            }
            urls => (http, urls.iter().map(|url| parse_base(url).map(Arc::new)).collect::<Result<_, _>>()?),
        };
        Ok((Self::new(http, &nodes, None, options)?, nodes))
    }

    /// Creates a sender, configuring proxies and TLS on `http` to suit `nodes`.
    ///
    /// # Errors
    /// [`Error::Setup`].
    pub(crate) fn new(
        http: ClientBuilder,
        nodes: &[Arc<Url>],
        connect_timeout: Option<Duration>,
        options: Options,
    ) -> Result<Self, Error> {
        // Bypass proxies for local nodes: a proxy would connect to its own host, and would see the token.
        let uses_proxies = !nodes.iter().any(|node| is_on_this_machine(node));
        let headers = credential(&options)?;
        let direct = Direct::new(headers.clone(), uses_proxies.then(Matcher::from_system), connect_timeout);

        let http = if uses_proxies { http } else { http.no_proxy() };
        let http = match connect_timeout {
            Some(timeout) => http.connect_timeout(timeout),
            None => http,
        };
        let speaks_tls = nodes.iter().any(|node| node.scheme() == "https");
        let http = http.default_headers(headers).redirect(Policy::none());
        let http = match &options.ca_file {
            Some(file) if speaks_tls => http.tls_certs_only(authorities(file)?),
            None if speaks_tls => http,
            // Plain HTTP needs no system roots, and loading them fails on hosts that have none.
            _ => http.tls_certs_only([]),
        };
        let http = http.build();
        Ok(Self {
            http: http.map_err(|error| Error::Setup { problem: root_cause(&error) })?,
            direct: Arc::new(direct),
            deadline: options.deadline,
            options: Arc::new(options),
            retries: Arc::new(Mutex::new(Retries::new(fastrand::Rng::new()))),
        })
    }

    /// Overrides the call deadline.
    pub(crate) fn with_deadline(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    /// The retry loop. Sends `call` along `route` until the outcome is final, or the attempts or the time run out.
    ///
    /// It does not wait for a retry that would start after the deadline.
    pub(crate) async fn send(&self, call: &Call, route: &mut impl Route) -> Result<Reply, Error> {
        let (mut attempt, mut until) = self.begin(call);
        let mut unserved = None;
        loop {
            let node = route.next();
            let late = |_| Err(Error::Deadline { url: address(&node), deadline_ms: self.allowance(call).as_millis() });
            let outcome = timeout_at(until, self.attempt(&node, call, until)).await.unwrap_or_else(late);
            route.observe(&node, &outcome);

            // Fail over without backoff: nothing was sent, and the unreachable node gets no extra load.
            if matches!(outcome, Err(Error::Connect { .. })) && route.has_other() {
                continue;
            }

            // A 503 shows that the cluster is reachable, even if the last node tried is not.
            let outcome = match (outcome, unserved.take()) {
                (Err(Error::Connect { .. }), Some(reply)) => Ok(reply),
                (outcome, _) => outcome,
            };
            let is_in_time = |pause: &Duration| *pause < until.saturating_duration_since(Instant::now());
            if let Some(pause) = self.pause(call, attempt, &outcome, route).filter(is_in_time) {
                sleep(pause).await;
                (attempt, unserved) = (attempt + 1, outcome.ok());
            } else if let Some(pause) = route.start_over(call, &outcome) {
                sleep(pause).await;
                (attempt, until) = self.begin(call);
            } else {
                return outcome;
            }
        }
    }

    /// Credits the retry budget for a call. Returns the number of its first attempt, and its deadline.
    fn begin(&self, call: &Call) -> (u32, Instant) {
        self.retries.lock().earn();
        (1, Instant::now() + self.allowance(call))
    }

    /// Total time allowed for `call`, capped so that the deadline cannot overflow.
    fn allowance(&self, call: &Call) -> Duration {
        self.deadline.min(LONGEST_DEADLINE) + call.longest_wait()
    }

    async fn attempt(&self, node: &Arc<Url>, call: &Call, until: Instant) -> Result<Reply, Error> {
        match self.direct.attempt(node, call, until).await? {
            Some(reply) => Ok(reply),
            None => self.attempt_with_reqwest(node, call).await,
        }
    }

    async fn attempt_with_reqwest(&self, node: &Url, call: &Call) -> Result<Reply, Error> {
        let builder = self.http.request(call.method.clone(), url(node, call)?);
        let response = with_body(builder, call).send().await.map_err(|error| failure(node, &error))?;
        read(response).await.map_err(|error| failure(node, &error))
    }

    /// Sends `call` once, and returns a successful response before its body has arrived.
    #[cfg(feature = "cli")]
    pub(crate) async fn open(&self, node: &Url, call: &Call) -> Result<Response, Error> {
        let opening = async {
            let request = self.http.request(call.method.clone(), url(node, call)?);
            let response = request.send().await.map_err(|error| failure(node, &error))?;
            if response.status().is_success() {
                return Ok(response);
            }
            Err(read(response).await.map_err(|error| failure(node, &error))?.refusal())
        };
        let late = |_| Error::Deadline { url: address(node), deadline_ms: self.deadline.as_millis() };
        tokio::time::timeout(self.deadline, opening).await.map_err(late)?
    }

    /// Returns the delay before the next attempt, or `None` if the outcome is final.
    fn pause(&self, call: &Call, attempt: u32, outcome: &Result<Reply, Error>, route: &impl Route) -> Option<Duration> {
        let asked = least_pause(call, outcome)?;
        if outcome.is_ok() && self.options.attempts > 1 && route.awaits_leader() {
            return Some(self.retries.lock().election_delay());
        }
        let at_least = if route.has_other() { Duration::ZERO } else { asked };
        let pause = self.retries.lock().pause(attempt, &self.options)?;
        Some(at_least.saturating_add(pause))
    }
}

/// Builds the `Authorization` header, if a token is set.
fn credential(options: &Options) -> Result<HeaderMap, Error> {
    let Some(token) = &options.token else { return Ok(HeaderMap::new()) };
    let value = HeaderValue::try_from(format!("Bearer {}", token.expose().trim()));
    let mut value = value.map_err(|_| Error::Setup { problem: "the token contains invalid characters".to_owned() })?;
    value.set_sensitive(true);
    Ok(HeaderMap::from_iter([(AUTHORIZATION, value)]))
}

fn authorities(file: &Path) -> Result<Vec<Certificate>, Error> {
    let failed = |problem: String| Error::Setup { problem: format!("{}: {problem}", file.display()) };
    let text = tollgate_text::read_lenient(file).map_err(|error| failed(error.to_string()))?;
    match Certificate::from_pem_bundle(text.as_bytes()) {
        Ok(authorities) if !authorities.is_empty() => Ok(authorities),
        Ok(_) | Err(_) => Err(failed("no PEM certificate found".to_owned())),
    }
}

/// Parses a node's base URL.
///
/// # Errors
/// [`Error::InvalidUrl`] unless it is an `http` or `https` address.
pub(crate) fn parse_base(base_url: &str) -> Result<Url, Error> {
    const EXPECTED: &str = "expected a URL such as http://127.0.0.1:8080";
    let invalid = |problem: String| Error::InvalidUrl { url: base_url.to_owned(), problem };
    let url = Url::parse(base_url).map_err(|error| invalid(format!("{error}; {EXPECTED}")))?;
    match url.scheme() {
        "http" | "https" => Ok(url),
        _ => Err(invalid(EXPECTED.to_owned())),
    }
}

pub(crate) fn is_on_this_machine(node: &Url) -> bool {
    let host = node.host_str().unwrap_or_default().trim_matches(['[', ']', '.']);
    match host.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback() || address.is_unspecified(),
        Err(_) => host.rsplit('.').next() == Some("localhost"),
    }
}

/// The URL for requests to a socket such as `unix:admin.sock`. Its fragment, which is never sent, names the socket in errors.
fn socket_base(socket: &str) -> Result<Url, Error> {
    parse_base(&format!("http://localhost#{socket}"))
}

pub(crate) fn address(node: &Url) -> String {
    let socket = node.fragment().filter(|fragment| fragment.starts_with("unix:"));
    socket.unwrap_or(node.as_str().trim_end_matches('/')).to_owned()
}

pub(crate) fn url(node: &Url, call: &Call) -> Result<Url, Error> {
    let is_lost = |segment: &&String| ["", ".", ".."].contains(&segment.as_str());
    if let Some(name) = call.path.iter().find(is_lost) {
        return Err(Error::InvalidName { name: name.clone() });
    }
    let mut url = node.clone();
    if let Ok(mut path) = url.path_segments_mut() {
        path.pop_if_empty().extend(&call.path);
    }
    if !call.query.is_empty() {
        url.query_pairs_mut().extend_pairs(&call.query);
    }
    Ok(url)
}

fn failure(node: &Url, error: &reqwest::Error) -> Error {
    let (url, problem) = (address(node), root_cause(error));
    if error.is_connect() && url.strip_prefix("unix:").is_some_and(|path| matches!(std::fs::exists(path), Ok(false))) {
        let problem =
            "no such socket: the node is not running, is still opening its data, or has another data directory";
        return Error::Connect { url, problem: problem.to_owned() };
    }
    if error.is_connect() { Error::Connect { url, problem } } else { Error::Interrupted { url, problem } }
}

fn with_body(builder: RequestBuilder, call: &Call) -> RequestBuilder {
    let builder = match &call.idempotency_key {
        Some(key) => builder.header("idempotency-key", key.as_bytes()),
        None => builder,
    };
    match &call.body {
        Some(CallBody::Encoded { media_type, content }) => {
            builder.header(CONTENT_TYPE, *media_type).body(content.clone())
        }
        Some(CallBody::Form { settings, file }) => {
            let form = settings.iter().cloned().fold(Form::new(), |form, (name, value)| form.text(name, value));
            builder.multipart(form.part("file", Part::stream(file.clone())))
        }
        None => builder,
    }
}

async fn read(mut response: Response) -> Result<Reply, reqwest::Error> {
    let (status, headers) = (response.status(), std::mem::take(response.headers_mut()));
    Ok(Reply::new(status, headers, response.bytes().await?))
}

/// Returns the minimum retry delay, or `None` if `call` must not be retried.
fn least_pause(call: &Call, outcome: &Result<Reply, Error>) -> Option<Duration> {
    match outcome {
        Ok(reply) => {
            let is_retryable = reply.status == StatusCode::SERVICE_UNAVAILABLE && !call.reports_unavailable;
            is_retryable.then_some(reply.retry_after)
        }
        // Nothing was sent, so any call is safe to retry.
        Err(Error::Connect { .. }) => Some(Duration::ZERO),
        // The node may have charged the request before the connection broke.
        Err(Error::Interrupted { .. }) => call.is_idempotent.then_some(Duration::ZERO),
        Err(
            Error::InvalidUrl { .. }
            | Error::Setup { .. }
            | Error::InvalidName { .. }
            | Error::Deadline { .. }
            | Error::Refused(_)
            | Error::Garbled { .. }
            | Error::CannotBlock { .. },
        ) => None,
    }
}

/// Returns the innermost error's message. The outer errors only say that the request failed.
pub(crate) fn root_cause(error: &dyn StdError) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}
