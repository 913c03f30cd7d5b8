//! `/v1/batches`.

use crate::place::{Name, Parameters};
use crate::respond::{ProblemResponse, bad_field};
use axum::body::Body;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures::StreamExt;
use tollgate_api::{BatchAnswer, BatchList, MessageList};
use tollgate_job_service::{JobDesk, ResultFormat};

use super::desk::Desk;
use super::problems::{parsed, refused};

/// The most batches or messages in a list that does not say how many.
pub(super) const USUAL_LIMIT: usize = 100;

/// Batches of all queues, the latest first.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/batches",
    params(
        ("after" = Option<String>, Query, description = "Id of the batch behind which to begin"),
        ("limit" = Option<u32>, Query, description = "The most batches, up to 1000; 100 if it is left out"),
    ),
    responses(
        (status = 200, description = "The batches", body = BatchList),
        (status = 400, description = "A parameter is invalid"),
        (status = 404, description = "There is no batch `after`"),
        (status = 503, description = "A group of queues has no leader"),
    )
))]
pub(super) async fn list(Desk(desk): Desk, parameters: Parameters) -> Result<axum::Json<BatchList>, ProblemResponse> {
    let [after, limit] = parameters.only(["after", "limit"])?;
    let limit = parsed("limit", limit, "a whole number")?.unwrap_or(USUAL_LIMIT);
    let batches = desk.batches(after.as_deref(), limit).await.map_err(refused)?;
    Ok(axum::Json(BatchList { batches }))
}

/// A batch, and how far it is.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/batches/{batch}", params(("batch" = String, Path, description = "Its id")),
    responses(
        (status = 200, description = "The batch", body = BatchAnswer),
        (status = 404, description = "There is no such batch"),
        (status = 503, description = "Its group has no leader"),
    )
))]
pub(super) async fn get(Desk(desk): Desk, Name(batch): Name) -> Result<axum::Json<BatchAnswer>, ProblemResponse> {
    desk.batch(&batch).await.map(axum::Json).map_err(refused)
}

/// Progress of a batch as server-sent events: `progress` each second until it is over.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/batches/{batch}/events", params(("batch" = String, Path, description = "Its id")),
    responses(
        (status = 200, description = "The events", body = tollgate_api::BatchProgress, content_type = "text/event-stream"),
        (status = 404, description = "There is no such batch"),
        (status = 503, description = "Its group has no leader"),
    )
))]
pub(super) async fn events(Desk(desk): Desk, Name(batch): Name) -> Result<Response, ProblemResponse> {
    let progress = desk.watch(&batch).await.map_err(refused)?;
    let events = progress.map(|progress| Event::default().event("progress").json_data(progress));
    Ok(Sse::new(events).keep_alive(KeepAlive::default()).into_response())
}

/// Removes a batch that is over, with its results.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/batches/{batch}", params(("batch" = String, Path, description = "Its id")),
    responses(
        (status = 204, description = "It is gone"),
        (status = 404, description = "There is no such batch"),
        (status = 409, description = "It is not over"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(super) async fn delete(Desk(desk): Desk, Name(batch): Name) -> Result<StatusCode, ProblemResponse> {
    desk.delete_batch(&batch).await.map(|()| StatusCode::NO_CONTENT).map_err(refused)
}

/// Cancels a batch: messages that wait are not run, and those that workers have may end.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/batches/{batch}/cancel", params(("batch" = String, Path, description = "Its id")),
    responses(
        (status = 200, description = "The batch as it is now", body = BatchAnswer),
        (status = 404, description = "There is no such batch"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(super) async fn cancel(Desk(desk): Desk, Name(batch): Name) -> Result<axum::Json<BatchAnswer>, ProblemResponse> {
    desk.cancel(&batch).await.map(axum::Json).map_err(refused)
}

/// Runs the failed messages of a batch again.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/batches/{batch}/retry_failed", params(("batch" = String, Path, description = "Its id")),
    responses(
        (status = 200, description = "The batch as it is now", body = BatchAnswer),
        (status = 404, description = "There is no such batch"),
        (status = 409, description = "It was cancelled, or has expired"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(super) async fn retry_failed(
    Desk(desk): Desk,
    Name(batch): Name,
) -> Result<axum::Json<BatchAnswer>, ProblemResponse> {
    desk.retry_failed(&batch).await.map(axum::Json).map_err(refused)
}

/// Statuses of messages.
const STATUSES: [&str; 6] = ["waiting", "running", "succeeded", "failed", "cancelled", "expired"];

/// Messages of a batch in its order, with their results.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/batches/{batch}/messages",
    params(
        ("batch" = String, Path, description = "Its id"),
        ("state" = Option<String>, Query, description = "Only those of this status, such as `failed`"),
        ("after" = Option<String>, Query, description = "Id of the message behind which to begin"),
        ("limit" = Option<u32>, Query, description = "The most messages, up to 1000; 100 if it is left out"),
    ),
    responses(
        (status = 200, description = "The messages", body = MessageList),
        (status = 400, description = "A parameter is invalid"),
        (status = 404, description = "There is no such batch, or no message `after`"),
        (status = 503, description = "Its group has no leader"),
    )
))]
pub(super) async fn messages(
    Desk(desk): Desk,
    Name(batch): Name,
    parameters: Parameters,
) -> Result<axum::Json<MessageList>, ProblemResponse> {
    let [state, after, limit] = parameters.only(["state", "after", "limit"])?;
    if state.as_deref().is_some_and(|state| !STATUSES.contains(&state)) {
        return Err(bad_field("state", format!("must be one of {}", STATUSES.join(", "))));
    }
    let limit = parsed("limit", limit, "a whole number")?.unwrap_or(USUAL_LIMIT);
    let messages = desk.messages(&batch, state.as_deref(), after.as_deref(), limit).await.map_err(refused)?;
    Ok(axum::Json(MessageList { messages }))
}

/// The results of a batch in its order, as far as there are any.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/batches/{batch}/results",
    params(
        ("batch" = String, Path, description = "Its id"),
        ("format" = Option<String>, Query, description = "`json` (default), `jsonl` or `csv`"),
    ),
    responses(
        (status = 200, description = "The results", body = tollgate_api::ResultList),
        (status = 400, description = "A parameter is invalid"),
        (status = 404, description = "There is no such batch"),
        (status = 503, description = "Its group has no leader"),
    )
))]
pub(super) async fn results(
    Desk(desk): Desk,
    Name(batch): Name,
    parameters: Parameters,
) -> Result<Response, ProblemResponse> {
    let [format] = parameters.only(["format"])?;
    let format = match format.as_deref().unwrap_or("json") {
        "json" => ResultFormat::Json("results"),
        "jsonl" => ResultFormat::JsonLines,
        "csv" => ResultFormat::Csv,
        _ => return Err(bad_field("format", "must be json, jsonl or csv")),
    };
    download(&desk, &batch, format).await
}

/// The results of a batch as a stream.
pub(crate) async fn download(desk: &JobDesk, batch: &str, format: ResultFormat) -> Result<Response, ProblemResponse> {
    let results = desk.results(batch, format).await.map_err(refused)?;
    Ok(([(CONTENT_TYPE, format.media_type())], Body::from_stream(results)).into_response())
}
