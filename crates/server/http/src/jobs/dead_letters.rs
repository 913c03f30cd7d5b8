//! Handlers that list, count and retry failed messages (dead letters).

use crate::body::OptionalJson;
use crate::parameters::{Name, Parameters};
use crate::respond::ProblemResponse;
use axum::Json;
use axum::response::Response;
use tollgate_api::{ErrorSummary, RedriveAnswer, RedriveRequest};
use tollgate_job_service::MessageFilter;

use super::authorized_jobs::AuthorizedJobs;
use super::batches::{USUAL_LIMIT, listed};
use super::problems::{parsed, refused};

/// Lists the failed messages of a queue, in batch order.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/queues/{queue}/dead",
    params(
        ("queue" = String, Path, description = "Name of the queue"),
        ("after" = Option<String>, Query, description = "Pagination cursor: start after the message with this ID"),
        ("limit" = Option<u32>, Query, description = "Maximum number of messages, up to 1000. Defaults to 100"),
        ("error_class" = Option<String>, Query, description = "Return only messages with this error class, such as `timeout`"),
        ("search" = Option<String>, Query, description = "Return only messages with this ID, or with this text in their custom ID, prompt, result or error"),
    ),
    responses(
        (status = 200, description = "The messages", body = tollgate_api::MessageList),
        (status = 400, description = "A parameter is invalid"),
        (status = 404, description = "The queue, or the message named by `after`, does not exist"),
        (status = 503, description = "The queue's Raft group has no leader"),
    )
))]
pub(super) async fn list(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
    parameters: Parameters,
) -> Result<Response, ProblemResponse> {
    let [after, limit, error_class, search] = parameters.only(["after", "limit", "error_class", "search"])?;
    let limit = parsed("limit", limit, "a whole number")?.unwrap_or(USUAL_LIMIT);
    let filter = MessageFilter { status: None, error_class, search };
    let messages = jobs.dead_letters(&queue, &filter, after.as_deref(), limit).await.map_err(refused)?;
    Ok(listed("messages", &messages))
}

/// Counts the failed messages of a queue by error class.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/queues/{queue}/errors", params(("queue" = String, Path, description = "Name of the queue")),
    responses(
        (status = 200, description = "The counts", body = ErrorSummary),
        (status = 400, description = "A parameter is invalid"),
        (status = 404, description = "The queue does not exist"),
        (status = 503, description = "The queue's Raft group has no leader"),
    )
))]
pub(super) async fn queue_errors(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
    parameters: Parameters,
) -> Result<Json<ErrorSummary>, ProblemResponse> {
    let [] = parameters.only([])?;
    jobs.queue_errors(&queue).await.map(Json).map_err(refused)
}

/// Counts the failed messages of a batch by error class.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/batches/{batch}/errors", params(("batch" = String, Path, description = "ID of the batch")),
    responses(
        (status = 200, description = "The counts", body = ErrorSummary),
        (status = 400, description = "A parameter is invalid"),
        (status = 404, description = "The batch does not exist"),
        (status = 503, description = "The queue's Raft group has no leader"),
    )
))]
pub(super) async fn batch_errors(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(batch): Name,
    parameters: Parameters,
) -> Result<Json<ErrorSummary>, ProblemResponse> {
    let [] = parameters.only([])?;
    jobs.batch_errors(&batch).await.map(Json).map_err(refused)
}

/// Retries the failed messages of a queue.
///
/// Retries all of them, unless the request body selects a subset.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/queues/{queue}/dead/redrive", params(("queue" = String, Path, description = "Name of the queue")),
    request_body = Option<RedriveRequest>,
    responses(
        (status = 200, description = "The messages were requeued", body = RedriveAnswer),
        (status = 400, description = "The request body is invalid"),
        (status = 404, description = "The queue or batch does not exist"),
        (status = 409, description = "The batch was cancelled, or has expired"),
        (status = 410, description = "The results were deleted at the end of their retention"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(super) async fn redrive(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
    parameters: Parameters,
    OptionalJson(request): OptionalJson<RedriveRequest>,
) -> Result<Json<RedriveAnswer>, ProblemResponse> {
    // A selection in the query must not be ignored, or every message would run again.
    let [] = parameters.only([])?;
    let redriven = jobs.redrive(&queue, &request).await.map_err(refused)?;
    Ok(Json(RedriveAnswer { redriven }))
}
