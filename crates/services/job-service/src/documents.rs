//! Converts between stored job state and the types of the HTTP API.

use jiff::Timestamp;
use serde_json::Value;
use tollgate_api::{BatchAnswer, BatchEvent, BatchOutcome, FieldError, WebhookState, WorkerAnswer};
use tollgate_jobs::{self as jobs, Batch, BatchPhase, Closed, DeliveryPhase, Progress, Webhook, WorkerId, WorkerLease};
use tollgate_text::dollars;

/// Formats Unix milliseconds as an RFC 3339 timestamp in UTC.
pub fn time(unix_ms: i64) -> String {
    Timestamp::from_millisecond(unix_ms).unwrap_or(Timestamp::UNIX_EPOCH).to_string()
}

/// Parses an RFC 3339 `not_before` into Unix milliseconds. Returns 0 if it is absent.
pub(crate) fn unix_ms(not_before: Option<&str>) -> Result<i64, FieldError> {
    let Some(text) = not_before else { return Ok(0) };
    let time: Result<Timestamp, _> = text.parse();
    let expected = "must be a time such as 2026-12-31T23:00:00Z";
    time.map(Timestamp::as_millisecond).map_err(|_| FieldError::new("not_before", expected))
}

/// Converts a webhook event to its stored type.
pub(crate) fn event(event: BatchEvent) -> jobs::BatchEvent {
    match event {
        BatchEvent::Completed => jobs::BatchEvent::Completed,
        BatchEvent::Cancelled => jobs::BatchEvent::Cancelled,
        BatchEvent::Expired => jobs::BatchEvent::Expired,
        BatchEvent::Succeeded => jobs::BatchEvent::Succeeded,
        BatchEvent::Partial => jobs::BatchEvent::Partial,
        BatchEvent::Failed => jobs::BatchEvent::Failed,
    }
}

/// Aggregate outcome of a batch's messages; `None` until it has ended.
pub fn outcome(progress: &Progress) -> Option<BatchOutcome> {
    let is_over = progress.phase == BatchPhase::Ended;
    is_over.then(|| match progress.outcome() {
        _ if failed_validation(progress) => BatchOutcome::Failed,
        jobs::BatchOutcome::Succeeded => BatchOutcome::Succeeded,
        jobs::BatchOutcome::Partial => BatchOutcome::Partial,
        jobs::BatchOutcome::Failed => BatchOutcome::Failed,
    })
}

/// Converts a worker to its API type.
pub(crate) fn worker(id: WorkerId, lease: &WorkerLease, messages: u32) -> WorkerAnswer {
    WorkerAnswer {
        id: id.to_string(),
        node: id.node,
        queue: lease.queue.to_string(),
        in_flight: messages,
        heard_at: time(lease.heard_unix_ms),
    }
}

/// Converts a batch and its progress to the API type.
pub(crate) fn batch(batch: &Batch, progress: &Progress) -> BatchAnswer {
    let status = match (progress.phase, progress.closed) {
        (BatchPhase::Uploading | BatchPhase::Discarded | BatchPhase::Running, _) => "in_progress",
        (BatchPhase::Closing, _) => "cancelling",
        (BatchPhase::Finalizing, _) => "finalizing",
        (BatchPhase::Ended, _) if failed_validation(progress) => "failed",
        (BatchPhase::Ended, None) => "completed",
        (BatchPhase::Ended, Some(Closed::Cancelled)) => "cancelled",
        (BatchPhase::Ended, Some(Closed::Expired)) => "expired",
    };
    let (messages, ended) = (progress.messages(), progress.ended);
    let percent = if messages == 0 { 100.0 } else { f64::from(ended.total()) * 100.0 / f64::from(messages) };
    let details = &progress.details;
    let is_waiting =
        matches!(progress.phase, BatchPhase::Running | BatchPhase::Closing) && !details.waiting_reason.is_empty();
    BatchAnswer {
        id: batch.submitted.id.to_string(),
        queue: batch.submitted.queue.to_string(),
        status: status.to_owned(),
        outcome: outcome(progress),
        request_count: messages,
        response_count: ended.total(),
        succeeded: ended.succeeded,
        failed: ended.failed,
        cancelled: ended.cancelled,
        expired: ended.expired,
        truncated: details.truncated,
        refused: details.refused,
        tool_calls: details.tool_calls,
        percent: (percent * 10.0).floor() / 10.0,
        providers: progress.by_provider.iter().map(|(id, count)| (id.clone(), *count)).collect(),
        input_tokens: progress.usage.input_tokens,
        output_tokens: progress.usage.output_tokens,
        cached_input_tokens: details.cached_input_tokens,
        reasoning_tokens: details.reasoning_tokens,
        cost_micros: progress.usage.cost_micros,
        estimated_cost_micros: progress.estimated_micros(),
        max_cost_micros: details.max_cost_micros,
        created_at: time(batch.created_unix_ms),
        ended_at: progress.ended_unix_ms.map(time),
        expires_at: details.expires_unix_ms.map(time),
        results_expire_at: progress.results_expire_unix_ms().map(time),
        results_expired: progress.is_emptied,
        waiting_reason: is_waiting.then(|| details.waiting_reason.clone()),
        stop_reason: stop_reason(batch, progress),
        webhook: batch.submitted.webhook.as_ref().map(|webhook| webhook_state(webhook, progress)),
        metadata: serde_json::from_str(&batch.submitted.metadata).unwrap_or_default(),
        skipped: Vec::new(),
        skipped_count: 0,
        notes: Vec::new(),
    }
}

/// Only a batch whose input file was rejected is stored without messages.
fn failed_validation(progress: &Progress) -> bool {
    progress.messages() == 0
}

fn stop_reason(batch: &Batch, progress: &Progress) -> Option<String> {
    if failed_validation(progress) {
        let protocol: Value = serde_json::from_str(&batch.submitted.protocol).unwrap_or_default();
        let error = &protocol["openai"]["errors"][0];
        let place = error["line"].as_u64().map(|line| format!(" at line {line}")).unwrap_or_default();
        let problem = error["message"].as_str().unwrap_or("it has no messages");
        return Some(format!("the input file failed validation{place}: {problem}"));
    }
    let (next, limit) = (dollars(progress.details.unaffordable_micros?), dollars(progress.details.max_cost_micros?));
    Some(format!(
        "the next message can cost up to {next}, which could exceed the batch's maximum cost of {limit}; resume the \
         batch with a higher maximum, or submit it with a lower `max_tokens` (--max-tokens)"
    ))
}

fn webhook_state(webhook: &Webhook, progress: &Progress) -> WebhookState {
    let has_ended = progress.phase == BatchPhase::Ended;
    let delivery = progress.details.delivery.as_ref().filter(|_| has_ended);
    let last_error = delivery.map(|delivery| delivery.note.clone()).filter(|note| !note.is_empty());
    let status = match delivery.map(|delivery| delivery.phase) {
        None if !has_ended => "waiting",
        None if webhook.wants(progress) => "unknown",
        None => "skipped",
        Some(DeliveryPhase::Due(_)) if last_error.is_some() => "retrying",
        Some(DeliveryPhase::Due(_)) => "pending",
        Some(DeliveryPhase::Delivered) => "delivered",
        Some(DeliveryPhase::GivenUp) => "failed",
    };

    // The query and the user information may hold secrets.
    let mut url = webhook.receiver().to_owned();
    if let Some((slashes, at)) =
        url.find("//").zip(webhook.origin().rfind('@')).filter(|(slashes, at)| slashes < at && *at < url.len())
    {
        url.replace_range(slashes + 2..=at, "");
    }
    WebhookState {
        url,
        status: status.to_owned(),
        attempts: delivery.map_or(0, |delivery| delivery.attempts),
        last_error,
        next_attempt_at: delivery.and_then(|delivery| delivery.next_unix_ms).map(time),
    }
}
