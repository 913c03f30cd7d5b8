//! `cargo xtask bench peers`: latency, throughput and CPU of Tollgate and a peer, in alternating rounds.

mod chart;
mod comparison;
mod contender;
mod publish;
mod python;
pub(crate) mod rows;
mod table;

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::builder::PossibleValuesParser;
use clap::{Args, value_parser};
use tokio::time::Instant;
use xtask::prepare::workspace;

use self::comparison::{Comparison, Samples, plausible};
use self::contender::{Contender, Setup};
use self::python::Python;
use self::rows::{Peer, ROWS, Row};
use crate::traffic::access_log::AccessLog;
use crate::traffic::workload::Call;
use crate::{binaries, install};

/// The defaults, and the minimum for a published run.
const ROUNDS: u32 = 3;
const SECONDS: u64 = 2;

/// Options of `cargo xtask bench peers`.
#[derive(Args)]
pub(crate) struct PeersArgs {
    /// Measure this server binary instead of building one.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Also measure this server binary, for a comparison before and after a change. Its figures are only printed.
    #[arg(long, value_name = "PATH")]
    baseline: Option<PathBuf>,
    /// Skip the peers.
    #[arg(long)]
    no_peer: bool,
    /// Measure the Python package in this folder instead of crates/python.
    #[arg(long, value_name = "PATH")]
    python_package: Option<PathBuf>,
    #[command(flatten)]
    access_log: AccessLog,
    /// Run only these rows, separated by commas.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(ROWS.iter().map(|row| &*row.name)))]
    rows: Vec<String>,
    /// Measurements of each contender in each row.
    #[arg(long, default_value_t = ROUNDS, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of a measurement. Most rows send a fixed number of requests for each second.
    #[arg(long, default_value_t = SECONDS, value_parser = value_parser!(u64).range(1..=600))]
    seconds: u64,
}

/// Runs the selected rows and prints their tables. A complete run also updates the documentation.
pub(crate) fn peers(args: &PeersArgs) -> Result<()> {
    let commit = args.is_complete().then(crate::page::commit).transpose()?;
    let setup = args.setup()?;
    println!("{}.\n", setup.visitors);

    let mut comparisons = Vec::new();
    for row in args.selected_rows() {
        let comparison = compare(row, &setup, args.rounds).unwrap_or_else(|error| {
            eprintln!("{} FAILED: {error:#}", row.name);
            Comparison::failed(row)
        });
        println!("\n{}", table::table(std::slice::from_ref(&comparison)));
        comparisons.push(comparison);
    }
    println!("CPU is per decision: median (min–max). Slashes separate Tollgate, the peer and the baseline.\n");
    println!("{}", table::tables(&comparisons));

    let failed: Vec<&str> = comparisons.iter().filter(|each| each.has_failed()).map(|each| &*each.row.name).collect();
    match commit.filter(|_| failed.len() < comparisons.len()) {
        Some(commit) => {
            let options = format!("--rounds {} --seconds {}", args.rounds, args.seconds);
            publish::publish(&workspace(), &commit, &options, comparisons)?;
        }
        None => println!("This was not a complete run, so the documentation is unchanged."),
    }
    ensure!(failed.is_empty(), "failed rows: {}", failed.join(", "));
    Ok(())
}

impl PeersArgs {
    fn selected_rows(&self) -> impl Iterator<Item = &'static Row> {
        ROWS.iter().filter(|row| self.rows.is_empty() || self.rows.contains(&row.name))
    }

    fn is_complete(&self) -> bool {
        let has_all_cells = self.selected_rows().count() == ROWS.len() && !self.no_peer;
        has_all_cells && self.access_log.path.is_none() && self.rounds >= ROUNDS && self.seconds >= SECONDS
    }

    /// Builds and installs everything first, so that no build runs between two measurements.
    fn setup(&self) -> Result<Setup> {
        let visitors = self.access_log.visitors()?;
        let baseline = self.baseline.as_deref().map(binaries::existing).transpose()?;
        let binary = binaries::server(self.binary.as_deref())?;

        for row in self.selected_rows().filter(|_| !self.no_peer) {
            match row.peer {
                Peer::Redis(..) | Peer::PythonLimits => install::redis(),
                Peer::Throttlecrab => install::throttlecrab(),
                Peer::Nginx => install::nginx(),
            }?;
        }
        let package = self.python_package.clone().unwrap_or_else(|| workspace().join("crates/python"));
        let needs_python = self.selected_rows().any(|row| row.workload.call == Call::Python);
        let python = needs_python.then(|| Python::install(&package)).transpose()?;
        Ok(Setup { binary, baseline, has_peers: !self.no_peer, python, visitors, seconds: self.seconds })
    }
}

fn compare(row: &'static Row, setup: &Setup, rounds: u32) -> Result<Comparison> {
    let (mut samples, mut order) = (Samples::new(), setup.contenders(row));
    for round in 1..=rounds {
        for &contender in &order {
            let (label, started) = (format!("{} {round}/{rounds} {contender:?}", row.name), Instant::now());
            match setup.measure(row, contender).and_then(|sample| plausible(row, sample)) {
                Ok(sample) => {
                    println!("{label}: {sample} ({:.1} s in all)", started.elapsed().as_secs_f64());
                    samples.entry(contender).or_default().push(sample);
                }
                // An older build may lack a feature. The comparison with the peer does not depend on it.
                Err(error) if contender == Contender::Baseline => eprintln!("{label} FAILED: {error:#}"),
                Err(error) => return Err(error.context(format!("{contender:?}, round {round}"))),
            }
        }
        // A drift of the machine's speed must not always favor the same contender.
        order.rotate_left(1);
    }
    Comparison::new(row, &samples)
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    fn is_complete(options: &str) -> Result<bool> {
        let command = PeersArgs::augment_args(Command::new("bench").no_binary_name(true));
        Ok(PeersArgs::from_arg_matches(&command.try_get_matches_from(options.split_whitespace())?)?.is_complete())
    }

    #[test]
    fn only_a_complete_run_is_published() {
        for options in ["", "--binary a --baseline b", "--rounds 7 --seconds 5"] {
            assert!(is_complete(options).unwrap(), "{options}");
        }
        for options in ["--rows one,three", "--no-peer", "--access-log a", "--rounds 2", "--seconds 1"] {
            assert!(!is_complete(options).unwrap(), "{options}");
        }
    }

    #[test]
    fn invalid_options_are_rejected() {
        for options in ["--rows one,typo", "--rounds 0", "--seconds 0"] {
            assert!(is_complete(options).is_err(), "{options}");
        }
    }
}
