//! `/v1/queues`.

use crate::body::Json;
use crate::place::Name;
use crate::respond::ProblemResponse;
use axum::http::StatusCode;
use axum::http::header::LOCATION;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use tollgate_api::{QueueAnswer, QueueChange, QueueList};
use tollgate_job_service::JobDesk;
use tollgate_jobs::QueuePhase;

use super::desk::Desk;
use super::problems::refused;

/// Makes a queue, whose workers start within a second.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/queues", request_body = QueueChange,
    responses(
        (status = 201, description = "The queue", body = QueueAnswer),
        (status = 400, description = "The settings are invalid"),
        (status = 409, description = "A queue has this name already"),
        (status = 413, description = "The body is too large"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(super) async fn create(Desk(desk): Desk, Json(change): Json<QueueChange>) -> Result<Response, ProblemResponse> {
    let queue = desk.create_queue(&change).await.map_err(refused)?;
    let place = format!("/v1/queues/{}", queue.settings.name.as_deref().unwrap_or_default());
    Ok((StatusCode::CREATED, [(LOCATION, place)], axum::Json(queue)).into_response())
}

/// All queues, in the order of their names.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/queues",
    responses(
        (status = 200, description = "The queues", body = QueueList),
        (status = 503, description = "A group of queues has no leader"),
    )
))]
pub(super) async fn list(Desk(desk): Desk) -> Result<axum::Json<QueueList>, ProblemResponse> {
    Ok(axum::Json(QueueList { queues: desk.queues().await.map_err(refused)? }))
}

/// A queue.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/queues/{queue}", params(("queue" = String, Path, description = "Its name")),
    responses(
        (status = 200, description = "The queue", body = QueueAnswer),
        (status = 400, description = "The name is invalid"),
        (status = 404, description = "There is no such queue"),
        (status = 503, description = "Its group has no leader"),
    )
))]
pub(super) async fn get(Desk(desk): Desk, Name(queue): Name) -> Result<axum::Json<QueueAnswer>, ProblemResponse> {
    desk.queue(&queue).await.map(axum::Json).map_err(refused)
}

/// Changes settings of a queue. Those that are left out stay as they are.
#[cfg_attr(test, utoipa::path(
    patch, path = "/v1/queues/{queue}", params(("queue" = String, Path, description = "Its name")),
    request_body = QueueChange,
    responses(
        (status = 200, description = "The queue as it is now", body = QueueAnswer),
        (status = 400, description = "The settings are invalid"),
        (status = 404, description = "There is no such queue"),
        (status = 413, description = "The body is too large"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(super) async fn change(
    Desk(desk): Desk,
    Name(queue): Name,
    Json(change): Json<QueueChange>,
) -> Result<axum::Json<QueueAnswer>, ProblemResponse> {
    desk.change_queue(&queue, &change).await.map(axum::Json).map_err(refused)
}

/// Removes a queue that has nothing to run. Its batches can still be read, and calls of cancelled ones may end.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/queues/{queue}", params(("queue" = String, Path, description = "Its name")),
    responses(
        (status = 204, description = "It is gone"),
        (status = 400, description = "The name is invalid"),
        (status = 404, description = "There is no such queue"),
        (status = 409, description = "It has messages to run: cancel them first"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(super) async fn delete(Desk(desk): Desk, Name(queue): Name) -> Result<StatusCode, ProblemResponse> {
    desk.delete_queue(&queue).await.map(|()| StatusCode::NO_CONTENT).map_err(refused)
}

async fn set(desk: &JobDesk, queue: &str, phase: QueuePhase) -> Result<axum::Json<QueueAnswer>, ProblemResponse> {
    desk.set_phase(queue, phase).await.map(axum::Json).map_err(refused)
}

/// Pauses a queue: it takes messages, and runs none.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/queues/{queue}/pause", params(("queue" = String, Path, description = "Its name")),
    responses(
        (status = 200, description = "The queue as it is now", body = QueueAnswer),
        (status = 400, description = "The name is invalid"),
        (status = 404, description = "There is no such queue"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(super) async fn pause(Desk(desk): Desk, Name(queue): Name) -> Result<axum::Json<QueueAnswer>, ProblemResponse> {
    set(&desk, &queue, QueuePhase::Paused).await
}

/// Has a queue run again that was paused or drained.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/queues/{queue}/resume", params(("queue" = String, Path, description = "Its name")),
    responses(
        (status = 200, description = "The queue as it is now", body = QueueAnswer),
        (status = 400, description = "The name is invalid"),
        (status = 404, description = "There is no such queue"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(super) async fn resume(Desk(desk): Desk, Name(queue): Name) -> Result<axum::Json<QueueAnswer>, ProblemResponse> {
    set(&desk, &queue, QueuePhase::Running).await
}

/// Drains a queue: it takes no messages, and runs those that it has.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/queues/{queue}/drain", params(("queue" = String, Path, description = "Its name")),
    responses(
        (status = 200, description = "The queue as it is now", body = QueueAnswer),
        (status = 400, description = "The name is invalid"),
        (status = 404, description = "There is no such queue"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(super) async fn drain(Desk(desk): Desk, Name(queue): Name) -> Result<axum::Json<QueueAnswer>, ProblemResponse> {
    set(&desk, &queue, QueuePhase::Draining).await
}

/// Number of batches that were cancelled.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Cleared {
    cancelled_batches: u32,
}

/// Cancels all batches of a queue that have not ended.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/queues/{queue}/clear", params(("queue" = String, Path, description = "Its name")),
    responses(
        (status = 200, description = "Nothing waits any more", body = Cleared),
        (status = 400, description = "The name is invalid"),
        (status = 404, description = "There is no such queue"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(super) async fn clear(Desk(desk): Desk, Name(queue): Name) -> Result<axum::Json<Cleared>, ProblemResponse> {
    let cancelled_batches = desk.clear_queue(&queue).await.map_err(refused)?;
    Ok(axum::Json(Cleared { cancelled_batches }))
}
