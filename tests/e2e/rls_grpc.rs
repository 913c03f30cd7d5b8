//! Tests the gRPC transport of the Envoy rate limit service with raw messages.

#![expect(clippy::disallowed_types, reason = "the test opens its own connection")]

use bytes::Bytes;
use futures::future::join_all;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio::net::TcpStream;
use tollgate_test_support::node::{Home, Node};

use crate::rls::start;

type Connection = SendRequest<Full<Bytes>>;

/// A request for the entry `two` of the domain `web`, with a value that is not UTF-8.
const MESSAGE: &[u8] = b"\x0a\x03web\x12\x0a\x0a\x08\x0a\x03two\x12\x01\xff";

async fn connect(node: &Node) -> Connection {
    let stream = TcpStream::connect(node.rls()).await.expect("the port is open");
    let (sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await.expect("HTTP/2");
    tokio::spawn(connection);
    sender
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

/// Returns the overall code, or the number of the gRPC error.
async fn call(connection: &Connection, token: &str, body: Vec<u8>) -> String {
    let request = Request::post("http://localhost/envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit")
        .header("content-type", "application/grpc")
        .header("authorization", format!("Bearer {token}"))
        .body(body.into());
    let response = connection.clone().send_request(request.expect("a valid request")).await.expect("a response");
    if let Some(error) = response.headers().get("grpc-status") {
        return error.to_str().expect("a number").to_owned();
    }
    let body = response.into_body().collect().await.expect("a body");
    assert_eq!(body.trailers().expect("trailers")["grpc-status"], "0");
    ["UNKNOWN", "OK", "OVER_LIMIT"][usize::from(body.to_bytes()[6])].to_owned()
}

#[tokio::test]
async fn malformed_calls_charge_nothing_and_leave_the_connection_usable() {
    let node = start("");
    let connection = connect(&node).await;
    for (body, expected) in [
        (Vec::new(), "3"),
        (framed(b""), "3"),
        (framed(b"\xff\xff"), "3"),
        (framed(MESSAGE)[..9].to_vec(), "3"),
        (framed(MESSAGE).repeat(2), "3"),
        (b"\x00\xff\xff\xff\xff".to_vec(), "8"),
        (framed(&b"\x12\x00".repeat(1_001)), "8"),
        (b"\x01\x00\x00\x00\x00".to_vec(), "12"),
    ] {
        assert_eq!(call(&connection, "none", body.clone()).await, expected, "{body:?}");
    }

    let codes = join_all((0..20).map(|_| call(&connection, "none", framed(MESSAGE)))).await;
    assert_eq!(codes.iter().filter(|code| *code == "OK").count(), 2, "{codes:?}");
}

#[tokio::test]
async fn each_call_is_authorized_and_tenants_have_their_own_buckets() {
    let node = start("");
    let connection = connect(&node).await;
    assert_eq!(call(&connection, "none", framed(MESSAGE)).await, "OK");

    for (token, expected) in [
        (json!({"name": "red", "scopes": ["acquire"], "labels": {"team": "red"}}), &["OK", "OK", "OVER_LIMIT"][..]),
        (json!({"name": "reader", "scopes": ["read"]}), &["7"]),
        (json!({"name": "admin", "scopes": ["admin"]}), &["OK", "OVER_LIMIT"]),
    ] {
        let created = node.post("/v1/tokens", token).await.body;
        for code in expected {
            assert_eq!(call(&connection, created["token"].as_str().expect("a token"), framed(MESSAGE)).await, *code);
        }
    }
    for token in ["none", "tg_wrong"] {
        assert_eq!(call(&connection, token, framed(MESSAGE)).await, "16");
    }
}

#[tokio::test]
async fn the_port_has_its_own_anonymous_access() {
    let open = start("auth: none");
    open.post("/v1/tokens", json!({"name": "admin", "scopes": ["admin"]})).await;
    let connection = connect(&open).await;
    assert_eq!(call(&connection, "none", framed(MESSAGE)).await, "OK");
    assert_eq!(call(&connection, "tg_wrong", framed(MESSAGE)).await, "16");
    for path in ["/json", "/v1/acquire"] {
        assert_eq!(open.post(path, json!({})).await.status, 401, "{path}");
    }

    let closed = start("auth: {anonymous: []}");
    assert_eq!(call(&connect(&closed).await, "none", framed(MESSAGE)).await, "16");
    assert_eq!(closed.get("/v1/limits").await.status, 200);
}

#[tokio::test]
async fn a_node_on_a_network_requires_a_token_on_this_port_too() {
    let node = Home::with_config("{rls: '127.0.0.1:0', resp: '0.0.0.0:0'}").start();
    let connection = connect(&node).await;
    let token = std::fs::read_to_string(node.home.data().join("admin.token")).expect("the first token is saved");
    assert_eq!(call(&connection, "none", framed(MESSAGE)).await, "16");
    assert_eq!(call(&connection, token.trim(), framed(MESSAGE)).await, "OK");
}
