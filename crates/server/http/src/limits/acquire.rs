//! Handlers for rate limit decisions: `POST /v1/acquire` and `POST /v1/acquire_many`.

use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::value::RawValue;
use tollgate_api::{
    AcquireManyRequest, AcquireRequest, FieldError, MAX_REQUESTS, Problem, SliceAnswer, frames, parse_json,
};
use tollgate_api_service::{ApiService, Permissions, to_decide};
use tollgate_node::Slice;

use crate::access::refusal;
use crate::body::Raw;
use crate::limits::deciding::{Exchange, Format};
use crate::render::Renderer;
use crate::respond::{FullResponse, acquire_problem, problem};

fn slice_answer(Slice { requests, ttl, reservation }: Slice) -> SliceAnswer {
    SliceAnswer { requests, ttl_ms: ttl.as_millis() as u64, reservation }
}

/// Acquires units for a request.
///
/// An allowed request is charged to every matching limit. A denied request is charged to none.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/acquire", request_body = AcquireRequest<'_>,
    responses(
        (status = 200, description = "The request is allowed", body = tollgate_api::AcquireAnswer),
        (status = 400, description = "The request is invalid"),
        (status = 413, description = "The request body is too large"),
        (status = 422, description = "The cost exceeds the capacity of a limit, so a retry cannot succeed"),
        (status = 429, description = "A limit denied the request", body = tollgate_api::QuotaExceeded, content_type = "application/problem+json"),
        (status = 503, description = "The cluster is unavailable or overloaded. The request is not allowed, but can stay charged after a crash"),
    )
))]
pub(crate) async fn acquire(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    Raw(body): Raw,
) -> FullResponse {
    response(&api_service, &permissions, Format::Single, &body).await
}

/// Acquires units for up to 1000 independent requests.
///
/// Results are in request order. The status is 200 even if individual requests are denied or fail.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/acquire_many", request_body = AcquireManyRequest<'_>,
    responses(
        (status = 200, description = "The result and status of each request", body = tollgate_api::AcquireManyAnswer),
        (status = 400, description = "The list of requests is invalid"),
        (status = 413, description = "The request body is too large"),
    )
))]
pub(crate) async fn acquire_many(
    State(api_service): State<Arc<ApiService>>,
    Extension(permissions): Extension<Permissions>,
    Raw(body): Raw,
) -> FullResponse {
    response(&api_service, &permissions, Format::List, &body).await
}

/// The response to a body, for a handler of the router.
pub(super) async fn response(
    api_service: &ApiService,
    permissions: &Permissions,
    format: Format,
    body: &[u8],
) -> FullResponse {
    let mut renderer = Renderer::with_own_buffers();
    Box::pin(answer(Exchange { api_service, permissions, format, renderer: &mut renderer }, body)).await;
    renderer.response
}

/// Decides the requests in a body and writes the response to the renderer.
pub(crate) async fn answer(mut exchange: Exchange<'_>, body: &[u8]) {
    // Boxed, so that the future of a plain request stays small.
    if exchange.decide_plain(body).await.is_none()
        && let Err(rejection) = Box::pin(parse_and_decide(&mut exchange, body)).await
    {
        exchange.renderer.response = rejection;
    }
}

async fn parse_and_decide(exchange: &mut Exchange<'_>, body: &[u8]) -> Result<(), FullResponse> {
    let Exchange { api_service, permissions, .. } = *exchange;
    let bind = |request: &mut AcquireRequest<'_>| {
        api_service.bind(permissions, &request.prefix, &request.endpoint, &mut request.labels)
    };
    match exchange.format {
        Format::Single => {
            let mut request = api_service.check(parse_json(body)).map_err(Problem::from)?;
            bind(&mut request).map_err(|error| refusal(&error))?;
            let verdict = api_service.acquire(permissions, &request, None).await.map_err(acquire_problem)?;
            exchange.describe(&verdict, &to_decide(None, &request, &[], None));
            if request.is_peek() {
                exchange.renderer.describe_usage();
            }
            exchange.renderer.document.slice =
                api_service.slice(permissions, &request, &verdict).await.map(slice_answer);
            verdict.view(|verdict| exchange.renderer.respond(verdict));
        }
        Format::List => {
            // One request that the token does not cover rejects all: the client has the wrong token.
            let mut requests: Vec<_> =
                api_service.check(parse_list(body))?.into_iter().map(|parsed| api_service.check(parsed)).collect();
            requests.iter_mut().flatten().try_for_each(bind).map_err(|error| refusal(&error))?;
            exchange.decide_parsed(requests).await;
        }
        Format::Frame => {
            // Unrelated callers share a frame, so a request that the token does not cover is rejected alone.
            let parsed = api_service.check(frames::read_requests(body));
            let requests = parsed.map_err(|error| problem(StatusCode::BAD_REQUEST, error.to_string()))?;
            let bound = |mut request| {
                bind(&mut request).map(|()| request).map_err(|error| problem(StatusCode::FORBIDDEN, error.to_string()))
            };
            let requests = requests.into_iter().map(bound).collect();
            exchange.decide_parsed(requests).await;
        }
    }
    Ok(())
}

/// A list of unparsed requests.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the field `requests`")]
struct RawRequests<'a> {
    #[serde(borrow)]
    requests: Vec<&'a RawValue>,
}

/// Parses a list in one pass. On an error, parses each request separately, so that only the invalid ones fail.
fn parse_list(body: &[u8]) -> Result<Vec<Result<AcquireRequest<'_>, Problem>>, Problem> {
    let check_length = |length| match length {
        ..=MAX_REQUESTS => Ok(()),
        _ => Err(FieldError::new("requests", format!("must have at most {MAX_REQUESTS} requests, got {length}"))),
    };
    if let Ok(AcquireManyRequest { requests }) = parse_json(body) {
        check_length(requests.len())?;
        return Ok(requests.into_iter().map(Ok).collect());
    }
    let RawRequests { requests } = parse_json(body)?;
    check_length(requests.len())?;
    Ok(requests.into_iter().map(|request| parse_json(request.get().as_bytes()).map_err(Problem::from)).collect())
}
