//! The load generator. One implementation drives HTTP and RESP, so all contenders get the same traffic.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Runtime;
use tokio::sync::Mutex;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, sleep, timeout};

use super::keys::{Keys, Users};
use super::phase::Phase;
use super::requests::Request;
use super::responses::Outcome;
use super::sample::Sample;
use super::schedule::schedule;
use super::servers::Deployment;
use super::transport::{Stream, Transport};
use super::workload::Workload;

/// A request without a response for this long has failed.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// Warms the servers up, then measures them over the same connections. Counts the requests that get no decision.
pub(crate) fn measure(deployment: &Deployment, workload: &Workload, seconds: u64) -> Result<Sample> {
    let phase = Phase::of(workload, seconds);
    measure_phases(deployment, workload, (phase.warm_up(workload.users), phase))
}

/// Saturates the servers for a fixed time, whatever the workload. Fails unless every request gets a decision.
pub(crate) fn measure_for(deployment: &Deployment, workload: &Workload, duration: Duration) -> Result<Sample> {
    measure_phases(deployment, workload, (Phase::timed(duration / 5), Phase::timed(duration)))?.all_decided()
}

/// Sends a number of requests as fast as possible. Fails unless each gets a decision.
pub(crate) fn send(deployment: &Deployment, workload: &Workload, requests: u64) -> Result<()> {
    Generator::connect(deployment, workload)?.run(Phase::counted(requests))?.all_decided().map(drop)
}

fn measure_phases(
    deployment: &Deployment,
    workload: &Workload,
    (warm_up, measurement): (Phase, Phase),
) -> Result<Sample> {
    let mut generator = Generator::connect(deployment, workload)?;
    let warm_up = generator.run(warm_up).context("warm-up")?;

    let before = deployment.cpu_micros()?;
    let mut sample = generator.run(measurement)?;
    sample.cpu = Duration::from_micros(deployment.cpu_micros()? - before);
    sample.failures.merge(&warm_up.failures);
    Ok(sample)
}

/// Open connections to a deployment. Each phase continues the sequence of users.
pub(crate) struct Generator {
    connections: Vec<Connection>,
    traffic: Rc<Traffic>,
    runtime: Runtime,
}

impl Generator {
    /// Waits until the servers are ready, and spreads the workload's connections over them.
    pub(crate) fn connect(deployment: &Deployment, workload: &Workload) -> Result<Self> {
        wait_until_ready(deployment)?;
        let runtime = runtime()?;
        let servers = deployment.servers.iter().cycle().take(workload.connections());
        let connections = servers.map(|server| runtime.block_on(Connection::open(deployment, server.address())));
        let connections = connections.collect::<Result<_>>()?;
        Ok(Self { connections, traffic: Rc::new(Traffic::new(workload.users)), runtime })
    }

    /// Runs a phase. The sample has no CPU time.
    pub(crate) fn run(&mut self, phase: Phase) -> Result<Sample> {
        let connections = std::mem::take(&mut self.connections);
        self.connections = LocalSet::new().block_on(&self.runtime, run(connections, &self.traffic, phase))?;
        Ok(self.traffic.sample.take())
    }
}

/// Waits for a decision from every server. A node can listen before its limits are applied.
pub(crate) fn wait_until_ready(deployment: &Deployment) -> Result<()> {
    let (traffic, started) = (Traffic::new(Users::Uniform(1)), Instant::now());
    block_on(async {
        for server in &deployment.servers {
            loop {
                let mut connection = Connection::open(deployment, server.address()).await?;
                let result = connection.round_trip(&traffic, Instant::now()).await;
                let Err(error) = result.and_then(|_| traffic.sample.take().all_decided()) else { break };
                ensure!(started.elapsed() < TIMEOUT, "the server did not become ready: {error:#}");
                sleep(Duration::from_millis(20)).await;
            }
        }
        Ok(())
    })
}

pub(crate) fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    LocalSet::new().block_on(&runtime()?, future)
}

fn runtime() -> Result<Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}

/// The state that all connections share.
struct Traffic {
    keys: RefCell<Keys>,
    /// Requests in the current phase. A batch counts as its size.
    sent: Cell<u64>,
    last_sent_at: Cell<Instant>,
    sample: RefCell<Sample>,
}

impl Traffic {
    fn new(users: Users) -> Self {
        Self {
            keys: RefCell::new(Keys::new(users)),
            sent: Cell::new(0),
            last_sent_at: Cell::new(Instant::now()),
            sample: RefCell::default(),
        }
    }

    fn record(&self, outcome: &Outcome, latency: Duration) {
        let mut sample = self.sample.borrow_mut();
        sample.decisions += outcome.decisions;
        sample.denials += outcome.denials;
        sample.failures.merge(&outcome.failures);
        sample.latencies_micros.push(latency.as_micros().try_into().unwrap_or(u32::MAX));
    }
}

/// Runs a phase, and returns the connections once no request is in flight.
///
/// In a paced phase, the connection that has been idle longest takes each request. If none is idle, the request waits,
/// and its latency includes the wait.
async fn run(connections: Vec<Connection>, traffic: &Rc<Traffic>, phase: Phase) -> Result<Vec<Connection>> {
    traffic.sent.set(0);
    let (mut tasks, started) = (JoinSet::new(), Instant::now());
    let until = started + phase.duration;
    let batch = connections.first().context("no connections")?.request.template.decisions() as u32;
    let due_times = phase.per_second.map(|per_second| schedule(per_second / batch, phase.requests as u32 / batch));
    let due_times = due_times.map(|due_times| Rc::new(Mutex::new(due_times)));
    for mut connection in connections {
        let (traffic, due_times) = (Rc::clone(traffic), due_times.clone());
        tasks.spawn_local(async move {
            loop {
                let due = match &due_times {
                    Some(due_times) => due_times.lock().await.recv().await.map(Instant::from_std),
                    None => Some(Instant::now()).filter(|now| traffic.sent.get() < phase.requests || *now < until),
                };
                let Some(due) = due else { break };

                // Stopping after a timeout bounds the phase on a server that hangs.
                if connection.round_trip(&traffic, due).await? == Completion::TimedOut {
                    break;
                }
            }
            anyhow::Ok(connection)
        });
    }

    let mut finished = Vec::new();
    while let Some(connection) = tasks.join_next().await {
        finished.push(connection??);
    }
    traffic.sample.borrow_mut().elapsed = traffic.last_sent_at.get().saturating_duration_since(started);
    Ok(finished)
}

#[derive(Clone, Copy, PartialEq)]
enum Completion {
    Responded,
    Disconnected,
    TimedOut,
}

struct Connection {
    stream: Box<dyn Stream>,
    transport: Transport,
    address: SocketAddr,
    request: Request,
    received: Vec<u8>,
}

impl Connection {
    async fn open(deployment: &Deployment, address: SocketAddr) -> Result<Self> {
        let (transport, request) = (deployment.transport.clone(), deployment.request.clone());
        Ok(Self {
            stream: connect(&transport, address).await?,
            transport,
            address,
            request,
            received: Vec::with_capacity(64 << 10),
        })
    }

    /// Sends the next request and records its outcome. Reconnects if there is no response.
    async fn round_trip(&mut self, traffic: &Traffic, due: Instant) -> Result<Completion> {
        let requests = self.request.template.decisions() as u64;
        traffic.sent.update(|sent| sent + requests);
        traffic.last_sent_at.set(Instant::now());
        let (outcome, completion) = match timeout(TIMEOUT, self.exchange(traffic)).await.ok().transpose()? {
            Some(Some(outcome)) => (outcome, Completion::Responded),
            Some(None) => (Outcome::failed("disconnect", requests), Completion::Disconnected),
            None => (Outcome::failed("timeout", requests), Completion::TimedOut),
        };
        traffic.record(&outcome, due.elapsed());

        if completion != Completion::Responded {
            self.stream = connect(&self.transport, self.address).await?;
        }
        Ok(completion)
    }

    /// Returns `None` if the connection ends before the response is complete.
    async fn exchange(&mut self, traffic: &Traffic) -> Result<Option<Outcome>> {
        let requests = self.request.template.decisions() as u64;
        let bytes = self.request.template.fill(|| traffic.keys.borrow_mut().draw());
        if self.stream.write_all(bytes).await.is_err() || self.stream.flush().await.is_err() {
            return Ok(None);
        }

        self.received.clear();
        while self.stream.read_buf(&mut self.received).await.is_ok_and(|length| length > 0) {
            if let Some(outcome) = self.request.response.outcome(&self.received, requests)? {
                return Ok(Some(outcome));
            }
        }
        Ok(None)
    }
}

async fn connect(transport: &Transport, address: SocketAddr) -> Result<Box<dyn Stream>> {
    timeout(TIMEOUT, transport.connect(address)).await?.with_context(|| format!("failed to connect to {address}"))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::super::requests;
    use super::*;
    use crate::peers::rows::ONE;

    /// Runs a phase over one connection to a server that waits before each reply, and disconnects for an empty one.
    #[expect(clippy::disallowed_methods, reason = "the mock server has its own thread")]
    fn run_against(replies: &'static [(u64, &str)], phase: Phase) -> Sample {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, traffic) = (listener.local_addr().unwrap(), Rc::new(Traffic::new(ONE.users)));
        std::thread::spawn(move || {
            let mut stream = listener.accept().unwrap().0;
            for (delay_millis, reply) in replies {
                assert!(stream.read(&mut [0; 1_000]).unwrap() > 0);
                std::thread::sleep(Duration::from_millis(*delay_millis));
                stream.write_all(reply.as_bytes()).unwrap();
                if reply.is_empty() {
                    drop(stream);
                    stream = listener.accept().unwrap().0;
                }
            }
        });

        let deployment = Deployment::plain(Vec::new(), requests::increx(&ONE));
        block_on(async { run(vec![Connection::open(&deployment, address).await?], &traffic, phase).await }).unwrap();
        traffic.sample.take()
    }

    const ALLOWED: &str = "*2\r\n:1\r\n:1\r\n";

    #[test]
    fn requests_without_a_decision_are_counted_and_the_load_continues() {
        let sample = run_against(&[(0, "-BUSY later\r\n"), (0, ""), (0, ALLOWED)], Phase::counted(3));
        assert_eq!((sample.decisions, sample.latencies_micros.len()), (1, 3));
        assert_eq!(sample.failures.to_string(), "1 × disconnect, 1 × error BUSY");
    }

    #[test]
    fn the_wait_for_the_last_response_does_not_lower_the_throughput() {
        let started = Instant::now();
        let sample = run_against(&[(20, ALLOWED), (100, ALLOWED)], Phase::counted(2));
        assert!(sample.elapsed >= Duration::from_millis(20));
        assert!(sample.elapsed + Duration::from_millis(100) <= started.elapsed());
    }

    #[test]
    fn a_stall_counts_for_every_paced_request_that_was_due() {
        let phase = Phase { per_second: Some(1_000), ..Phase::counted(3) };
        let sample = run_against(&[(100, ALLOWED), (0, ALLOWED), (0, ALLOWED)], phase);
        assert_eq!(sample.decisions, 3);
        assert!(sample.latencies_micros.iter().all(|micros| *micros >= 98_000), "{:?}", sample.latencies_micros);
    }
}
