//! The cache and deduplication stage: serves a call with the response to an identical one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tollgate_adaptive::Mode;
use tollgate_api::AcquireRequest;
use tollgate_llm::{CacheEpochs, Candidate, Catalog, Charge, Route, Sharers, call_identity, rate_headers};

use crate::bill::COMMIT_WAIT;
use crate::call_error::CallError;
use crate::caller::Caller;
use crate::client_response::ClientResponse;
use crate::fair_cache::tenant_key;
use crate::millis;
use crate::plan::Plan;
use crate::response_cache::{JoinOptions, Progress};
use crate::shared_response::{Origin, SharedResponse};
use crate::sharing::Part;

/// How long past its TTL a cached response may be served in reduced and emergency mode.
const STALE_IN_REDUCED: Duration = Duration::from_secs(600);
const STALE_IN_EMERGENCY: Duration = Duration::from_secs(86_400);

impl Caller {
    /// Returns a cached or shared response, or else calls a provider.
    pub(crate) async fn with_cache(
        self: &Arc<Self>,
        plan: &Plan<'_>,
        candidates: Vec<Candidate>,
        (catalog, settings): (&Catalog, &Route),
    ) -> Result<ClientResponse, CallError> {
        let (call, trace, form) = (plan.call, plan.trace, plan.call.operation.form());

        // Check before reserving, because a cached or shared response costs no tokens.
        let join = |max_stale| self.join(plan, &candidates, (catalog.epochs(), settings), max_stale);
        let served_by = |provider: &str| candidates.iter().find(|one| one.id == provider).unwrap_or(&candidates[0]);
        let (part, stale) = match join(self.max_stale()).await {
            // Another provider may have changed the mode, so the call's own must fail first.
            Part::Responded(response, Origin::Stale) => {
                (join(Duration::ZERO).await, Some((served_by(&response.provider).clone(), response)))
            }
            part => (part, None),
        };
        let lead = match part {
            Part::Responded(response, origin) => {
                return self.reuse(plan, served_by(&response.provider), &response, origin).await;
            }
            Part::Follows(stream, provider) => {
                return self
                    .charge_reuse(plan, served_by(&provider), || stream.to_response(provider, form, trace.clone()))
                    .await;
            }
            Part::Leads(lead) => Some(lead),
            Part::Alone => None,
        };

        let made = self.with_model_fallback(plan, candidates, (catalog, settings)).await;
        if let Some((candidate, stale)) = stale.filter(|_| is_outage(made.as_ref().map(|(response, _)| response))) {
            return self.reuse(plan, &candidate, &stale, Origin::Stale).await;
        }
        let (response, provider) = made?;

        // Errors that any identical call would get are shared with waiters, but not cached.
        let is_final = matches!(response.status, 200..=299 | 400 | 404 | 413 | 422);
        let Some(lead) = lead.filter(|_| is_final) else { return Ok(response) };

        // A shared response does not carry its cap, so another message of a batch would accept it as complete.
        let is_cut = response.reached_cap().is_some();
        if is_cut && call.is_single() {
            lead.end(Progress::TooLarge);
            return Ok(response);
        }

        // A response that was shortened for a nearly spent budget must not outlive that budget.
        let is_shortened = is_cut || response.added_cap().is_some_and(|cap| cap < self.options.default_max_tokens);
        let is_kept = self.keeps(settings) && response.error.is_none() && !is_shortened;
        let fresh = call.cache.keeps(plan.body, call.operation).filter(|_| is_kept).unwrap_or_default();
        let shared = SharedResponse {
            status: response.status,
            is_stream: false,
            body: Bytes::new(),
            provider,
            tokens: (0, 0),
            made_ms: self.now_ms(),
            fresh_ms: millis(fresh),
        };
        Ok(lead.share(response, trace.clone(), (shared, form)))
    }

    /// Returns whether the route uses the response cache.
    fn keeps(&self, settings: &Route) -> bool {
        self.options.cache.is_some() && settings.cache != Some(false)
    }

    /// Returns how long past its TTL a cached response may replace a provider's failure.
    fn max_stale(&self) -> Duration {
        match self.api_service.node().guards().mode() {
            Mode::Normal => Duration::ZERO,
            Mode::Reduced => STALE_IN_REDUCED,
            Mode::Emergency => STALE_IN_EMERGENCY,
        }
    }

    /// Looks up the cache and joins any identical in-flight call.
    async fn join(
        &self,
        plan: &Plan<'_>,
        candidates: &[Candidate],
        (epochs, settings): (&CacheEpochs, &Route),
        max_stale: Duration,
    ) -> Part {
        let call = plan.call;
        let window = self.options.deduplication.filter(|_| settings.deduplication != Some(false));
        let (keeps, shares) = (self.keeps(settings), window.is_some());
        if call.cache.no_cache || !(keeps || shares) || !call.cache.shares(plan.body, call.operation) {
            return Part::Alone;
        }
        let mut terms: Vec<_> = call.headers.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
        terms.extend(candidates.iter().map(|candidate| candidate.provider.parameters_key().to_owned()));
        let sharers = Sharers {
            terms: &terms.concat(),
            tenant: &call.entitled(),
            served_by: (plan.route, plan.model),
            context: &call.context,
            tags: &call.tags,
            epoch: epochs.of(&call.context, &call.tags),
        };
        let identity = tenant_key(call.tenant_id(), call_identity(sharers, &call.cache, call.operation, plan.body));
        let join_options = JoinOptions {
            call: plan.id,
            shares,
            max_age_ms: if keeps { call.cache.max_age.map(millis) } else { window.map(millis) },
            stale_ms: millis(max_stale),
            now_ms: self.now_ms(),
        };
        self.sharing.join(identity, join_options, plan.deadline).await
    }

    /// Serves the complete response to an identical call.
    async fn reuse(
        &self,
        plan: &Plan<'_>,
        candidate: &Candidate,
        shared: &SharedResponse,
        origin: Origin,
    ) -> Result<ClientResponse, CallError> {
        // An attempt that was sent has paid for the request.
        let response = if plan.trace.sent().is_some() {
            let mut response = shared.to_response(origin);
            response.set_cost(0);
            response
        } else {
            self.charge_reuse(plan, candidate, || shared.to_response(origin)).await?
        };
        plan.trace.answered_by(origin.source(), &shared.provider, shared.usage());
        Ok(response)
    }

    /// Charges the client one request for a cached or shared response. Provider limits are not charged.
    async fn charge_reuse(
        &self,
        plan: &Plan<'_>,
        candidate: &Candidate,
        response: impl FnOnce() -> ClientResponse,
    ) -> Result<ClientResponse, CallError> {
        let wait_ms = if plan.call.is_single() { plan.limit_wait_ms() } else { 0 };
        let request = AcquireRequest { wait_ms, ..plan.request(candidate) };
        let verdict = self
            .api_service
            .acquire_for(plan.call.tenant_id(), &request, plan.alias(candidate), None, |_| plan.call.is_single())
            .await?;
        if !verdict.allowed {
            return Err(CallError::Denied(Box::new(verdict)));
        }

        // The call is already complete, so release its permits.
        let (mut response, free) = (response(), Charge::default());
        let mut reserved = self.reserved(verdict, free);
        if let Some(release) = reserved.start_settlement(&tokio::runtime::Handle::current(), 1, free) {
            drop(tokio::time::timeout(COMMIT_WAIT, release).await);
        }
        let tightest = |unit: &str| reserved.tightest(unit, &free);
        response.headers.extend(rate_headers(plan.call.operation.form(), tightest, |_| None, self.now_ms()));
        response.set_cost(0);
        Ok(response)
    }
}

/// Returns whether a call failed because of its providers, and not because of its request or its limits.
fn is_outage(outcome: Result<&ClientResponse, &CallError>) -> bool {
    match outcome {
        Ok(response) => matches!(response.status, 408 | 429 | 500..),
        Err(CallError::NoFailover(error, _)) => is_outage(Err(error)),
        Err(error) => matches!(error, CallError::Open(..) | CallError::Paused(..)) || !error.is_before_call(),
    }
}
