//! The HTTP API and its listener.

mod access;
mod admin;
mod body;
mod confirmation;
mod conn;
mod erased;
mod jobs;
mod legacy;
mod limits;
mod llm;
#[cfg(test)]
mod openapi;
mod pages;
mod place;
mod proxies;
mod render;
mod respond;
mod routes;
mod stale_reads;

use std::sync::Arc;

use axum::http::StatusCode;
use axum::http::header::{CONNECTION, RETRY_AFTER};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use tollgate_job_service::JobDesk;
use tollgate_llm_proxy::LlmProxy;

use admin::observe;
use conn::protocol;
use llm::calls;
use respond::ProblemResponse;

pub use admin::audit::audit_entry;
pub use conn::admin_socket::AdminSocket;
pub use conn::listener::Listener;
pub use conn::tls::Tls;
pub use pages::Pages;
pub use proxies::TrustedProxies;

/// Everything that a node answers.
#[derive(Clone)]
pub struct Api {
    router: Router,
    /// It and its gateway serve the fast path; `None` until the node has joined its cluster.
    llm: Option<Arc<LlmProxy>>,
    pages: Arc<Pages>,
    proxies: Arc<TrustedProxies>,
}

impl Api {
    /// All calls, and their OpenAPI document, with the calls to AI providers that `llm` makes, and the queues of `jobs`; for browsers by the rules of `pages`, and for clients
    /// behind `proxies`.
    // Inline for the build time: see the module `routes`.
    #[inline]
    pub fn new(llm: Arc<LlmProxy>, jobs: JobDesk, pages: Pages, proxies: TrustedProxies) -> Self {
        Self::guarding(routes::router(Arc::clone(llm.gateway())), llm, jobs, pages, proxies)
    }

    fn guarding(routes: Router, llm: Arc<LlmProxy>, jobs: JobDesk, pages: Pages, proxies: TrustedProxies) -> Self {
        let (gateway, pages, proxies) = (Arc::clone(llm.gateway()), Arc::new(pages), Arc::new(proxies));
        let router = calls::router(Arc::clone(&llm))
            .merge(routes.layer(Extension(Arc::clone(&llm))).layer(Extension(Arc::new(jobs))));
        let router = stale_reads::guard(router, Arc::clone(&gateway));
        let router = access::guard(router, Arc::clone(&gateway), Arc::clone(&proxies));
        let router = pages::guard(router, Arc::clone(&pages), gateway);
        let router = calls::with_errors_of_providers(protocol::guard(router));
        Self { router, llm: Some(llm), pages, proxies }
    }

    /// The answers of a node that takes part in no cluster yet: that it does not.
    pub fn starting() -> Self {
        let router = Router::new().route("/health", axum::routing::get(observe::health_at_start)).fallback(starting);
        Self { router: protocol::guard(router), llm: None, pages: Arc::default(), proxies: Arc::default() }
    }
}

async fn starting() -> Response {
    let detail = "the node is starting: it waits for the other nodes of its cluster";
    let problem = respond::problem(StatusCode::SERVICE_UNAVAILABLE, detail);
    // The next request is to come over a connection that knows the node when it has started.
    ([(CONNECTION, "close"), (RETRY_AFTER, "1")], ProblemResponse(problem)).into_response()
}
