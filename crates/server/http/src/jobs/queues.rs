//! Handlers that manage job queues under `/v1/queues`.

use crate::body::Json;
use crate::parameters::Name;
use crate::respond::ProblemResponse;
use axum::http::StatusCode;
use axum::http::header::LOCATION;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use tollgate_api::{QueueAnswer, QueueChange, QueueList};
use tollgate_job_service::JobService;
use tollgate_jobs::QueuePhase;

use super::authorized_jobs::AuthorizedJobs;
use super::problems::refused;

/// Creates a queue.
///
/// Its workers start within a second.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/queues", request_body = QueueChange,
    responses(
        (status = 201, description = "The queue was created", body = QueueAnswer),
        (status = 400, description = "The settings are invalid"),
        (status = 409, description = "A queue with this name already exists"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(super) async fn create(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Json(change): Json<QueueChange>,
) -> Result<Response, ProblemResponse> {
    let queue = jobs.create_queue(&change).await.map_err(refused)?;
    let place = format!("/v1/queues/{}", queue.settings.name.as_deref().unwrap_or_default());
    Ok((StatusCode::CREATED, [(LOCATION, place)], axum::Json(queue)).into_response())
}

/// Lists queues, sorted by name.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/queues",
    responses(
        (status = 200, description = "The queues", body = QueueList),
        (status = 503, description = "A Raft group that stores queues has no leader"),
    )
))]
pub(super) async fn list(AuthorizedJobs(jobs): AuthorizedJobs) -> Result<axum::Json<QueueList>, ProblemResponse> {
    Ok(axum::Json(QueueList { queues: jobs.queues().await.map_err(refused)? }))
}

/// Returns a queue.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/queues/{queue}", params(("queue" = String, Path, description = "Name of the queue")),
    responses(
        (status = 200, description = "The queue", body = QueueAnswer),
        (status = 400, description = "The queue name is invalid"),
        (status = 404, description = "The queue does not exist"),
        (status = 503, description = "The queue's Raft group has no leader"),
    )
))]
pub(super) async fn get(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
) -> Result<axum::Json<QueueAnswer>, ProblemResponse> {
    jobs.queue(&queue).await.map(axum::Json).map_err(refused)
}

/// Updates the settings of a queue.
///
/// Omitted settings keep their values.
#[cfg_attr(test, utoipa::path(
    patch, path = "/v1/queues/{queue}", params(("queue" = String, Path, description = "Name of the queue")),
    request_body = QueueChange,
    responses(
        (status = 200, description = "The updated queue", body = QueueAnswer),
        (status = 400, description = "The settings are invalid"),
        (status = 404, description = "The queue does not exist"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(super) async fn change(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
    Json(change): Json<QueueChange>,
) -> Result<axum::Json<QueueAnswer>, ProblemResponse> {
    jobs.change_queue(&queue, &change).await.map(axum::Json).map_err(refused)
}

/// Deletes an empty queue.
///
/// Its batches remain readable. In-flight calls of cancelled batches may finish.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/queues/{queue}", params(("queue" = String, Path, description = "Name of the queue")),
    responses(
        (status = 204, description = "The queue was deleted"),
        (status = 400, description = "The queue name is invalid"),
        (status = 404, description = "The queue does not exist"),
        (status = 409, description = "The queue has unfinished messages; cancel them first"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(super) async fn delete(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
) -> Result<StatusCode, ProblemResponse> {
    jobs.delete_queue(&queue).await.map(|()| StatusCode::NO_CONTENT).map_err(refused)
}

async fn set(jobs: &JobService, queue: &str, phase: QueuePhase) -> Result<axum::Json<QueueAnswer>, ProblemResponse> {
    jobs.set_phase(queue, phase).await.map(axum::Json).map_err(refused)
}

/// Pauses a queue.
///
/// A paused queue accepts messages but does not run them.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/queues/{queue}/pause", params(("queue" = String, Path, description = "Name of the queue")),
    responses(
        (status = 200, description = "The updated queue", body = QueueAnswer),
        (status = 400, description = "The queue name is invalid"),
        (status = 404, description = "The queue does not exist"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(super) async fn pause(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
) -> Result<axum::Json<QueueAnswer>, ProblemResponse> {
    set(&jobs, &queue, QueuePhase::Paused).await
}

/// Resumes a paused or draining queue.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/queues/{queue}/resume", params(("queue" = String, Path, description = "Name of the queue")),
    responses(
        (status = 200, description = "The updated queue", body = QueueAnswer),
        (status = 400, description = "The queue name is invalid"),
        (status = 404, description = "The queue does not exist"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(super) async fn resume(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
) -> Result<axum::Json<QueueAnswer>, ProblemResponse> {
    set(&jobs, &queue, QueuePhase::Running).await
}

/// Drains a queue.
///
/// A draining queue rejects new messages and runs the remaining ones.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/queues/{queue}/drain", params(("queue" = String, Path, description = "Name of the queue")),
    responses(
        (status = 200, description = "The updated queue", body = QueueAnswer),
        (status = 400, description = "The queue name is invalid"),
        (status = 404, description = "The queue does not exist"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(super) async fn drain(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
) -> Result<axum::Json<QueueAnswer>, ProblemResponse> {
    set(&jobs, &queue, QueuePhase::Draining).await
}

/// The result of clearing a queue.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Cleared {
    /// Number of batches that were cancelled.
    cancelled_batches: u32,
}

/// Cancels all unfinished batches of a queue.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/queues/{queue}/clear", params(("queue" = String, Path, description = "Name of the queue")),
    responses(
        (status = 200, description = "The batches were cancelled", body = Cleared),
        (status = 400, description = "The queue name is invalid"),
        (status = 404, description = "The queue does not exist"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(super) async fn clear(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
) -> Result<axum::Json<Cleared>, ProblemResponse> {
    let cancelled_batches = jobs.clear_queue(&queue).await.map_err(refused)?;
    Ok(axum::Json(Cleared { cancelled_batches }))
}
