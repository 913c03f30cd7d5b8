//! Test helpers: clients, scripted node responses and sample services.

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::{get, post};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tollgate_client::{Client, Options};
use tollgate_middleware::{Fallback, RateLimitLayer};
use tower::{Service, ServiceExt};

/// Deadline of decisions in tests that wait for it.
pub(crate) const DEADLINE: Duration = Duration::from_millis(300);

pub(crate) fn client(url: &str) -> Client {
    Client::with_options(url, Options::default()).expect("an address")
}

/// The user that the header `x-user` names. A request without one is not limited.
pub(crate) fn identify(request: &Parts) -> Option<[(&'static str, String); 1]> {
    let user = request.headers.get("x-user")?.to_str().ok()?;
    Some([("user", user.to_owned())])
}

pub(crate) fn layer(url: &str, fallback: Fallback) -> RateLimitLayer {
    RateLimitLayer::new(client(url), identify).fallback(fallback).deadline(DEADLINE)
}

/// A service whose answers say that it was reached.
pub(crate) fn application(layer: RateLimitLayer) -> Router {
    let reached = || async { "reached" };
    Router::new()
        .route("/", get(reached))
        .route("/users/{id}", get(reached).post(reached))
        .route("/files/{*path}", post(reached))
        .layer(layer)
}

/// A request of user 42: a method, a path, and perhaps a media type, with spaces between them.
pub(crate) fn request(line: &str) -> Request<Body> {
    let mut words = line.split(' ');
    let mut word = || words.next().unwrap_or("");
    let request = Request::builder().method(word()).uri(word()).header("x-user", "42");
    request.header("content-type", word()).body(Body::empty()).expect("a request")
}

/// A response that has ended.
pub(crate) struct Answered {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Answered {
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("ASCII"))
    }
}

pub(crate) async fn send<S>(service: &S, request: Request<Body>) -> Answered
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone,
{
    let (parts, body) = service.clone().oneshot(request).await.expect("it cannot fail").into_parts();
    let body = body.collect().await.expect("a body").to_bytes();
    Answered { status: parts.status, headers: parts.headers, body }
}

/// The answer of a node to a request that meets the limit `pro`.
pub(crate) fn decision(allowed: bool) -> Value {
    let limit = json!({"name":"pro","allowed":allowed,"limit":10,"remaining":0,"reset_after_ms":9000,"shard":3,
        "retry_after_ms":if allowed { 0 } else { 1200 }});
    json!({"allowed":allowed,"remaining":0,"retry_after_ms":limit["retry_after_ms"],"reset_after_ms":9000,
        "degraded":false,"limits":[limit]})
}
