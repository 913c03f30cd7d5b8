//! Implements Anthropic's Message Batches API.

use std::sync::Arc;

use crate::confirmation::Confirmation;
use crate::erased::erased;
use crate::place::{Name, Parameters};
use crate::respond::{ProblemResponse, bad_field, bad_request};
use axum::body::Body;
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tollgate_api::{BatchRequest, JobMessage};
use tollgate_gateway::Gateway;
use tollgate_job_service::{JobDesk, Submitted};
use tollgate_jobs::query::FoundMessage;
use tollgate_jobs::{Batch, BatchPhase, Closed, MessagePhase, Outcome, Progress};

use super::desk::Desk;
use super::document::Document;
use super::problems::{parsed, refused};
use super::protocol::{DAY_S, page, queue_of};
use super::upload::{finish, idempotency_key, take_document};

/// The endpoint that every request in a batch calls.
const ENDPOINT: &str = "/v1/messages";

/// Marks batches submitted through this API.
const PROTOCOL: &str = "anthropic";

/// Maximum and default page size.
const MAX_LISTED: usize = 1_000;
const USUAL_LIMIT: usize = 20;

/// Returns the routes of the Message Batches API.
#[inline]
pub(super) fn router() -> Router<Arc<Gateway>> {
    Router::new()
        .route("/anthropic/v1/messages/batches", post(erased!(create)).get(erased!(list)))
        .route("/anthropic/v1/messages/batches/{batch}", get(erased!(find)).delete(erased!(delete)))
        .route("/anthropic/v1/messages/batches/{batch}/cancel", post(erased!(cancel)))
        .route("/anthropic/v1/messages/batches/{batch}/results", get(erased!(results)))
}

/// A request of a batch.
#[derive(Deserialize)]
struct NewRequest {
    custom_id: String,
    params: Map<String, Value>,
}

impl From<NewRequest> for JobMessage {
    fn from(NewRequest { custom_id, params }: NewRequest) -> Self {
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
    let expires_ms = batch.created_unix_ms + batch.submitted.expires_in_ms.unwrap_or(DAY_S as i64 * 1_000);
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
        "archived_at": null,
        // Relative to the client's base URL.
        "results_url": is_over.then(|| format!("/v1/messages/batches/{id}/results")),
    })
}

async fn answer(desk: &JobDesk, id: &str) -> Result<Json<Value>, ProblemResponse> {
    let (batch, progress) = desk.stored_batch(id).await.map_err(refused)?;
    Ok(Json(shown(&batch, &progress)))
}

/// Creates a batch.
async fn create(
    Desk(desk): Desk,
    Extension(confirmation): Extension<Confirmation>,
    headers: HeaderMap,
    request: Request,
) -> Result<Response, ProblemResponse> {
    let queue = queue_of(&desk, &headers).await?;
    desk.check_queue(&queue).await.map_err(refused)?;
    let mut document = Document::receive(&desk, request, "requests").await?;
    // Ignore the other fields, which are specific to the provider.
    document.read_frame::<Map<String, Value>>().await?;
    let submitted = Submitted {
        queue,
        request: BatchRequest { expires_in: Some(DAY_S), ..BatchRequest::default() },
        key: idempotency_key(&headers)?,
        endpoint: Some(ENDPOINT.to_owned()),
        protocol: PROTOCOL.to_owned(),
        ..Submitted::default()
    };
    let (upload, digest) = take_document::<NewRequest>(&desk, submitted, document).await?;
    let id = match finish(upload, digest, &confirmation).await? {
        Ok((id, _)) => id,
        Err(refusal) => return Ok(refusal),
    };
    Ok(answer(&desk, &id.to_string()).await?.into_response())
}

/// Lists the batches submitted through this API, newest first.
async fn list(Desk(desk): Desk, parameters: Parameters) -> Result<Json<Value>, ProblemResponse> {
    // The SDK's beta client adds `beta` to every query.
    let [after, before, limit, _] = parameters.only(["after_id", "before_id", "limit", "beta"])?;
    let limit = parsed("limit", limit, "a whole number")?.unwrap_or(USUAL_LIMIT).clamp(1, MAX_LISTED);
    let is_ours = |batch: &Batch| batch.submitted.protocol == PROTOCOL;
    let (batches, has_more) = match (after, before) {
        (Some(_), Some(_)) => return Err(bad_field("before_id", "cannot be combined with `after_id`")),
        (after, None) => {
            let batches = desk.stored_batches(after.as_deref(), limit + 1, is_ours).await.map_err(refused)?;
            let has_more = batches.len() > limit;
            (batches, has_more)
        }
        (None, Some(before)) => later_than(&desk, &before, limit, is_ours).await?,
    };
    let entries: Vec<Value> = batches.iter().take(limit).map(|(batch, progress)| shown(batch, progress)).collect();
    Ok(Json(page(&entries, has_more)))
}

/// Returns the page that precedes the batch `before`, and whether even newer batches exist.
async fn later_than(
    desk: &JobDesk,
    before: &str,
    limit: usize,
    is_wanted: fn(&Batch) -> bool,
) -> Result<(Vec<(Batch, Progress)>, bool), ProblemResponse> {
    let (mut later, mut after, mut has_more) = (Vec::new(), None::<String>, false);
    loop {
        let page = desk.stored_batches(after.as_deref(), MAX_LISTED, is_wanted).await.map_err(refused)?;
        after = page.last().map(|(batch, _)| batch.submitted.id.to_string());
        let place = page.iter().position(|(batch, _)| batch.submitted.id.to_string() == before);
        later.extend(page.into_iter().take(place.unwrap_or(usize::MAX)));
        has_more |= later.len() > limit;
        later.drain(..later.len().saturating_sub(limit));
        if place.is_some() {
            return Ok((later, has_more));
        }
        if after.is_none() {
            return Err(bad_field("before_id", "must be the ID of an existing batch"));
        }
    }
}

/// Returns a batch.
async fn find(Desk(desk): Desk, Name(batch): Name) -> Result<Json<Value>, ProblemResponse> {
    answer(&desk, &batch).await
}

/// Cancels a batch.
async fn cancel(Desk(desk): Desk, Name(batch): Name) -> Result<Json<Value>, ProblemResponse> {
    desk.cancel(&batch).await.map_err(refused)?;
    answer(&desk, &batch).await
}

/// Deletes a batch that has ended.
async fn delete(Desk(desk): Desk, Name(batch): Name) -> Result<Json<Value>, ProblemResponse> {
    desk.delete_batch(&batch).await.map_err(refused)?;
    Ok(Json(json!({"id": batch, "message_batch_id": batch, "type": "message_batch_deleted"})))
}

/// Streams the results of a batch as JSON Lines.
async fn results(Desk(desk): Desk, Name(batch): Name) -> Result<Response, ProblemResponse> {
    let (_, progress) = desk.stored_batch(&batch).await.map_err(refused)?;
    if progress.phase != BatchPhase::Ended {
        return Err(bad_request("the batch has not ended: results are available when `processing_status` is `ended`"));
    }
    let results = desk.encoded_messages(&batch, encode).await.map_err(refused)?;
    Ok(([(CONTENT_TYPE, "application/x-jsonl")], Body::from_stream(results)).into_response())
}

fn encode(found: &FoundMessage) -> Option<Vec<u8>> {
    let MessagePhase::Ended(end) = &found.message.phase else { return None };
    let answer = || serde_json::from_slice::<Value>(&found.answer).ok();
    let result = match end.outcome {
        Outcome::Succeeded => json!({"type": "succeeded", "message": answer()}),
        Outcome::Cancelled => json!({"type": "canceled"}),
        Outcome::Expired => json!({"type": "expired"}),
        Outcome::Failed => {
            // Prefer the provider's own error response.
            let told = answer().filter(|answer| answer["type"] == "error");
            let ours = || {
                let kind = if end.call.class == "invalid" { "invalid_request_error" } else { "api_error" };
                json!({"type": "error", "error": {"type": kind, "message": end.call.error}})
            };
            json!({"type": "errored", "error": told.unwrap_or_else(ours)})
        }
    };
    let line = json!({"custom_id": found.message.custom_id, "result": result});
    Some([line.to_string().as_bytes(), b"\n"].concat())
}
