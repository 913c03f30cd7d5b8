//! The table of routes, and the OpenAPI document that is derived from it.
//!
//! A handler is compiled in the crate that compiles the function that routes it, and an `#[inline]` function is compiled
//! in its caller's crate. So the routes of [`decisions`] get this crate's full optimization. All others are routed by
//! `#[inline]` functions and compile in `tollgate-daemon`, whose lower level shortens the first build.

use std::sync::Arc;

use axum::Router;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use tollgate_api::Problem;
use tollgate_gateway::Gateway;
use utoipa::OpenApi;
use utoipa_axum::router::OpenApiRouter;

use crate::admin::{alerts, analytics, audit, backup, cluster, observe, redis, restore, silences, tokens};
use crate::erased::documented;
use crate::limits::{acquire, batches, buckets, definitions, mode, pipeline, settle, stats};
use crate::llm::{calls, providers, stats as llm_stats};
use crate::respond::{self, ProblemResponse};
use crate::{jobs, legacy};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Tollgate",
        description = "A rate limiter that never admits more than the limit and answers from memory. \
                   Durations are whole milliseconds, rounded up. Errors are application/problem+json (RFC 9457). \
                   Calls to AI providers below /openai/v1 and /anthropic/v1 have the providers' own forms, errors among them.",
        license(name = "Apache-2.0", identifier = "Apache-2.0")
    ),
    components(schemas(Problem))
)]
struct Document;

/// The routes that decide requests.
fn decisions(router: OpenApiRouter<Arc<Gateway>>) -> OpenApiRouter<Arc<Gateway>> {
    router
        .routes(documented!(acquire: acquire))
        .routes(documented!(acquire: acquire_many))
        .routes(documented!(pipeline: pipeline))
        .routes(documented!(batches: acquire))
        .routes(documented!(batches: report))
        .routes(documented!(settle: reserve))
        .routes(documented!(settle: settle))
        .routes(documented!(calls: call_neutrally))
}

/// All routes but those of LLM calls in the providers' own formats.
#[inline]
pub(crate) fn router(gateway: Arc<Gateway>) -> Router {
    let (router, document) = decisions(jobs::routes(OpenApiRouter::with_openapi(Document::openapi())))
        .routes(documented!(definitions: list))
        .routes(documented!(definitions: get, put, delete))
        .routes(documented!(buckets: get, reset))
        .routes(documented!(cluster: get))
        .routes(documented!(cluster: add))
        .routes(documented!(cluster: remove))
        .routes(documented!(cluster: drain, undrain))
        .routes(documented!(cluster: make_token))
        .routes(documented!(cluster: drain_process))
        .routes(documented!(backup: get))
        .routes(documented!(restore: post))
        .routes(documented!(tokens: create, list))
        .routes(documented!(tokens: revoke))
        .routes(documented!(providers: add, list))
        .routes(documented!(providers: get, change, delete))
        .routes(documented!(providers: list_routes))
        .routes(documented!(providers: get_route, put_route, delete_route))
        .routes(documented!(providers: rotate_secrets))
        .routes(documented!(providers: invalidate_answers))
        .routes(documented!(llm_stats: get))
        .routes(documented!(llm_stats: clean_up))
        .routes(documented!(audit: get))
        .routes(documented!(stats: get))
        .routes(documented!(analytics: get))
        .routes(documented!(mode: get, put))
        .routes(documented!(mode: put_sizing))
        .routes(documented!(redis: import))
        .routes(documented!(alerts: list))
        .routes(documented!(alerts: test))
        .routes(documented!(alerts: explain))
        .routes(documented!(silences: add, list))
        .routes(documented!(silences: get, delete))
        .routes(documented!(observe: health))
        .routes(documented!(observe: ready))
        .routes(documented!(observe: metrics))
        .split_for_parts();

    // The document has the calls that were routed, and so cannot miss one.
    let document = Arc::new(observe::openapi_document(document));
    router
        .route("/openapi.json", axum::routing::get(move || observe::openapi(Arc::clone(&document))))
        .merge(jobs::provider_protocols())
        .merge(legacy::router().layer(jobs::compression()))
        .method_not_allowed_fallback(method_not_allowed)
        .fallback(not_found)
        .with_state(gateway)
}

async fn not_found(uri: Uri) -> Response {
    let detail = format!("there is no {}; /openapi.json lists what there is", uri.path());
    respond::not_found(detail).into_response()
}

async fn method_not_allowed(method: Method, uri: Uri) -> Response {
    let detail = format!("{} does not take {method}", uri.path());
    let problem = Problem::new(StatusCode::METHOD_NOT_ALLOWED.as_u16(), "Method not allowed", detail);
    ProblemResponse(problem).into_response()
}
