//! Sends calls over HTTP, with deadlines and retries.

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use hyper_util::client::proxy::matcher::Matcher;
use parking_lot::Mutex;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::multipart::{Form, Part};
use reqwest::redirect::Policy;
use reqwest::{Certificate, ClientBuilder, RequestBuilder, Response, StatusCode, Url};
use tokio::time::{Instant, sleep, timeout_at};

use crate::address::{address, is_on_this_machine, parse_base, socket_base, url};
use crate::call::{Call, CallBody};
use crate::direct::Direct;
use crate::error::root_cause;
use crate::probes::{PROBE_DELAY, Probes};
use crate::reply::Reply;
use crate::retries::{Failure, History, Retries};
use crate::route::Route;
use crate::{Error, Options};

/// Maximum deadline: one year, which is effectively unlimited.
const LONGEST_DEADLINE: Duration = Duration::from_secs(365 * 86_400);

/// Time that must remain for a retry after a long delay. With less, a timeout would only hide the cause.
const SHORTEST_ATTEMPT: Duration = Duration::from_millis(100);

/// Sends and retries calls. Clones share connections, options and the retry budget.
#[derive(Clone, Debug)]
pub(crate) struct Sender {
    http: reqwest::Client,
    direct: Arc<Direct>,
    options: Arc<Options>,
    /// Call deadline. Overrides the one in `options`.
    pub(crate) deadline: Duration,
    retries: Arc<Mutex<Retries>>,
    pub(crate) probes: Arc<Probes>,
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
        let http = http.build().map_err(|error| Error::Setup { problem: root_cause(&error) })?;
        Ok(Self {
            probes: Arc::new(Probes::new(http.clone())),
            http,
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
        let (mut history, mut until) = self.begin(call);
        let mut unserved = None;
        loop {
            let node = route.next();
            let may_leave = call.may_resend() && history.may_leave(route.node_count(), &self.options);
            let queued_at = (call.is_decision && call.wait_ms > 0).then(Instant::now);
            let outcome = self.supervise(&node, call, until, may_leave).await;
            let mut outcome = outcome.map(|reply| Reply { node: Some(Arc::clone(&node)), ..reply });
            route.observe(&node, &outcome);
            // A resent request queues for its whole `wait_ms` again, so the time in this queue does not count.
            if let Some(queued_at) = queued_at {
                until += queued_at.elapsed().min(call.longest_wait());
            }
            if let Some(settlement) = call.settlement.as_deref().filter(|_| history.may_have_applied()) {
                outcome = outcome.map(|reply| reply.unless_settled(settlement));
            }

            let delay = Failure::of(call, &outcome).and_then(|failure| {
                let now = Instant::now();
                let delay = self.retries.lock().delay(failure, route.has_other(), &mut history, &self.options, now)?;
                let needed = delay.saturating_add(delay.min(SHORTEST_ATTEMPT));
                (needed < until.saturating_duration_since(now)).then_some(delay)
            });

            // A 503 shows that the cluster is reachable, even if the last node tried is not.
            let outcome = match (outcome, unserved.take()) {
                (Err(error), Some(reply)) if call.may_resend() || matches!(error, Error::Connect { .. }) => Ok(reply),
                (outcome, _) => outcome,
            };
            let delay = if let Some(delay) = delay {
                unserved = outcome.ok().filter(|reply| reply.status == StatusCode::SERVICE_UNAVAILABLE);
                delay
            } else if let Some(delay) = route.start_over(call, &outcome) {
                (history, until) = self.begin(call);
                until += delay;
                delay
            } else {
                return outcome;
            };
            if !delay.is_zero() {
                sleep(delay).await;
            }
        }
    }

    /// Credits the retry budget for a call. Returns its empty history, and its deadline.
    fn begin(&self, call: &Call) -> (History, Instant) {
        self.retries.lock().earn();
        (History::new(call), Instant::now() + self.allowance(call))
    }

    /// Total time allowed for `call`, capped so that the deadline cannot overflow.
    fn allowance(&self, call: &Call) -> Duration {
        self.deadline.min(LONGEST_DEADLINE) + call.longest_wait()
    }

    /// Makes an attempt that ends at `until`. With `may_leave`, it also ends once the node fails a probe.
    async fn supervise(&self, node: &Arc<Url>, call: &Call, until: Instant, may_leave: bool) -> Result<Reply, Error> {
        let late = || Error::Deadline { url: address(node), deadline_ms: self.allowance(call).as_millis() };
        let probe_at = if may_leave { until.min(Instant::now() + PROBE_DELAY) } else { until };
        let mut attempt = pin!(self.attempt(node, call, probe_at));
        if let Ok(outcome) = timeout_at(probe_at, attempt.as_mut()).await {
            return outcome;
        }
        if probe_at == until {
            return Err(late());
        }

        match timeout_at(until, select(attempt, self.probes.until_failure(node))).await {
            Ok(Either::Left((outcome, _))) => outcome,
            Ok(Either::Right((problem, _))) => Err(Error::Interrupted { url: address(node), problem }),
            Err(_) => Err(late()),
        }
    }

    async fn attempt(&self, node: &Arc<Url>, call: &Call, blocks_until: Instant) -> Result<Reply, Error> {
        match self.direct.attempt(node, call, blocks_until).await? {
            Some(reply) => Ok(reply),
            None => self.attempt_with_reqwest(node, call).await,
        }
    }

    async fn attempt_with_reqwest(&self, node: &Url, call: &Call) -> Result<Reply, Error> {
        let builder = self.http.request(call.method.clone(), url(node, call)?);
        let response = with_body(builder, call).send().await.map_err(|error| failure(node, &error))?;
        let reply = read(response).await.map_err(|error| failure(node, &error))?;
        Ok(if call.is_frame { reply.unless_frame_is_unserved() } else { reply })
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
    let builder = if call.keeps_usage { builder.header(tollgate_api::KEEP_USAGE_HEADER, "true") } else { builder };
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
