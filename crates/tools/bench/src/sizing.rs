//! `cargo xtask bench sizing`: measures the CPU, memory and disk usage of three nodes for capacity planning.
#![expect(clippy::disallowed_methods, reason = "a measurement takes real time")]

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use clap::{Args, value_parser};
use tollgate_table::{Column, Style};

use crate::peers::rows::ONE;
use crate::process::Server;
use crate::scale::node::LIVE;
use crate::traffic::generator::{self, Generator};
use crate::traffic::keys::Users;
use crate::traffic::phase::Phase;
use crate::traffic::servers::{self, Deployment};
use crate::traffic::workload::{Algorithm, Call, Limit, Topology, Workload};
use crate::{binaries, plot};

/// Single requests that are decided from memory.
const WARM: Workload = Workload { users: Users::Warm(3_000), topology: Topology::ThreeNodes, ..ONE };
const BATCHED: Workload = Workload { call: Call::Many, ..WARM };

/// Single requests that each wait for a commit.
const COLD: Workload = Workload {
    limits: &[Limit { algorithm: Algorithm::TokenBucket { burst: 10 }, rate: 10, ..LIVE }],
    users: Users::Distinct,
    ..WARM
};

/// Each with its name and its decisions a second.
const LOADS: [(&str, Workload, u32); 7] = [
    ("Warm", WARM, 1_000),
    ("Warm", WARM, 5_000),
    ("Warm", WARM, 15_000),
    ("Batched", BATCHED, 15_000),
    ("Batched", BATCHED, 50_000),
    ("Cold", COLD, 500),
    ("Cold", COLD, 2_000),
];

/// Numbers of buckets at which memory and disk are read.
const BUCKETS: [u64; 4] = [0, 250_000, 500_000, 1_000_000];

/// Options of `cargo xtask bench sizing`.
#[derive(Args)]
pub(crate) struct SizingArgs {
    /// Duration of each measurement, in seconds.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Measure this server binary instead of building one.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Write an SVG plot of CPU usage to this file.
    #[arg(long)]
    svg: Option<PathBuf>,
}

/// Measures CPU time at fixed rates, then memory and disk as buckets are added.
pub(crate) fn sizing(args: &SizingArgs) -> Result<()> {
    let binary = binaries::server(args.binary.as_deref())?;
    cpu(&binary, args)?;
    bytes(&binary)
}

fn cpu(binary: &Path, args: &SizingArgs) -> Result<()> {
    let idle = idle_cores(&start(binary, &WARM)?, Duration::from_secs(args.seconds))?;
    let mut bars = vec![("Idle".to_owned(), idle)];
    let mut rows = vec![["Idle".to_owned(), "0".to_owned(), format!("{idle:.2}"), String::new()]];

    for (name, workload, rate) in LOADS {
        let workload = Workload { per_second: Some(rate), ..workload };
        let sample = generator::measure(&start(binary, &workload)?, &workload, args.seconds)?;

        // A busy machine may fall short of the requested rate, so the table shows the one that was reached.
        let (rate, each) = (sample.decisions_per_second(), sample.cpu_micros_per_decision());
        let cores = rate * each / 1e6;
        bars.push((format!("{name}, {rate:.0} decisions/s"), cores));
        rows.push([name.to_owned(), format!("{rate:.0}"), format!("{cores:.2}"), format!("{each:.1}")]);
    }

    let [rate, cores, each] = ["decisions/s", "cores, all nodes", "CPU µs/decision"].map(Column::Number);
    println!("{}", tollgate_table::render([Column::Name("traffic"), rate, cores, each], rows, Style::Markdown));
    if let Some(file) = &args.svg {
        std::fs::write(file, plot::bars("Cores in use, three nodes together", &bars))?;
    }
    Ok(())
}

fn idle_cores(cluster: &Deployment, duration: Duration) -> Result<f64> {
    let before = cluster.cpu_micros()?;
    std::thread::sleep(duration);
    Ok((cluster.cpu_micros()? - before) as f64 / duration.as_micros() as f64)
}

fn bytes(binary: &Path) -> Result<()> {
    let workload = Workload { limits: &[LIVE], users: Users::Distinct, ..BATCHED };
    let cluster = start(binary, &workload)?;
    let largest_mebibytes = |read: fn(&Server) -> Result<u64>| -> Result<String> {
        let largest = cluster.servers.iter().try_fold(0, |most, server| read(server).map(|bytes| bytes.max(most)))?;
        Ok(format!("{:.0}", largest as f64 / f64::from(1 << 20)))
    };

    let mut generator = Generator::connect(&cluster, &workload)?;
    let (mut rows, mut created) = (Vec::new(), 0);
    for buckets in BUCKETS {
        created += generator.run(Phase::counted(buckets - created))?.all_decided()?.decisions;
        let (memory, disk) = (largest_mebibytes(Server::resident_bytes)?, largest_mebibytes(Server::disk_bytes)?);
        rows.push([buckets.to_string(), memory, disk]);
    }

    let columns = ["buckets", "memory per node, MiB", "disk per node, MiB"].map(Column::Number);
    println!("{}", tollgate_table::render(columns, rows, Style::Markdown));
    Ok(())
}

fn start(binary: &Path, workload: &Workload) -> Result<Deployment> {
    servers::tollgate(binary, workload, workload.patient_config())
}
