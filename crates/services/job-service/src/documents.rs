//! Converts between stored job state and the types of the HTTP API.

use jiff::Timestamp;
use serde_json::{Map, Value};
use tollgate_api::{
    BatchAnswer, BatchEvent, BatchOutcome, FieldError, JobOnLimit, MessageAnswer, QueueAnswer, QueueChange, QueueQuota,
    WorkerAnswer, WorkerCount,
};
use tollgate_jobs::query::FoundMessage;
use tollgate_jobs::{
    self as jobs, Batch, BatchPhase, CallSummary, Closed, MessagePhase, OnLimit, Outcome, Progress, Queue, QueueLoad,
    QueueName, QueuePhase, QueueSettings, Quota, WorkerId, WorkerLease, Workers,
};

use crate::conversation::text_of;

const HOUR_MS: i64 = 60 * 60 * 1_000;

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
        jobs::BatchOutcome::Succeeded => BatchOutcome::Succeeded,
        jobs::BatchOutcome::Partial => BatchOutcome::Partial,
        jobs::BatchOutcome::Failed => BatchOutcome::Failed,
    })
}

fn object(text: &str) -> Map<String, Value> {
    serde_json::from_str(text).unwrap_or_default()
}

/// Applies a change to a queue's settings.
pub(crate) fn changed(settings: QueueSettings, change: &QueueChange) -> Result<QueueSettings, FieldError> {
    change.validate()?;
    let mut settings = settings;
    if let Some(route) = &change.route {
        settings.route.clone_from(route);
    }
    if let Some(providers) = &change.providers {
        settings.providers.clone_from(providers);
    }
    // `route` and `providers` are mutually exclusive, so setting one clears the other.
    if change.providers.as_ref().is_some_and(|providers| !providers.is_empty()) {
        settings.route.clear();
    } else if change.route.as_ref().is_some_and(|route| !route.is_empty()) {
        settings.providers.clear();
    }
    if let Some(model) = &change.model {
        settings.model.clone_from(model);
    }
    settings.priority = change.priority.unwrap_or(settings.priority);
    settings.attempts = change.attempts.unwrap_or(settings.attempts);
    if let Some(on_limit) = change.on_limit {
        settings.on_limit = match on_limit {
            JobOnLimit::Wait => OnLimit::Wait,
            JobOnLimit::Fail => OnLimit::Fail,
        };
    }
    if let Some(weights) = &change.weights {
        settings.weights.clone_from(weights);
    }
    if let Some(QueueQuota { messages, tokens }) = change.quota {
        settings.quota = Quota { messages, tokens };
    }
    if let Some(hours) = change.keep_results_hours {
        settings.keep_results_ms = i64::from(hours) * HOUR_MS;
    }
    if let Some(WorkerCount { per_node, total }) = change.workers {
        settings.workers = total.map_or(Workers::PerNode(per_node.unwrap_or(1)), Workers::InCluster);
    }
    if let Some(metadata) = &change.metadata {
        settings.metadata = Value::Object(metadata.clone()).to_string();
    }
    Ok(settings)
}

/// Converts a queue to its API type.
pub(crate) fn queue(name: &QueueName, queue: &Queue, load: &QueueLoad) -> QueueAnswer {
    let QueueSettings {
        route,
        providers,
        model,
        priority,
        attempts,
        on_limit,
        weights,
        quota,
        keep_results_ms,
        workers,
        ..
    } = &queue.settings;
    let settings = QueueChange {
        name: Some(name.to_string()),
        route: Some(route.clone()).filter(|route| !route.is_empty()),
        providers: Some(providers.clone()).filter(|providers| !providers.is_empty()),
        model: Some(model.clone()).filter(|model| !model.is_empty()),
        priority: Some(*priority),
        attempts: Some(*attempts),
        on_limit: Some(match on_limit {
            OnLimit::Wait => JobOnLimit::Wait,
            OnLimit::Fail => JobOnLimit::Fail,
        }),
        weights: Some(weights.clone()),
        quota: Some(QueueQuota { messages: quota.messages, tokens: quota.tokens }),
        keep_results_hours: Some((keep_results_ms / HOUR_MS) as u32),
        workers: Some(match workers {
            Workers::PerNode(count) => WorkerCount { per_node: Some(*count), total: None },
            Workers::InCluster(count) => WorkerCount { per_node: None, total: Some(*count) },
        }),
        metadata: Some(object(&queue.settings.metadata)),
    };
    let state = match queue.phase {
        QueuePhase::Running => "running",
        QueuePhase::Paused => "paused",
        QueuePhase::Draining => "draining",
    };
    QueueAnswer {
        settings,
        state: state.to_owned(),
        waiting: load.waiting,
        in_flight: load.leased,
        dead: load.dead,
        created_at: time(queue.created_unix_ms),
    }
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
        (BatchPhase::Ended, None) => "completed",
        (BatchPhase::Ended, Some(Closed::Cancelled)) => "cancelled",
        (BatchPhase::Ended, Some(Closed::Expired)) => "expired",
    };
    let (messages, ended) = (progress.messages(), progress.ended);
    let percent = if messages == 0 { 100.0 } else { f64::from(ended.total()) * 100.0 / f64::from(messages) };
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
        percent: (percent * 10.0).floor() / 10.0,
        providers: progress.by_provider.iter().map(|(id, count)| (id.clone(), *count)).collect(),
        input_tokens: progress.usage.input_tokens,
        output_tokens: progress.usage.output_tokens,
        cost_micros: progress.usage.cost_micros,
        created_at: time(batch.created_unix_ms),
        ended_at: progress.ended_unix_ms.map(time),
        metadata: object(&batch.submitted.metadata),
        skipped: Vec::new(),
        skipped_count: 0,
    }
}

/// Converts a message and its result to the API type.
pub(crate) fn message(found: &FoundMessage) -> MessageAnswer {
    let (status, call) = match &found.message.phase {
        MessagePhase::Waiting | MessagePhase::Delayed(_) => ("waiting", None),
        MessagePhase::Leased(_) => ("running", None),
        MessagePhase::Ended(end) => {
            let status = match end.outcome {
                Outcome::Succeeded => "succeeded",
                Outcome::Failed => "failed",
                Outcome::Cancelled => "cancelled",
                Outcome::Expired => "expired",
            };
            (status, Some(&end.call))
        }
    };
    let asked: Value = serde_json::from_slice(&found.payload).unwrap_or_default();
    let answer: Option<Value> = serde_json::from_slice(&found.answer).ok();
    let has_body = asked["body"].is_object();
    let none = CallSummary::default();
    let CallSummary { provider, model, class, error, usage, .. } = call.unwrap_or(&none);
    let text = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    MessageAnswer {
        message_id: found.id.to_string(),
        custom_id: found.message.custom_id.clone(),
        status: status.to_owned(),
        prompt: asked["prompt"].as_str().map(str::to_owned),
        supportive_variable: asked["supportive_variable"].clone(),
        result: answer.as_ref().filter(|_| status == "succeeded").and_then(text_of),
        response: answer.filter(|_| has_body),
        error_message: text(error),
        error_class: text(class),
        provider: text(provider),
        model: text(model),
        attempts: found.message.attempts,
        lost_attempts: found.message.lost_attempts,
        input_tokens: usage.input_tokens,
        output_tokens: usage.output_tokens,
        cost_micros: usage.cost_micros,
    }
}
