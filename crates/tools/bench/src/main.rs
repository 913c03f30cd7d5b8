//! `cargo xtask bench`: measures a release build beside its peers, in one run.
#![expect(clippy::print_stdout, reason = "a command for people prints")]

mod batching;
mod binaries;
mod client;
mod cluster;
mod floor;
mod http;
mod install;
mod jobs;
mod limits;
mod llm;
mod load;
mod nginx;
mod page;
mod peers;
mod plot;
mod process;
mod redis;
mod report;
mod scale;
mod sizing;
mod soak;
mod spread;
mod tls;
mod traffic;
mod upstream;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Parser, Subcommand};
// A fast allocator leaves more of the shared cores to the servers.
use tollgate_allocator as _;
use xtask::measuring_test::print_table_of;

/// The test that measures decisions while all receivers of alerts hang.
const HANGING: &str = "hanging::latencies_are_these_while_all_receivers_hang";

/// Benchmarks of Tollgate. Without a subcommand, runs `peers`.
#[derive(Parser)]
#[command(bin_name = "cargo xtask bench", args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    bench: Option<Bench>,
    #[command(flatten)]
    peers: peers::PeersArgs,
}

#[derive(Subcommand)]
enum Bench {
    /// CPU per decision beside Redis, throttlecrab, `limits` and nginx. A complete run updates docs/reference/benchmarks.md.
    Peers(peers::PeersArgs),
    /// CPU, latency and throughput by TLS, with and without certificates of clients, beside plain HTTP in the same run.
    Tls(tls::TlsArgs),
    /// The same of three nodes, beside one alone in the same run: at the leader, elsewhere, warm, cold and hot.
    Cluster(cluster::ClusterArgs),
    /// Responses of a node while Redis is healthy, hung, slow or down, and the rate at which decisions are mirrored to Redis.
    Redis(redis::RedisArgs),
    /// Goodput of the controllers of batch sizes, beside an oracle, on changing upstreams.
    Batching(batching::BatchingArgs),
    /// Items that an upstream does in time while it slows down and fails, in calls of the size that three nodes advise.
    Upstream(upstream::UpstreamArgs),
    /// Latency, throughput and CPU of calls to an AI provider through a node, beside LiteLLM's proxy in the same run.
    Llm(llm::LlmArgs),
    /// Messages of batches a second and their CPU on three nodes, beside Celery, RabbitMQ and PostgreSQL in the same run; memory while
    /// a batch runs.
    Jobs(jobs::JobsArgs),
    /// Decisions a second of the clients with and without slices, beside Python's limiters on Redis in the same run.
    Client(client::ClientArgs),
    /// CPU at ten million buckets, p99 during background work, and memory. A complete run updates docs/reference/benchmarks.md.
    Scale(scale::ScaleArgs),
    /// Memory, disk, descriptors and threads of three nodes under a steady load.
    Soak(soak::SoakArgs),
    /// Time and disk writes of a change of one limit among 10 and among 10,000.
    Limits,
    /// CPU time at fixed rates, and memory and disk for buckets, of three nodes: the figures for capacity planning.
    Sizing(sizing::SizingArgs),
    /// Latencies of decisions while no receiver of alerts answers, beside a node whose receivers all do in the same run.
    Alerts,
    /// The Rust client that `client` measures.
    #[command(hide = true)]
    RustClient(client::RustClientArgs),
    /// The server that `peers` measures as the floor.
    #[command(hide = true)]
    Floor { config: PathBuf },
}

fn main() -> Result<()> {
    let cli = Cli::parse();
    match cli.bench.unwrap_or(Bench::Peers(cli.peers)) {
        Bench::Peers(args) => peers::peers(&args),
        Bench::Tls(args) => tls::tls(&args),
        Bench::Cluster(args) => cluster::cluster(&args),
        Bench::Redis(args) => redis::redis(&args),
        Bench::Batching(args) => batching::batching(&args),
        Bench::Upstream(args) => upstream::upstream(&args),
        Bench::Llm(args) => llm::llm(&args),
        Bench::Jobs(args) => jobs::jobs(&args),
        Bench::Client(args) => client::client(&args),
        Bench::Scale(args) => scale::scale(&args),
        Bench::Soak(args) => soak::soak(&args),
        Bench::Sizing(args) => sizing::sizing(&args),
        Bench::Limits => limits::limits(),
        Bench::Alerts => print_table_of("alerts", HANGING),
        Bench::RustClient(args) => client::rust_client(&args),
        Bench::Floor { config } => floor::serve(&config),
    }
}
