//! Estimates a call's cost and reserves it from all matching limits.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tollgate_api::{MAX_TTL_MS, MIN_TTL_MS};
use tollgate_gateway::{Grant, NotDecided, costs_of};
use tollgate_llm::{Candidate, Estimate, Failure, Operation, PROVIDER_LABEL, ProviderKind, Usage};
use tollgate_node::{AcquireError, ReserveOptions};

use crate::attempt::{Failed, Plan};
use crate::call::CallError;
use crate::caller::Caller;
use crate::reserved::{Reserved, costs};
use crate::tokenizer::count_tokens;

/// How long a reservation outlives its call's deadline, so that a slow shard can still settle it.
const SETTLE_GRACE: Duration = Duration::from_secs(60);

/// Extra input tokens to reserve. A refund is free, but exceeding the reservation requires another grant.
const MARGIN: u64 = 8;

impl Caller {
    /// Estimates a call's token usage.
    pub(crate) async fn estimate(&self, plan: &Plan<'_>, Candidate { provider, model, .. }: &Candidate) -> Estimate {
        let Plan { body, call, .. } = plan;
        if call.operation == Operation::CountTokens {
            // Token counting is free.
            return Estimate::default();
        }
        let (mut estimate, is_known) = {
            let estimator = self.estimator.lock();
            (estimator.estimate(&model.name, body.text_bytes(), body.max_output()), estimator.knows(&model.name))
        };

        // Once a model has history, its reported usage is more accurate and cheaper than a tokenizer.
        if !is_known
            && matches!(provider.kind, ProviderKind::OpenAi | ProviderKind::AzureOpenAi)
            && let Some(input) = count_tokens(&model.name, body).await
        {
            estimate.input = input;
        }
        estimate.input = estimate.input.saturating_add(MARGIN);
        if call.operation == Operation::Embeddings {
            estimate.output = 0;
        }
        estimate
    }

    /// Returns a callback that feeds the call's usage to the estimator.
    pub(crate) fn learn_from(&self, plan: &Plan<'_>, candidate: &Candidate) -> impl FnOnce(Usage) + Send + use<> {
        let (estimator, model) = (Arc::clone(&self.estimator), candidate.model.name.clone());
        let text_bytes = plan.body.text_bytes();
        move |usage| estimator.lock().learn(&model, text_bytes, usage)
    }

    /// Reserves the estimated cost from all matching limits. Also returns the estimate, reduced if needed to fit a
    /// limit.
    pub(crate) async fn reserve(
        &self,
        plan: &Plan<'_>,
        candidate: &Candidate,
        mut estimate: Estimate,
    ) -> Result<(Reserved, Estimate), Failed> {
        let Candidate { id, model, .. } = candidate;
        let mut request = plan.request();
        request.labels.set(PROVIDER_LABEL, id);

        let left = plan.deadline.saturating_duration_since(Instant::now());
        request.wait_ms = plan.limit_wait_ms();
        let ttl = (left + SETTLE_GRACE).clamp(Duration::from_millis(MIN_TTL_MS), Duration::from_millis(MAX_TTL_MS));
        let mut unit_costs;
        let verdict = loop {
            let usage = Usage { input: estimate.input, cached_input: 0, output: estimate.output };
            unit_costs = costs(usage, model.prices);
            request.costs = unit_costs.iter().cloned().collect();
            let error = match self
                .gateway
                .acquire_for(
                    plan.call.tenant_id(),
                    &Grant::default(),
                    &request,
                    Some(ReserveOptions { ttl: Some(ttl), ..ReserveOptions::default() }),
                )
                .await
            {
                Ok(verdict) => break verdict,
                Err(error) => error,
            };
            let smaller = match &error {
                NotDecided::Refused(AcquireError::NeverFits { capacity, unit, .. }) => {
                    estimate.within(unit.as_str(), *capacity)
                }
                _ => None,
            };
            estimate = smaller.ok_or_else(|| undecided(error))?;
        };
        if !verdict.allowed {
            return Err(Failed::new(Failure::Limited, CallError::Denied(Box::new(verdict))));
        }

        let node = self.gateway.node();
        let reservation =
            (!verdict.limits.is_empty()).then(|| verdict.reservation(self.entropy.bits(), costs_of(&request)));
        let of_provider = verdict.limits.iter().filter(|decided| decided.limit.name.provider().is_some());
        let left = of_provider.map(|decided| (Arc::clone(&decided.limit), decided.status.remaining)).collect();
        let unsettled = Arc::clone(&self.unsettled);
        let mut reserved = Reserved::new(Arc::clone(node), (reservation, unit_costs), left, model.prices, unsettled);
        if let Some(ttl) = verdict.permit_ttl() {
            reserved.keep_permits(ttl);
        }
        Ok((reserved, estimate))
    }
}

/// Classifies a failed limit check. After overload or an election, a retry is safe because no provider was called.
fn undecided(error: NotDecided) -> Failed {
    let is_at_fault = matches!(error, NotDecided::Invalid(_) | NotDecided::Refused(AcquireError::NeverFits { .. }));
    let failure = if is_at_fault { Failure::Request } else { Failure::Passing };
    Failed::new(failure, CallError::NotDecided(error))
}
