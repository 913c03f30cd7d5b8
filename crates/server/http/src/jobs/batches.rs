//! Handlers that read and manage job batches under `/v1/batches`.

use std::collections::BTreeMap;

use crate::body::OptionalJson;
use crate::parameters::{Name, Parameters};
use crate::respond::{ProblemResponse, bad_field};
use axum::body::Body;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use serde::Serialize;
use tollgate_api::{BatchAnswer, ResumeRequest};
use tollgate_job_service::{Export, JobService, MessageFilter, ResultFormat};

use super::authorized_jobs::AuthorizedJobs;
use super::problems::{parsed, refused};

/// Default page size for batches and messages.
pub(super) const USUAL_LIMIT: usize = 100;

/// Responds with an object whose only field is a list.
pub(super) fn listed(name: &str, items: &[impl Serialize]) -> Response {
    axum::Json(BTreeMap::from([(name, items)])).into_response()
}

/// Lists the batches of all queues, newest first.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/batches",
    params(
        ("after" = Option<String>, Query, description = "Pagination cursor: start after the batch with this ID"),
        ("limit" = Option<u32>, Query, description = "Maximum number of batches, up to 1000. Defaults to 100"),
        ("queue" = Option<String>, Query, description = "Return only the batches of this queue"),
    ),
    responses(
        (status = 200, description = "The batches", body = tollgate_api::BatchList),
        (status = 400, description = "A parameter is invalid"),
        (status = 404, description = "The batch named by `after` does not exist"),
        (status = 503, description = "A Raft group that stores queues has no leader"),
    )
))]
pub(super) async fn list(
    AuthorizedJobs(jobs): AuthorizedJobs,
    parameters: Parameters,
) -> Result<Response, ProblemResponse> {
    let [after, limit, queue] = parameters.only(["after", "limit", "queue"])?;
    let limit = parsed("limit", limit, "a whole number")?.unwrap_or(USUAL_LIMIT);
    let batches = jobs.batches(queue.as_deref(), after.as_deref(), limit).await.map_err(refused)?;
    Ok(listed("batches", &batches))
}

/// Returns a batch and its progress.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/batches/{batch}", params(("batch" = String, Path, description = "ID of the batch")),
    responses(
        (status = 200, description = "The batch", body = BatchAnswer),
        (status = 404, description = "The batch does not exist"),
        (status = 503, description = "The queue's Raft group has no leader"),
    )
))]
pub(super) async fn get(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(batch): Name,
) -> Result<axum::Json<BatchAnswer>, ProblemResponse> {
    jobs.batch(&batch).await.map(axum::Json).map_err(refused)
}

/// Streams the progress of a batch.
///
/// Sends a server-sent event named `progress` every second until the batch ends.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/batches/{batch}/events", params(("batch" = String, Path, description = "ID of the batch")),
    responses(
        (status = 200, description = "A stream of progress events", body = tollgate_api::BatchProgress, content_type = "text/event-stream"),
        (status = 404, description = "The batch does not exist"),
        (status = 503, description = "The queue's Raft group has no leader"),
    )
))]
pub(super) async fn events(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(batch): Name,
) -> Result<Response, ProblemResponse> {
    let progress = jobs.watch(&batch).await.map_err(refused)?;
    let events = progress.map(|progress| Event::default().event("progress").json_data(progress));
    Ok(Sse::new(events).keep_alive(KeepAlive::default()).into_response())
}

/// Deletes a finished batch and its results.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/batches/{batch}", params(("batch" = String, Path, description = "ID of the batch")),
    responses(
        (status = 204, description = "The batch was deleted"),
        (status = 404, description = "The batch does not exist"),
        (status = 409, description = "The batch has not finished"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(super) async fn delete(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(batch): Name,
) -> Result<StatusCode, ProblemResponse> {
    jobs.delete_batch(&batch).await.map(|()| StatusCode::NO_CONTENT).map_err(refused)
}

/// Cancels a batch.
///
/// Waiting messages do not run. Messages that are already running may finish.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/batches/{batch}/cancel", params(("batch" = String, Path, description = "ID of the batch")),
    responses(
        (status = 200, description = "The updated batch", body = BatchAnswer),
        (status = 404, description = "The batch does not exist"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(super) async fn cancel(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(batch): Name,
) -> Result<axum::Json<BatchAnswer>, ProblemResponse> {
    jobs.cancel(&batch).await.map(axum::Json).map_err(refused)
}

/// Resumes a cancelled or expired batch.
///
/// Its cancelled and expired messages run. Messages that succeeded, failed or were cancelled individually do not.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/batches/{batch}/resume", params(("batch" = String, Path, description = "ID of the batch")),
    request_body = Option<ResumeRequest>,
    responses(
        (status = 200, description = "The updated batch", body = BatchAnswer),
        (status = 400, description = "The request body is invalid"),
        (status = 404, description = "The batch or its queue does not exist"),
        (status = 409, description = "The state of the batch or its queue does not allow resuming"),
        (status = 410, description = "The results were deleted at the end of their retention"),
        (status = 413, description = "The request body is too large"),
        (status = 429, description = "The tenant's quota is exhausted"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(super) async fn resume(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(batch): Name,
    parameters: Parameters,
    OptionalJson(request): OptionalJson<ResumeRequest>,
) -> Result<axum::Json<BatchAnswer>, ProblemResponse> {
    let [] = parameters.only([])?;
    jobs.resume(&batch, &request).await.map(axum::Json).map_err(refused)
}

/// Retries the failed messages of a batch.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/batches/{batch}/retry_failed", params(("batch" = String, Path, description = "ID of the batch")),
    responses(
        (status = 200, description = "The updated batch", body = BatchAnswer),
        (status = 404, description = "The batch does not exist"),
        (status = 409, description = "The batch was cancelled or has expired"),
        (status = 410, description = "The results were deleted at the end of their retention"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(super) async fn retry_failed(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(batch): Name,
) -> Result<axum::Json<BatchAnswer>, ProblemResponse> {
    jobs.retry_failed(&batch).await.map(axum::Json).map_err(refused)
}

/// Statuses of messages.
const STATUSES: [&str; 6] = ["waiting", "running", "succeeded", "failed", "cancelled", "expired"];

/// Lists the messages of a batch.
///
/// Messages are in submission order and include their results.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/batches/{batch}/messages",
    params(
        ("batch" = String, Path, description = "ID of the batch"),
        ("state" = Option<String>, Query, description = "Return only messages with this status, such as `failed`"),
        ("after" = Option<String>, Query, description = "Pagination cursor: start after the message with this ID"),
        ("limit" = Option<u32>, Query, description = "Maximum number of messages, up to 1000. Defaults to 100"),
        ("error_class" = Option<String>, Query, description = "Return only messages with this error class, such as `timeout`"),
        ("search" = Option<String>, Query, description = "Return only messages with this ID, or with this text in their custom ID, prompt, result or error"),
    ),
    responses(
        (status = 200, description = "The messages", body = tollgate_api::MessageList),
        (status = 400, description = "A parameter is invalid"),
        (status = 404, description = "The batch, or the message named by `after`, does not exist"),
        (status = 410, description = "The results were deleted at the end of their retention"),
        (status = 503, description = "The queue's Raft group has no leader"),
    )
))]
pub(super) async fn messages(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(batch): Name,
    parameters: Parameters,
) -> Result<Response, ProblemResponse> {
    let [state, after, limit, error_class, search] =
        parameters.only(["state", "after", "limit", "error_class", "search"])?;
    if state.as_deref().is_some_and(|state| !STATUSES.contains(&state)) {
        return Err(bad_field("state", format!("must be one of {}", STATUSES.join(", "))));
    }
    let limit = parsed("limit", limit, "a whole number")?.unwrap_or(USUAL_LIMIT);
    let filter = MessageFilter { status: state, error_class, search };
    let messages = jobs.messages(&batch, &filter, after.as_deref(), limit).await.map_err(refused)?;
    Ok(listed("messages", &messages))
}

/// Downloads the results of a batch.
///
/// Returns the results that are available so far, in submission order.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/batches/{batch}/results",
    params(
        ("batch" = String, Path, description = "ID of the batch"),
        ("format" = Option<String>, Query, description = "Output format: `json` (default), `jsonl`, `csv` or `xlsx`"),
        ("keep_columns" = Option<bool>, Query, description = "Start each CSV or xlsx row with the uploaded table's cells"),
        ("bom" = Option<bool>, Query, description = "Start CSV with a byte order mark, so that Excel reads it as UTF-8"),
    ),
    responses(
        (status = 200, description = "The results", body = tollgate_api::ResultList),
        (status = 400, description = "A parameter is invalid"),
        (status = 404, description = "The batch does not exist"),
        (status = 410, description = "The results were deleted at the end of their retention"),
        (status = 503, description = "The queue's Raft group has no leader"),
        (status = 507, description = "The workbook could not be written to the node's disk"),
    )
))]
pub(super) async fn results(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(batch): Name,
    parameters: Parameters,
) -> Result<Response, ProblemResponse> {
    let [format, keep_columns, bom] = parameters.only(["format", "keep_columns", "bom"])?;
    let format = match format.as_deref().unwrap_or("json") {
        "json" => ResultFormat::Json("results"),
        "jsonl" => ResultFormat::JsonLines,
        "csv" => ResultFormat::Csv,
        "xlsx" => ResultFormat::Xlsx,
        _ => return Err(bad_field("format", "must be json, jsonl, csv or xlsx")),
    };
    let keeps_columns = parsed("keep_columns", keep_columns, "true or false")?.unwrap_or(false);
    let has_bom = parsed("bom", bom, "true or false")?.unwrap_or(false);
    download(&jobs, &batch, Export { format, keeps_columns, has_bom }).await
}

/// The results of a batch as a stream.
pub(crate) async fn download(
    jobs: &JobService,
    batch: &str,
    export: impl Into<Export>,
) -> Result<Response, ProblemResponse> {
    let export: Export = export.into();
    let results = jobs.results(batch, export).await.map_err(refused)?;
    let file_name = (export.format == ResultFormat::Xlsx)
        .then(|| [(CONTENT_DISPOSITION, format!("attachment; filename=\"{batch}.xlsx\""))]);
    Ok(([(CONTENT_TYPE, export.format.media_type())], file_name, Body::from_stream(results)).into_response())
}
