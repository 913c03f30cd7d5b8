//! The parameters that all attempts of a call share.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_api::{AcquireRequest, Labels, MAX_WAIT_MS};
use tollgate_llm::{CallBody, Candidate, FunctionHistory, MODEL_LABEL, OnLimit, ROUTE_LABEL, ResponsePin};
use tollgate_node::Alias;

use crate::call::{Call, CostLimit};
use crate::trace::Trace;

/// The parameters shared by all attempts of a call.
#[derive(Clone, Copy)]
pub(crate) struct Plan<'a> {
    /// A random number that identifies the call.
    pub(crate) id: u64,
    pub(crate) call: &'a Call<'a>,
    pub(crate) body: &'a CallBody,
    /// The caller's labels, with the `user` of the body.
    pub(crate) labels: &'a Labels<'static>,
    /// The stored response or conversation that the call continues.
    pub(crate) pin: Option<&'a ResponsePin>,
    pub(crate) route: &'a str,
    /// Whether the route translates between API formats.
    pub(crate) translates: bool,
    /// The client-facing model name.
    pub(crate) model: &'a str,
    /// Whether the attempt goes to a provider that was not the call's first choice.
    pub(crate) is_fallback: bool,
    /// The calling function's failure and latency history with this model.
    pub(crate) history: &'a Mutex<FunctionHistory>,
    pub(crate) cost_limit: Option<&'a dyn CostLimit>,
    /// The number of messages in the call's batch, if it runs in a provider batch and sets no `max_tokens`.
    pub(crate) batch_messages: Option<u64>,
    pub(crate) on_limit: OnLimit,
    /// Maximum wait for a limit.
    pub(crate) limit_wait: Duration,
    /// Delay before a hedged request is sent, or `None` to disable hedging.
    pub(crate) hedge_after: Option<Duration>,
    pub(crate) deadline: Instant,
    pub(crate) trace: &'a Trace,
}

impl<'a> Plan<'a> {
    /// The number of equal parts of some money, of which a call without bounds of its own may reserve one. In a provider
    /// batch, where waiting for a refund takes up to a day, there is a part for each message.
    pub(crate) fn shares(&self) -> u64 {
        self.batch_messages.unwrap_or(0).max(4)
    }

    /// Returns whether to guess a model's maximum output. A provider batch could not retry a cap that is too high.
    pub(crate) fn may_assume_maximum(&self, caps_by_default: bool) -> bool {
        self.batch_messages.is_none() && self.call.cap_output.unwrap_or(caps_by_default)
    }

    /// Builds the call's acquire request for the model of `candidate`, without the provider label.
    pub(crate) fn request<'b>(&'b self, candidate: &'b Candidate) -> AcquireRequest<'b> {
        acquire_request(self.call, self.labels, self.route, candidate)
    }

    /// The alias that goes with [`Plan::request`].
    pub(crate) fn alias(&self, candidate: &Candidate) -> Option<Alias<'a>> {
        model_alias(self.route, self.model, candidate)
    }

    /// Builds the pin for what the call stores at `candidate`, whose size is not known yet.
    pub(crate) fn new_pin(&self, candidate: &Candidate) -> ResponsePin {
        ResponsePin {
            provider: candidate.id.clone(),
            route: self.route.to_owned(),
            model: self.model.to_owned(),
            owner: self.call.response_owner.clone(),
            tokens: None,
        }
    }

    /// The `wait_ms` of the call's acquire request.
    pub(crate) fn limit_wait_ms(&self) -> u64 {
        let left = self.deadline.saturating_duration_since(Instant::now());
        left.min(self.limit_wait).min(Duration::from_millis(MAX_WAIT_MS)).as_millis() as u64
    }
}

/// Builds the acquire request of a call with these labels, without the provider label.
pub(crate) fn acquire_request<'a>(
    call: &'a Call<'_>,
    labels: &'a Labels<'static>,
    route: &'a str,
    candidate: &'a Candidate,
) -> AcquireRequest<'a> {
    let mut request = AcquireRequest::new(call.operation.endpoint());
    request.prefix = call.prefix.as_str().into();
    request.labels = labels.borrowed();
    request.labels.insert((MODEL_LABEL.into(), candidate.model.name.as_str().into()));
    request.labels.insert((ROUTE_LABEL.into(), route.into()));
    request
}

/// Lets limits also match the `requested` name of a model, if `candidate` bills it under another.
pub(crate) fn model_alias<'a>(route: &str, requested: &'a str, candidate: &Candidate) -> Option<Alias<'a>> {
    // An exception for a cheap model must not cover the expensive one that a route puts in its place.
    let exempts = requested == route || candidate.model_for(requested) == requested;
    (requested != candidate.model.name).then_some(Alias { label: MODEL_LABEL, value: requested, exempts })
}
