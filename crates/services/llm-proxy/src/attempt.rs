//! The attempt stage: reserves units, checks the circuit breaker, and calls one provider once.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{Instant, timeout_at};
use tollgate_api::MAX_LABEL_VALUE_BYTES;
use tollgate_llm::{Candidate, Failure, ProviderError};
use tollgate_upstreams::{CallReport, LaneName, PROVIDER_PREFIX, Tenant};

use crate::added_cap::below_maximum;
use crate::breaker_permit::BreakerPermit;
use crate::call::ACCOUNT_HEADERS;
use crate::call_error::CallError;
use crate::caller::Caller;
use crate::cap_search::CapSearch;
use crate::client_response::ClientResponse;
use crate::cost_limit::reserve_cost;
use crate::exchange::Exchange;
use crate::plan::Plan;
use crate::prepared::{Prepared, SAMPLING};
use crate::rejection::Failed;

/// Fields that Tollgate may add to a request, and that some servers reject.
const STREAM_OPTIONS: &str = "stream_options";
const MAX_TOKENS: &str = "max_tokens";

const REASONING_EFFORT: &str = "reasoning_effort";

/// Settings that only some models take, besides [`SAMPLING`]. A model that the client did not choose does without them.
const TUNING: [&str; 4] = [REASONING_EFFORT, "thinking", "reasoning", "verbosity"];

impl Caller {
    /// Calls a provider. If it rejects a field that Tollgate added or may omit, repeats the request without it.
    pub(crate) async fn attempt(
        self: &Arc<Self>,
        plan: &Plan<'_>,
        candidate: &Candidate,
    ) -> Result<ClientResponse, Failed> {
        let Candidate { provider, model, .. } = candidate;
        let key = |field: &'static str| [&provider.base_url, &model.name, field].map(str::as_bytes);
        let (mut rejected, mut dropped) = (Vec::new(), Vec::<&str>::new());
        let is_uncapped = plan.body.max_output(plan.call.operation).is_none();
        let mut caps = CapSearch::new(candidate, &self.rejected_fields, self.options.default_max_tokens, is_uncapped);
        let mut is_reasoning_off = false;
        loop {
            let accepts = |field| !rejected.contains(&field) && !self.rejected_fields.contains(&key(field));
            let asks_usage =
                plan.body.is_streamed() && provider.stream_usage.unwrap_or_else(|| accepts(STREAM_OPTIONS));

            let mut prepared = Prepared::of(plan.call, plan.body, candidate, plan.translates)
                .map_err(|error| Failed::new(Failure::Unfit, error))?;
            prepared.name_cap(plan.call, candidate, accepts(MAX_TOKENS));
            prepared.largest_cap = caps.largest;
            if is_reasoning_off {
                prepared.body.to_mut().set(REASONING_EFFORT, &"none".into());
            }
            for field in &dropped {
                prepared.body.to_mut().remove(field);
            }
            let failed = match self.attempt_once(plan, candidate, &mut prepared, asks_usage).await {
                Ok(response) => {
                    for field in rejected {
                        self.rejected_fields.insert(&key(field));
                    }
                    caps.confirm();
                    return Ok(response);
                }
                Err(failed) => failed,
            };

            let Some(error) = failed.provider_error() else { return Err(failed) };

            // The name of an Azure deployment does not show that its model takes tools only without reasoning.
            let asks_for_none = error.rejects_field(REASONING_EFFORT) && error.summary().contains("'none'");
            if prepared.is_substitute && asks_for_none && prepared.body.has_field("tools") && !is_reasoning_off {
                is_reasoning_off = true;
                continue;
            }

            let is_rejected = |field: &&str| prepared.body.has_field(field) && error.rejects_field(field);
            if let Some(field) = TUNING.into_iter().chain(SAMPLING).find(is_rejected).filter(|_| prepared.is_substitute)
            {
                dropped.push(field);
                continue;
            }

            // Only a server that names the alternative is known to enforce it.
            let optional = [
                (STREAM_OPTIONS, asks_usage && provider.stream_usage.is_none()),
                (
                    MAX_TOKENS,
                    accepts(MAX_TOKENS)
                        && prepared.body.has_field(MAX_TOKENS)
                        && error.message.contains("max_completion_tokens"),
                ),
            ];
            let is_own =
                |field| !plan.body.has_field(field) || field == MAX_TOKENS && prepared.may_rename_cap(plan.call);
            let is_cause = |field| is_own(field) && error.rejects_field(field);
            let Some((field, _)) = optional.into_iter().find(|(field, is_optional)| *is_optional && is_cause(*field))
            else {
                if caps.lower(&prepared, error) {
                    continue;
                }
                return Err(blame_substitute(failed, plan, &prepared));
            };
            rejected.push(field);
        }
    }

    /// Sends one request, unless the provider is paused or its circuit breaker is open, and reports the outcome.
    async fn attempt_once(
        self: &Arc<Self>,
        plan: &Plan<'_>,
        candidate: &Candidate,
        prepared: &mut Prepared<'_>,
        asks_usage: bool,
    ) -> Result<ClientResponse, Failed> {
        let Candidate { id, provider, model, .. } = candidate;

        let lane = LaneName { prefix: PROVIDER_PREFIX.to_owned(), endpoint: [id, "/", &model.name].concat() };

        // A pause applies to one key, URL and project. The provider may have capacity under another.
        let key_name = provider.api_key.as_ref().map_or("", |key| key.name.as_str());
        let mut account = [&lane.endpoint, "#", key_name, "#", &provider.base_url].concat();
        let configured = || provider.headers.keys().chain(provider.sealed_headers.keys());
        let is_replaced = |name: &str| configured().any(|own| own.eq_ignore_ascii_case(name));
        let scopes = plan.call.headers.iter().filter(|(name, _)| ACCOUNT_HEADERS.contains(name) && !is_replaced(name));
        account.extend(scopes.flat_map(|(_, scope)| ["#", &scope[..scope.floor_char_boundary(MAX_LABEL_VALUE_BYTES)]]));
        if let Some(left) = self.sharing.paused(&account) {
            return Err(Failed {
                retry_after: Some(left),
                ..Failed::new(Failure::Limited, CallError::Paused(id.clone(), left))
            });
        }
        if Instant::now() >= plan.deadline {
            return Err(Failed::new(Failure::Late, CallError::Timeout(id.clone())));
        }
        let key = self.open_key(id, provider).map_err(|error| Failed::new(Failure::Account, error))?;
        let mut bill = self.reserve(plan, candidate, prepared).await?;
        self.live_keys
            .check_call(self.api_service.node(), plan.call)
            .map_err(|error| Failed::new(Failure::Unfit, error))?;
        prepared.cap_translated(plan.call.operation, self.options.default_max_tokens);
        reserve_cost(plan, candidate, prepared, &self.options, &mut bill.held_micros).await?;
        bill.cap = below_maximum(prepared.cap, &prepared.spec);

        // A bound tenant has its own breaker: its requests may be the cause of the failures.
        let tenant = plan.call.is_bound.then(|| Tenant::new([plan.call.entitled().as_str()]));
        let lane = lane.for_tenant(tenant.as_ref());

        // Check the breaker after reserving, so that every permitted probe is actually sent.
        let permit = BreakerPermit::acquire(&self.api_service, lane).await;
        let permit = permit.map_err(|left| Failed::new(Failure::LeftAlone, CallError::Open(id.clone(), left)))?;

        let (started, should_finish) = (Instant::now(), bill.should_finish());
        let running = Exchange::new(plan, candidate, prepared, (bill, key), asks_usage).run().boxed();
        let running = if should_finish { self.uncancelled(running).left_future() } else { running.right_future() };
        let answered = timeout_at(plan.deadline, running).await.unwrap_or_else(|_| {
            // A short client deadline is not a provider failure.
            let failure = if started.elapsed() < provider.timeout / 2 { Failure::Late } else { Failure::Passing };
            Err(Failed::new(failure, CallError::Timeout(id.clone())))
        });
        match &answered {
            Ok(_) => plan.history.lock().answered(started.elapsed()),
            Err(failed) => {
                self.last_errors.record(id, failed);
                plan.trace.provider_failed(id, candidate.model_for(plan.model), failed.class());
            }
        }
        self.observe_account(id, plan.call.operation, answered.as_ref().err());
        self.observe(plan, (permit, account), started.elapsed(), answered.as_ref().err());
        answered
    }

    /// Reports the outcome to the circuit breaker, and broadcasts any `Retry-After` pause.
    fn observe(
        &self,
        plan: &Plan<'_>,
        (permit, account): (BreakerPermit, String),
        latency: Duration,
        failed: Option<&Failed>,
    ) {
        let failure = failed.map(|failed| failed.failure);
        let is_repeated = failed.is_some_and(|failed| self.is_repeated(plan, &account, failed));
        if failure == Some(Failure::Late) || is_repeated && !permit.is_probe() {
            return;
        }
        let pause = failed.filter(|_| failure == Some(Failure::Limited)).and_then(|failed| failed.retry_after);
        let report = CallReport {
            // A provider that rejects an invalid request is healthy.
            succeeded: u32::from(!matches!(failure, Some(Failure::Passing | Failure::Limited))),
            failed: u32::from(failure == Some(Failure::Passing)),
            throttled: u32::from(failure == Some(Failure::Limited)),
            latency,
            retry_after: pause.unwrap_or_default(),
            is_bound: plan.call.is_bound,
            is_isolating: false,
        };
        if let Some(pause) = pause {
            self.sharing.pause(account, pause);
        }
        permit.end(report);
    }

    /// Records a transient failure. Returns whether the request has already failed at this provider.
    ///
    /// A request can cause a 500 by its content, so the client's own retries of it are also repeats.
    fn is_repeated(&self, plan: &Plan<'_>, account: &str, failed: &Failed) -> bool {
        let is_internal = failed.provider_error().is_some_and(|error| error.status == 500);
        let request = if is_internal { plan.call.body } else { &plan.id.to_le_bytes() };
        failed.failure == Failure::Passing && !self.failed_requests.insert(&[account.as_bytes(), request])
    }
}

/// Lets a call go on to the next provider if a model that it was not written for has rejected it as invalid.
fn blame_substitute(failed: Failed, plan: &Plan<'_>, prepared: &Prepared<'_>) -> Failed {
    // Other rejections by the route's first choice, such as those of a content filter, are final.
    let may_be_valid = plan.is_fallback
        || prepared.operation != plan.call.operation
        || failed.provider_error().is_some_and(ProviderError::blames_field);
    let is_unfit = failed.failure == Failure::Request && prepared.is_substitute && may_be_valid;
    Failed { failure: if is_unfit { Failure::Unfit } else { failed.failure }, ..failed }
}
