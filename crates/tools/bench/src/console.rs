//! `cargo xtask bench console`: CPU per decision with ten open consoles, and with none.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use tokio::time::Instant;

use crate::row::{self, Row};
use crate::traffic::keys::Users;
use crate::traffic::workload::{Algorithm, Call, Limit, Topology, Workload};
use crate::traffic::{generator, servers};
use crate::{binaries, http};

/// The shortest polling interval of a page.
const PERIOD: Duration = Duration::from_secs(2);

/// Length of a measurement. No cache lasts longer, so each measurement pays for every report.
const DURATION: Duration = Duration::from_secs(5);

const OVERVIEW: &[&str] = &["/v1/overview/history"];
const LIMITS: &[&str] = &["/v1/activity", "/v1/limit_search?count=25&first=users"];
const LIMIT: &[&str] = &["/v1/activity?limit=users", "/v1/decisions?limit=users&count=50", "/v1/limits/users"];
const PROVIDERS: &[&str] = &["/v1/providers", "/v1/llm/stats?scope=cluster", "/v1/lanes"];
const CLUSTER: &[&str] = &["/v1/cluster"];

/// The requests that each console repeats. Each also has its own event stream.
const CONSOLES: [&[&str]; 10] =
    [OVERVIEW, LIMITS, LIMIT, OVERVIEW, LIMITS, PROVIDERS, OVERVIEW, LIMITS, LIMIT, CLUSTER];

/// Skewed traffic, so that the consoles have denials and top keys to show.
const SKEWED: Workload = Workload {
    limits: &[Limit {
        name: "users",
        by: Some("user"),
        algorithm: Algorithm::TokenBucket { burst: 100 },
        rate: 100,
        period_seconds: 1,
    }],
    unmatched_limits: 0,
    may_deny: true,
    per_second: None,
    tier: None,
    users: Users::Zipf(10_000),
    call: Call::Acquire,
    topology: Topology::OneNode,
};

const WORKLOADS: [(&str, Workload); 3] = [
    ("one node", SKEWED),
    ("10,000 limits", Workload { unmatched_limits: 9_999, ..SKEWED }),
    ("three nodes", Workload { topology: Topology::ThreeNodes, ..SKEWED }),
];

/// Options of `cargo xtask bench console`.
#[derive(Args)]
pub(crate) struct ConsoleArgs {
    /// Measure this server binary instead of building one.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Measurements of each workload. A round takes 75 seconds in all.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
}

/// Prints two rows for each workload.
pub(crate) fn console(args: &ConsoleArgs) -> Result<()> {
    let binary = binaries::server(args.binary.as_deref())?;
    let rows = WORKLOADS.iter().map(|(name, workload)| compare(&binary, name, workload, args.rounds));
    println!("\n{}", row::table(&Vec::from_iter(rows.collect::<Result<Vec<_>>>()?.into_iter().flatten())));
    Ok(())
}

/// CPU per decision varies by more than the consoles add. The second row therefore measures the consoles during a pause in the
/// traffic, and adds their CPU to the reference.
fn compare(binary: &Path, name: &str, workload: &Workload, rounds: u32) -> Result<[Row; 2]> {
    let deployment = servers::tollgate(binary, workload, workload.patient_config())?;
    let nodes: Vec<_> = deployment.servers.iter().map(|server| server.address()).collect();
    let measure = || generator::measure_for(&deployment, workload, DURATION);
    let cpu_micros = || deployment.cpu_micros();
    let pause = || {
        let before = cpu_micros()?;
        #[expect(clippy::disallowed_methods, reason = "this thread runs no tasks")]
        std::thread::sleep(DURATION);
        Ok(cpu_micros()? - before)
    };

    // Create the buckets and fill the recording.
    generator::measure_for(&deployment, workload, 3 * DURATION)?;
    let [mut together, mut added] = ["measured together", "measured separately"]
        .map(|method| Row::new(&format!("CPU µs per decision, {name}, {method}"), "no console"));
    for round in 1..=rounds {
        let (without, with) = (measure()?, with_consoles(&nodes, measure)?);
        // Let the nodes commit and sweep after the traffic.
        pause()?;
        let console_micros = with_consoles(&nodes, pause)?.saturating_sub(pause()?);
        println!("{name} {round}/{rounds}: {with}; without consoles: {without}; consoles alone: {console_micros} µs");
        let reference = without.cpu_micros_per_decision();
        together.push(with.cpu_micros_per_decision(), reference);
        added.push(reference + console_micros as f64 / without.decisions as f64, reference);
    }
    Ok([together, added])
}

/// Runs `measure` while the consoles are open, spread over the nodes.
fn with_consoles<T>(nodes: &[SocketAddr], measure: impl Fn() -> Result<T>) -> Result<T> {
    let consoles: Vec<_> = nodes.iter().copied().cycle().zip(CONSOLES).collect();
    let _streams = consoles.iter().map(|(node, _)| subscribe(*node)).collect::<Result<Vec<_>>>()?;
    std::thread::scope(|threads| {
        let (running, stopped) = channel();
        let polling = threads.spawn(move || poll(&consoles, &stopped));
        let sample = measure();
        drop(running);
        polling.join().expect("polling does not panic").and(sample)
    })
}

/// Opens an event stream. The socket's buffer holds the few events of a measurement.
fn subscribe(node: SocketAddr) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(node)?;
    stream.set_read_timeout(Some(5 * PERIOD))?;
    stream.write_all(b"GET /v1/overview HTTP/1.1\r\nhost: localhost\r\naccept: text/event-stream\r\n\r\n")?;
    let mut status = String::new();
    BufReader::new(&stream).read_line(&mut status)?;
    ensure!(status.starts_with("HTTP/1.1 200"), "the event stream was rejected: {status}");
    Ok(stream)
}

/// Sends the consoles' requests, evenly spaced, until the sender of `stopped` is dropped.
fn poll(consoles: &[(SocketAddr, &[&str])], stopped: &Receiver<()>) -> Result<()> {
    let mut due = Instant::now();
    for (node, paths) in consoles.iter().cycle() {
        paths.iter().try_for_each(|path| http::ask(*node, "GET", path, "").map(drop))?;
        due += PERIOD / consoles.len() as u32;
        if stopped.recv_timeout(due.saturating_duration_since(Instant::now())) != Err(RecvTimeoutError::Timeout) {
            break;
        }
    }
    Ok(())
}
