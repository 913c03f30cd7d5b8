//! Handlers for OpenAI-compatible batches under `/openai/v1/batches`.

use axum::Json;
use axum::http::HeaderMap;
use serde_json::{Map, Value, json};
use tollgate_api::{BatchOutcome, Problem, parse_json};
use tollgate_job_service::JobService;
use tollgate_jobs::{Batch, BatchPhase, Closed, Progress};

use super::creation::NewBatch;
use super::origin::Origin;
use super::result_file::Kind;
use crate::body::Raw;
use crate::jobs::authorized_jobs::AuthorizedJobs;
use crate::jobs::problems::refused;
use crate::jobs::protocol::{self, expires_unix_ms, page_size};
use crate::parameters::{Name, Parameters};
use crate::respond::ProblemResponse;

/// Maximum and default page size.
const MAX_LISTED: usize = 100;
const USUAL_LIMIT: usize = 20;

/// Renders a batch in OpenAI's format.
fn shown(batch: &Batch, progress: &Progress) -> Value {
    // All APIs share batch IDs, so batches from other APIs are visible too.
    let origin = Origin::of(batch).unwrap_or_default();
    let has_failed = !origin.errors.is_empty();
    let ended = progress.ended;
    let status = match (progress.phase, progress.closed) {
        _ if has_failed => "failed",
        (BatchPhase::Uploading | BatchPhase::Discarded, _) => "validating",
        (BatchPhase::Closing | BatchPhase::Finalizing, Some(Closed::Cancelled)) => "cancelling",
        (BatchPhase::Running | BatchPhase::Closing, _) => "in_progress",
        (BatchPhase::Finalizing, _) => "finalizing",
        (BatchPhase::Ended, None) => "completed",
        (BatchPhase::Ended, Some(Closed::Cancelled)) => "cancelled",
        (BatchPhase::Ended, Some(Closed::Expired)) => "expired",
    };
    let is_over = progress.phase == BatchPhase::Ended;
    let failed = Kind::Errors.lines(progress);
    let outcome = if has_failed { Some(BatchOutcome::Failed) } else { tollgate_job_service::outcome(progress) };
    let seconds = |unix_ms: i64| unix_ms / 1_000;
    let created = seconds(batch.created_unix_ms);
    let ended_at = progress.ended_unix_ms.map(seconds).filter(|_| is_over);
    let at_end = |of: &str| ended_at.filter(|_| status == of);
    let is_cancelled = progress.closed == Some(Closed::Cancelled);
    let file = |kind: Kind| kind.was_created(progress).then(|| kind.file_id(batch.submitted.id));
    let errors = has_failed.then(|| json!({"object": "list", "data": origin.errors}));
    let mut metadata: Map<String, Value> = serde_json::from_str(&batch.submitted.metadata).unwrap_or_default();
    // OpenAI's metadata holds only strings, while the native API's holds any JSON.
    for value in metadata.values_mut().filter(|value| !value.is_string()) {
        *value = value.to_string().into();
    }
    let usage = &progress.usage;
    json!({
        "id": batch.submitted.id.to_string(),
        "object": "batch",
        "endpoint": origin.endpoint,
        "model": origin.model,
        "errors": errors,
        "input_file_id": origin.input_file_id,
        "completion_window": origin.completion_window,
        "status": status,
        "outcome": outcome,
        "output_file_id": file(Kind::Output),
        "error_file_id": file(Kind::Errors),
        "created_at": created,
        "in_progress_at": (!has_failed).then_some(created),
        "expires_at": expires_unix_ms(batch, progress).map(seconds),
        "finalizing_at": ended_at.filter(|_| !has_failed && !is_cancelled),
        "completed_at": at_end("completed"),
        "failed_at": has_failed.then_some(created),
        "expired_at": at_end("expired"),
        "cancelling_at": progress.closed_unix_ms.map(seconds).filter(|_| is_cancelled),
        "cancelled_at": at_end("cancelled"),
        "request_counts": {"total": progress.messages(), "completed": ended.succeeded, "failed": failed},
        "usage": {
            "input_tokens": usage.input_tokens,
            "input_tokens_details": {"cached_tokens": progress.details.cached_input_tokens},
            "output_tokens": usage.output_tokens,
            "output_tokens_details": {"reasoning_tokens": progress.details.reasoning_tokens},
            "total_tokens": usage.input_tokens.saturating_add(usage.output_tokens),
        },
        "metadata": (!metadata.is_empty()).then_some(metadata),
    })
}

/// Builds a page of a list in OpenAI's format.
pub(super) fn page(entries: &[Value], has_more: bool) -> Value {
    let mut page = protocol::page(entries, has_more);
    page["object"] = "list".into();
    page
}

async fn find(jobs: &JobService, id: &str) -> Result<Json<Value>, ProblemResponse> {
    let (batch, progress) = jobs.stored_batch(id).await.map_err(refused)?;
    Ok(Json(shown(&batch, &progress)))
}

/// Creates a batch from an uploaded file.
pub(super) async fn create(
    AuthorizedJobs(jobs): AuthorizedJobs,
    headers: HeaderMap,
    Raw(body): Raw,
) -> Result<Json<Value>, ProblemResponse> {
    let batch: NewBatch = parse_json(&body).map_err(Problem::from)?;
    let id = batch.submit(&jobs, &headers).await?;
    find(&jobs, &id.to_string()).await
}

/// Lists the batches submitted through this API, newest first.
pub(super) async fn list(
    AuthorizedJobs(jobs): AuthorizedJobs,
    parameters: Parameters,
) -> Result<Json<Value>, ProblemResponse> {
    let [after, limit, _] = parameters.only(["after", "limit", "api-version"])?;
    let limit = page_size(limit.as_deref(), MAX_LISTED)?.unwrap_or(USUAL_LIMIT);
    let batches = jobs.stored_batches(after.as_deref(), limit + 1, |batch| Origin::of(batch).is_some()).await;
    let batches = batches.map_err(refused)?;
    let entries: Vec<Value> = batches.iter().take(limit).map(|(batch, progress)| shown(batch, progress)).collect();
    Ok(Json(page(&entries, batches.len() > limit)))
}

/// Returns a batch.
pub(super) async fn get(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(batch): Name,
) -> Result<Json<Value>, ProblemResponse> {
    find(&jobs, &batch).await
}

/// Cancels a batch. Repeating a cancellation succeeds.
pub(super) async fn cancel(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(batch): Name,
) -> Result<Json<Value>, ProblemResponse> {
    jobs.cancel(&batch).await.map_err(refused)?;
    find(&jobs, &batch).await
}
