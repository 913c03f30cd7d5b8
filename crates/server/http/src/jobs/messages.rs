//! Handlers that submit, read and cancel individual job messages.

use std::time::Duration;

use crate::body::Raw;
use crate::parameters::Name;
use crate::respond::{ProblemResponse, bad_field};
use axum::Json;
use axum::http::header::LOCATION;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use tollgate_api::{MAX_WAIT_MS, Problem, RawObject, integer, parse_json};
use tollgate_job_service::{MessageResult, RawMessage, Submitted};

use super::authorized_jobs::AuthorizedJobs;
use super::headers::{forwarded, idempotency_key};
use super::problems::refused;

/// Submits a message.
///
/// The message is durable once this request succeeds. Set `wait_ms` to wait for its result.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/queues/{queue}/messages", params(("queue" = String, Path, description = "Name of the queue")),
    request_body = tollgate_api::MessageRequest,
    responses(
        (status = 201, description = "The message, with its result if it finished within `wait_ms`", body = tollgate_api::MessageAnswer),
        (status = 400, description = "The message is invalid"),
        (status = 404, description = "The queue does not exist"),
        (status = 409, description = "The queue is draining, or the idempotency key was used for another submission"),
        (status = 413, description = "The request body is too large"),
        (status = 422, description = "The message is larger than the tenant's entire quota"),
        (status = 429, description = "The tenant's quota is exhausted"),
        (status = 503, description = "The change could not be committed"),
        (status = 507, description = "The disk is full"),
    )
))]
pub(super) async fn submit(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
    headers: HeaderMap,
    Raw(body): Raw,
) -> Result<Response, ProblemResponse> {
    let key = idempotency_key(&headers)?;
    let (message, wait_ms) = parse(&body)?;
    if wait_ms > MAX_WAIT_MS {
        return Err(bad_field("wait_ms", format!("must be at most {MAX_WAIT_MS}")));
    }
    let submitted = Submitted { queue, key, headers: forwarded(&headers), ..Submitted::default() };
    let mut upload = jobs.submit(submitted).await.map_err(refused)?;
    let replayed = upload.is_repeated().then_some([("idempotent-replayed", "true")]);
    if let Err(error) = upload.push(message).await {
        upload.discard().await;
        return Err(refused(error));
    }
    let (batch, _) = upload.finish(*blake3::hash(&body).as_bytes()).await.map_err(refused)?;
    let answer = jobs.first_message(batch, Duration::from_millis(wait_ms)).await.map_err(refused)?;
    let place = format!("/v1/messages/{}", answer.message_id);
    Ok((StatusCode::CREATED, [(LOCATION, place)], replayed, Json(answer)).into_response())
}

/// Splits a request into its message and `wait_ms`. `serde(flatten)` would lose the message's raw JSON.
fn parse(body: &[u8]) -> Result<(RawMessage, u64), ProblemResponse> {
    #[derive(Deserialize)]
    struct Wait {
        #[serde(default, deserialize_with = "integer::whole")]
        wait_ms: u64,
    }
    let mut fields: RawObject = parse_json(body).map_err(Problem::from)?;
    let Wait { wait_ms } = parse_json(body).map_err(Problem::from)?;
    fields.remove("wait_ms");
    Ok((parse_json(fields.to_string().as_bytes()).map_err(Problem::from)?, wait_ms))
}

/// Returns a message, with its result if available.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/messages/{message}", params(("message" = String, Path, description = "ID of the message")),
    responses(
        (status = 200, description = "The message", body = tollgate_api::MessageAnswer),
        (status = 404, description = "The message does not exist"),
        (status = 503, description = "The queue's Raft group has no leader"),
    )
))]
pub(super) async fn get(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(message): Name,
) -> Result<Json<MessageResult>, ProblemResponse> {
    jobs.message(&message).await.map(Json).map_err(refused)
}

/// Cancels a message.
///
/// If the message is already running, its result is discarded.
#[cfg_attr(test, utoipa::path(
    delete, path = "/v1/messages/{message}", params(("message" = String, Path, description = "ID of the message")),
    responses(
        (status = 200, description = "The updated message", body = tollgate_api::MessageAnswer),
        (status = 404, description = "The message does not exist"),
        (status = 503, description = "The change could not be committed"),
    )
))]
pub(super) async fn cancel(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(message): Name,
) -> Result<Json<MessageResult>, ProblemResponse> {
    jobs.cancel_message(&message).await.map(Json).map_err(refused)
}
