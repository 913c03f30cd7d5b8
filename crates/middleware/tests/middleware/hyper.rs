//! Tests the layer with a hyper service.

use std::convert::Infallible;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tollgate_middleware::Fallback;
use tollgate_test_support::scripted::{Scripted, answer};
use tower::{Layer, service_fn};

use crate::support::{decision, layer};

/// The response to one request over a connection of its own.
async fn get(node: &Scripted, path: &str) -> String {
    let reached =
        |_: Request<Incoming>| async { Ok::<_, Infallible>(Response::new(Full::new(Bytes::from("reached")))) };
    let layer = layer(&node.url, Fallback::Deny).endpoint(|request| request.uri.path().to_owned());
    let service = TowerToHyperService::new(layer.layer(service_fn(reached)));

    let (mut caller, connection) = duplex(64 << 10);
    let head = format!("GET {path} HTTP/1.1\r\nhost: shop\r\nx-user: 42\r\nconnection: close\r\n\r\n");
    caller.write_all(head.as_bytes()).await.expect("there is room for it");
    let builder = Builder::new(TokioExecutor::new());
    builder.serve_connection(TokioIo::new(connection), service).await.expect("it is served");
    let mut response = String::new();
    caller.read_to_string(&mut response).await.expect("it is text");
    response
}

#[tokio::test]
async fn an_allowed_request_reaches_the_service_and_a_denied_one_does_not() {
    let node = Scripted::start([answer(200, &decision(true)), answer(429, &decision(false))]).await;
    for (status, body) in
        [("HTTP/1.1 200 OK", "reached"), ("HTTP/1.1 429 Too Many Requests", r#""violated-policies":["pro"]"#)]
    {
        let response = get(&node, "/orders").await;
        assert!(response.starts_with(status) && response.contains(body), "{response}");
    }
    assert!(node.seen().iter().all(|seen| seen.contains(r#""endpoint":"orders""#)), "{:?}", node.seen());
}
