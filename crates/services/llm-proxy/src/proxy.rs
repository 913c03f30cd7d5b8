//! Serves a call from the cache, from an identical in-flight call, or from a provider.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;
use tollgate_adaptive::Mode;
use tollgate_api::AcquireRequest;
use tollgate_gateway::{Gateway, Grant, costs_of};
use tollgate_llm::{
    Backoff, CacheEpochs, CallBody, CallFailure, CallRecord, CallStats, Candidate, Catalog, OnLimit, Resolved,
    RetryRules, Route, Sharers, WireForm, call_identity, order,
};
use tollgate_node::{Clock, Entropy};
use tollgate_upstreams::admits;

use crate::answer::{Answer, AnswerBody};
use crate::answer_desk::Wishes;
use crate::attempt::Plan;
use crate::call::{Attempts, Call, CallError};
use crate::caller::Caller;
use crate::client_stream::bounded;
use crate::fair_cache::tenant_key;
use crate::millis;
use crate::options::ProxyOptions;
use crate::programs::Programs;
use crate::reserved::release;
use crate::shared_answer::SharedAnswer;
use crate::sharing::Part;
use crate::trace::Trace;

/// How long past its TTL a cached response may be served in reduced and emergency mode.
const STALE_IN_REDUCED: Duration = Duration::from_secs(600);
const STALE_IN_EMERGENCY: Duration = Duration::from_secs(86_400);

/// Timeout and poll interval for settling calls at shutdown.
const STOP_DEADLINE: Duration = Duration::from_secs(2);
const STOP_PAUSE: Duration = Duration::from_millis(10);

/// Calls LLM providers on behalf of clients.
pub struct LlmProxy {
    caller: Caller,
    programs: Programs,
    options: ProxyOptions,
}

impl LlmProxy {
    /// Creates a proxy that enforces limits through `gateway`. Call once per node.
    ///
    /// # Errors
    /// Fails if the TLS client cannot be configured.
    pub fn new(
        gateway: Arc<Gateway>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        options: ProxyOptions,
    ) -> Result<Self, std::io::Error> {
        let caller = Caller::new(gateway, clock, entropy, &options)?;
        let programs = Programs::new(Arc::clone(caller.gateway.node()), Arc::clone(&caller.sharing));
        Ok(Self { caller, programs, options })
    }

    /// The service for programs that call providers themselves.
    pub fn programs(&self) -> &Programs {
        &self.programs
    }

    /// The gateway that enforces the proxy's limits.
    pub fn gateway(&self) -> &Arc<Gateway> {
        &self.caller.gateway
    }

    /// Serves a call from the cache, from an identical in-flight call, or from a provider with the route's retries.
    ///
    /// # Errors
    /// Fails if the call is invalid, a limit denies it, or no provider returns a usable response.
    pub fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Answer, CallError>> {
        Box::pin(async move {
            let record = CallRecord {
                at_ms: self.caller.now_ms(),
                tenant: call.tenant.clone(),
                context: call.context.clone(),
                ..CallRecord::default()
            };
            let trace = Trace::new(Arc::clone(&self.caller.tracker), record);
            let mut stopping = self.caller.stopping.subscribe();
            let answered = tokio::select! {
                answered = self.answer(call, &trace) => answered,
                _ = stopping.wait_for(|stopping| *stopping) => Err(CallError::Stopping),
            };
            match &answered {
                Err(error) => trace.end(Some(error.class())),
                Ok(answer) if answer.status >= 400 => trace.end(Some(class_of(answer.status))),
                Ok(Answer { body: AnswerBody::Whole(_), .. }) => trace.end(None),
                // A stream records its own outcome.
                Ok(_) => {}
            }
            answered
        })
    }

    async fn answer(&self, call: &Call<'_>, trace: &Trace) -> Result<Answer, CallError> {
        let body = CallBody::parse(call.body)?;
        let catalog = self.caller.gateway.node().catalog();
        let wanted = body.model()?;
        let resolved = match call.among {
            Some((name, providers)) => catalog.resolve_among(name, providers, &wanted),
            None => catalog.resolve(&wanted),
        };
        let Resolved { route, settings, model, candidates } = resolved?;
        trace.asks(&model);
        let form = call.operation.form();
        let candidates = speaking(candidates, form);
        if candidates.is_empty() {
            return Err(CallError::Form(route));
        }

        // Sum the timeouts, so that a hanging provider leaves time for fallback.
        let all: Duration = candidates.iter().map(|candidate| candidate.provider.timeout).sum();
        if !admits(self.caller.gateway.node().mode(), call.priority) {
            return Err(CallError::Mode);
        }
        let patience = settings.deadline.unwrap_or(all);
        let deadline =
            Instant::now() + call.patience.map_or(patience, |patience_of_call| patience_of_call.min(patience));
        let history = &self.caller.histories.of(call, &model);
        let may_hedge = self.may_hedge(call, &body, &settings);
        let plan = Plan {
            call,
            body: &body,
            route: &route,
            model: &model,
            history,
            on_limit: settings.on_limit,
            limit_wait: match call.attempts {
                Attempts::Single { limit_wait } => limit_wait,
                Attempts::OfRoute if settings.on_limit == OnLimit::Wait => Duration::MAX,
                Attempts::OfRoute => Duration::ZERO,
            },
            hedge_after: if may_hedge { history.lock().usually_within() } else { None },
            deadline,
            trace,
        };

        let mut answer = self.answer_as_planned(&plan, candidates, (&catalog, &settings)).await?;
        if let AnswerBody::Events(events) = answer.body {
            let stopping = self.caller.stopping.subscribe();
            answer.body = AnswerBody::Events(bounded(events, (deadline, stopping), form, trace.clone()));
        }
        Ok(answer)
    }

    /// Returns a cached or shared response, or else calls a provider.
    async fn answer_as_planned(
        &self,
        plan: &Plan<'_>,
        candidates: Vec<Candidate>,
        (catalog, settings): (&Catalog, &Route),
    ) -> Result<Answer, CallError> {
        let (call, trace, form) = (plan.call, plan.trace, plan.call.operation.form());

        // Check before reserving, because a cached or shared response costs no tokens.
        let lead = match self.join(plan, catalog.epochs(), settings).await {
            Part::Answered(answer, origin) => {
                self.charge_request(plan).await?;
                trace.answered_by(origin.source(), &answer.provider, answer.usage());
                return Ok(answer.to_answer(origin));
            }
            Part::Follows(stream, provider) => {
                self.charge_request(plan).await?;
                return Ok(stream.to_answer(provider, form, trace.clone()));
            }
            Part::Leads(lead) => Some(lead),
            Part::Alone => None,
        };

        let (answer, provider) = self.make_fitting(plan, candidates, (catalog, settings)).await?;

        // Errors that any identical call would get are shared with waiters, but not cached.
        let is_final = matches!(answer.status, 200..=299 | 400 | 404 | 413 | 422);
        let Some(lead) = lead.filter(|_| is_final) else { return Ok(answer) };
        let is_kept = self.keeps(settings) && answer.status < 300;
        let fresh = call.cache.keeps(plan.body, call.operation).filter(|_| is_kept).unwrap_or_default();
        let shared = SharedAnswer {
            status: answer.status,
            is_stream: false,
            body: Bytes::new(),
            provider,
            tokens: (0, 0),
            made_ms: self.caller.now_ms(),
            fresh_ms: millis(fresh),
        };
        Ok(lead.share(answer, trace.clone(), (shared, form)))
    }

    /// Makes the call, and falls back to the route's larger model if it exceeds the context window. Returns the
    /// response and the provider's ID.
    async fn make_fitting(
        &self,
        plan: &Plan<'_>,
        candidates: Vec<Candidate>,
        (catalog, settings): (&Catalog, &Route),
    ) -> Result<(Answer, String), CallError> {
        let made = self.make(plan, candidates, settings).await?;
        if made.0.exceeds_context()
            && let Some(larger) = settings.larger_model.as_ref().filter(|larger| *larger != plan.model)
            && let Ok(found) = catalog.resolve(&format!("{}/{larger}", plan.route))
            && let candidates = speaking(found.candidates, plan.call.operation.form())
            && !candidates.is_empty()
        {
            let history = &self.caller.histories.of(plan.call, larger);
            let plan = Plan { model: larger, history, hedge_after: None, ..*plan };

            // If the larger model returns no response, the client gets the original error.
            if let Ok(made) = self.make(&plan, candidates, settings).await {
                plan.trace.asks(larger);
                return Ok(made);
            }
        }
        Ok(made)
    }

    /// Calls a route's providers with retries and fallback. Returns the response and the provider's ID.
    async fn make(
        &self,
        plan: &Plan<'_>,
        candidates: Vec<Candidate>,
        settings: &Route,
    ) -> Result<(Answer, String), CallError> {
        let Caller { entropy, under_way, .. } = &self.caller;
        let candidates = order(candidates, settings.strategy, || entropy.chance(), |id| under_way.of(id));
        let default = RetryRules::default();
        let attempts = settings.attempts.unwrap_or(default.attempts);
        let attempts = if plan.call.is_single() {
            candidates.len() as u32
        } else if self.options.retries {
            attempts
        } else {
            1
        };
        let rules = RetryRules { attempts, jitter: settings.jitter, ..default };
        let rules = plan.history.lock().adapt(rules, candidates.len());
        let answered = self.caller.until_answered(plan, candidates, Backoff::new(rules)).await;
        let has_failed = match &answered {
            Ok((answer, _)) => answer.status >= 500,
            // No request was sent.
            Err(CallError::Open(..)) => return answered,
            Err(error) => matches!(error.class(), CallFailure::Provider | CallFailure::Timeout),
        };
        plan.history.lock().ended(has_failed);
        answered
    }

    /// Returns whether the call may be hedged. Both requests are billed, so their responses must be interchangeable.
    fn may_hedge(&self, call: &Call<'_>, body: &CallBody, settings: &Route) -> bool {
        let is_normal = || self.caller.gateway.node().mode() == Mode::Normal;
        settings.hedge && is_normal() && call.cache.keeps(body, call.operation).is_some()
    }

    /// Returns whether the route uses the response cache.
    fn keeps(&self, settings: &Route) -> bool {
        self.options.cache.is_some() && settings.cache != Some(false)
    }

    /// Looks up the cache and joins any identical in-flight call.
    async fn join(&self, plan: &Plan<'_>, epochs: &CacheEpochs, settings: &Route) -> Part {
        let call = plan.call;
        let window = self.options.deduplication.filter(|_| settings.deduplication != Some(false));
        let (keeps, shares) = (self.keeps(settings), window.is_some());
        // Identical batch messages at a high temperature are samples, so each needs its own response.
        let is_sample = call.is_single() && call.cache.keeps(plan.body, call.operation).is_none();
        if call.cache.no_cache || is_sample || !(keeps || shares) {
            return Part::Alone;
        }
        let terms: Vec<_> = call.headers.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
        let sharers = Sharers {
            terms: &terms.concat(),
            tenant: &call.entitled(),
            served_by: (plan.route, plan.model),
            context: &call.context,
            tags: &call.tags,
            epoch: epochs.of(&call.context, &call.tags),
        };
        let identity = tenant_key(call.tenant_id(), call_identity(sharers, &call.cache, call.operation, plan.body));
        let stale = match self.caller.gateway.node().mode() {
            Mode::Normal => Duration::ZERO,
            Mode::Reduced => STALE_IN_REDUCED,
            Mode::Emergency => STALE_IN_EMERGENCY,
        };
        let wishes = Wishes {
            call: self.caller.entropy.bits() as u64,
            shares,
            max_age_ms: if keeps { call.cache.max_age.map(millis) } else { window.map(millis) },
            stale_ms: millis(stale),
            now_ms: self.caller.now_ms(),
        };
        self.caller.sharing.join(identity, wishes, plan.deadline).await
    }

    /// Charges the client one request for a cached or shared response. Provider limits are not charged.
    async fn charge_request(&self, plan: &Plan<'_>) -> Result<(), CallError> {
        let wait_ms = if plan.call.is_single() { plan.limit_wait_ms() } else { 0 };
        let request = AcquireRequest { wait_ms, ..plan.request() };
        let verdict = self.caller.gateway.acquire_for(plan.call.tenant_id(), &Grant::default(), &request, None).await?;
        if !verdict.allowed {
            return Err(CallError::Denied(Box::new(verdict)));
        }

        // The call is already complete, so release its permits.
        if verdict.holds_permit() {
            let node = Arc::clone(self.caller.gateway.node());
            let reservation = verdict.reservation(self.caller.entropy.bits(), costs_of(&request));
            tokio::spawn(async move { release(&node, &reservation).await });
        }
        Ok(())
    }

    /// Cancels and settles all calls in flight. Otherwise their permits would stay taken until they expire.
    pub async fn stop(&self) {
        self.caller.stopping.send_replace(true);
        self.caller.sharing.stop();
        let until = Instant::now() + STOP_DEADLINE;
        while Arc::strong_count(&self.caller.unsettled) > 1 && Instant::now() < until {
            tokio::time::sleep(STOP_PAUSE).await;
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

    /// Lists the models available in this API format, each with the route or provider that serves it.
    pub fn models(&self, form: WireForm) -> Vec<(String, String)> {
        let catalog = self.caller.gateway.node().catalog();
        let mut models = catalog.models();
        models.retain(|(model, route)| {
            let resolved = catalog.resolve(&format!("{route}/{model}"));
            resolved.is_ok_and(|found| found.candidates.iter().any(|candidate| candidate.provider.kind.speaks(form)))
        });
        models
    }
}

/// Returns the candidates that support an API format.
fn speaking(mut candidates: Vec<Candidate>, form: WireForm) -> Vec<Candidate> {
    candidates.retain(|candidate| candidate.provider.kind.speaks(form));
    candidates
}

/// Maps a provider's HTTP error status to an error class.
fn class_of(status: u16) -> CallFailure {
    match status {
        429 => CallFailure::Limited,
        400..=499 => CallFailure::Invalid,
        _ => CallFailure::Provider,
    }
}
