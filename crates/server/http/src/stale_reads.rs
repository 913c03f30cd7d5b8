//! Rejects or marks the reads of a node that has no lease of the metadata group, and whose state may be stale.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::CACHE_CONTROL;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use tollgate_api_service::ApiService;

use crate::respond::{ProblemResponse, problem};

/// The header that marks a response as possibly stale.
const STALE: &str = "tollgate-stale";

/// The resources under `/v1` whose stale reads are rejected. All others are marked, because clients and operators need
/// them during an outage, or because the metadata group does not hold them.
const REJECTED: [&str; 8] = ["alerts", "audit", "mode", "prices", "providers", "routes", "silences", "tokens"];

/// Routes that describe only the node itself.
const ALWAYS_CURRENT: [&str; 6] = ["/", "/health", "/healthcheck", "/ready", "/metrics", "/openapi.json"];

/// Adds the stale read check to a router.
pub(crate) fn guard(router: Router, api_service: Arc<ApiService>) -> Router {
    router.layer(from_fn_with_state(api_service, check))
}

/// Returns whether a stale read of `path` is rejected by default.
pub(crate) fn is_rejected(path: &str) -> bool {
    let resource = path.strip_prefix("/v1/").and_then(|rest| rest.split('/').next());
    resource.is_some_and(|resource| REJECTED.contains(&resource))
}

async fn check(State(api_service): State<Arc<ApiService>>, request: Request, next: Next) -> Response {
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD) || request.uri().path() == "/v1/explain";
    if !is_read || api_service.node().has_lease() || ALWAYS_CURRENT.contains(&request.uri().path()) {
        return next.run(request).await;
    }

    if is_rejected(request.uri().path()) && !accepts_stale(request.headers()) {
        let detail = "this node has no quorum, so its state may be stale; use a node that is ready";
        return ProblemResponse(problem(StatusCode::SERVICE_UNAVAILABLE, detail)).into_response();
    }

    let mut response = next.run(request).await;
    response.headers_mut().insert(STALE, HeaderValue::from_static("true"));
    response
}

/// Returns whether the request accepts a stale response of any age (RFC 9111, section 5.2.1.2).
fn accepts_stale(headers: &HeaderMap) -> bool {
    let values = headers.get_all(CACHE_CONTROL).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|directive| directive.trim().eq_ignore_ascii_case("max-stale"))
}
