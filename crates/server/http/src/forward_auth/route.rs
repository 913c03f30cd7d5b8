//! Routes the forward auth requests that the fast path does not serve, such as those of HTTP/2.

use std::net::Ipv4Addr;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use futures::FutureExt;
use tollgate_api_service::ApiService;

use crate::access::Origin;
use crate::body::discard;
use crate::forward_auth::service::ForwardAuthService;
use crate::forward_auth::subrequest::ROUTE;
use crate::respond::FullResponse;

/// Adds the routes. They bypass the router's existing middleware, which would take the visitor's `Authorization`,
/// `Host` and `Origin` for the caller's.
pub(crate) fn add_to(router: Router, service: Arc<ForwardAuthService>, api_service: Arc<ApiService>) -> Router {
    let handler = axum::routing::any(move |request: Request| respond(service, api_service, request).boxed());
    ["", "/", "/{*path}"].iter().fold(router, |router, rest| router.route(&format!("{ROUTE}{rest}"), handler.clone()))
}

async fn respond(service: Arc<ForwardAuthService>, api_service: Arc<ApiService>, request: Request) -> FullResponse {
    // An early response resets the HTTP/2 stream, which some clients report as a failure.
    let (head, mut body) = request.into_parts();
    discard(&mut body, head.version, api_service.in_flight()).await;

    let mut subrequest = service.subrequest(match head.extensions.get() {
        Some(Origin::Client(address)) => *address,
        Some(Origin::Operator) | None => Ipv4Addr::UNSPECIFIED.into(),
    });
    let target = head.uri.path_and_query().map_or(ROUTE, |target| target.as_str());
    subrequest.set_request_line(head.method.as_str().as_bytes(), target.as_bytes());
    for (name, value) in &head.headers {
        subrequest.add_header(name.as_str().as_bytes(), value.as_bytes());
    }
    if let Some(authority) = head.uri.authority() {
        subrequest.add_header(b"host", authority.as_str().as_bytes());
    }

    let mut response = FullResponse::default();
    service.respond(&api_service, &subrequest, &mut response).await;
    response
}
