//! `POST /v1/pipeline`: the binary protocol.

use std::sync::Arc;

use axum::extract::{Extension, State};
use tollgate_api_service::{ApiService, Permissions};

use crate::body::Raw;
use crate::limits::acquire::response;
use crate::limits::deciding::Format;
use crate::respond::FullResponse;

/// A frame of the binary protocol.
#[cfg(test)]
#[derive(utoipa::ToSchema)]
#[schema(value_type = String, format = Binary)]
#[expect(dead_code, reason = "it only describes bodies: generators of clients fail on one without a schema")]
struct Frame(Vec<u8>);

/// Acquires units for a binary frame of requests.
///
/// A frame contains up to 1000 independent requests. The response frame has their results in the same order. The
/// `frames` module of the `tollgate-api` crate describes the format.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/pipeline", request_body(content = inline(Frame), content_type = "application/vnd.tollgate.frame"),
    responses(
        (status = 200, description = "The result of each request", body = inline(Frame), content_type = "application/vnd.tollgate.frame"),
        (status = 400, description = "The frame is malformed; nothing was charged"),
        (status = 413, description = "The request body is too large"),
    )
))]
pub(crate) async fn pipeline(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    Raw(body): Raw,
) -> FullResponse {
    response(&api_service, &permissions, Format::Frame, &body).await
}
