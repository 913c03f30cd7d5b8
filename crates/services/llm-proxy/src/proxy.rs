//! The proxy's entry point. A call passes four stages: cache and deduplication, model fallback, retry, and attempt.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use tollgate_adaptive::Mode;
use tollgate_api_service::ApiService;
use tollgate_llm::{
    CallBody, CallRecord, CallStats, Catalog, OnLimit, Operation, ResolveError, Resolved, ResponsePin, Route,
    is_stateful,
};
use tollgate_node::{Clock, Entropy};
use tollgate_upstreams::admits;

use crate::call::{Attempts, Call, CallCost, CostLimit, CostObserver};
use crate::call_error::{CallError, class_of};
use crate::caller::Caller;
use crate::client_response::{ClientResponse, ResponseBody};
use crate::client_stream::bounded;
use crate::fallback_stage::eligible;
use crate::ledger::Ledger;
use crate::omitted_model;
use crate::options::ProxyOptions;
use crate::plan::Plan;
use crate::programs::Programs;
use crate::threads::{self, Replay};
use crate::trace::Trace;

/// The result of [`LlmProxy::call_within`].
pub struct CallOutcome {
    /// The response, or why there is none.
    pub response: Result<ClientResponse, CallError>,
    /// The cost of all attempts.
    pub cost: CallCost,
    /// The time until the last attempt was sent, which is mostly the wait for limits.
    pub waited: Duration,
}

/// Timeout and poll interval for settling calls at shutdown.
const STOP_DEADLINE: Duration = Duration::from_secs(2);
const STOP_PAUSE: Duration = Duration::from_millis(10);

/// Calls LLM providers on behalf of clients.
pub struct LlmProxy {
    pub(crate) caller: Arc<Caller>,
    programs: Programs,
}

impl LlmProxy {
    /// Creates a proxy that enforces limits through `api_service`. Call once per node.
    ///
    /// # Errors
    /// Fails if the TLS client cannot be configured.
    pub fn new(
        api_service: Arc<ApiService>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        options: ProxyOptions,
    ) -> Result<Self, std::io::Error> {
        let caller = Arc::new(Caller::new(api_service, clock, entropy, options)?);
        let programs = Programs::new(Arc::clone(caller.api_service.node()), Arc::clone(&caller.sharing));
        Ok(Self { caller, programs })
    }

    /// The service for programs that call providers themselves.
    pub fn programs(&self) -> &Programs {
        &self.programs
    }

    /// The cluster's record of spend.
    pub fn ledger(&self) -> &Arc<Ledger> {
        &self.caller.ledger
    }

    /// The directory of the journals.
    pub fn journals(&self) -> &Path {
        &self.caller.options.journals
    }

    /// Number of calls in flight, including streams, abandoned calls and background responses.
    pub fn calls_in_flight(&self) -> usize {
        Arc::strong_count(&self.caller.in_flight) - 1
    }

    /// The API service that enforces the proxy's limits.
    pub fn api_service(&self) -> &Arc<ApiService> {
        &self.caller.api_service
    }

    /// Checks the key that submitted a batch message, given the message's [tenant](ApiService::job_tenant) and labels.
    ///
    /// # Errors
    /// Fails if the key is revoked and has no limits left, or with status 503 if this node may have missed its creation.
    pub fn check_job_key(&self, tenant: &str, labels: &BTreeMap<String, String>) -> Result<(), CallError> {
        self.caller.live_keys.check_job(self.caller.api_service.node(), tenant, labels)
    }

    /// Serves a call from the cache, from an identical in-flight call, or from a provider with the route's retries.
    ///
    /// # Errors
    /// Fails if the call is invalid, a limit denies it, or no provider returns a usable response.
    pub fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<ClientResponse, CallError>> {
        Box::pin(async move { self.call_and_record(call, None, None).await.response })
    }

    /// Returns a provider's last transient error on this node, if it is recent.
    pub fn last_error_of(&self, provider: &str) -> Option<String> {
        self.caller.last_errors.last(provider)
    }

    /// Like [`LlmProxy::call`], but reserves every request from `cost_limit`, and shows its cost to `observer`.
    pub fn call_within<'a>(
        &'a self,
        call: &'a Call<'a>,
        cost_limit: Option<&'a dyn CostLimit>,
        observer: CostObserver,
    ) -> BoxFuture<'a, CallOutcome> {
        Box::pin(self.call_and_record(call, cost_limit, Some(observer)))
    }

    async fn call_and_record(
        &self,
        call: &Call<'_>,
        cost_limit: Option<&dyn CostLimit>,
        observer: Option<CostObserver>,
    ) -> CallOutcome {
        let record = CallRecord {
            at_ms: self.caller.now_ms(),
            tenant: call.tenant.clone(),
            context: call.context.clone(),
            ..CallRecord::default()
        };
        let trace = Trace::new(Some(Arc::clone(&self.caller.tracker)), Arc::clone(&self.caller.in_flight), record);
        if let Some(observer) = observer {
            trace.observe_cost(observer);
        }
        let mut stopping = self.caller.stopping.subscribe();
        let answered = tokio::select! {
            answered = self.respond(call, cost_limit, &trace) => answered,
            _ = stopping.wait_for(|stopping| *stopping) => Err(CallError::Stopping),
        };
        match &answered {
            // A batch message that waits for a limit or a provider has made no call.
            Err(error) if call.is_single() && trace.sent().is_none() && matches!(error.status(), 429 | 503) => {
                trace.discard()
            }
            Err(error) => trace.end(Some(error.class())),
            Ok(ClientResponse { error: Some(error), .. }) => trace.end(Some(class_of(error.status))),
            Ok(response) if response.status >= 400 => trace.end(Some(class_of(response.status))),
            Ok(ClientResponse { body: ResponseBody::Whole(_), .. }) => trace.end(None),
            // A stream records its own outcome.
            Ok(_) => {}
        }
        CallOutcome { response: answered, cost: trace.cost(), waited: trace.waited() }
    }

    async fn respond(
        &self,
        call: &Call<'_>,
        cost_limit: Option<&dyn CostLimit>,
        trace: &Trace,
    ) -> Result<ClientResponse, CallError> {
        let mut body = CallBody::parse_as(call.content_type, call.body)?;
        if let Some(spans) = &self.caller.options.spans {
            trace.set_span(spans.start(call.operation, &body, call.traceparent));
        }
        let continues_thread = call.operation == Operation::Messages && body.previous_message().is_some();
        let pin = match self.caller.pinned(call, &mut body).await {
            Err(error) if continues_thread => return Ok(threads::not_found(&error.to_string())),
            pin => pin?,
        };
        let catalog = self.caller.api_service.node().catalog();
        let resolved = self.resolve(&catalog, call, &body, pin.as_ref())?;
        trace.asks(&resolved.model, &resolved.candidates);
        call.check_other_models(&body, &resolved.route)?;
        let replay = continues_thread.then(|| Replay {
            reveals_size: pin.as_ref().is_none_or(|pin| pin.tokens.is_none()),
            adds_providers: eligible(resolved.clone(), call, None).is_ok_and(|found| found.candidates.len() > 1),
        });
        let Resolved { route, settings, model, candidates } = eligible(resolved, call, pin.as_ref())?;

        // Sum the timeouts, so that a hanging provider leaves time for fallback.
        let all: Duration = candidates.iter().map(|candidate| candidate.provider.timeout).sum();
        if !admits(self.caller.api_service.node().guards().mode(), call.priority) {
            return Err(CallError::Mode);
        }
        let patience = settings.deadline.unwrap_or(all);
        let deadline =
            Instant::now() + call.patience.map_or(patience, |patience_of_call| patience_of_call.min(patience));
        let history = &self.caller.histories.of(call, &model);
        let may_hedge = self.may_hedge(call, &body, &settings);
        let labels = call.labels_with_user(&body)?;
        let plan = Plan {
            id: self.caller.entropy.bits() as u64,
            call,
            body: &body,
            labels: &labels,
            pin: pin.as_ref(),
            route: &route,
            translates: settings.translate,
            model: &model,
            is_fallback: false,
            history,
            cost_limit,
            batch_messages: None,
            on_limit: settings.on_limit,
            limit_wait: match call.attempts {
                Attempts::Single { limit_wait, .. } => limit_wait,
                Attempts::OfRoute if settings.on_limit == OnLimit::Wait => Duration::MAX,
                Attempts::OfRoute => Duration::ZERO,
            },
            hedge_after: if may_hedge { history.lock().usually_within() } else { None },
            deadline,
            trace,
        };

        let response =
            self.caller.with_cache(&plan, candidates, (&catalog, &settings)).await.map_err(omitted_model::explain);
        let mut response = if let Some(replay) = replay { replay.or(response) } else { response }?;
        if let ResponseBody::Events(events) = response.body {
            let stopping = self.caller.stopping.subscribe();
            response.body =
                ResponseBody::Events(bounded(events, (deadline, stopping), call.operation.form(), trace.clone()));
        }
        Ok(response)
    }

    /// Finds the route and the model of a call.
    pub(crate) fn resolve(
        &self,
        catalog: &Catalog,
        call: &Call<'_>,
        body: &CallBody,
        pin: Option<&ResponsePin>,
    ) -> Result<Resolved, CallError> {
        if omitted_model::is_omitted(call, body) {
            return omitted_model::resolve((catalog, &self.caller.api_service.node().limits()), (call, body), pin);
        }
        let wanted = call.model.map_or_else(|| body.model_for(call.operation), |model| Ok(model.to_owned()))?;
        Ok(match (call.resolve(catalog, &wanted), pin) {
            (Err(ResolveError::Ambiguous { .. }), Some(pin)) => catalog.resolve(&format!("{}/{wanted}", pin.route))?,
            (resolved, _) => resolved?,
        })
    }

    /// Returns whether the call may be hedged. Both requests are billed, so their responses must be interchangeable.
    fn may_hedge(&self, call: &Call<'_>, body: &CallBody, settings: &Route) -> bool {
        let is_normal = || self.caller.api_service.node().guards().mode() == Mode::Normal;
        settings.hedge
            && is_normal()
            && call.cache.keeps(body, call.operation).is_some()
            && !is_stateful(body, call.operation)
    }

    /// Cancels and settles all calls in flight. Otherwise their permits would stay taken until they expire.
    pub async fn stop(&self) {
        self.caller.stopping.send_replace(true);
        self.caller.sharing.stop();
        let until = Instant::now() + STOP_DEADLINE;
        while Arc::strong_count(&self.caller.unsettled) > 1 && Instant::now() < until {
            tokio::time::sleep(STOP_PAUSE).await;
        }
        self.caller.ledger.stop().await;
    }

    /// Exports the queued spans, waiting at most two seconds.
    pub async fn flush_spans(&self) {
        if let Some(spans) = &self.caller.options.spans {
            spans.flush().await;
        }
    }

    /// Reads the call statistics accumulated since the node started.
    pub fn stats<T>(&self, read: impl FnOnce(&CallStats) -> T) -> T {
        self.caller.tracker.stats(read)
    }

    /// Deletes expired call records and returns the number of files removed. Blocks.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn clean_up(&self) -> std::io::Result<usize> {
        self.caller.tracker.clean_up(self.caller.now_ms())
    }
}
