//! Trains `ShouldRateLimit`. Like Envoy's workers, the callers share a few connections.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::{Request, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::process::{free_address, shut_down};
use crate::traffic::generator::{TIMEOUT, block_on};
use crate::traffic::servers;

/// No run exhausts this limit.
const RULES: &str = "
domain: bench
descriptors:
  - key: user
    rate_limit: {unit: hour, requests_per_unit: 1000000000}
";

const URI: &str = "http://localhost/envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit";
const CONNECTIONS: usize = 4;
const CALLERS: u32 = 64;
const USERS: u32 = 10_000;

/// These take about as long as the other steps.
const CALLS: u32 = 80_000;

/// A message starts with a compression flag and its length.
const PREFIX_BYTES: usize = 5;

/// The value of `RateLimitResponse.Code` for an admission.
const OK: i32 = 1;

type Connection = SendRequest<Full<Bytes>>;

pub(super) fn run(binary: &Path) -> Result<()> {
    let (rules, address) = (tempfile::tempdir()?, free_address());
    std::fs::write(rules.path().join("bench.yaml"), RULES)?;
    let node = servers::ready_node(binary, json!({"rls": {"address": address, "config": rules.path()}}))?;

    block_on(async {
        let (connections, mut callers) = (connect(address).await?, JoinSet::new());
        for (first, mut connection) in (0..CALLERS).zip(connections.into_iter().cycle()) {
            callers.spawn(async move {
                for number in (first..CALLS).step_by(CALLERS as usize) {
                    call(&mut connection, number % USERS).await?;
                }
                anyhow::Ok(())
            });
        }
        callers.join_all().await.into_iter().collect::<Result<()>>()
    })?;
    shut_down(vec![node])
}

#[expect(clippy::disallowed_types, reason = "the training opens real connections")]
async fn connect(address: SocketAddr) -> Result<Vec<Connection>> {
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        let stream = tokio::net::TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (connection, driver) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        tokio::spawn(driver);
        connections.push(connection);
    }
    Ok(connections)
}

/// Makes one call, and fails unless a rule has admitted it.
async fn call(connection: &mut Connection, user: u32) -> Result<()> {
    let entries = vec![Entry { key: "user".to_owned(), value: format!("user{user:08}") }];
    let message =
        RateLimitRequest { domain: "bench".to_owned(), descriptors: vec![Descriptor { entries }] }.encode_to_vec();
    let body = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
    let request =
        Request::post(Uri::from_static(URI)).header("content-type", "application/grpc").header("te", "trailers");

    let response = timeout(TIMEOUT, connection.send_request(request.body(Full::from(body))?)).await;
    let (head, body) = response.context("no response")??.into_parts();
    let body = body.collect().await?.to_bytes();
    let response =
        RateLimitResponse::decode(body.get(PREFIX_BYTES..).with_context(|| format!("the call failed: {head:?}"))?)?;
    let has_matched = matches!(&response.statuses[..], [status] if status.limit_remaining > 0);
    ensure!(response.overall_code == OK && has_matched, "unexpected response {response:?}");
    Ok(())
}

// The fields of Envoy's messages that the training uses.

#[derive(Message)]
struct RateLimitRequest {
    #[prost(string, tag = "1")]
    domain: String,
    #[prost(message, repeated, tag = "2")]
    descriptors: Vec<Descriptor>,
}

#[derive(Message)]
struct Descriptor {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<Entry>,
}

#[derive(Message)]
struct Entry {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Message)]
struct RateLimitResponse {
    #[prost(int32, tag = "1")]
    overall_code: i32,
    #[prost(message, repeated, tag = "2")]
    statuses: Vec<DescriptorStatus>,
}

#[derive(Message)]
struct DescriptorStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(uint32, tag = "3")]
    limit_remaining: u32,
}
