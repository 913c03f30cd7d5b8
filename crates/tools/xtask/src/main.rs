//! `cargo xtask`: everything that is done to this project, so that a person and CI do the same.
#![expect(clippy::print_stdout, reason = "a command for people prints")]

mod bench;
mod command;
mod components;
mod fuzz;
mod http;
mod measure;
mod prepare;
mod python_package;
mod sim;
mod upgrade;

use std::path::Path;

use anyhow::Result;
use clap::{Parser, Subcommand};

use command::{cargo, run, run_for_table};

/// The allocator of a node, so that the bare handler that it is compared with pays the same for memory.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Packages that are built apart: for one, mistakes are planted in what it is built of, and both have much to compute.
const SIMULATIONS: [&str; 2] = ["tollgate-simulations", "tollgate-model"];

/// The test that measures faults.
const CHAOS: &str = "chaos::faults_cost_what_this_table_says";

/// The test that measures decisions while all receivers of alerts hang.
const HANGING: &str = "hanging::latencies_are_these_while_all_receivers_hang";

#[derive(Parser)]
#[command(about = "Verify, fix, test and measure Tollgate")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Check everything and write nothing: format, lints, arrows, licences, docs, tests.
    Verify,
    /// Format, and apply what the linter suggests.
    Fix,
    /// Check licences, sources and banned crates, without a network.
    Deny,
    /// Install what a fresh Debian or Ubuntu machine lacks, then run every test.
    Test {
        /// Also those that need a browser.
        #[arg(long)]
        all: bool,
        /// Only those of the Python package, against the node TOLLGATE_BIN, or else one that is built now.
        #[arg(long, conflicts_with = "all")]
        python: bool,
    },
    /// Measure what each fault costs a cluster: units beyond a limit, tokens lost, how long clients wait. Takes three minutes.
    Chaos,
    /// Upgrade a cluster under load from the oldest compatible release, built from its commit, and roll it back.
    Upgrade(upgrade::UpgradeArgs),
    /// Run whole clusters in simulation, and shrink what fails to the faults that matter.
    Sim(sim::SimArgs),
    /// Vary what others can send, and see whether a node stands it
    Fuzz(fuzz::FuzzArgs),
    /// List the components of the binary, for those that check what they run (SBOM, CycloneDX)
    Sbom,
    /// Measure.
    #[command(subcommand)]
    Bench(Bench),
    /// Measure the sources.
    #[command(subcommand)]
    Measure(Measure),
}

#[derive(Subcommand)]
enum Measure {
    /// Sizes, comments, assertions and rings of modules of each crate.
    Code(measure::CodeArgs),
}

#[derive(Subcommand)]
enum Bench {
    /// Requests a second, latency and server CPU of a node, beside a bare axum handler in the same run.
    Http(bench::HttpArgs),
    /// CPU, latency and throughput by TLS, with and without certificates of clients, beside plain HTTP in the same run.
    Tls(bench::TlsArgs),
    /// The same of three nodes, beside one alone in the same run: at the leader, elsewhere, warm, cold and hot.
    Cluster(bench::ClusterArgs),
    /// Answers of a node while its Redis works, hangs, is slow or away, and the speed at which Redis is told of decisions.
    Redis(bench::RedisArgs),
    /// Goodput of the controllers of batch sizes, beside an oracle, on changing upstreams.
    Batching(bench::BatchingArgs),
    /// Items that an upstream does in time while it slows down and fails, in calls of the size that three nodes advise.
    Upstream(bench::UpstreamArgs),
    /// Latency, throughput and CPU of calls to an AI provider through a node, beside LiteLLM's proxy in the same run.
    Llm(bench::LlmArgs),
    /// Messages of batches a second and their CPU on three nodes, beside Celery, RabbitMQ and PostgreSQL in the same run; memory and latencies while
    /// a batch runs.
    Jobs(bench::JobsArgs),
    /// Decisions a second of the clients with and without slices, beside Python's limiters on Redis in the same run.
    Client(bench::ClientArgs),
    /// Bytes a bucket, at a million buckets.
    Memory(bench::MemoryArgs),
    /// Time and disk writes of a change of one limit among 10 and among 10,000.
    Limits,
    /// CPU time at fixed rates, and memory and disk for buckets, of three nodes: the figures of the operations guide.
    Sizing(bench::SizingArgs),
    /// Latencies of decisions while no receiver of alerts answers, beside a node whose receivers all do in the same run.
    Alerts,
    /// The bare axum handler that `http` compares with. Prints its address.
    #[command(hide = true)]
    BareAxum,
    /// The Rust client that `client` measures.
    #[command(hide = true)]
    RustClient(bench::RustClientArgs),
}

fn main() -> Result<()> {
    match Cli::parse().task {
        Task::Verify => verify(),
        Task::Fix => fix(),
        Task::Deny => deny(),
        Task::Test { python: true, .. } => test_python_package_alone(),
        Task::Test { all, .. } => test(all),
        Task::Chaos => table("cluster", CHAOS),
        Task::Upgrade(args) => upgrade::upgrade(&args),
        Task::Sim(args) => sim::sim(&args),
        Task::Fuzz(args) => fuzz::fuzz(&args),
        Task::Sbom => components::list(),
        Task::Bench(Bench::Http(args)) => bench::http(&args),
        Task::Bench(Bench::Tls(args)) => bench::tls(&args),
        Task::Bench(Bench::Cluster(args)) => bench::cluster(&args),
        Task::Bench(Bench::Redis(args)) => bench::redis(&args),
        Task::Bench(Bench::Batching(args)) => bench::batching(&args),
        Task::Bench(Bench::Upstream(args)) => bench::upstream(&args),
        Task::Bench(Bench::Llm(args)) => bench::llm(&args),
        Task::Bench(Bench::Jobs(args)) => bench::jobs(&args),
        Task::Bench(Bench::Client(args)) => bench::client(&args),
        Task::Bench(Bench::RustClient(args)) => bench::rust_client(&args),
        Task::Bench(Bench::Memory(args)) => bench::memory(&args),
        Task::Bench(Bench::Limits) => bench::limits(),
        Task::Bench(Bench::Sizing(args)) => bench::sizing(&args),
        Task::Bench(Bench::Alerts) => table("alerts", HANGING),
        Task::Bench(Bench::BareAxum) => bench::bare_axum(),
        Task::Measure(Measure::Code(args)) => measure::code(&args),
    }
}

/// The checks of CI before the tests, and the tests. Writes nothing into the work tree.
fn verify() -> Result<()> {
    run(cargo(["fmt", "--all", "--check"]))?;
    run(cargo(["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"]))?;
    deny()?;
    run(cargo(["doc", "--workspace", "--no-deps", "--locked"]).env("RUSTDOCFLAGS", "-D warnings"))?;
    test(false)
}

/// The check is offline, and looks at the crates of every platform: a clean machine has only those of its own so far.
fn deny() -> Result<()> {
    run(cargo(["fetch", "--locked"]))?;
    run(prepare::cargo_deny()?.args(["--offline", "check", "licenses", "bans", "sources"]))
}

fn fix() -> Result<()> {
    run(cargo(["clippy", "--workspace", "--all-targets", "--fix", "--allow-dirty", "--allow-staged"]))?;
    run(cargo(["fmt", "--all"]))
}

/// A failure in one crate does not hide those of the crates after it. What stands in documentation is text, so rustdoc has nothing to test.
fn test(all: bool) -> Result<()> {
    prepare::machine()?;
    prepare::python_modules()?;
    prepare::deploy_tools()?;
    let apart = SIMULATIONS.iter().flat_map(|package| ["--exclude", package]);
    run(cargo(["test", "--workspace", "--tests", "--locked", "--no-fail-fast"]).args(apart))?;
    python_package::test(&prepare::target().join("debug/tollgate"))?;

    // One at a time, so that `cargo xtask sim` finds the simulation built with the same features.
    for package in SIMULATIONS {
        run(cargo(["test", "--profile", "simulation", "--locked", "--package", package]))?;
    }
    if all { test_with_large_programs() } else { Ok(()) }
}

/// The tests of the Python package, without those of the workspace, which build the node otherwise.
fn test_python_package_alone() -> Result<()> {
    prepare::machine()?;
    if let Some(node) = std::env::var_os(python_package::NODE) {
        return python_package::test(Path::new(&node));
    }
    run(cargo(["build", "--locked", "-p", "tollgate"]))?;
    python_package::test(&prepare::target().join("debug/tollgate"))
}

/// Tests that need a browser, or packages of many others.
fn test_with_large_programs() -> Result<()> {
    upgrade::upgrade(&upgrade::UpgradeArgs::default())?;
    prepare::browser()?;
    prepare::litellm()?;
    prepare::distribution_tools()?;
    run(cargo(["test", "--locked", "-p", "tollgate", "--test", "deploy", "--", "--ignored", "--test-threads=1"]))?;
    run(cargo(["test", "--locked", "-p", "tollgate", "--test", "llm", "--", "litellm", "--ignored"]))?;
    run(cargo(["test", "--locked", "-p", "tollgate", "--test", "security", "--", "browsers", "--ignored"]))
}

/// A test that is not among the others, because it measures and needs a release build; prints its table.
fn table(binary: &str, test: &str) -> Result<()> {
    prepare::machine()?;
    let of_binary = ["test", "--release", "--locked", "-p", "tollgate", "--test", binary];
    run_for_table(cargo(of_binary).args(["--", "--exact", test, "--ignored", "--nocapture"]))
}
