//! `cargo xtask bench`: measures a release build beside its peers, in one run.
#![expect(clippy::print_stdout, reason = "a command for people prints")]

mod availability;
mod batching;
mod binaries;
mod client;
mod cluster;
mod console;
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
mod protocols;
mod redis;
mod report;
mod rls_messages;
mod row;
mod scale;
mod sizing;
mod soak;
mod spread;
mod tls;
mod traffic;
mod train;
mod upstream;

use anyhow::Result;
use clap::{Parser, Subcommand};
use xtask::measuring_test::print_table_of;

use crate::traffic::access_log::AccessLog;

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
    /// Compare CPU per decision and latency with Redis, throttlecrab, `limits` and nginx.
    /// A complete run updates docs/reference/benchmarks.md.
    Peers(peers::PeersArgs),
    /// Describe the visitors that `peers` sends, or those of an access log.
    Visitors(AccessLog),
    /// Compare the CPU, latency and throughput of TLS, mutual TLS and plain HTTP.
    Tls(tls::TlsArgs),
    /// Compare RESP with Redis and forward auth with `POST /v1/acquire`, and measure Envoy's rate limit service.
    Protocols(protocols::ProtocolsArgs),
    /// Compare three nodes with one, for warm, cold and hot buckets.
    Cluster(cluster::ClusterArgs),
    /// Measure a node while Redis is healthy, hung, slow or down, and measure the mirroring rate.
    Redis(redis::RedisArgs),
    /// Compare the goodput of batch size controllers with an oracle on simulated upstreams.
    Batching(batching::BatchingArgs),
    /// Measure the goodput of adaptive batching on three nodes while an upstream slows down and fails.
    Upstream(upstream::UpstreamArgs),
    /// Compare the LLM proxy's latency, throughput and CPU with nginx and LiteLLM.
    Llm(llm::LlmArgs),
    /// Compare batch job throughput and CPU with Celery, RabbitMQ and PostgreSQL, and measure memory.
    Jobs(jobs::JobsArgs),
    /// Compare client throughput, with and without slices, with Python limiters on Redis.
    Client(client::ClientArgs),
    /// Measure CPU at ten million buckets, p99 during background work, and memory. A complete run updates
    /// docs/reference/benchmarks.md.
    Scale(scale::ScaleArgs),
    /// Compare CPU per decision with ten open web consoles and with none.
    Console(console::ConsoleArgs),
    /// Track the memory, disk, file descriptors and threads of three nodes under steady load.
    Soak(soak::SoakArgs),
    /// Check that three nodes with a million buckets decide every request, through snapshots and disk pauses.
    Availability(availability::AvailabilityArgs),
    /// Measure the latency and disk writes of updating one limit among 10 and among 10,000.
    Limits,
    /// Measure the CPU, memory and disk usage of three nodes for capacity planning.
    Sizing(sizing::SizingArgs),
    /// Compare decision latency with hung and with healthy alert receivers.
    Alerts,
    /// Run the training workload of deploy/optimize.sh on an instrumented binary.
    Train(train::TrainArgs),
    /// The Rust client that `client` measures.
    #[command(hide = true)]
    RustClient(client::RustClientArgs),
}

fn main() -> Result<()> {
    let cli = Cli::parse();
    match cli.bench.unwrap_or(Bench::Peers(cli.peers)) {
        Bench::Peers(args) => peers::peers(&args),
        Bench::Visitors(log) => log.visitors().map(|visitors| println!("{visitors}.")),
        Bench::Tls(args) => tls::tls(&args),
        Bench::Protocols(args) => protocols::protocols(&args),
        Bench::Cluster(args) => cluster::cluster(&args),
        Bench::Redis(args) => redis::redis(&args),
        Bench::Batching(args) => batching::batching(&args),
        Bench::Upstream(args) => upstream::upstream(&args),
        Bench::Llm(args) => llm::llm(&args),
        Bench::Jobs(args) => jobs::jobs(&args),
        Bench::Client(args) => client::client(&args),
        Bench::Scale(args) => scale::scale(&args),
        Bench::Console(args) => console::console(&args),
        Bench::Soak(args) => soak::soak(&args),
        Bench::Availability(args) => availability::availability(&args),
        Bench::Sizing(args) => sizing::sizing(&args),
        Bench::Limits => limits::limits(),
        Bench::Alerts => print_table_of("alerts", HANGING),
        Bench::Train(args) => train::train(&args),
        Bench::RustClient(args) => client::rust_client(&args),
    }
}
