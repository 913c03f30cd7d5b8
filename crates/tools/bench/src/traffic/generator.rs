//! The closed-loop load generator. One implementation drives HTTP and RESP, so all contenders get the same traffic.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, sleep, timeout};

use super::keys::{Keys, Users};
use super::requests::Request;
use super::sample::Sample;
use super::servers::Deployment;
use super::workload::Workload;
use crate::load::Stream;
use crate::process::Server;

/// Requests for each nominal second of a row with a fixed count: about the rate of a Lua script on a small machine.
const COUNTED_PER_SECOND: u64 = 25_000;

/// A server that makes no progress for this long has failed.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// Warms the servers up, then measures them over the same connections.
pub(crate) fn measure(deployment: &Deployment, workload: &Workload, seconds: u64) -> Result<Sample> {
    measure_phases(deployment, workload, phases(workload.users, seconds))
}

/// The same for a fixed time, whatever the distribution of users.
pub(crate) fn measure_for(deployment: &Deployment, workload: &Workload, duration: Duration) -> Result<Sample> {
    let timed = |duration| Phase { decisions: 0, duration };
    measure_phases(deployment, workload, (timed(duration / 5), timed(duration)))
}

/// Sends a number of decisions as fast as possible.
pub(crate) fn send(deployment: &Deployment, workload: &Workload, decisions: u64) -> Result<()> {
    let counted = |decisions| Phase { decisions, duration: Duration::ZERO };
    measure_phases(deployment, workload, (counted(0), counted(decisions))).map(drop)
}

fn measure_phases(
    deployment: &Deployment,
    workload: &Workload,
    (warm_up, measurement): (Phase, Phase),
) -> Result<Sample> {
    wait_until_ready(deployment)?;
    let traffic = Rc::new(Traffic::new(workload.users));
    let cpu_micros = || deployment.servers.iter().map(Server::cpu_micros).sum::<Result<u64>>();

    block_on(async {
        let mut connections = Vec::new();
        for server in deployment.servers.iter().cycle().take(workload.connections()) {
            connections.push(Connection::open(deployment, server).await?);
        }
        let connections = run(connections, &traffic, warm_up).await.context("warm-up")?;

        let (before, started) = (cpu_micros()?, Instant::now());
        let connections = run(connections, &traffic, measurement).await?;
        let (cpu, elapsed) = (Duration::from_micros(cpu_micros()? - before), started.elapsed());
        let responses = connections.into_iter().map(|connection| connection.received).collect();
        Ok(Sample { decisions: traffic.sent.get(), denials: traffic.denials.get(), cpu, elapsed, responses })
    })
}

/// Waits for a valid response from every server. A node can listen before its limits are applied.
pub(crate) fn wait_until_ready(deployment: &Deployment) -> Result<()> {
    let (traffic, started) = (Traffic::new(Users::Uniform(1)), Instant::now());
    block_on(async {
        for server in &deployment.servers {
            let mut connection = Connection::open(deployment, server).await?;
            while let Err(error) = timeout(TIMEOUT, connection.round_trip(&traffic)).await.context("no response")? {
                ensure!(started.elapsed() < TIMEOUT, "the server did not become ready: {error:#}");
                sleep(Duration::from_millis(50)).await;
                connection = Connection::open(deployment, server).await?;
            }
        }
        Ok(())
    })
}

pub(crate) fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, future)
}

/// A phase lasts until both minimums are reached.
#[derive(Clone, Copy)]
struct Phase {
    decisions: u64,
    duration: Duration,
}

/// The warm-up and the measurement.
fn phases(users: Users, seconds: u64) -> (Phase, Phase) {
    let timed = Phase { decisions: 0, duration: Duration::from_secs(seconds) };
    let counted = Phase { decisions: seconds * COUNTED_PER_SECOND, duration: Duration::ZERO };
    match users {
        Users::Warm(count) => (Phase { decisions: count.into(), duration: timed.duration / 3 }, timed),
        Users::Distinct => (Phase { duration: timed.duration / 3, ..timed }, timed),
        // In a fixed time, a faster server would see a smaller share of new keys and a larger share of denials.
        Users::Uniform(_) | Users::Zipf(_) => (Phase { decisions: counted.decisions / 3, ..counted }, counted),
    }
}

/// The state that all connections share. The counters cover the current phase.
struct Traffic {
    keys: RefCell<Keys>,
    sent: Cell<u64>,
    denials: Cell<u64>,
}

impl Traffic {
    fn new(users: Users) -> Self {
        Self { keys: RefCell::new(Keys::new(users)), sent: Cell::new(0), denials: Cell::new(0) }
    }
}

/// Runs a phase, and returns the connections once every request has its response.
async fn run(connections: Vec<Connection>, traffic: &Rc<Traffic>, phase: Phase) -> Result<Vec<Connection>> {
    traffic.sent.set(0);
    traffic.denials.set(0);
    let (mut tasks, until) = (JoinSet::new(), Instant::now() + phase.duration);
    for mut connection in connections {
        let traffic = Rc::clone(traffic);
        tasks.spawn_local(async move {
            while traffic.sent.get() < phase.decisions || Instant::now() < until {
                connection.round_trip(&traffic).await?;
            }
            anyhow::Ok(connection)
        });
    }

    // One watchdog is cheaper than a timer for each request.
    let mut finished = Vec::new();
    loop {
        let sent = traffic.sent.get();
        match timeout(TIMEOUT, tasks.join_next()).await {
            Ok(Some(connection)) => finished.push(connection??),
            Ok(None) => return Ok(finished),
            Err(_) => ensure!(traffic.sent.get() > sent, "no response within {TIMEOUT:?}"),
        }
    }
}

struct Connection {
    stream: Box<dyn Stream>,
    request: Request,
    received: Vec<u8>,
}

impl Connection {
    async fn open(deployment: &Deployment, server: &Server) -> Result<Self> {
        let stream = timeout(TIMEOUT, deployment.way.connect(server.address())).await?.context("failed to connect")?;
        Ok(Self { stream, request: deployment.request.clone(), received: Vec::with_capacity(64 << 10) })
    }

    async fn round_trip(&mut self, traffic: &Traffic) -> Result<()> {
        let decisions = self.request.template.decisions();
        traffic.sent.update(|sent| sent + decisions as u64);
        self.stream.write_all(self.request.template.fill(|| traffic.keys.borrow_mut().draw())).await?;
        self.stream.flush().await?;

        self.received.clear();
        loop {
            ensure!(self.stream.read_buf(&mut self.received).await? > 0, "the server closed the connection");
            if let Some(denials) = self.request.response.denials(&self.received, decisions)? {
                traffic.denials.update(|total| total + denials as u64);
                return Ok(());
            }
        }
    }
}
