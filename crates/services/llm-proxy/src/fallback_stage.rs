//! The model fallback stage: selects a call's providers, and switches to a larger model if the context is full.

use std::sync::Arc;

use tollgate_llm::{
    Backoff, CallFailure, Candidate, Catalog, Operation, Resolved, ResponsePin, RetryRules, Route, order,
};

use crate::call::Call;
use crate::call_error::CallError;
use crate::caller::Caller;
use crate::client_response::ClientResponse;
use crate::plan::Plan;
use crate::prepared::operation_at;

/// Keeps the providers that can serve the call, with a model that its key allows.
///
/// # Errors
/// Fails if none remains.
pub(crate) fn eligible(
    mut resolved: Resolved,
    call: &Call<'_>,
    pin: Option<&ResponsePin>,
) -> Result<Resolved, CallError> {
    let Resolved { route, settings, model, candidates } = &mut resolved;
    settings.translate |= call.translates();
    if !call.may_use(model) && !call.may_use(&format!("{route}/{model}")) {
        candidates.retain(|candidate| call.may_use(&candidate.model.name));
    }
    if candidates.is_empty() {
        let message = format!("this key may not use the model `{model}`; `/openai/v1/models` lists those that it may");
        return Err(CallError::Rejected { status: 403, field: Some("model".to_owned()), message });
    }

    // A call that names another provider goes there, because two providers can share an account.
    if let Some(pin) = pin.filter(|pin| candidates.iter().any(|candidate| candidate.id == pin.provider)) {
        candidates.retain(|candidate| candidate.id == pin.provider);
    }
    candidates.retain(|candidate| operation_at(candidate.provider.kind, call.operation, settings.translate).is_some());
    if candidates.is_empty() { Err(unserved(resolved.route, call.operation)) } else { Ok(resolved) }
}

/// Explains why no provider of a route has the call's endpoint.
fn unserved(route: String, operation: Operation) -> CallError {
    let message = match operation {
        Operation::Messages => return CallError::Form(route),
        Operation::CountTokens => {
            format!("only Anthropic counts the tokens of messages, and `{route}` has no Anthropic provider")
        }
        _ => format!(
            "the providers of `{route}` are Anthropic's, which does not serve `{}`; use chat completions or /anthropic",
            operation.path()
        ),
    };
    CallError::Rejected { status: 400, field: None, message }
}

impl Caller {
    /// Makes the call, and falls back to the route's larger model if it exceeds the context window. Returns the
    /// response and the provider's ID.
    pub(crate) async fn with_model_fallback(
        self: &Arc<Self>,
        plan: &Plan<'_>,
        candidates: Vec<Candidate>,
        (catalog, settings): (&Catalog, &Route),
    ) -> Result<(ClientResponse, String), CallError> {
        let made = self.call_route(plan, candidates, settings).await;
        let made = if let Some(fallback) = plan.trace.failed_fallback() { fallback.explain(plan, made) } else { made }?;
        if made.0.error.as_ref().is_some_and(|error| error.exceeds_context())
            && let Some(larger) = settings.larger_model.as_ref().filter(|larger| *larger != plan.model)
            && let Ok(found) = catalog.resolve(&format!("{}/{larger}", plan.route))
            && let Ok(Resolved { candidates, .. }) = eligible(found, plan.call, plan.pin)
        {
            let history = &self.histories.of(plan.call, larger);
            let plan = Plan { model: larger, history, hedge_after: None, ..*plan };

            // If the larger model returns no response, the client gets the original error.
            if let Ok(made) = self.call_route(&plan, candidates.clone(), settings).await {
                plan.trace.asks(larger, &candidates);
                return Ok(made);
            }
        }
        Ok(made)
    }

    /// Calls a route's providers with retries and fallback. Returns the response and the provider's ID.
    async fn call_route(
        self: &Arc<Self>,
        plan: &Plan<'_>,
        candidates: Vec<Candidate>,
        settings: &Route,
    ) -> Result<(ClientResponse, String), CallError> {
        let Caller { entropy, calls_in_flight, .. } = &**self;
        let candidates =
            order(candidates, settings.strategy, plan.body, || entropy.chance(), |id| calls_in_flight.of(id));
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
        let answered = self.retry(plan, candidates, Backoff::new(rules)).await;
        let has_failed = match &answered {
            Ok((response, _)) => response.status >= 500,
            // No request was sent.
            Err(CallError::Open(..)) => return answered,
            Err(error) => matches!(error.class(), CallFailure::Provider | CallFailure::Timeout),
        };
        plan.history.lock().ended(has_failed);
        answered
    }
}
