//! `cargo xtask bench client`: decisions of the clients with and without slices, beside Python's rate limiters that count in Redis.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use clap::Args;
use rustix::time::{ClockId, Timespec, clock_gettime};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tollgate_api::AcquireRequest;
use tollgate_client::Options;
use tollgate_client::blocking::Client;
use tollgate_table::{Column, Style};

use super::node_server;
use super::redis::RedisServer;
use crate::command::{cargo, run};
use crate::http::ask;
use crate::prepare::{self, target, workspace};

/// Options of `cargo xtask bench client`.
#[derive(Args)]
pub(crate) struct ClientArgs {
    /// Seconds that each measurement lasts.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Rounds: every client is measured once in each, and the median of all is shown.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
}

/// Options of the measured Rust client.
#[derive(Args)]
pub(crate) struct RustClientArgs {
    /// Address of a node.
    url: String,
    /// Seconds that it lasts.
    seconds: f64,
    /// Have a node decide every request.
    #[arg(long)]
    without_slices: bool,
}

/// Figures that a measured client prints.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
struct Figures {
    decisions: u64,
    seconds: f64,
    cpu_seconds: f64,
}

impl Figures {
    fn per_second(&self) -> f64 {
        self.decisions as f64 / self.seconds
    }
}

/// A client, and what it asks.
#[derive(Clone, Copy, PartialEq)]
enum Measured {
    Rust {
        slices: bool,
    },
    Python(&'static str),
    /// A limiter that counts in Redis.
    OnRedis(&'static str),
}

/// All that are measured, with that by which the others are judged first.
const MEASURED: [(Measured, &str); 6] = [
    (Measured::OnRedis("limits"), "Python, `limits` on Redis"),
    (Measured::OnRedis("slowapi"), "Python, `slowapi` on Redis"),
    (Measured::Python("tollgate-without-slices"), "Python, Tollgate without slices"),
    (Measured::Python("tollgate"), "Python, Tollgate with slices"),
    (Measured::Rust { slices: false }, "Rust, Tollgate without slices"),
    (Measured::Rust { slices: true }, "Rust, Tollgate with slices"),
];

/// More than any client decides, so that nothing is denied.
const LIMIT: &str = r#"{"match": {"endpoint": "bench"}, "by": ["user"], "rate": 100000000, "per": "1s", "slices": {}}"#;

/// Measures all clients in turns, each with a single thread.
pub(crate) fn client(args: &ClientArgs) -> Result<()> {
    run(cargo(["build", "--release", "--locked", "-p", "tollgate", "-p", "xtask"]))?;
    let python = prepare::python_limiters()?;
    let node = node_server(&[])?;
    ask(node.address(), "PUT", "/v1/limits/bench", LIMIT)?;
    let redis = RedisServer::start()?;

    let (node, redis) = (format!("http://{}", node.address()), redis.url());
    let measure = |measured: Measured| {
        let script = workspace().join("crates/xtask/src/bench/client.py");
        let (name, url) = match measured {
            Measured::Rust { slices } => {
                let mut command = Command::new(target().join("release/xtask"));
                command.args(["bench", "rust-client", &node, &args.seconds.to_string()]);
                return figures(command.args((!slices).then_some("--without-slices")));
            }
            Measured::Python(name) => (name, &node),
            Measured::OnRedis(name) => (name, &redis),
        };
        figures(Command::new(&python).arg(script).args([name, url, &args.seconds.to_string()]))
    };
    let mut all: Vec<Vec<Figures>> = MEASURED.iter().map(|_| Vec::new()).collect();
    for round in 1..=args.rounds {
        println!("round {round} of {}", args.rounds);
        for ((measured, _), figures) in MEASURED.iter().zip(&mut all) {
            figures.push(measure(*measured)?);
        }
    }
    print_table(all.into_iter().map(median).collect());
    Ok(())
}

fn median(mut all: Vec<Figures>) -> Figures {
    all.sort_by(|left, right| left.per_second().total_cmp(&right.per_second()));
    all[all.len() / 2]
}

fn print_table(figures: Vec<Figures>) {
    let columns =
        [Column::Name(""), Column::Number("decisions/s"), Column::Number("ratio"), Column::Number("CPU µs/decision")];
    let base = figures[0].per_second();
    let rows = MEASURED.iter().zip(figures).map(|((_, name), figures)| {
        [
            (*name).to_owned(),
            format!("{:.0}", figures.per_second()),
            format!("{:.1}", figures.per_second() / base),
            format!("{:.2}", figures.cpu_seconds * 1e6 / figures.decisions as f64),
        ]
    });
    println!("{}", tollgate_table::render(columns, rows, Style::Markdown));
}

fn figures(command: &mut Command) -> Result<Figures> {
    let output = command.stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "{command:?} failed");
    serde_json::from_slice(&output.stdout).with_context(|| format!("{command:?} prints no figures"))
}

/// Asks for units in one thread, as often as possible, and prints how often that was.
pub(crate) fn rust_client(args: &RustClientArgs) -> Result<()> {
    let now = |clock| {
        let Timespec { tv_sec, tv_nsec } = clock_gettime(clock);
        tv_sec as f64 + tv_nsec as f64 / 1e9
    };
    let client = Client::with_options(&args.url, Options { slices: !args.without_slices, ..Options::default() })?;
    let mut request = AcquireRequest::new("bench");
    request.labels.set("user", "1");

    let (begun, cpu) = (now(ClockId::Monotonic), now(ClockId::ProcessCPUTime));
    let mut decisions = 0;
    while now(ClockId::Monotonic) < begun + args.seconds {
        ensure!(client.acquire(&request)?.allowed, "request {decisions} is denied");
        decisions += 1;
    }
    let seconds = now(ClockId::Monotonic) - begun;
    let figures = Figures { decisions, seconds, cpu_seconds: now(ClockId::ProcessCPUTime) - cpu };
    println!("{}", json!(figures));
    Ok(())
}
