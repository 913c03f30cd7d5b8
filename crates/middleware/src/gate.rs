//! Admits or denies an HTTP request: identifies the caller, builds the acquire request and applies the decision.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use http::header::{self, RETRY_AFTER};
use http::request::Parts;
use http::{HeaderMap, Method};
use tokio::time::{Instant, timeout_at};
use tollgate_api::{AcquireRequest, DEFAULT_PREFIX};
use tollgate_client::{Api, Target};
use tollgate_limiter::Pattern;

use crate::Fallback;
use crate::cause::Cause;
use crate::decider::{Decider, Pass, Verdict};
use crate::endpoint::route_template;
use crate::identity::{BoxError, Labels};
use crate::inline_limits::{Group, InlineLimits};
use crate::nodes::Nodes;
use crate::outcomes::Outcomes;
use crate::outer_layers::OuterLayers;
use crate::request_selector::Destination;
use crate::response::Denial;

/// Default deadline of a decision. Like that of the client, it covers a failover or the restart of a node.
const DEADLINE: Duration = Duration::from_secs(5);

/// A function that returns the labels of a request's caller.
type Identify = dyn Fn(&Parts) -> BoxFuture<'static, Result<Option<Labels>, BoxError>> + Send + Sync;

/// A layer's options, and the state shared by its services.
#[derive(Clone)]
pub(crate) struct Gate {
    decider: Arc<Decider>,
    identify: Arc<Identify>,
    pub(crate) endpoint: Arc<dyn Fn(&Parts) -> String + Send + Sync>,
    excluded: Vec<Pattern>,
    pub(crate) inline_limits: InlineLimits,
    pub(crate) prefix: String,
    pub(crate) is_shadow: bool,
    pub(crate) exempts_preflights: bool,
    pub(crate) reports_errors: bool,
    pub(crate) outcomes: Arc<Outcomes>,
    pub(crate) fallback: Fallback,
    pub(crate) deadline: Duration,
    logged: Arc<Logged>,
}

/// An admitted request.
#[derive(Default)]
pub(crate) struct Admission {
    /// `None` if the request is exempt or its caller is unknown.
    pub(crate) request: Option<Arc<AcquireRequest<'static>>>,
    pub(crate) pass: Pass,
}

/// Tracks which kinds of error have been logged. Each is logged only once, because it may recur on every request.
#[derive(Default)]
struct Logged {
    causes: AtomicU8,
}

impl Logged {
    /// Returns true once for each cause.
    fn is_first(&self, cause: Cause) -> bool {
        let bit = 1 << cause as u8;
        self.causes.fetch_or(bit, Ordering::Relaxed) & bit == 0
    }
}

impl Gate {
    pub(crate) fn new<T: Target>(
        client: Api<T>,
        identify: impl Fn(&Parts) -> BoxFuture<'static, Result<Option<Labels>, BoxError>> + Send + Sync + 'static,
    ) -> Self {
        let nodes: Arc<dyn Nodes> = Arc::new(client);
        Self {
            decider: Arc::new(Decider::new(Arc::clone(&nodes))),
            identify: Arc::new(identify),
            endpoint: Arc::new(route_template),
            excluded: Vec::new(),
            inline_limits: InlineLimits::default(),
            prefix: DEFAULT_PREFIX.to_owned(),
            is_shadow: false,
            exempts_preflights: false,
            reports_errors: false,
            outcomes: Arc::new(Outcomes::new(nodes)),
            fallback: Fallback::default(),
            deadline: DEADLINE,
            logged: Arc::default(),
        }
    }

    pub(crate) fn exclude(&mut self, paths: impl Iterator<Item = Box<str>>) {
        self.excluded = paths.map(Pattern::new).collect();
    }

    /// Decides whether to admit a request that has passed the `outer` layers.
    pub(crate) async fn admit(&self, request: &Parts, outer: &OuterLayers) -> Result<Admission, Denial> {
        let path = request.uri.path();
        if self.excluded.iter().any(|pattern| pattern.matches(path)) {
            return Ok(Admission::default());
        }
        let (method, endpoint) = (request.method.as_str().to_ascii_uppercase(), (self.endpoint)(request));
        let destination = Destination { method: &method, endpoint: &endpoint, path };
        let group = self.inline_limits.get(destination);
        if is_preflight(request) && self.exempts_preflights && group.is_none_or(|group| group.selector.method.is_none())
        {
            return Ok(Admission::default());
        }

        let until = Instant::now() + self.deadline;
        let identity = timeout_at(until, (self.identify)(request)).await;
        let labels = match identity.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(Some(labels)) => labels,
            Ok(None) => return Ok(Admission::default()),
            // Under any fallback, admitting it would let a caller escape its limits, and a shared bucket would let one
            // caller lock out the others.
            Err(error) => {
                let denial = undecided(&self.logged, Cause::Identify, format_args!("`identify` failed: {error}"));
                return Ok(Admission { request: None, pass: self.enforce(Err(denial))? });
            }
        };

        let mut acquire = self.acquire_request(destination, group, labels, outer);
        if outer.have_charged(&acquire) {
            acquire.cost = 0;
        }
        let is_decided = acquire.is_peek() || outer.include(self, &acquire);
        let pass = if is_decided { Pass::default() } else { self.enforce(self.decide(&acquire, until).await)? };
        Ok(Admission { request: Some(Arc::new(acquire)), pass })
    }

    async fn decide(&self, request: &AcquireRequest<'_>, until: Instant) -> Verdict {
        let decided = self.decider.decide(request, self.fallback, until).await;
        // A rejected call is denied under every fallback, because a ban may apply to it.
        decided.unwrap_or_else(|error| Err(undecided(&self.logged, Cause::of(&error), error)))
    }

    /// Lifts a denial in shadow mode.
    fn enforce(&self, verdict: Verdict) -> Verdict {
        match verdict {
            Err(denial) if self.is_shadow => Ok(Pass { headers: denial.into_headers(), ..Pass::default() }),
            verdict => verdict,
        }
    }

    fn acquire_request(
        &self,
        destination: Destination<'_>,
        group: Option<&Group>,
        mut labels: Labels,
        outer: &OuterLayers,
    ) -> AcquireRequest<'static> {
        let limits = group.map(|group| group.documents(&labels, &outer.limits(&self.prefix))).unwrap_or_default();
        let costs: BTreeMap<_, u64> = limits.iter().filter_map(|limit| Some((limit.unit.clone()?, 1))).collect();
        let mut limits = limits.into_iter();

        // `HEAD` runs the handler of `GET`, so configured limits must count it as one, unless it has its own limit.
        let is_get = destination.method == "HEAD" && group.is_none_or(|group| group.selector.method != Some("HEAD"));
        let method = if is_get { "GET" } else { destination.method };
        labels.entry("method".to_owned()).or_insert_with(|| method.to_owned());
        AcquireRequest {
            prefix: self.prefix.clone().into(),
            labels: labels.into(),
            limit: limits.next().map(Box::new),
            limits: limits.collect(),
            costs: costs.into(),
            ..AcquireRequest::new(destination.endpoint.to_owned())
        }
    }
}

/// Returns whether a request is a CORS preflight. Browsers send those without credentials or content, so a request with
/// either is not one. Otherwise, callers could evade the limits of a handler that serves every method.
fn is_preflight(request: &Parts) -> bool {
    let has = |name: header::HeaderName| request.headers.contains_key(name);
    request.method == Method::OPTIONS
        && [header::ORIGIN, header::ACCESS_CONTROL_REQUEST_METHOD].into_iter().all(has)
        && ![header::AUTHORIZATION, header::COOKIE, header::CONTENT_TYPE, header::TRANSFER_ENCODING]
            .into_iter()
            .any(has)
        && request.headers.get(header::CONTENT_LENGTH).is_none_or(|length| length == "0")
}

/// Logs the first error of its kind, and returns the denial of a request without a decision.
fn undecided(logged: &Logged, cause: Cause, reason: impl Display) -> Denial {
    if logged.is_first(cause) {
        let advice = cause.advice();
        tracing::error!(%reason, advice, "request denied without a decision; further errors of this kind are not logged");
    }
    Denial::Undecided(cause)
}

impl Denial {
    /// Returns the response headers for shadow mode, which admits the request despite the denial.
    fn into_headers(self) -> HeaderMap {
        match self {
            Self::QuotaExceeded(_, mut headers) => {
                headers.remove(RETRY_AFTER);
                headers
            }
            Self::Undecided(_) => HeaderMap::new(),
        }
    }
}
