//! `cargo xtask bench http`: what an answer costs, beside what HTTP itself costs.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use clap::Args;

use crate::load::{self, ACQUIRE, ACQUIRE_MANY, Load, Measured, Target, batches_of, bodies_of};
use crate::process::{Server, node_server};
use crate::report::{median, print_table, write_plot};
use xtask::command::build_release;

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
    build_release()?;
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

fn bare_axum_server() -> Result<Server> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("bare-axum");
    Server::start(command, None)
}

/// Serves a handler that parses the same request and writes an answer of the same size, and decides nothing.
pub(crate) fn bare_axum() -> Result<()> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(load::serve_bare_axum())
}
