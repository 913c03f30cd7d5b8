//! Middleware that serves the console's files, and turns a session cookie into an `Authorization` header.
//!
//! It runs before the access check, which therefore treats the console like any other client.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::http::header::{AUTHORIZATION, CACHE_CONTROL, CONNECTION, X_CONTENT_TYPE_OPTIONS};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use tollgate_api_service::ApiService;
use tollgate_auth::{Credential, Scope};

use crate::access::{caller_of, credential_of};
use crate::console::session::Sessions;
use crate::console::{cookie, files};

/// Adds the console to a router that checks access.
pub(crate) fn add_to(router: Router, sessions: Sessions, api_service: Arc<ApiService>) -> Router {
    if sessions.console.is_enabled { router.layer(from_fn_with_state((sessions, api_service), serve)) } else { router }
}

/// Adds the console's files to the router of a node that is starting.
pub(crate) fn add_to_starting(router: Router) -> Router {
    router.layer(from_fn(serve_at_start))
}

async fn serve(
    State((sessions, api_service)): State<(Sessions, Arc<ApiService>)>,
    mut request: Request,
    next: Next,
) -> Response {
    if let Some(response) = files::respond(&request, &|| other_origins(&api_service, &sessions, &request)) {
        return response;
    }

    let is_session = cookie::applies_to(&request) && add_credential(&api_service, &mut request);
    let mut response = next.run(request).await;
    if is_session {
        // A shared cache saw no `Authorization` header, and could serve the response to others (RFC 9111, 3.5).
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    response
}

async fn serve_at_start(request: Request, next: Next) -> Response {
    let Some(response) = files::respond(&request, &Vec::new) else { return next.run(request).await };
    // Only new connections see the full API after startup.
    ([(CONNECTION, "close"), (X_CONTENT_TYPE_OPTIONS, "nosniff")], response).into_response()
}

/// Adds the session's token, unless the request has its own. Returns whether it did.
fn add_credential(api_service: &ApiService, request: &mut Request) -> bool {
    let headers = request.headers_mut();
    if credential_of(headers).is_some_and(Credential::is_claimed) {
        return false;
    }
    let Some(session) = cookie::session(api_service, headers) else { return false };
    let mut bearer =
        HeaderValue::try_from(format!("Bearer {}", session.credential)).expect("a valid credential is ASCII");
    bearer.set_sensitive(true);
    headers.insert(AUTHORIZATION, bearer);
    request.extensions_mut().insert(session);
    true
}

/// Returns the origins of the other members, for failover. Empty unless the caller may read `/v1/cluster`.
fn other_origins(api_service: &ApiService, sessions: &Sessions, request: &Request) -> Vec<String> {
    let session = cookie::session(api_service, request.headers()).map(|session| session.credential);
    let credential = session.as_deref().or_else(|| credential_of(request.headers()));
    let caller = caller_of(request, credential, &sessions.proxies);
    if !api_service.authorize(caller, Scope::Read).is_ok_and(|permissions| !permissions.is_bound()) {
        return Vec::new();
    }

    let scheme = if sessions.console.uses_tls { "https" } else { "http" };
    let others =
        api_service.node().cluster_status().nodes.into_iter().filter(|node| node.id != api_service.node().number());
    others.filter_map(|node| Some(format!("{scheme}://{}", node.http?))).collect()
}
