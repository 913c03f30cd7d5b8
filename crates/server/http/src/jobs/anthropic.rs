//! Implements Anthropic's Message Batches API.

use std::sync::Arc;

use crate::confirmation::Confirmation;
use crate::erased::erased;
use crate::parameters::{Name, Parameters};
use crate::respond::{ProblemResponse, bad_field, bad_request, problem};
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tollgate_api::{BatchRequest, RawJson, RawObject};
use tollgate_api_service::ApiService;
use tollgate_job_service::{JobRequestError, JobService, RawMessage, Submitted, json_line};
use tollgate_jobs::query::FoundMessage;
use tollgate_jobs::{Batch, BatchId, BatchPhase, CallSummary, Closed, MessagePhase, Outcome, Progress, Refusal};

use super::authorized_jobs::AuthorizedJobs;
use super::document::Document;
use super::headers::{forwarded, idempotency_key};
use super::problems::refused;
use super::protocol::{DAY_S, expires_unix_ms, page, page_size, queue_of};
use super::upload::finish;

/// The endpoint that every request in a batch calls.
const ENDPOINT: &str = "/v1/messages";

/// Marks batches submitted through this API.
const PROTOCOL: &str = "anthropic";

/// Maximum and default page size.
const MAX_LISTED: usize = 1_000;
const USUAL_LIMIT: usize = 20;

/// Returns the routes of the Message Batches API.
pub(super) fn router() -> Router<Arc<ApiService>> {
    Router::new()
        .route("/anthropic/v1/messages/batches", post(erased!(create)).get(erased!(list)))
        .route("/anthropic/v1/messages/batches/{batch}", get(erased!(find)).delete(erased!(delete)))
        .route("/anthropic/v1/messages/batches/{batch}/cancel", post(erased!(cancel)))
        .route("/anthropic/v1/messages/batches/{batch}/results", get(erased!(results)))
}

/// The fields of a new batch other than `requests`. There are none.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {}

/// A request of a batch.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewRequest {
    custom_id: CustomId,
    params: RawObject,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "must be a string or a 64-bit integer")]
enum CustomId {
    Text(String),
    Number(i64),
}

impl From<NewRequest> for RawMessage {
    fn from(NewRequest { custom_id, params }: NewRequest) -> Self {
        let custom_id = match custom_id {
            CustomId::Text(text) => text,
            CustomId::Number(number) => number.to_string(),
        };
        Self { custom_id, url: Some(ENDPOINT.to_owned()), body: Some(params), ..Self::default() }
    }
}

/// Renders a batch in Anthropic's format.
fn shown(batch: &Batch, progress: &Progress) -> Value {
    let (id, is_over) = (batch.submitted.id.to_string(), progress.phase == BatchPhase::Ended);
    let status = match (is_over, progress.closed) {
        (true, _) => "ended",
        (false, Some(Closed::Cancelled)) => "canceling",
        (false, _) => "in_progress",
    };
    // All requests count as `processing` until the batch ends.
    let (ended, count) = (progress.ended, |count: u32| if is_over { count } else { 0 });
    let expires_ms = expires_unix_ms(batch, progress).unwrap_or(batch.created_unix_ms + DAY_S as i64 * 1_000);
    let is_cancelled = progress.closed == Some(Closed::Cancelled);
    let time = |unix_ms: Option<i64>| unix_ms.map(tollgate_job_service::rfc3339);
    json!({
        "id": id,
        "type": "message_batch",
        "processing_status": status,
        "request_counts": {
            "processing": if is_over { 0 } else { progress.messages() },
            "succeeded": count(ended.succeeded),
            "errored": count(ended.failed),
            "canceled": count(ended.cancelled),
            "expired": count(ended.expired),
        },
        "created_at": time(Some(batch.created_unix_ms)),
        "ended_at": time(progress.ended_unix_ms.filter(|_| is_over)),
        "expires_at": time(Some(expires_ms)),
        "cancel_initiated_at": time(progress.closed_unix_ms.filter(|_| is_cancelled)),
        "archived_at": time(progress.results_expire_unix_ms().filter(|_| progress.is_emptied)),
        // Relative to the client's base URL.
        "results_url": is_over.then(|| format!("/v1/messages/batches/{id}/results")),
    })
}

async fn answer(jobs: &JobService, id: &str) -> Result<Json<Value>, ProblemResponse> {
    let (batch, progress) = jobs.stored_batch(id).await.map_err(refused)?;
    Ok(Json(shown(&batch, &progress)))
}

/// Creates a batch.
async fn create(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Extension(confirmation): Extension<Confirmation>,
    headers: HeaderMap,
    request: Request,
) -> Result<Response, ProblemResponse> {
    let queue = queue_of(&jobs, &headers).await?;
    jobs.check_queue(&queue).await.map_err(refused)?;
    let mut document = Document::receive(&jobs, request, "requests").await?;
    document.read_frame::<Settings>().await?;
    let submitted = Submitted {
        queue,
        request: BatchRequest { expires_in: Some(DAY_S), ..BatchRequest::default() },
        key: idempotency_key(&headers)?,
        endpoint: Some(ENDPOINT.to_owned()),
        headers: forwarded(&headers),
        protocol: PROTOCOL.to_owned(),
        ..Submitted::default()
    };

    let mut upload = jobs.submit(submitted).await.map_err(refused)?;
    let digest = match document.upload::<NewRequest>(&mut upload).await {
        Ok(digest) => digest,
        Err(problem) => {
            upload.discard().await;
            return Err(with_field_name(problem));
        }
    };
    let id = match finish(upload, digest, &confirmation).await.map_err(with_field_name)? {
        Ok((id, _)) => id,
        Err(refusal) => return Ok(refusal),
    };
    Ok(answer(&jobs, &id.to_string()).await?.into_response())
}

/// Replaces the native name of an invalid field with Anthropic's.
fn with_field_name(ProblemResponse(mut problem): ProblemResponse) -> ProblemResponse {
    if let Some(field) = problem.field.take() {
        let name = match field.as_str() {
            "messages" => "requests".to_owned(),
            other => other.replace("].body", "].params").replace("].model", "].params.model"),
        };
        problem.detail = problem.detail.replacen(&field, &name, 1);
    }
    ProblemResponse(problem)
}

/// Lists the batches submitted through this API, newest first.
async fn list(AuthorizedJobs(jobs): AuthorizedJobs, parameters: Parameters) -> Result<Json<Value>, ProblemResponse> {
    // The SDK's beta client adds `beta` to every query.
    let [after, before, limit, _] = parameters.only(["after_id", "before_id", "limit", "beta"])?;
    let limit = page_size(limit.as_deref(), MAX_LISTED)?.unwrap_or(USUAL_LIMIT);
    let is_ours = |batch: &Batch| batch.submitted.protocol == PROTOCOL;
    let (batches, has_more) = match (after, before) {
        (Some(_), Some(_)) => return Err(bad_field("before_id", "cannot be combined with `after_id`")),
        (after, None) => {
            let batches = jobs.stored_batches(after.as_deref(), limit + 1, is_ours).await.map_err(refused)?;
            let has_more = batches.len() > limit;
            (batches, has_more)
        }
        (None, Some(before)) => later_than(&jobs, &before, limit, is_ours).await?,
    };
    let entries: Vec<Value> = batches.iter().take(limit).map(|(batch, progress)| shown(batch, progress)).collect();
    Ok(Json(page(&entries, has_more)))
}

/// Returns the page that precedes the batch `before`, and whether even newer batches exist.
async fn later_than(
    jobs: &JobService,
    before: &str,
    limit: usize,
    is_wanted: fn(&Batch) -> bool,
) -> Result<(Vec<(Batch, Progress)>, bool), ProblemResponse> {
    // The batch need not exist, because clients delete batches while they iterate.
    let before: BatchId = before.parse().map_err(|_| bad_field("before_id", "must be the ID of a batch"))?;
    let (mut later, mut after, mut has_more) = (Vec::new(), None::<String>, false);
    loop {
        let page = jobs.stored_batches(after.as_deref(), MAX_LISTED, is_wanted).await.map_err(refused)?;
        after = page.last().map(|(batch, _)| batch.submitted.id.to_string());
        let place = page.iter().position(|(batch, _)| batch.submitted.id <= before);
        later.extend(page.into_iter().take(place.unwrap_or(usize::MAX)));
        has_more |= later.len() > limit;
        later.drain(..later.len().saturating_sub(limit));
        if place.is_some() || after.is_none() {
            return Ok((later, has_more));
        }
    }
}

/// Returns a batch.
async fn find(AuthorizedJobs(jobs): AuthorizedJobs, Name(batch): Name) -> Result<Json<Value>, ProblemResponse> {
    answer(&jobs, &batch).await
}

/// Cancels a batch.
async fn cancel(AuthorizedJobs(jobs): AuthorizedJobs, Name(batch): Name) -> Result<Json<Value>, ProblemResponse> {
    jobs.cancel(&batch).await.map_err(refused)?;
    answer(&jobs, &batch).await
}

/// Deletes a batch that has ended.
async fn delete(AuthorizedJobs(jobs): AuthorizedJobs, Name(batch): Name) -> Result<Json<Value>, ProblemResponse> {
    jobs.delete_batch(&batch).await.map_err(|error| match error {
        // The SDK would retry a 409.
        JobRequestError::Refused(Refusal::NotOver) => bad_request("the batch has not ended: wait, or cancel it first"),
        other => refused(other),
    })?;
    Ok(Json(json!({"id": batch, "message_batch_id": batch, "type": "message_batch_deleted"})))
}

/// Streams the results of a batch as JSON Lines.
async fn results(AuthorizedJobs(jobs): AuthorizedJobs, Name(batch): Name) -> Result<Response, ProblemResponse> {
    let (_, progress) = jobs.stored_batch(&batch).await.map_err(refused)?;
    if progress.phase != BatchPhase::Ended {
        return Err(bad_request("the batch has not ended: results are available when `processing_status` is `ended`"));
    }
    if progress.is_emptied {
        return Err(problem(StatusCode::NOT_FOUND, "the batch was archived, and its results have expired").into());
    }
    let results = jobs.encoded_messages(&batch, encode).await.map_err(refused)?;
    Ok(([(CONTENT_TYPE, "application/x-jsonl")], Body::from_stream(results)).into_response())
}

/// A line of the results.
#[derive(Serialize)]
struct Line<'a> {
    custom_id: &'a str,
    result: RequestResult,
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum RequestResult {
    Succeeded { message: Option<RawJson> },
    Errored { error: RawJson },
    Canceled,
    Expired,
}

fn encode(found: &FoundMessage) -> Option<Vec<u8>> {
    let MessagePhase::Ended(end) = &found.message.phase else { return None };
    let response = serde_json::from_slice::<RawJson>(&found.answer).ok();
    let result = match end.outcome {
        Outcome::Succeeded => RequestResult::Succeeded { message: response },
        Outcome::Cancelled => RequestResult::Canceled,
        Outcome::Expired => RequestResult::Expired,
        Outcome::Failed => {
            let is_error = |body: &RawJson| body.parse::<Value>().is_some_and(|body| body["type"] == "error");
            RequestResult::Errored { error: response.filter(is_error).unwrap_or_else(|| error_of(&end.call)) }
        }
    };
    Some(json_line(&Line { custom_id: &found.message.custom_id, result }))
}

/// Builds the error of a call that has no error response in Anthropic's format.
fn error_of(call: &CallSummary) -> RawJson {
    let kind = match (call.status, call.class.as_str()) {
        (404, _) => "not_found_error",
        (503 | 529, _) => "overloaded_error",
        (504, _) | (_, "timeout") => "timeout_error",
        (_, "rate_limit") => "rate_limit_error",
        (_, "invalid" | "capped") => "invalid_request_error",
        _ => "api_error",
    };
    RawJson::of(&json!({"type": "error", "error": {"type": kind, "message": call.error}, "request_id": null}))
}
