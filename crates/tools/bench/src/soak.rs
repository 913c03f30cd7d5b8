//! `cargo xtask bench soak`: memory, disk, descriptors and threads of three nodes under a steady load.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, value_parser};
use xtask::command::build_release;

use crate::cluster::{Cluster, LIMITS};
use crate::load::{ACQUIRE, ACQUIRE_MANY, Load, Target, batches_of, bodies_of, bodies_of_strangers};
use crate::plot;
use crate::process::Server;

/// Limits for single-use keys, whose buckets should expire after a minute.
const MORE_CONFIG: &str = "  - {name: paced, match: {endpoint: once}, by: [user], rate: 1, per: 1m, burst_limit: 10}
  - {name: window, match: {endpoint: once}, by: [user], rate: 10, per: 1m, algorithm: sliding_window}
rate_limits: {}
";

const USERS: u64 = 10_000;
const BATCH: usize = 50;
const SAMPLES_PER_MINUTE: u64 = 4;

/// Each connection sends ten requests a second. Connections are reopened for each sample.
const LOAD: Load =
    Load { connections: 36, duration: Duration::from_secs(60 / SAMPLES_PER_MINUTE), pace: Duration::from_millis(100) };

/// Name of a figure, its source, and its unit.
type Figure = (&'static str, fn(&Server) -> Result<u64>, u32);

const FIGURES: [Figure; 4] = [
    ("RSS, MiB", Server::resident_bytes, 1 << 20),
    ("disk, MiB", Server::disk_bytes, 1 << 20),
    ("descriptors", Server::descriptors, 1),
    ("threads", Server::threads, 1),
];

/// Options of `cargo xtask bench soak`.
#[derive(Args)]
pub(crate) struct SoakArgs {
    /// Length of the run.
    #[arg(long, default_value_t = 30, value_parser = value_parser!(u64).range(1..))]
    minutes: u64,
    /// Write a plot to this SVG file.
    #[arg(long)]
    svg: Option<PathBuf>,
}

/// Prints the largest of each figure among the nodes once a minute.
pub(crate) fn soak(SoakArgs { minutes, svg }: &SoakArgs) -> Result<()> {
    build_release()?;
    let cluster = Cluster::start(3, &format!("{LIMITS}{MORE_CONFIG}"))?;
    let servers: Vec<&Server> = cluster.servers.iter().collect();
    let targets: Vec<Target> = servers.iter().flat_map(|server| targets(server)).collect();
    let mut lines = FIGURES.map(|(name, ..)| (name.to_owned(), Vec::new()));
    let samples = minutes * SAMPLES_PER_MINUTE;
    for sample in 1..=samples {
        let measured = LOAD.run(&targets, &servers)?;
        let mut row =
            format!("{:.0} decisions/s, {:.1} % shed", measured.requests_per_second(), measured.refused_percent());
        for ((name, read, unit), (_, points)) in FIGURES.into_iter().zip(&mut lines) {
            let value = cluster.largest(read)? as f64 / f64::from(unit);
            points.push((sample as f64 / samples as f64, value));
            row += &format!("; {name} {value:.1}");
        }
        if sample.is_multiple_of(SAMPLES_PER_MINUTE) {
            println!("minute {}: {row}", sample / SAMPLES_PER_MINUTE);
        }
    }

    let title = format!("{minutes} minutes of steady load, the largest of three nodes");
    Ok(svg.as_ref().map_or(Ok(()), |file| std::fs::write(file, plot::lines(&title, &lines)))?)
}

/// Warm keys in batches, keys that are soon denied, and new keys.
fn targets(server: &Server) -> [Target; 3] {
    let address = server.address();
    [
        (ACQUIRE_MANY, BATCH, batches_of("users", (0..USERS).collect(), BATCH)),
        (ACQUIRE, 1, bodies_of("reports", (0..USERS / 10).collect())),
        (ACQUIRE, 1, bodies_of_strangers("once", u64::from(address.port()) << 32)),
    ]
    .map(|(path, batch, body)| Target { address, path, batch, body })
}
