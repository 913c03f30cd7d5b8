//! An axum service with per-caller rate limits.
//!
//! With a node running: `cargo run -p tollgate-middleware --example axum`, and then
//! `curl -i -H 'x-api-key: 42' http://127.0.0.1:3000/users/7`.
#![expect(clippy::print_stdout, reason = "the example prints its URL")]

use std::error::Error;

use axum::extract::Path;
use axum::http::request::Parts;
use axum::routing::get;
use axum::{Router, serve};
use tollgate_client::ClusterClient;
use tollgate_middleware::RateLimitLayer;

#[tokio::main]
#[expect(clippy::disallowed_types, reason = "the example listens on a real socket")]
async fn main() -> Result<(), Box<dyn Error>> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
    println!("http://{}", listener.local_addr()?);
    Ok(serve(listener, service(ClusterClient::from_env()?)).await?)
}

/// Builds the service. The cluster's limits for the endpoint `users/_id` and the tier `basic` apply to it.
pub(crate) fn service(client: ClusterClient) -> Router {
    let limits = RateLimitLayer::new(client, identify).excluded(["/health"]);
    Router::new()
        .route("/users/{id}", get(async |Path(id): Path<u64>| format!("user {id}")))
        .route("/health", get(async || "ok"))
        .layer(limits)
}

/// Identifies callers by API key. Callers without a key share a bucket.
fn identify(request: &Parts) -> Option<[(&'static str, String); 2]> {
    let key = request.headers.get("x-api-key").and_then(|key| key.to_str().ok()).unwrap_or("anonymous");
    Some([("user", key.to_owned()), ("tier", "basic".to_owned())])
}
