//! Decides the outcome for the messages of a provider batch that its provider rejected as a whole.

use std::time::Duration;

use tollgate_jobs::{CallResult, CallSummary, ProviderBatch, Rejection, Throttle, WaitCause};
use tollgate_llm::{BatchFault, Failure, ProviderError};
use tollgate_llm_proxy::{BatchError, BatchErrorCause, CallError};

use super::ATTEMPT;
use crate::call_results::{failure, waiting};

/// The delay after an outage or a rate limit, unless the provider asks for a longer one. A retry uploads everything again.
const RETRY_WAIT: Duration = Duration::from_secs(10);

/// The delay while other batches fill the account's queue at the provider.
const FULL_QUEUE_WAIT: Duration = Duration::from_secs(60);

/// The size below which a batch is not split further, if the provider does not state its limit.
const MIN_SPLIT_BYTES: u64 = 64 << 10;

/// A request rarely has fewer bytes than this per token.
const BYTES_PER_TOKEN: u64 = 3;

/// Maximum number of invalid messages that one rejection names. It is stored in one record.
const MAX_INVALID: usize = 100;

/// Classifies a submission that created no batch.
pub(super) fn of_submission(error: BatchError, batch: &ProviderBatch, call: CallSummary) -> Rejection {
    let reason = error.to_string();
    let mut response = match error.cause {
        BatchErrorCause::Rejected(response) => *response,
        BatchErrorCause::Failed(error @ (CallError::KeyRefused(..) | CallError::Redirected(_))) => {
            return ATTEMPT.failed(&error, call, |_| None).into();
        }
        BatchErrorCause::Failed(_) => return waiting(RETRY_WAIT, WaitCause::Provider, &reason).into(),
    };
    let asked = response.header("retry-after").and_then(|seconds| seconds.parse().ok()).map(Duration::from_secs);
    let error = response.error.take().map_or_else(|| ProviderError::of_response(response.status, b""), |error| *error);
    let fault = BatchFault::of_message(&error.message);
    match (error.failure(), error.status) {
        (_, 400 | 404) if fault.can_pass() => waiting(RETRY_WAIT, WaitCause::Provider, &reason).into(),
        (_, 413) if batch.messages > 1 => {
            Rejection { throttle: halved(batch), ..waiting(Duration::ZERO, WaitCause::Provider, &reason).into() }
        }
        (Failure::Account, _) => ATTEMPT.account_trouble(&reason).into(),
        (_, 403..=405 | 501) => {
            let advice = "if the server or the key has no batch API, update the queue with `--batch-api=false`";
            ATTEMPT.account_trouble(&format!("cannot create a batch; {advice}: {reason}")).into()
        }
        (Failure::Limited | Failure::Passing, _) => {
            waiting(asked.unwrap_or_default().max(RETRY_WAIT), WaitCause::Provider, &reason).into()
        }
        _ => invalid(&[fault], batch, &CallSummary { status: error.status, ..call }),
    }
}

/// Classifies a batch that failed the provider's validation.
pub(super) fn of_faults(faults: &[BatchFault], batch: &ProviderBatch, call: &CallSummary) -> Rejection {
    let Some(first) = faults.first() else {
        return failure(call.clone(), "provider", "the provider's batch failed without a reason", Some(0)).into();
    };
    let reason = format!("the provider `{}` rejected the batch: {}", call.provider, explanation(first));
    if let Some(tokens) = faults.iter().find_map(BatchFault::token_limit) {
        return too_many_tokens(tokens, batch, call, &reason);
    }
    let document = serde_json::json!({"error": {"code": first.code, "message": first.message}}).to_string();
    match ProviderError::of_response(400, document.as_bytes()).failure() {
        Failure::Account => ATTEMPT.account_trouble(&reason).into(),
        // The account's other batches may be in the way, or this one may be too large by itself.
        _ if first.code.as_deref() == Some("request_limit_exceeded") => {
            Rejection { throttle: halved(batch), ..waiting(FULL_QUEUE_WAIT, WaitCause::Provider, &reason).into() }
        }
        _ if faults.iter().all(BatchFault::can_pass) => waiting(RETRY_WAIT, WaitCause::Provider, &reason).into(),
        _ => invalid(faults, batch, call),
    }
}

/// Splits a batch until it has no more bytes than the account may queue tokens. Then only other batches can be in its way.
fn too_many_tokens(limit: u64, batch: &ProviderBatch, call: &CallSummary, reason: &str) -> Rejection {
    let (least, likely) =
        if limit > 0 { (limit, limit.saturating_mul(BYTES_PER_TOKEN)) } else { (MIN_SPLIT_BYTES, u64::MAX) };
    let result = match (batch.bytes > least, batch.messages) {
        (false, _) => waiting(FULL_QUEUE_WAIT, WaitCause::Provider, reason),
        // It may never fit.
        (true, 1) => failure(call.clone(), "rate_limit", reason, Some(FULL_QUEUE_WAIT.as_millis() as i64)),
        (true, _) => waiting(Duration::ZERO, WaitCause::Provider, reason),
    };
    let max_bytes = (batch.bytes / 2).min(likely).max(least);
    Rejection { throttle: Throttle { max_bytes, is_serial: true }, ..result.into() }
}

/// Fails the messages that the provider names, and runs the others again.
fn invalid(faults: &[BatchFault], batch: &ProviderBatch, call: &CallSummary) -> Rejection {
    let failed = |fault: &BatchFault| failure(call.clone(), "invalid", explanation(fault), None);
    let named = faults.iter().filter_map(|fault| Some((fault.line?.checked_sub(1)?, failed(fault))));
    let invalid: Vec<_> = named.filter(|(position, _)| *position < batch.messages).take(MAX_INVALID).collect();
    if invalid.is_empty() {
        return failed(&faults[0]).into();
    }

    // If the first has the fault, all may have it. The provider names a few at a time, and would get the rest each time.
    let is_first = invalid.iter().any(|(position, _)| *position == 0);
    let throttle = if is_first && batch.messages > 1 { halved(batch) } else { Throttle::default() };
    Rejection { result: CallResult::Postponed { wait_ms: 0, is_limited: false }, invalid, throttle }
}

fn halved(batch: &ProviderBatch) -> Throttle {
    Throttle { max_bytes: batch.bytes / 2, is_serial: false }
}

fn explanation(fault: &BatchFault) -> &str {
    fault.message.as_deref().or(fault.code.as_deref()).unwrap_or("no reason was given")
}

#[cfg(test)]
mod tests {
    use tollgate_jobs::{ProviderPhase, QueueName};

    use super::*;

    /// Describes the outcome of the other messages, the invalid positions, and the throttle in KiB.
    fn outcome(fault: &BatchFault, messages: u32, kib: u64) -> (&'static str, Vec<u32>, u64, bool) {
        let batch = ProviderBatch {
            queue: QueueName::new("q").expect("a name"),
            tenant: String::new(),
            destination: String::new(),
            phase: ProviderPhase::Sealed,
            messages,
            bytes: kib << 10,
            opened_ms: 0,
            opened_unix_ms: 0,
            extended_ms: 0,
            problem: String::new(),
        };
        let Rejection { result, invalid, throttle } =
            of_faults(std::slice::from_ref(fault), &batch, &CallSummary::default());
        let result = match result {
            CallResult::Waiting { cause: WaitCause::Account, .. } => "pause",
            CallResult::Waiting { wait_ms: 2.., .. } => "wait",
            CallResult::Failed { retry_in_ms: Some(_), .. } => "retry",
            CallResult::Failed { .. } => "fail",
            _ => "requeue",
        };
        (
            result,
            invalid.into_iter().map(|(position, _)| position).collect(),
            throttle.max_bytes >> 10,
            throttle.is_serial,
        )
    }

    #[test]
    fn only_the_messages_at_fault_fail_and_a_retry_is_never_larger() {
        let coded = |code: &str, message| BatchFault { code: Some(code.to_owned()), ..BatchFault::of_message(message) };
        let full = coded("token_limit_exceeded", "Limit: 102,400 enqueued tokens");
        for (fault, messages, kib, expected) in [
            (BatchFault::of_message("requests.2.params"), 9, 90, ("requeue", vec![2], 32_768, false)),
            (BatchFault::of_message("requests.0.params"), 9, 90, ("requeue", vec![0], 45, false)),
            (BatchFault::of_message("requests.9.params"), 9, 90, ("fail", vec![], 32_768, false)),
            (coded("insufficient_quota", ""), 9, 90, ("pause", vec![], 32_768, false)),
            (
                coded("invalid_request", "Cannot find file file-1, or organization"),
                9,
                90,
                ("wait", vec![], 32_768, false),
            ),
            (coded("server_error", "An error occurred"), 9, 90, ("wait", vec![], 32_768, false)),
            (coded("request_limit_exceeded", ""), 9, 90, ("wait", vec![], 45, false)),
            (coded("model_not_found", "No such model"), 9, 90, ("fail", vec![], 32_768, false)),
            (full.clone(), 9, 9_000, ("requeue", vec![], 300, true)),
            (full.clone(), 9, 300, ("requeue", vec![], 150, true)),
            (full.clone(), 9, 100, ("wait", vec![], 100, true)),
            (full, 1, 300, ("retry", vec![], 150, true)),
        ] {
            assert_eq!(outcome(&fault, messages, kib), expected, "{fault:?} with {messages} messages of {kib} KiB");
        }
    }
}
