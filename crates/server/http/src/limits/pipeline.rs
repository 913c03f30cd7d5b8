//! `POST /v1/pipeline`: the binary protocol.

use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::http::StatusCode;
use tollgate_api::frames;
use tollgate_gateway::{Gateway, Grant, in_order};

use crate::body::Raw;
use crate::limits::acquire::answer_all;
use crate::respond::{FullResponse, problem};

/// Size of the usual result in a frame, in bytes.
const RESULT_BYTES: usize = 80;

/// A frame of the binary protocol.
#[cfg(test)]
#[derive(utoipa::ToSchema)]
#[schema(value_type = String, format = Binary)]
#[expect(dead_code, reason = "it only describes bodies: generators of clients fail on one without a schema")]
struct Frame(Vec<u8>);

/// Decides a binary frame of up to 1000 independent requests, and answers with a frame of their results in the same order.
///
/// The module `frames` of the crate `tollgate-api` describes the format.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/pipeline", request_body(content = inline(Frame), content_type = "application/vnd.tollgate.frame"),
    responses(
        (status = 200, description = "The result of each request", body = inline(Frame), content_type = "application/vnd.tollgate.frame"),
        (status = 400, description = "The frame is malformed, and nothing was taken"),
        (status = 413, description = "The body is too large"),
    )
))]
pub(crate) async fn pipeline(
    State(gateway): State<Arc<Gateway>>,
    Extension(grant): Extension<Grant>,
    Raw(body): Raw,
) -> FullResponse {
    answer_frame(&gateway, &grant, &body).await
}

/// Answers a body of `POST /v1/pipeline`.
pub(crate) async fn answer_frame(gateway: &Gateway, grant: &Grant, body: &[u8]) -> FullResponse {
    let mut requests = match frames::read_requests(body) {
        Ok(requests) => requests,
        Err(error) => return problem(StatusCode::BAD_REQUEST, error.to_string()).into(),
    };

    // Unrelated callers share a frame, so a request that the token does not cover is refused alone.
    let (mut place, mut forbidden) = (0, Vec::new());
    requests.retain_mut(|request| {
        let bound = gateway.bind(grant, &request.prefix, &mut request.labels);
        if let Err(error) = bound {
            forbidden.push((place, Err(problem(StatusCode::FORBIDDEN, error.to_string()))));
        }
        place += 1;
        bound.is_ok()
    });

    let results = in_order(answer_all(gateway, grant, &requests).await, forbidden);
    let mut body = Vec::with_capacity(RESULT_BYTES * results.len());
    body.push(frames::VERSION);
    results.for_each(|result| frames::write_result(&mut body, &result));
    FullResponse { status: StatusCode::OK, media_type: frames::MEDIA_TYPE, headers: Vec::new(), body }
}
