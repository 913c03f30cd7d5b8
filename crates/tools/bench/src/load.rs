//! An HTTP load generator that measures throughput, latency and server CPU time.
#![expect(clippy::disallowed_types, reason = "a load generator connects and takes real time")]

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use hdrhistogram::Histogram;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tollgate_test_support::Message;

use crate::process::Server;

/// The concurrency, duration and pacing of a load.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    /// Concurrent connections, spread evenly over the targets. Each has one request in flight.
    pub(crate) connections: usize,
    pub(crate) duration: Duration,
    /// The interval between a connection's requests. Zero sends each request as soon as the previous response arrives.
    pub(crate) pace: Duration,
}

/// How the generator connects to the servers.
#[derive(Clone, Default)]
pub(crate) struct Way {
    /// Certificates for TLS; without any, requests come by plain HTTP.
    pub(crate) tls: Option<TlsConnector>,
    /// Each request comes over a connection of its own.
    pub(crate) is_brief: bool,
}

/// A connection to a server.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

impl Way {
    pub(crate) async fn connect(&self, address: SocketAddr) -> Result<Box<dyn Stream>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;

        // Skip TIME_WAIT, which would exhaust the ephemeral ports.
        stream.set_zero_linger()?;
        Ok(match &self.tls {
            Some(tls) => Box::new(tls.connect(ServerName::from(address.ip()), stream).await?),
            None => Box::new(stream),
        })
    }
}

/// Calls that decide one request, and several.
pub(crate) const ACQUIRE: &str = "/v1/acquire";
pub(crate) const ACQUIRE_MANY: &str = "/v1/acquire_many";

/// A node and the requests to send to it.
pub(crate) struct Target {
    pub(crate) address: SocketAddr,
    /// Call that is asked.
    pub(crate) path: &'static str,
    /// Requests to be decided in each body.
    pub(crate) batch: usize,
    /// Gives the body of each next request.
    pub(crate) body: Arc<dyn Fn() -> String + Send + Sync>,
}

/// The bodies of requests of these users, one after the other.
pub(crate) fn bodies_of(endpoint: &'static str, users: Vec<u64>) -> Arc<dyn Fn() -> String + Send + Sync> {
    let next = AtomicU64::new(0);
    Arc::new(move || body(endpoint, users[next.fetch_add(1, Ordering::Relaxed) as usize % users.len()]))
}

/// Bodies of `batch` requests each, of these users in turns.
pub(crate) fn batches_of(
    endpoint: &'static str,
    users: Vec<u64>,
    batch: usize,
) -> Arc<dyn Fn() -> String + Send + Sync> {
    let next = bodies_of(endpoint, users);
    Arc::new(move || {
        let requests: Vec<String> = (0..batch).map(|_| next()).collect();
        format!(r#"{{"requests":[{}]}}"#, requests.join(","))
    })
}

/// Request bodies that each have a new user, numbered from `first`.
pub(crate) fn bodies_of_strangers(endpoint: &'static str, first: u64) -> Arc<dyn Fn() -> String + Send + Sync> {
    let next = AtomicU64::new(first);
    Arc::new(move || body(endpoint, next.fetch_add(1, Ordering::Relaxed)))
}

/// The body of a user's request.
pub(crate) fn body(endpoint: &str, user: u64) -> String {
    format!(r#"{{"endpoint":"{endpoint}","labels":{{"user":"user{user:010}","tier":"enterprise"}}}}"#)
}

/// Results of a load.
pub(crate) struct Measured {
    /// Decisions for each answer.
    batch: usize,
    answers: Answers,
    elapsed: Duration,
    cpu_micros: u64,
}

/// Answers to a load.
struct Answers {
    /// Latencies of the requests that were decided.
    latency_micros: Histogram<u64>,
    /// Requests shed with 503 because they missed the server's deadline.
    refused: u64,
}

impl Measured {
    pub(crate) fn requests_per_second(&self) -> f64 {
        self.decisions() / self.elapsed.as_secs_f64()
    }

    pub(crate) fn micros(&self, quantile: f64) -> u64 {
        self.answers.latency_micros.value_at_quantile(quantile)
    }

    /// Percentage of requests that were refused.
    pub(crate) fn refused_percent(&self) -> f64 {
        let Answers { latency_micros, refused } = &self.answers;
        100.0 * *refused as f64 / (latency_micros.len() + refused).max(1) as f64
    }

    pub(crate) fn cpu_micros_per_request(&self) -> f64 {
        self.cpu_micros as f64 / self.decisions().max(1.0)
    }

    fn decisions(&self) -> f64 {
        (self.answers.latency_micros.len() * self.batch as u64) as f64
    }
}

impl Load {
    /// Sends requests for the configured duration, and measures the total CPU time of `servers`.
    pub(crate) fn run(&self, targets: &[Target], servers: &[&Server]) -> Result<Measured> {
        self.run_by(&Way::default(), targets, servers)
    }

    /// The same, by another way.
    pub(crate) fn run_by(&self, way: &Way, targets: &[Target], servers: &[&Server]) -> Result<Measured> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let before = cpu_micros(servers)?;
        let started = Instant::now();
        let answers = runtime.block_on(self.ask_all(way, targets))?;
        let batch = targets.first().map_or(1, |target| target.batch);
        Ok(Measured { batch, answers, elapsed: started.elapsed(), cpu_micros: cpu_micros(servers)? - before })
    }

    async fn ask_all(&self, way: &Way, targets: &[Target]) -> Result<Answers> {
        let until = Instant::now() + self.duration;
        let mut connections = Vec::new();
        for target in targets.iter().cycle().take(self.connections) {
            let place = (target.address, target.path);
            connections.push(tokio::spawn(ask(way.clone(), place, Arc::clone(&target.body), (until, self.pace))));
        }

        // Connections keep their own histograms: a shared one would be measured too.
        let mut all = Answers { latency_micros: Histogram::new(3)?, refused: 0 };
        for connection in connections {
            let answers = connection.await??;
            all.latency_micros.add(answers.latency_micros)?;
            all.refused += answers.refused;
        }

        Ok(all)
    }
}

fn cpu_micros(servers: &[&Server]) -> Result<u64> {
    servers.iter().map(|server| server.cpu_micros()).sum()
}

/// One connection, one request after the other.
async fn ask(
    way: Way,
    (address, path): (SocketAddr, &'static str),
    body: Arc<dyn Fn() -> String + Send + Sync>,
    (until, pace): (Instant, Duration),
) -> Result<Answers> {
    let mut answers = Answers { latency_micros: Histogram::new(3)?, refused: 0 };
    // Connections begin one after the other, so that requests are spread over time.
    let mut due = Instant::now() + pace.mul_f64(fastrand::f64());
    let mut buffer = vec![0; 1 << 20];
    let mut stream = way.connect(address).await?;
    while Instant::now() < until {
        // The body is made before the clock starts.
        let body = body();
        let length = body.len();
        let head = format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n"
        );

        // Latency counts from the scheduled time, even if the previous response delayed this request.
        if !pace.is_zero() {
            tokio::time::sleep_until(due.into()).await;
        }
        let asked = if pace.is_zero() { Instant::now() } else { due };
        due += pace;
        if way.is_brief {
            stream = way.connect(address).await?;
        }
        stream.write_all((head + &body).as_bytes()).await?;
        if read_answer(&mut stream, &mut buffer).await? {
            answers.latency_micros.record(asked.elapsed().as_micros() as u64)?;
        } else {
            answers.refused += 1;
        }
    }

    Ok(answers)
}

/// Reads an answer; `true` if the request was decided.
async fn read_answer(stream: &mut Box<dyn Stream>, buffer: &mut [u8]) -> Result<bool> {
    let mut filled = 0;
    loop {
        let read = stream.read(&mut buffer[filled..]).await?;
        if read == 0 {
            bail!("the server closed the connection");
        }
        filled += read;
        if let Some(answer) = Message::first_of(&buffer[..filled]) {
            return is_decided(&answer);
        }
    }
}

fn is_decided(answer: &Message<'_>) -> Result<bool> {
    match answer.status() {
        // Of several requests, each has a status of its own.
        Some("200" | "429") => Ok(!answer.body.windows(REFUSED.len()).any(|part| part == REFUSED)),
        Some("503") => Ok(false),
        status => bail!("unexpected response status {status:?}"),
    }
}

/// The status of a request in a batch that was not decided.
const REFUSED: &[u8] = br#""status":503"#;
