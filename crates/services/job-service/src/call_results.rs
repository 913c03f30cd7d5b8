//! Decides whether a message succeeds, fails or waits after a call.

use std::time::Duration;

use bytes::Bytes;
use tollgate_api_service::NotDecided;
use tollgate_jobs::{CallResult, CallSummary, Usage, WaitCause};
use tollgate_llm::{Failure, ProviderError, RetryRules, usage_of_answer};
use tollgate_llm_proxy::{CallCost, CallError, ClientResponse, ResponseBody};
use tollgate_node::{AcquireError, Verdict};

use crate::response::details_of;

/// Retry delay when the cluster's mode rejects a call.
const MODE_PAUSE: Duration = Duration::from_secs(30);

/// Retry delay when the limits could not be checked.
const BUSY_PAUSE: Duration = Duration::from_secs(1);

/// Retry delay while calls in flight hold the rest of a batch's maximum cost, or of its room in a budget.
const COST_PAUSE: Duration = Duration::from_millis(250);

/// The interval between the probes of an account grows by this step, up to the maximum.
const PROBE_STEP: Duration = Duration::from_secs(5);
const LONGEST_PROBE_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum postponement, so that a message notices a changed limit.
const LONGEST_WAIT: Duration = Duration::from_secs(300);

/// Maximum length of a stored error or waiting reason.
const MAX_ERROR_CHARACTERS: usize = 1_000;

/// The error class of a message whose response was cut short by a `max_tokens` that Tollgate added.
pub(crate) const CAPPED: &str = "capped";

/// An attempt at a message.
pub(crate) struct Attempt<'a> {
    /// The attempt number, starting at 1.
    pub(crate) number: u32,
    pub(crate) postponements: u32,
    /// Why the message or its batch last waited.
    pub(crate) last_reason: &'a str,
    /// A random number from 0 to 1, for jitter.
    pub(crate) chance: f64,
}

impl Attempt<'_> {
    /// Classifies a provider's response.
    pub(crate) fn answered(&self, response: ClientResponse, mut call: CallSummary) -> CallResult {
        call.provider = response.header("x-tollgate-provider").unwrap_or_default().to_owned();
        call.status = response.status;
        call.usage.cost_micros = response.cost_micros;
        let asked = response.header("retry-after").and_then(|seconds| seconds.parse().ok()).map(Duration::from_secs);
        // With a delay, the header may be the proxy's advice to SDKs. A batch message can wait longer than they do.
        let should_retry =
            response.header("x-should-retry").and_then(|value| value.parse().ok()).filter(|_| asked.is_none());
        let reached_cap = response.reached_cap();
        let ResponseBody::Whole(body) = response.body else {
            return failure(call, "provider", "the provider returned an unexpected stream", None);
        };
        if let Ok(Some(usage)) = usage_of_answer(&body) {
            (call.usage.input_tokens, call.usage.output_tokens) = (usage.input, usage.output);
        }
        if response.status < 300 {
            call.details = details_of(&body);
            let Some(cap) = reached_cap else { return CallResult::Succeeded(call, body) };

            // Another attempt would get the same cap, and be billed again.
            call.class = CAPPED.to_owned();
            call.error = format!(
                "the response reached the cap of {cap} tokens that Tollgate added; \
                 set `max_tokens`, or raise the maximum cost or the budget, and retry"
            );
            return CallResult::Failed { call, answer: body, retry_in_ms: None };
        }

        // A response that an identical call shared has no parsed error.
        let error = response.error.map_or_else(|| ProviderError::of_response(response.status, &body), |error| *error);
        let status = format!("the provider `{}` returned status {}", call.provider, response.status);
        let reason = if error.message.is_empty() { status.clone() } else { format!("{status}: {}", error.message) };
        let class = match error.failure() {
            Failure::Account => return self.account_trouble(&reason),
            Failure::Limited if should_retry != Some(false) => {
                let wait = asked.unwrap_or_else(|| self.backoff(true, self.postponements + 1));
                return waiting(wait, WaitCause::Provider, &reason);
            }
            _ if response.status == 429 => "rate_limit",
            Failure::Passing => "provider",
            _ => "invalid",
        };
        (call.class, call.error) =
            (class.to_owned(), bounded(if error.message.is_empty() { &status } else { &error.message }));
        let delay = self.backoff(response.status == 429, self.number).max(asked.unwrap_or_default().min(LONGEST_WAIT));
        let retry_in_ms =
            should_retry.unwrap_or(error.failure() == Failure::Passing).then_some(delay.as_millis() as i64);
        CallResult::Failed { call, answer: body, retry_in_ms }
    }

    /// Classifies a call without a response. `last_error_of` looks up why a provider is skipped.
    pub(crate) fn failed(
        &self,
        error: &CallError,
        call: CallSummary,
        last_error_of: impl Fn(&str) -> Option<String>,
    ) -> CallResult {
        let (reason, retry_in_ms) = (error.to_string(), Some(self.backoff(false, self.number).as_millis() as i64));
        match error {
            CallError::Denied(verdict) | CallError::OverBudget(verdict, _) => {
                waiting(verdict.wait(), WaitCause::Limit, &denial(verdict, error.advice()))
            }
            CallError::KeptForLiveCalls(_, wait) => waiting(*wait, WaitCause::Limit, &reason),
            CallError::Paused(provider, left) | CallError::Open(provider, left) => {
                let reason = match last_error_of(provider) {
                    Some(words) => format!("{reason}; last error: {words}"),
                    // Another node received the provider's response.
                    None if self.last_reason.contains(&format!("provider `{provider}`")) => self.last_reason.to_owned(),
                    None => reason,
                };
                waiting(*left, WaitCause::Provider, &reason)
            }
            // The proxy does not wrap the error of a single attempt. If it did, the cause would decide.
            CallError::NoFailover(error, _) => self.failed(error, call, last_error_of),
            CallError::Mode => waiting(MODE_PAUSE, WaitCause::Provider, &reason),
            CallError::OverMaxCost | CallError::NoBatchRoom(_) => waiting(COST_PAUSE, WaitCause::Provider, &reason),
            CallError::Stopping => CallResult::Postponed { wait_ms: 0, is_limited: false },
            CallError::NotDecided(NotDecided::Refused(AcquireError::NeverFits { .. })) => {
                failure(call, "invalid", &reason, None)
            }
            CallError::NotDecided(NotDecided::Refused(_) | NotDecided::TooManyLimits)
            | CallError::Rejected { status: 503, .. } => waiting(BUSY_PAUSE, WaitCause::Provider, &reason),

            CallError::Timeout(_) => failure(call, "timeout", &reason, retry_in_ms),
            CallError::Unreachable(..) => failure(call, "provider", &reason, retry_in_ms),
            // The provider processed the request, and a retry would return the same.
            CallError::Garbled(..) => failure(call, "provider", &reason, None),
            // The model and the format were checked at submission, so the providers have changed.
            CallError::Model(_)
            | CallError::Form(_)
            | CallError::NoBatchApi(_)
            | CallError::KeyRefused(..)
            | CallError::Unpriced { .. }
            | CallError::UnpricedMaxCost(..)
            | CallError::NeedsReconfiguration(_)
            | CallError::Redirected(_) => self.account_trouble(&reason),
            CallError::Body(_)
            | CallError::Untranslatable(..)
            | CallError::Rejected { .. }
            | CallError::NotDecided(NotDecided::Invalid(_)) => failure(call, "invalid", &reason, None),
        }
    }

    /// Holds the batch until an operator repairs the provider's account, key or configuration.
    pub(crate) fn account_trouble(&self, reason: &str) -> CallResult {
        let wait = PROBE_STEP.saturating_mul(self.postponements.saturating_add(1));
        waiting(wait.min(LONGEST_PROBE_INTERVAL), WaitCause::Account, reason)
    }

    /// Exponential backoff with full jitter.
    fn backoff(&self, is_limited: bool, attempt: u32) -> Duration {
        let RetryRules { passing, limited, .. } = RetryRules::default();
        let (first, longest) = if is_limited { limited } else { passing };
        first.saturating_mul(1 << (attempt.saturating_sub(1)).min(16)).min(longest).mul_f64(self.chance)
    }
}

/// Adds the cost of all of a call's requests. A wait is free, so after a billed request it becomes a failed attempt.
pub(crate) fn with_cost(result: CallResult, cost: CallCost) -> CallResult {
    if cost == CallCost::default() {
        return result;
    }
    let mut result = match result {
        CallResult::Waiting { wait_ms, reason, .. } => {
            failure(CallSummary::default(), "provider", &reason, Some(wait_ms))
        }
        CallResult::Postponed { wait_ms, .. } => {
            CallResult::Failed { call: CallSummary::interrupted(), answer: Bytes::new(), retry_in_ms: Some(wait_ms) }
        }
        ended => ended,
    };
    if let CallResult::Succeeded(call, _) | CallResult::Failed { call, .. } = &mut result {
        let CallCost { input_tokens, output_tokens, cost_micros, is_estimated } = cost;
        (call.usage, call.details.is_cost_unknown) = (Usage { input_tokens, output_tokens, cost_micros }, is_estimated);
    }
    result
}

/// A failed attempt without a response.
pub(crate) fn failure(call: CallSummary, class: &str, error: &str, retry_in_ms: Option<i64>) -> CallResult {
    let call = CallSummary { class: class.to_owned(), error: bounded(error), ..call };
    CallResult::Failed { call, answer: Bytes::new(), retry_in_ms }
}

/// Postpones a message without consuming an attempt.
pub(crate) fn waiting(wait: Duration, cause: WaitCause, reason: &str) -> CallResult {
    CallResult::Waiting { wait_ms: wait.min(LONGEST_WAIT).as_millis() as i64 + 1, cause, reason: bounded(reason) }
}

fn denial(verdict: &Verdict, advice: Option<&str>) -> String {
    let names: Vec<_> = verdict.denying().map(|denied| format!(" `{}`", denied.limit.name)).collect();
    format!(
        "denied by the limit{}{}",
        names.join(" and"),
        advice.map(|advice| format!(": {advice}")).unwrap_or_default()
    )
}

fn bounded(text: &str) -> String {
    text.chars().take(MAX_ERROR_CHARACTERS).collect()
}
