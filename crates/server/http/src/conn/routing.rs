//! Passes the requests of one connection to the router, for both HTTP versions.

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::HeaderValue;
use axum::http::header::STRICT_TRANSPORT_SECURITY;
use axum::response::Response;
use axum::routing::RouterIntoService;
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::{TowerToHyperService, TowerToHyperServiceFuture};
use tollgate_listener::{Admission, SharedStream};

use crate::access::Origin;
use crate::conn::protocol::HSTS;
use crate::conn::unread_body::UnreadBodies;

/// The router's work on one request.
pub(super) type Handling = TowerToHyperServiceFuture<RouterIntoService<Body>, Request>;

pub(super) struct Routing {
    router: TowerToHyperService<RouterIntoService<Body>>,
    pub(super) stream: SharedStream,
    admission: Admission,
    is_secure: bool,
    unread: UnreadBodies,
}

impl Routing {
    pub(super) fn new(router: &Router, stream: SharedStream, admission: Admission, is_secure: bool) -> Self {
        let router = TowerToHyperService::new(router.clone().into_service());
        Self { router, stream, admission, is_secure, unread: UnreadBodies::default() }
    }

    /// Routes a request, and then discards its body if the handler has not read it.
    ///
    /// `supervise` awaits the handler, and marks the connection as busy meanwhile. It must be idle during the discard,
    /// or overlapping HTTP/2 requests without a token could keep it from being evicted.
    pub(super) async fn respond<F: Future<Output = Response>>(
        &self,
        mut request: Request<Incoming>,
        supervise: impl FnOnce(Handling) -> F,
    ) -> Response {
        request.extensions_mut().insert(Origin::Client(self.stream.client_address()));
        request.extensions_mut().insert(self.admission);
        let handle = |request| supervise(self.router.call(request));
        let mut response = self.unread.discard_after(request.map(Body::new), handle).await;
        if self.is_secure {
            response.headers_mut().insert(STRICT_TRANSPORT_SECURITY, HeaderValue::from_static(HSTS));
        }
        response
    }
}
