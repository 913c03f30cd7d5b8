//! A hook for components that observe decisions, such as the Redis mirror.

use futures::future::BoxFuture;
use tollgate_limiter::{Limits, Matched};
use tollgate_node::{Request, Verdict};
use tollgate_telemetry::BatchOutcome;

/// Receives every decision.
pub trait DecisionObserver: Send + Sync + 'static {
    /// Handles a decision. Runs before the response is sent, so it must not block.
    fn on(&self, decided: &Decided<'_>);

    /// Receives a request before it is decided. The decision waits for the returned future, during which usage that was
    /// admitted elsewhere is charged to the request's configured `limits`.
    fn follow_configured(&self, _request: &Request<'_>, _limits: &Limits) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Receives the bucket of an inline limit that counts a whole endpoint, before the request is decided. The decision
    /// waits for the returned future, during which the observer can charge usage that was admitted elsewhere.
    fn follow_inline(&self, _request: &Request<'_>, _matched: Matched) -> Option<BoxFuture<'static, ()>> {
        None
    }
}

/// The decision on a request, or on the items of a batch.
#[derive(Clone, Copy, Debug)]
pub struct Decided<'a> {
    /// The prefix.
    pub prefix: &'a str,
    /// The endpoint.
    pub endpoint: &'a str,
    /// Number of requests: 1, the item count of a batch, or 0 for a request without cost.
    pub requests: u64,
    /// Number of allowed requests.
    pub admitted: u64,
    /// Total cost of the allowed requests, in the unit `requests`.
    pub units: u64,
    /// Sequence number of the first unit, if the shared backend has already counted the units.
    pub counted_from: Option<u64>,
    /// The outcome of a batch, or `None` for a single request.
    pub batch: Option<BatchOutcome>,
    /// The request with its verdict; `None` for a batch.
    pub request: Option<(&'a Request<'a>, &'a Verdict)>,
}

impl<'a> Decided<'a> {
    /// The decision on one request, whose units may be counted already.
    pub(crate) fn request(request: &'a Request<'a>, verdict: &'a Verdict, counted_from: Option<u64>) -> Self {
        let cost = request.costs.requests();
        let requests = u64::from(cost > 0);
        let (admitted, units) = if verdict.allowed { (requests, cost) } else { (0, 0) };
        Self {
            prefix: request.prefix,
            endpoint: request.endpoint,
            requests,
            admitted,
            units,
            counted_from,
            batch: None,
            request: Some((request, verdict)),
        }
    }
}
