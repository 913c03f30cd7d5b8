//! `cargo xtask bench http`: what an answer costs, beside what HTTP itself costs.

mod batching;
mod client;
mod cluster;
mod jobs;
mod limits;
mod llm;
mod load;
mod memory;
mod plot;
mod process;
mod redis;
mod sizing;
mod soak;
mod tls;
mod upstream;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use tollgate_table::{Column, Style};

use crate::command::build_release;
use crate::prepare::target;
pub(crate) use batching::{BatchingArgs, batching};
pub(crate) use client::{ClientArgs, RustClientArgs, client, rust_client};
pub(crate) use cluster::{ClusterArgs, cluster};
pub(crate) use jobs::{JobsArgs, jobs};
pub(crate) use limits::limits;
pub(crate) use llm::{LlmArgs, llm};
use load::{ACQUIRE, ACQUIRE_MANY, Load, Measured, Target, batches_of, bodies_of};
pub(crate) use memory::{MemoryArgs, memory};
use process::Server;
pub(crate) use redis::{RedisArgs, redis};
pub(crate) use sizing::{SizingArgs, sizing};
pub(crate) use tls::{TlsArgs, tls};
pub(crate) use upstream::{UpstreamArgs, upstream};

/// Options of `cargo xtask bench http`.
#[derive(Args)]
pub(crate) struct HttpArgs {
    /// Connections at once, each with one request under way.
    #[arg(long, default_value_t = 32)]
    connections: usize,
    /// Seconds that each measurement lasts.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Rounds: every server is measured once in each, and the median of all is shown.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Users that the requests are of.
    #[arg(long, default_value_t = 10_000)]
    users: u64,
    /// Requests in each body of the batches.
    #[arg(long, default_value_t = 100)]
    batch: usize,
    /// File to write a plot of the CPU of a decision to, as SVG.
    #[arg(long)]
    svg: Option<PathBuf>,
}

/// Measures a node and a bare handler in turns.
pub(crate) fn http(args: &HttpArgs) -> Result<()> {
    build_release(&["tollgate", "xtask"])?;
    let duration = Duration::from_secs(args.seconds);
    let load = Load { connections: args.connections, duration, pace: Duration::ZERO };
    let (mut bare, mut node, mut batches) = (Vec::new(), Vec::new(), Vec::new());
    for round in 1..=args.rounds {
        println!("round {round} of {}", args.rounds);
        bare.push(measure(&bare_axum_server()?, &load, args.users, 1)?);
        node.push(measure(&node_server(&[])?, &load, args.users, 1)?);
        batches.push(measure(&node_server(&[])?, &load, args.users, args.batch)?);
    }

    let (bare, node, batches) = (median(bare), median(node), median(batches));
    let rows = [("bare axum", &bare), ("tollgate", &node), ("in batches", &batches)];
    print_table(&rows);

    // Relative to the bare handler: the machines that this runs on differ.
    let base = bare.cpu_micros_per_request();
    let figures = rows.map(|(name, measured)| (name.to_owned(), measured.cpu_micros_per_request() / base));
    write_plot(args.svg.as_deref(), "CPU of a decision, of a bare axum handler's", &figures)
}

/// Writes a plot, if one is wanted.
fn write_plot(file: Option<&Path>, title: &str, figures: &[(String, f64)]) -> Result<()> {
    Ok(file.map_or(Ok(()), |file| std::fs::write(file, plot::bars(title, figures)))?)
}

fn measure(server: &Server, load: &Load, users: u64, batch: usize) -> Result<Measured> {
    let users = (0..users).collect();
    let body = if batch == 1 { bodies_of("users", users) } else { batches_of("users", users, batch) };
    let path = if batch == 1 { ACQUIRE } else { ACQUIRE_MANY };
    let targets = [Target { address: server.address(), path, batch, body }];
    // Once to warm up, so that neither server is measured while its tables and connections are new.
    let warm_up = Load { duration: load.duration / 5, ..*load };
    warm_up.run(&targets, &[server])?;
    load.run(&targets, &[server])
}

/// A node with these files in its environment.
fn node_server(files: &[(&str, &Path)]) -> Result<Server> {
    let data = tempfile::tempdir_in(target())?;
    let mut command = Command::new(target().join("release/tollgate"));
    command.args(["serve", "--http", "127.0.0.1:0", "--data"]).arg(data.path()).envs(files.iter().copied());
    Server::start(command, Some(data))
}

fn bare_axum_server() -> Result<Server> {
    let mut command = Command::new(target().join("release/xtask"));
    command.args(["bench", "bare-axum"]);
    Server::start(command, None)
}

/// Serves a handler that parses the same request and writes an answer of the same size, and decides nothing.
pub(crate) fn bare_axum() -> Result<()> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(load::serve_bare_axum())
}

fn median(mut all: Vec<Measured>) -> Measured {
    all.sort_by(|left, right| left.requests_per_second().total_cmp(&right.requests_per_second()));
    all.swap_remove(all.len() / 2)
}

fn print_table(rows: &[(&str, &Measured)]) {
    let columns = [
        Column::Name(""),
        Column::Number("requests/s"),
        Column::Number("p50 µs"),
        Column::Number("p99 µs"),
        Column::Number("CPU µs/decision"),
        Column::Number("ratio"),
    ];
    let base = rows.first().map_or(f64::NAN, |(_, measured)| measured.cpu_micros_per_request());
    let row = |(name, measured): &(&str, &Measured)| {
        [
            (*name).to_owned(),
            format!("{:.0}", measured.requests_per_second()),
            measured.micros(0.5).to_string(),
            measured.micros(0.99).to_string(),
            format!("{:.1}", measured.cpu_micros_per_request()),
            format!("{:.2}", measured.cpu_micros_per_request() / base),
        ]
    };

    println!("{}", tollgate_table::render(columns, rows.iter().map(row), Style::Markdown));
}
