//! `cargo xtask bench peers`: CPU per decision of Tollgate, a peer and the baseline, in alternating rounds.

mod chart;
mod comparison;
mod contender;
mod publish;
pub(crate) mod rows;

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::builder::PossibleValuesParser;
use clap::{Args, value_parser};
use xtask::prepare::workspace;

use self::comparison::Comparison;
use self::contender::{Contender, Samples, Setup};
use self::rows::{ROWS, Row};
use crate::binaries::{Binaries, existing};

/// The defaults, and the minimum for a published run.
const ROUNDS: u32 = 5;
const SECONDS: u64 = 3;

/// Options of `cargo xtask bench peers`.
#[derive(Args)]
pub(crate) struct PeersArgs {
    #[command(flatten)]
    binaries: Binaries,
    /// Measure the Python package in this folder instead of crates/python.
    #[arg(long, value_name = "PATH")]
    python_package: Option<PathBuf>,
    /// Run only these rows, separated by commas.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(ROWS.iter().map(|row| row.name)))]
    rows: Vec<String>,
    /// Measurements of each contender in each row.
    #[arg(long, default_value_t = ROUNDS, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of a measurement. Rows with a fixed request count send 25,000 requests for each second.
    #[arg(long, default_value_t = SECONDS, value_parser = value_parser!(u64).range(1..=600))]
    seconds: u64,
}

/// Runs the selected rows and prints their table. A complete run also updates the documentation.
pub(crate) fn peers(args: &PeersArgs) -> Result<()> {
    let commit = args.is_complete().then(crate::page::commit).transpose()?;
    let setup = args.setup()?;
    let (mut comparisons, mut failed) = (Vec::new(), Vec::new());
    for row in args.selected_rows() {
        match compare(row, &setup, args.rounds) {
            Ok(comparison) => comparisons.push(comparison),
            Err(error) => {
                eprintln!("{} FAILED: {error:#}", row.name);
                failed.push(row.name);
            }
        }
    }

    println!("\nCPU µs per decision: median (min–max)\n\n{}", comparison::table(&comparisons));
    ensure!(failed.is_empty(), "failed rows: {}", failed.join(", "));
    if let Some(commit) = commit {
        return publish::publish(&workspace(), &commit, &comparisons, args.rounds, args.seconds);
    }
    println!("This was a partial run, so the documentation is unchanged.");
    Ok(())
}

impl PeersArgs {
    fn selected_rows(&self) -> impl Iterator<Item = &'static Row> {
        ROWS.iter().filter(|row| self.rows.is_empty() || self.rows.iter().any(|name| name == row.name))
    }

    fn is_complete(&self) -> bool {
        let has_all_cells = self.selected_rows().count() == ROWS.len() && !self.binaries.no_baseline;
        has_all_cells && self.rounds >= ROUNDS && self.seconds >= SECONDS
    }

    /// Builds and installs everything first, so that no build runs between two measurements.
    fn setup(&self) -> Result<Setup> {
        let (binary, baseline) = self.binaries.prepare()?;
        let package = self.python_package.clone().unwrap_or_else(|| workspace().join("crates/python"));
        let python_sources = existing(&package.join("src"))?;

        let mut setup = Setup { binary, baseline, python: None, python_sources, seconds: self.seconds };
        self.selected_rows().try_for_each(|row| setup.install(row.peer))?;
        Ok(setup)
    }
}

fn compare(row: &'static Row, setup: &Setup, rounds: u32) -> Result<Comparison> {
    let mut samples = Samples::default();
    let mut order = vec![Contender::Tollgate, Contender::Peer];
    order.extend(row.has_floor().then_some(Contender::Floor));
    order.extend(setup.baseline.is_some().then_some(Contender::Baseline));

    for round in 1..=rounds {
        for &contender in &order {
            let sample =
                setup.measure(row, contender, &samples).with_context(|| format!("{contender:?}, round {round}"))?;
            println!("{} {round}/{rounds} {contender:?}: {sample}", row.name);
            samples.push(contender, sample);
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
        for options in ["--rows one,three", "--no-baseline", "--rounds 4", "--seconds 2"] {
            assert!(!is_complete(options).unwrap(), "{options}");
        }
    }

    #[test]
    fn invalid_options_are_rejected() {
        for options in ["--rows one,typo", "--rounds 0", "--seconds 0", "--baseline a --no-baseline"] {
            assert!(is_complete(options).is_err(), "{options}");
        }
    }
}
