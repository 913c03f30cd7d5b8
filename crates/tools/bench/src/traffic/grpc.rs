//! Generates `ShouldRateLimit` calls. Like Envoy's workers, it multiplexes them over a few connections.
#![expect(clippy::disallowed_types, reason = "a load generator takes real time")]

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::{Request, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::generator::{TIMEOUT, block_on};
use super::sample::Sample;
use super::schedule::schedule;
use crate::process::Server;
use crate::rls_messages::{Descriptor, Entry, OK, RateLimitRequest, RateLimitResponse};

const URI: &str = "http://localhost/envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit";
const CONNECTIONS: usize = 4;

/// Calls in flight at saturation, as many as in the HTTP benchmarks.
const STREAMS: u32 = 64;

/// Calls in a measurement: about a second's worth.
const CALLS: u32 = 60_000;

/// A message starts with a compression flag and its length.
const PREFIX_BYTES: usize = 5;

type Connection = SendRequest<Full<Bytes>>;

/// Calls for the descriptor `user` of the domain `bench`, with `keys` values in turn.
#[derive(Clone, Copy)]
pub(crate) struct GrpcLoad {
    pub(crate) address: SocketAddr,
    pub(crate) keys: u32,
}

impl GrpcLoad {
    /// Warms the server up, and measures it in a closed loop.
    pub(crate) fn saturate(self, server: &Server) -> Result<Sample> {
        block_on(async {
            let connections = self.connect().await?;
            self.send(&connections, self.keys.max(CALLS / 3)).await.context("warm-up")?;

            let (before, started) = (server.cpu_micros()?, Instant::now());
            self.send(&connections, CALLS).await?;
            let (cpu, elapsed) = (Duration::from_micros(server.cpu_micros()? - before), started.elapsed());
            Ok(Sample { decisions: CALLS.into(), cpu, elapsed, ..Sample::default() })
        })
    }

    /// Sends on a fixed schedule for one second. Latency counts from the time a call was due.
    pub(crate) fn p99_millis(self, per_second: u32) -> Result<f64> {
        block_on(async {
            let connections = self.connect().await?;
            self.send(&connections, STREAMS).await.context("warm-up")?;

            let (mut schedule, mut calls) = (schedule(per_second, per_second), JoinSet::new());
            let mut latencies = Vec::with_capacity(per_second as usize);
            for (number, mut connection) in (0..per_second).zip(connections.into_iter().cycle()) {
                let due = schedule.recv().await.context("the schedule ended early")?;
                calls.spawn(async move { call(&mut connection, number % self.keys).await.map(|()| due.elapsed()) });
                while let Some(latency) = calls.try_join_next() {
                    latencies.push(latency??);
                }
            }
            for latency in calls.join_all().await {
                latencies.push(latency?);
            }
            latencies.sort_unstable();
            Ok(latencies[latencies.len() * 99 / 100].as_secs_f64() * 1e3)
        })
    }

    async fn connect(self) -> Result<Vec<Connection>> {
        let mut connections = Vec::new();
        for _ in 0..CONNECTIONS {
            let stream = TcpStream::connect(self.address).await?;
            stream.set_nodelay(true)?;
            let (connection, driver) = handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
            tokio::spawn(driver);
            connections.push(connection);
        }
        Ok(connections)
    }

    async fn send(self, connections: &[Connection], calls: u32) -> Result<()> {
        let mut streams = JoinSet::new();
        for (first, mut connection) in (0..STREAMS).zip(connections.iter().cloned().cycle()) {
            streams.spawn(async move {
                for number in (first..calls).step_by(STREAMS as usize) {
                    call(&mut connection, number % self.keys).await?;
                }
                anyhow::Ok(())
            });
        }
        streams.join_all().await.into_iter().collect()
    }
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
