//! Decisions, for those who pass them on.

use tollgate_node::{Request, Verdict};
use tollgate_telemetry::BatchOutcome;

/// Hears of each decision.
pub trait DecisionObserver: Send + Sync + 'static {
    /// Something was decided. Called before the answer is given, so it must not block.
    fn on(&self, decided: &Decided<'_>);
}

/// The decision on a request, or on the items of a batch.
#[derive(Clone, Copy, Debug)]
pub struct Decided<'a> {
    /// The prefix.
    pub prefix: &'a str,
    /// The endpoint.
    pub endpoint: &'a str,
    /// Number of requests: 1, or the items of a batch; 0 for one that only looks.
    pub requests: u64,
    /// Number of those that may pass.
    pub admitted: u64,
    /// Cost of these, in requests.
    pub units: u64,
    /// Number of the first of these units, if they were counted where their limit is shared.
    pub counted_from: Option<u64>,
    /// The outcome of a batch; `None` if it is none.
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
