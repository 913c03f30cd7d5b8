//! `/v1/queues/{queue}/dead`: messages that no attempt has answered.

use crate::body;
use crate::place::{Name, Parameters};
use crate::respond::ProblemResponse;
use axum::Json;
use tollgate_api::{MessageList, RedriveAnswer, RedriveRequest};

use super::batches::USUAL_LIMIT;
use super::desk::Desk;
use super::problems::{parsed, refused};

/// Failed messages of a queue, in the order of their batches.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/queues/{queue}/dead",
    params(
        ("queue" = String, Path, description = "Name of the queue"),
        ("after" = Option<String>, Query, description = "Id of the message behind which to begin"),
        ("limit" = Option<u32>, Query, description = "The most messages, up to 1000; 100 if it is left out"),
    ),
    responses(
        (status = 200, description = "The messages", body = MessageList),
        (status = 400, description = "A parameter is invalid"),
        (status = 404, description = "There is no such queue, or no message `after`"),
        (status = 503, description = "Its group has no leader"),
    )
))]
pub(super) async fn list(
    Desk(desk): Desk,
    Name(queue): Name,
    parameters: Parameters,
) -> Result<Json<MessageList>, ProblemResponse> {
    let [after, limit] = parameters.only(["after", "limit"])?;
    let limit = parsed("limit", limit, "a whole number")?.unwrap_or(USUAL_LIMIT);
    let messages = desk.dead_letters(&queue, after.as_deref(), limit).await.map_err(refused)?;
    Ok(Json(MessageList { messages }))
}

/// Runs failed messages of a queue again: all of them, or those that the body selects.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/queues/{queue}/dead/redrive", params(("queue" = String, Path, description = "Name of the queue")),
    request_body = RedriveRequest,
    responses(
        (status = 200, description = "They wait", body = RedriveAnswer),
        (status = 400, description = "The body is invalid"),
        (status = 404, description = "There is no such queue or batch"),
        (status = 409, description = "The batch was cancelled, or has expired"),
        (status = 413, description = "The body is too large"),
        (status = 503, description = "It could not be committed"),
    )
))]
pub(super) async fn redrive(
    Desk(desk): Desk,
    Name(queue): Name,
    body::Json(request): body::Json<RedriveRequest>,
) -> Result<Json<RedriveAnswer>, ProblemResponse> {
    let redriven = desk.redrive(&queue, &request).await.map_err(refused)?;
    Ok(Json(RedriveAnswer { redriven }))
}
