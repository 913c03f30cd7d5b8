//! Mutation testing with one build: a copy of the workspace contains all sampled mutants behind run-time switches.

mod copy;
mod judge;
mod sample;
mod switches;

use std::fs;
use std::num::NonZero;

use anyhow::{Context, Result, ensure};
use clap::Args;

use self::copy::MutatedCopy;
use self::judge::{Check, in_parallel};

/// The share of each crate's viable mutants that must be killed.
const REQUIRED_PERCENT: usize = 90;

/// The options of `cargo xtask mutants`.
#[derive(Args)]
pub struct MutantsArgs {
    /// A library to mutate, without the prefix `tollgate-`. Can be repeated.
    #[arg(long = "crate", value_name = "CRATE", default_values = ["shard", "router", "node", "raft"])]
    crates: Vec<String>,
    /// Draw only from the files that match this glob, such as `**/direct/*.rs`. Can be repeated.
    #[arg(long = "file", value_name = "GLOB")]
    files: Vec<String>,
    /// Mutants to draw from each crate, including those that do not compile.
    #[arg(long, default_value = "40")]
    sample: NonZero<usize>,
    /// Selects the sample.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Simulation seeds to run for a mutant that passes its crate's tests, besides those with targeted faults.
    #[arg(long, default_value_t = 4)]
    simulations: u64,
    /// Mutants to test concurrently.
    #[arg(long, default_value = "2")]
    jobs: NonZero<usize>,
    /// Skip the mutants that the previous run killed.
    #[arg(long)]
    resume: bool,
}

/// Tests a sample of mutants, and prints the survivors and the rates.
pub fn mutants(args: &MutantsArgs) -> Result<()> {
    let copy = MutatedCopy::of_workspace()?;
    let packages: Vec<_> = args.crates.iter().map(|name| format!("tollgate-{name}")).collect();
    let mut mutants = Vec::new();
    for package in &packages {
        mutants.extend(sample::draw(&copy.source, package, &args.files, args.sample.get(), args.seed)?);
    }

    let record = copy.root.with_file_name("killed.txt");
    let killed_before =
        if args.resume { fs::read_to_string(&record).context("no run to resume")? } else { String::new() };
    fs::write(&record, &killed_before)?;
    let build = copy.build(&mutants)?;
    let seeds = judge::control(Check::of_seeds(&build.simulation, args.simulations), args.jobs)?;

    let mut is_sufficient = true;
    for package in &packages {
        let viable: Vec<_> =
            build.viable.iter().copied().filter(|number| mutants[*number].package == *package).collect();
        let open = viable.iter().filter(|number| !killed_before.lines().any(|name| name == mutants[**number].name));
        let tests =
            judge::control(Check::of_tests(build.tests.iter().filter(|test| test.package == *package))?, args.jobs)?;
        let results = in_parallel(open.copied().collect(), args.jobs, |number| {
            judge::is_killed(number, &mutants[number].name, tests.iter().chain(&seeds), &record)
        })?;

        let killed = viable.len() - results.iter().filter(|is_killed| !**is_killed).count();
        let percent = 100 * killed / viable.len().max(1);
        println!("{package}: {killed} of {} viable mutants killed ({percent}%)", viable.len());
        is_sufficient &= percent >= REQUIRED_PERCENT;
    }
    ensure!(is_sufficient, "fewer than {REQUIRED_PERCENT}% of a crate's mutants were killed");
    Ok(())
}
