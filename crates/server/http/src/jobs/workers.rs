//! `/v1/queues/{queue}/workers` and `/v1/workers`.

use crate::body;
use crate::place::Name;
use crate::respond::ProblemResponse;
use axum::Json;
use axum::http::StatusCode;
use tollgate_api::{QueueChange, WorkerAnswer, WorkerCount, WorkerList, WorkerLog};

use super::desk::Desk;
use super::problems::refused;

/// The workers of a queue on all nodes.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/queues/{queue}/workers", params(("queue" = String, Path, description = "Name of the queue")),
    responses(
        (status = 200, description = "The workers", body = WorkerList),
        (status = 400, description = "The name is invalid"),
        (status = 404, description = "There is no such queue"),
        (status = 503, description = "Its group has no leader"),
    )
))]
pub(super) async fn list(Desk(desk): Desk, Name(queue): Name) -> Result<Json<WorkerList>, ProblemResponse> {
    desk.workers(&queue).await.map(Json).map_err(refused)
}

/// Sets the number of a queue's workers, which start or end within seconds. Those that end finish their calls.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/queues/{queue}/workers", params(("queue" = String, Path, description = "Name of the queue")),
    request_body = WorkerCount,
    responses(
        (status = 200, description = "The workers as they are", body = WorkerList),
        (status = 400, description = "The number is invalid"),
        (status = 404, description = "There is no such queue"),
        (status = 413, description = "The body is too large"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(super) async fn scale(
    Desk(desk): Desk,
    Name(queue): Name,
    body::Json(workers): body::Json<WorkerCount>,
) -> Result<Json<WorkerList>, ProblemResponse> {
    let change = QueueChange { workers: Some(workers), ..QueueChange::default() };
    desk.change_queue(&queue, &change).await.map_err(refused)?;
    desk.workers(&queue).await.map(Json).map_err(refused)
}

/// A worker.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/workers/{worker}", params(("worker" = String, Path, description = "Its id")),
    responses(
        (status = 200, description = "The worker", body = WorkerAnswer),
        (status = 404, description = "There is no such worker, or it has ended"),
        (status = 503, description = "A group of queues has no leader"),
    )
))]
pub(super) async fn get(Desk(desk): Desk, Name(worker): Name) -> Result<Json<WorkerAnswer>, ProblemResponse> {
    desk.worker(&worker).await.map(Json).map_err(refused)
}

/// Has a worker end when its calls have, and its queue have one less.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/workers/{worker}", params(("worker" = String, Path, description = "Its id")),
    responses(
        (status = 204, description = "It ends"),
        (status = 404, description = "There is no such worker, or it has ended"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(super) async fn dismiss(Desk(desk): Desk, Name(worker): Name) -> Result<StatusCode, ProblemResponse> {
    desk.dismiss_worker(&worker).await.map(|()| StatusCode::NO_CONTENT).map_err(refused)
}

/// Log of a worker, kept until an hour after its end: each failure, and the number of messages answered.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/workers/{worker}/logs", params(("worker" = String, Path, description = "Its id")),
    responses(
        (status = 200, description = "The latest lines", body = WorkerLog),
        (status = 404, description = "There is no such worker"),
        (status = 503, description = "A group of queues has no leader"),
    )
))]
pub(super) async fn logs(Desk(desk): Desk, Name(worker): Name) -> Result<Json<WorkerLog>, ProblemResponse> {
    desk.worker_log(&worker).await.map(Json).map_err(refused)
}
