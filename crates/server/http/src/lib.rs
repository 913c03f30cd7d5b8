//! The HTTP API.
//!
//! `conn::fast_path` serves decisions over HTTP/1, and axum serves every other request (`routes`). Both pass an acquire
//! to `limits::acquire`, which parses it and calls the [`ApiService`](tollgate_api_service::ApiService).

mod access;
mod admin;
mod body;
mod browser_policy;
mod cluster_stats;
mod confirmation;
mod conn;
mod console;
mod envoy_json;
mod erased;
mod forward_auth;
mod index;
mod jobs;
mod legacy;
mod limits;
mod llm;
#[cfg(test)]
mod openapi;
mod parameters;
mod proxies;
mod render;
mod reports;
mod respond;
mod routes;
mod stale_reads;
mod upload_meter;

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::{CONNECTION, RETRY_AFTER};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use tollgate_config::ForwardAuth;
use tollgate_job_service::JobService;
use tollgate_llm_proxy::LlmProxy;
use tollgate_rls::Rls;

use admin::observe;
use conn::protocol;
use console::session::Sessions;
use forward_auth::limit_warnings::ForwardAuthCheck;
use forward_auth::service::ForwardAuthService;
use llm::{call_errors, calls};
use respond::ProblemResponse;

pub use admin::audit::audit_entry;
pub use admin::observe::node_health;
pub use browser_policy::{BrowserPolicy, Console};
pub use conn::admin_socket::AdminSocket;
pub use conn::server::Http;
pub use forward_auth::limit_warnings::forward_auth_warnings;
pub use proxies::TrustedProxies;

/// A node's HTTP API: its routes and middleware.
#[derive(Clone)]
pub struct Api {
    router: Router,
    /// The LLM proxy and its API service, for the fast path. `None` until the node has joined its cluster.
    llm: Option<Arc<LlmProxy>>,
    browser_policy: Arc<BrowserPolicy>,
    proxies: Arc<TrustedProxies>,
    forward_auth: Arc<ForwardAuthService>,
}

impl Api {
    /// Builds the full API. `llm` serves LLM calls and `jobs` serves batch jobs. `browser_policy` restricts browser requests,
    /// and `proxies` determines client addresses. `labels` describes forward auth requests.
    pub fn new(
        llm: Arc<LlmProxy>,
        jobs: JobService,
        browser_policy: BrowserPolicy,
        proxies: TrustedProxies,
        labels: &ForwardAuth,
    ) -> Self {
        Self::guarding(routes::router(Arc::clone(llm.api_service())), llm, jobs, browser_policy, proxies, labels)
    }

    fn guarding(
        routes: Router,
        llm: Arc<LlmProxy>,
        jobs: JobService,
        browser_policy: BrowserPolicy,
        proxies: TrustedProxies,
        labels: &ForwardAuth,
    ) -> Self {
        let (api_service, browser_policy, proxies) =
            (Arc::clone(llm.api_service()), Arc::new(browser_policy), Arc::new(proxies));
        let sessions = Sessions { console: browser_policy.console, proxies: Arc::clone(&proxies) };
        let limit_check = Arc::new(ForwardAuthCheck::new(labels, !proxies.is_empty()));
        let routes = routes.layer((Extension(sessions.clone()), Extension(limit_check)));
        let router = calls::router(Arc::clone(&llm))
            .merge(routes.layer(Extension(Arc::clone(&llm))).layer(Extension(Arc::new(jobs))));
        let router = stale_reads::guard(router, Arc::clone(&api_service));
        let router = access::guard(router, Arc::clone(&api_service), Arc::clone(&proxies));
        let router = console::middleware::add_to(router, sessions, Arc::clone(&api_service));
        let router = browser_policy::guard(router, Arc::clone(&browser_policy), Arc::clone(&api_service));
        let forward_auth = Arc::new(ForwardAuthService::new(labels, Arc::clone(&proxies)));
        let router = forward_auth::route::add_to(router, Arc::clone(&forward_auth), api_service);
        let router = call_errors::with_errors_of_providers(protocol::guard(router));
        Self { router, llm: Some(llm), browser_policy, proxies, forward_auth }
    }

    /// Serves the statistics of the whole cluster, and reports this node's part to its peers.
    #[must_use]
    pub fn with_cluster_stats(self, llm: &Arc<LlmProxy>, has_tls: bool) -> Self {
        let stats = cluster_stats::start(llm, if has_tls { "https" } else { "http" });
        Self { router: self.router.layer(Extension(Arc::new(stats))), ..self }
    }

    /// Serves `POST /json` from the Envoy rate limit service.
    #[must_use]
    pub fn with_rls(self, rls: Arc<Rls>) -> Self {
        Self { router: self.router.layer(Extension(rls)), ..self }
    }

    /// Builds the startup API, which returns 503 until the node has joined its cluster.
    pub fn starting() -> Self {
        Self::starting_with(Console::default(), "loading its data")
    }

    /// Like [`Api::starting`], but also serves the console's files, and names the `cause` of the wait.
    pub fn starting_with(settings: Console, cause: &str) -> Self {
        let router = Router::new().route("/health", axum::routing::get(observe::health_at_start)).fallback(starting);
        let router = router.with_state(format!("the node is starting: {cause}"));
        let router = if settings.is_enabled { console::middleware::add_to_starting(router) } else { router };
        Self {
            router: protocol::guard(router),
            llm: None,
            browser_policy: Arc::default(),
            proxies: Arc::default(),
            forward_auth: Arc::default(),
        }
    }
}

async fn starting(State(detail): State<String>) -> Response {
    let problem = respond::problem(StatusCode::SERVICE_UNAVAILABLE, detail);
    // Close the connection, because only new connections see the full API after startup.
    ([(CONNECTION, "close"), (RETRY_AFTER, "1")], ProblemResponse(problem)).into_response()
}
