//! The HTTP API and its listener.

mod access;
mod admin;
mod body;
mod confirmation;
mod conn;
mod jobs;
mod legacy;
mod limits;
mod llm;
mod pages;
mod place;
mod proxies;
mod respond;

use std::sync::Arc;

use axum::http::header::{CONNECTION, RETRY_AFTER};
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use tollgate_api::Problem;
use tollgate_gateway::Gateway;
use tollgate_job_service::JobDesk;
use tollgate_llm_proxy::LlmProxy;
use utoipa::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use admin::{alerts, analytics, audit, backup, cluster, observe, redis, restore, silences, tokens};
use conn::protocol;
use limits::{acquire, batches, buckets, definitions, mode, pipeline, settle, stats};
use llm::{calls, providers};
use respond::ProblemResponse;

pub use admin::audit::audit_entry;
pub use conn::admin_socket::AdminSocket;
pub use conn::listener::Listener;
pub use conn::tls::Tls;
pub use pages::Pages;
pub use proxies::TrustedProxies;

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

/// Everything that a node answers.
#[derive(Clone)]
pub struct Api {
    router: Router,
    /// Answers the calls of the hot path, past the router; `None` before the node takes part in its cluster.
    gateway: Option<Arc<Gateway>>,
    pages: Arc<Pages>,
    proxies: Arc<TrustedProxies>,
}

impl Api {
    /// All calls, and their OpenAPI document, with the calls to AI providers that `llm` makes, and the queues of `jobs`; for browsers by the rules of `pages`, and for clients
    /// behind `proxies`.
    pub fn new(llm: Arc<LlmProxy>, jobs: JobDesk, pages: Pages, proxies: TrustedProxies) -> Self {
        let (gateway, pages, proxies) = (Arc::clone(llm.gateway()), Arc::new(pages), Arc::new(proxies));
        let router = calls::router(Arc::clone(&llm))
            .merge(router(Arc::clone(&gateway)).layer(Extension(llm)).layer(Extension(Arc::new(jobs))));
        let router = access::guard(router, Arc::clone(&gateway), Arc::clone(&proxies));
        let router = pages::guard(router, Arc::clone(&pages), Arc::clone(&gateway));
        let router = calls::with_errors_of_providers(protocol::guard(router));
        Self { router, gateway: Some(gateway), pages, proxies }
    }

    /// The answers of a node that takes part in no cluster yet: that it does not.
    pub fn starting() -> Self {
        let router = Router::new().route("/health", axum::routing::get(observe::health_at_start)).fallback(starting);
        Self { router: protocol::guard(router), gateway: None, pages: Arc::default(), proxies: Arc::default() }
    }
}

fn router(gateway: Arc<Gateway>) -> Router {
    let (router, document) = jobs::routes(OpenApiRouter::with_openapi(Document::openapi()))
        .routes(routes!(acquire::acquire))
        .routes(routes!(acquire::acquire_many))
        .routes(routes!(pipeline::pipeline))
        .routes(routes!(batches::acquire))
        .routes(routes!(batches::report))
        .routes(routes!(settle::reserve))
        .routes(routes!(settle::settle))
        .routes(routes!(definitions::list))
        .routes(routes!(definitions::get, definitions::put, definitions::delete))
        .routes(routes!(buckets::get, buckets::reset))
        .routes(routes!(cluster::get))
        .routes(routes!(cluster::add))
        .routes(routes!(cluster::remove))
        .routes(routes!(cluster::drain, cluster::undrain))
        .routes(routes!(cluster::make_token))
        .routes(routes!(cluster::drain_process))
        .routes(routes!(backup::get))
        .routes(routes!(restore::post))
        .routes(routes!(tokens::create, tokens::list))
        .routes(routes!(tokens::revoke))
        .routes(routes!(providers::add, providers::list))
        .routes(routes!(providers::get, providers::change, providers::delete))
        .routes(routes!(providers::list_routes))
        .routes(routes!(providers::get_route, providers::put_route, providers::delete_route))
        .routes(routes!(providers::rotate_secrets))
        .routes(routes!(providers::invalidate_answers))
        .routes(routes!(calls::call_neutrally))
        .routes(routes!(llm::stats::get))
        .routes(routes!(llm::stats::clean_up))
        .routes(routes!(audit::get))
        .routes(routes!(stats::get))
        .routes(routes!(analytics::get))
        .routes(routes!(mode::get, mode::put))
        .routes(routes!(mode::put_sizing))
        .routes(routes!(redis::import))
        .routes(routes!(alerts::list))
        .routes(routes!(alerts::test))
        .routes(routes!(alerts::explain))
        .routes(routes!(silences::add, silences::list))
        .routes(routes!(silences::get, silences::delete))
        .routes(routes!(observe::health))
        .routes(routes!(observe::ready))
        .routes(routes!(observe::metrics))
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

async fn starting() -> Response {
    let detail = "the node is starting: it waits for the other nodes of its cluster";
    let problem = respond::problem(StatusCode::SERVICE_UNAVAILABLE, detail);
    // The next request is to come over a connection that knows the node when it has started.
    ([(CONNECTION, "close"), (RETRY_AFTER, "1")], ProblemResponse(problem)).into_response()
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
