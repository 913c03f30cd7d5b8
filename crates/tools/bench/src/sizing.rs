//! `cargo xtask bench sizing`: measures the CPU, memory and disk usage of three nodes for capacity planning.
#![expect(clippy::disallowed_methods, reason = "a measurement takes real time")]

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use tollgate_table::{Column, Style};

use crate::cluster::{Cluster, LIMITS};
use crate::http;
use crate::load::{ACQUIRE, ACQUIRE_MANY, Load, Target, batches_of, bodies_of, bodies_of_strangers, body};
use crate::process::Server;
use crate::report::write_plot;
use xtask::command::build_release;
use xtask::prepare::target;

const NODES: usize = 3;
const CONNECTIONS: u32 = 96;
const WARM_USERS: u64 = 3_000;

/// Requests in a body of `acquire_many`.
const BATCH: usize = 100;

/// Numbers of buckets at which memory and disk are read.
const BUCKETS: [u64; 4] = [0, 250_000, 500_000, 1_000_000];

/// Adds a limit that does not refill during the run, disables tiers, and raises the deadline to prevent shedding.
const MORE_CONFIG: &str = "  - {name: kept, match: {endpoint: kept}, by: [user], rate: 1, per: 24h, burst_limit: 10}
rate_limits: {}
cluster: {deadline: 4s}
";

/// Kinds of traffic, each with the decisions a second that are asked for.
const LOADS: [(Traffic, u32); 7] = [
    (Traffic::Warm, 1_000),
    (Traffic::Warm, 5_000),
    (Traffic::Warm, 15_000),
    (Traffic::Batched, 15_000),
    (Traffic::Batched, 50_000),
    (Traffic::Cold, 500),
    (Traffic::Cold, 2_000),
];

/// Options of `cargo xtask bench sizing`.
#[derive(Args)]
pub(crate) struct SizingArgs {
    /// Duration of each measurement, in seconds.
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// Measure this binary instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Write an SVG plot of CPU usage to this file.
    #[arg(long)]
    svg: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug)]
enum Traffic {
    /// Single requests that are decided from memory.
    Warm,
    /// The same, many in a body.
    Batched,
    /// Single requests that each wait for a commit.
    Cold,
}

/// Measures CPU time at fixed rates, then memory and disk as buckets are added.
pub(crate) fn sizing(args: &SizingArgs) -> Result<()> {
    if args.binary.is_none() {
        build_release()?;
    }
    let binary = args.binary.clone().unwrap_or_else(|| target().join("release/tollgate"));
    let start = || Cluster::start_binary(&binary, NODES, &format!("{LIMITS}{MORE_CONFIG}"));
    cpu(&start()?, Duration::from_secs(args.seconds), args.svg.as_deref())?;
    bytes(&start()?)
}

fn cpu(cluster: &Cluster, duration: Duration, svg: Option<&Path>) -> Result<()> {
    let before = cluster.cpu_micros()?;
    std::thread::sleep(duration);
    let idle = (cluster.cpu_micros()? - before) as f64 / duration.as_micros() as f64;
    let mut bars = vec![("Idle".to_owned(), idle)];
    let mut rows = vec![["Idle".to_owned(), "0".to_owned(), format!("{idle:.2}"), String::new()]];

    // The rate that was reached is shown: a busy machine may fall short of the one that was asked for.
    let servers: Vec<&Server> = cluster.servers.iter().collect();
    for (traffic, rate) in LOADS {
        let targets: Vec<Target> = servers.iter().map(|server| traffic.target(server)).collect();
        let pace = Duration::from_secs(targets[0].batch as u64) * CONNECTIONS / rate;
        let measured = Load { connections: CONNECTIONS as usize, duration, pace }.run(&targets, &servers)?;
        let (rate, each) = (measured.requests_per_second(), measured.cpu_micros_per_request());
        let cores = rate * each / 1e6;
        bars.push((format!("{traffic:?}, {rate:.0} decisions/s"), cores));
        rows.push([format!("{traffic:?}"), format!("{rate:.0}"), format!("{cores:.2}"), format!("{each:.1}")]);
    }

    let [rate, cores, each] = ["decisions/s", "cores, all nodes", "CPU µs/decision"].map(Column::Number);
    println!("{}", tollgate_table::render([Column::Name("traffic"), rate, cores, each], rows, Style::Markdown));
    write_plot(svg, "Cores in use, three nodes together", &bars)
}

impl Traffic {
    fn target(self, server: &Server) -> Target {
        let users = (0..WARM_USERS).collect();
        let (path, batch, body) = match self {
            Self::Warm => (ACQUIRE, 1, bodies_of("users", users)),
            Self::Batched => (ACQUIRE_MANY, BATCH, batches_of("users", users, BATCH)),
            Self::Cold => (ACQUIRE, 1, bodies_of_strangers("reports", u64::from(fastrand::u32(..)) << 32)),
        };
        Target { address: server.address(), path, batch, body }
    }
}

fn bytes(cluster: &Cluster) -> Result<()> {
    let largest = |read: fn(&Server) -> Result<u64>| -> Result<String> {
        Ok(format!("{:.0}", cluster.largest(read)? as f64 / f64::from(1 << 20)))
    };

    let (mut rows, mut made) = (Vec::new(), 0);
    for buckets in BUCKETS {
        while made < buckets {
            made += add_buckets(&cluster.servers[0], made)?;
        }
        rows.push([buckets.to_string(), largest(Server::resident_bytes)?, largest(Server::disk_bytes)?]);
    }

    let columns = ["buckets", "memory per node, MiB", "disk per node, MiB"].map(Column::Number);
    println!("{}", tollgate_table::render(columns, rows, Style::Markdown));
    Ok(())
}

/// Spends a unit for each user from `first` on, in one call; returns their number.
fn add_buckets(server: &Server, first: u64) -> Result<u64> {
    let count = tollgate_api::MAX_REQUESTS as u64;
    let requests: Vec<String> = (first..first + count).map(|user| body("kept", user)).collect();
    let answer =
        http::ask(server.address(), "POST", ACQUIRE_MANY, &format!(r#"{{"requests":[{}]}}"#, requests.join(",")))?;
    let admitted = answer["results"].as_array().into_iter().flatten().filter(|result| result["status"] == 200);
    ensure!(admitted.count() as u64 == count, "requests were shed: the machine is too busy to measure");
    Ok(count)
}
