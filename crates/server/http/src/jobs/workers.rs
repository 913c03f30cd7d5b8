//! Handlers that list, scale and stop queue workers, and read their logs.

use crate::body;
use crate::parameters::Name;
use crate::respond::ProblemResponse;
use axum::Json;
use axum::http::StatusCode;
use tollgate_api::{QueueChange, WorkerAnswer, WorkerCount, WorkerList, WorkerLog};

use super::authorized_jobs::AuthorizedJobs;
use super::problems::refused;

/// Lists the workers of a queue across all nodes.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/queues/{queue}/workers", params(("queue" = String, Path, description = "Name of the queue")),
    responses(
        (status = 200, description = "The workers", body = WorkerList),
        (status = 400, description = "The queue name is invalid"),
        (status = 404, description = "The queue does not exist"),
        (status = 503, description = "The queue's Raft group has no leader"),
    )
))]
pub(super) async fn list(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
) -> Result<Json<WorkerList>, ProblemResponse> {
    jobs.workers(&queue).await.map(Json).map_err(refused)
}

/// Sets the number of workers for a queue.
///
/// Workers start or stop within seconds. A stopping worker finishes its calls first.
#[cfg_attr(test, utoipa::path(
    put, path = "/v1/queues/{queue}/workers", params(("queue" = String, Path, description = "Name of the queue")),
    request_body = WorkerCount,
    responses(
        (status = 200, description = "The current workers, which may not reflect the change yet", body = WorkerList),
        (status = 400, description = "The worker count is invalid"),
        (status = 404, description = "The queue does not exist"),
        (status = 413, description = "The request body is too large"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(super) async fn scale(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
    body::Json(workers): body::Json<WorkerCount>,
) -> Result<Json<WorkerList>, ProblemResponse> {
    let change = QueueChange { workers: Some(workers), ..QueueChange::default() };
    jobs.change_queue(&queue, &change).await.map_err(refused)?;
    jobs.workers(&queue).await.map(Json).map_err(refused)
}

/// Returns a worker.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/workers/{worker}", params(("worker" = String, Path, description = "ID of the worker")),
    responses(
        (status = 200, description = "The worker", body = WorkerAnswer),
        (status = 404, description = "The worker does not exist or has stopped"),
        (status = 503, description = "A Raft group that stores queues has no leader"),
    )
))]
pub(super) async fn get(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(worker): Name,
) -> Result<Json<WorkerAnswer>, ProblemResponse> {
    jobs.worker(&worker).await.map(Json).map_err(refused)
}

/// Stops a worker.
///
/// The worker finishes its calls first. The queue's worker count decreases by one.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/workers/{worker}", params(("worker" = String, Path, description = "ID of the worker")),
    responses(
        (status = 204, description = "The worker is stopping"),
        (status = 404, description = "The worker does not exist or has stopped"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(super) async fn dismiss(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(worker): Name,
) -> Result<StatusCode, ProblemResponse> {
    jobs.dismiss_worker(&worker).await.map(|()| StatusCode::NO_CONTENT).map_err(refused)
}

/// Returns the log of a worker.
///
/// The log records each failure and the number of completed messages. It is retained for an hour after the worker
/// stops.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/workers/{worker}/logs", params(("worker" = String, Path, description = "ID of the worker")),
    responses(
        (status = 200, description = "The most recent log lines", body = WorkerLog),
        (status = 404, description = "The worker does not exist"),
        (status = 503, description = "A Raft group that stores queues has no leader"),
    )
))]
pub(super) async fn logs(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(worker): Name,
) -> Result<Json<WorkerLog>, ProblemResponse> {
    jobs.worker_log(&worker).await.map(Json).map_err(refused)
}
