//! The command line of `cargo xtask`.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::Result;
use clap::{Parser, Subcommand};
use xtask::command::{cargo, run};
use xtask::steps::Steps;
use xtask::{fuzz, lint, measuring_test, mutants, reference, sbom, sim, test, upgrade};

/// The test that measures faults.
const CHAOS: &str = "chaos::faults_cost_what_this_table_says";

/// The test that measures latency between regions.
const REGIONS: &str = "distant_regions::latency_of_each_kind_of_limit";

/// The test that measures backups and recoveries.
const RECOVERY: &str = "recovery_scale::time_and_memory_of_each_command";

#[derive(Parser)]
#[command(about = "Verify, fix, test and measure Tollgate", bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Install missing test tools (Debian or Ubuntu), then run the tests.
    Test(test::TestArgs),
    /// Check formatting, lints and licences.
    Lint,
    /// Run `lint`, then `test`. Changes no source file.
    Verify,
    /// Format the sources and apply clippy's suggestions.
    Fix,
    /// Regenerate the OpenAPI document and the configuration, CLI, HTTP and metrics references.
    #[command(alias = "openapi")]
    Reference,
    /// Check licences, sources and banned crates, offline.
    Deny,
    /// Measure the cost of each fault: excess admissions, lost tokens and client wait. Takes five minutes.
    Chaos {
        /// Measure this binary instead of building one.
        #[arg(long, value_name = "FILE")]
        binary: Option<PathBuf>,
    },
    /// Measure the latency of each kind of limit in three regions that are 80 ms apart. Requires root.
    Regions {
        /// Measure this binary instead of building one.
        #[arg(long, value_name = "FILE")]
        binary: Option<PathBuf>,
    },
    /// Measure a full backup, a restore and a recovery with 10⁵ and 10⁶ buckets and results. Requires GNU time.
    Recovery {
        /// Measure this binary instead of building one.
        #[arg(long, value_name = "FILE")]
        binary: Option<PathBuf>,
    },
    /// Upgrade a cluster under load from the previous release, built from its commit, and roll it back.
    Upgrade(upgrade::UpgradeArgs),
    /// Run whole clusters in simulation, and shrink a failing run to the faults that matter.
    Sim(sim::SimArgs),
    /// Measure how many of a random sample of mutants the tests kill.
    Mutants(mutants::MutantsArgs),
    /// Fuzz the parsers of untrusted input.
    Fuzz(fuzz::FuzzArgs),
    /// List the components of the binary (SBOM, CycloneDX).
    Sbom,
    /// Compare Tollgate with its peers; `bench --help` lists the other benchmarks.
    #[command(disable_help_flag = true)]
    Bench {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
}

fn main() -> Result<()> {
    match Cli::parse().task {
        Task::Test(args) => Steps::report(|steps| test::test(&args, steps)),
        Task::Lint => Steps::report(lint::lint),
        Task::Verify => {
            Steps::report(|steps| lint::lint(steps).and_then(|()| test::test(&test::TestArgs::default(), steps)))
        }
        Task::Fix => lint::fix(),
        Task::Reference => reference::regenerate(),
        Task::Deny => lint::deny(),
        Task::Chaos { binary: None } => measuring_test::print_table_of("cluster", CHAOS),
        Task::Chaos { binary: Some(binary) } => measuring_test::print_table_for(&binary, "cluster", CHAOS),
        Task::Regions { binary: None } => measuring_test::print_table_of("cluster", REGIONS),
        Task::Regions { binary: Some(binary) } => measuring_test::print_table_for(&binary, "cluster", REGIONS),
        Task::Recovery { binary: None } => measuring_test::print_table_of("cluster", RECOVERY),
        Task::Recovery { binary: Some(binary) } => measuring_test::print_table_for(&binary, "cluster", RECOVERY),
        Task::Upgrade(args) => upgrade::upgrade(&args),
        Task::Sim(args) => sim::sim(&args),
        Task::Mutants(args) => mutants::mutants(&args),
        Task::Fuzz(args) => fuzz::fuzz(&args),
        Task::Sbom => sbom::list(),
        Task::Bench { arguments } => {
            run(cargo(["run", "--locked", "--release", "-p", "tollgate-bench", "--"]).args(arguments))
        }
    }
}
