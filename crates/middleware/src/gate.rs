//! Admits or denies an HTTP request: identifies the caller, builds the acquire request and applies the decision.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use http::HeaderMap;
use http::header::RETRY_AFTER;
use http::request::Parts;
use tokio::time::{Instant, timeout_at};
use tollgate_api::{AcquireRequest, DEFAULT_PREFIX};
use tollgate_client::{Api, Target};
use tollgate_limiter::Pattern;

use crate::Fallback;
use crate::decider::{Decider, Terms, Verdict};
use crate::endpoint::route_template;
use crate::failover::ELECTION;
use crate::identity::{BoxError, Labels};
use crate::inline_limits::InlineLimits;
use crate::response::Denial;

/// Default deadline of a decision.
const DEADLINE: Duration = Duration::from_secs(1);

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
    pub(crate) fallback: Fallback,
    pub(crate) deadline: Duration,
    /// Time by which an election extends the deadline.
    pub(crate) election_wait: Duration,
    logged: Arc<Logged>,
}

/// Tracks which kinds of error have been logged. Each is logged only once, because it may recur on every request.
#[derive(Default)]
struct Logged {
    identify: AtomicBool,
    refusal: AtomicBool,
}

impl Gate {
    pub(crate) fn new<T: Target>(
        client: Api<T>,
        identify: impl Fn(&Parts) -> BoxFuture<'static, Result<Option<Labels>, BoxError>> + Send + Sync + 'static,
    ) -> Self {
        Self {
            decider: Arc::new(Decider::new(Arc::new(client))),
            identify: Arc::new(identify),
            endpoint: Arc::new(route_template),
            excluded: Vec::new(),
            inline_limits: InlineLimits::default(),
            prefix: DEFAULT_PREFIX.to_owned(),
            is_shadow: false,
            fallback: Fallback::default(),
            deadline: DEADLINE,
            election_wait: ELECTION,
            logged: Arc::default(),
        }
    }

    pub(crate) fn exclude(&mut self, paths: impl Iterator<Item = Box<str>>) {
        self.excluded = paths.map(Pattern::new).collect();
    }

    /// Decides whether to admit a request. If admitted, returns the headers to add to its response.
    pub(crate) async fn admit(&self, request: &Parts) -> Verdict {
        if self.excluded.iter().any(|path| path.matches(request.uri.path())) {
            return Ok(HeaderMap::new());
        }
        match self.decide(request).await {
            Err(denial) if self.is_shadow => Ok(denial.into_headers()),
            decided => decided,
        }
    }

    async fn decide(&self, request: &Parts) -> Verdict {
        let until = Instant::now() + self.deadline;
        let identity = timeout_at(until, (self.identify)(request)).await;
        let labels = match identity.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(Some(labels)) => labels,
            Ok(None) => return Ok(HeaderMap::new()),
            Err(error) => {
                let is_denied = self.fallback == Fallback::Deny;
                return undecided(&self.logged.identify, is_denied, format_args!("`identify` failed: {error}"));
            }
        };

        let terms =
            Terms { fallback: self.fallback, timeout: until - Instant::now(), until: until + self.election_wait };
        let decided = self.decider.decide(&self.question(request, labels), terms).await;
        // A rejected call is denied under every fallback, because a ban may apply to it.
        decided.unwrap_or_else(|error| undecided(&self.logged.refusal, true, error))
    }

    /// Builds the acquire request for an HTTP request.
    fn question(&self, request: &Parts, labels: Labels) -> AcquireRequest<'static> {
        let mut labels = labels;
        labels.entry("method".to_owned()).or_insert_with(|| request.method.to_string());
        let endpoint = (self.endpoint)(request);
        AcquireRequest {
            prefix: self.prefix.clone().into(),
            labels: labels.into(),
            limit: self.inline_limits.get(request.method.as_str(), &endpoint).cloned().map(Box::new),
            ..AcquireRequest::new(endpoint)
        }
    }
}

/// Logs the first error of its kind, and returns the verdict for a request without a decision.
fn undecided(is_logged: &AtomicBool, is_denied: bool, reason: impl Display) -> Verdict {
    if !is_logged.swap(true, Ordering::Relaxed) {
        let outcome = if is_denied { "denied" } else { "allowed" };
        tracing::error!(%reason, "request {outcome} without a decision; further errors of this kind are not logged");
    }
    if is_denied { Err(Denial::Undecided) } else { Ok(HeaderMap::new()) }
}

impl Denial {
    /// Returns the response headers for shadow mode, which admits the request despite the denial.
    fn into_headers(self) -> HeaderMap {
        match self {
            Self::QuotaExceeded(_, mut headers) => {
                headers.remove(RETRY_AFTER);
                headers
            }
            Self::Undecided => HeaderMap::new(),
        }
    }
}
