//! `cargo xtask bench client`: compares client throughput, with and without slices, with Python limiters on Redis.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use rustix::time::{ClockId, Timespec, clock_gettime};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::task::JoinSet;
use tollgate_api::AcquireRequest;
use tollgate_client::Options;
use tollgate_client::blocking::Client;
use tollgate_table::{Column, Style};
use xtask::prepare::{self, workspace};

use crate::http::ask;
use crate::traffic::redis_peer::{self, Durability};
use crate::{binaries, cluster, install};

/// Options of `cargo xtask bench client`.
#[derive(Args)]
pub(crate) struct ClientArgs {
    /// Measure this server binary instead of building one.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Duration of each measurement, in seconds.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// Number of rounds. The median is reported.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
}

/// Options of the measured Rust client.
#[derive(Args)]
pub(crate) struct RustClientArgs {
    /// Address of a node.
    url: String,
    /// Duration in seconds.
    seconds: f64,
    mode: Mode,
}

/// How the Rust client sends requests.
#[derive(Clone, Copy, ValueEnum)]
enum Mode {
    /// One request at a time for one user, each decided by the node.
    Single,
    /// The same, with slices.
    Slices,
    /// 256 concurrent callers share a pipeline.
    Callers,
    /// 4 callers send frames of 64 requests.
    Frames,
    /// 4 callers send frames of 1,000 requests.
    FullFrames,
}

/// The script that drives the Python clients, relative to the workspace.
const PYTHON_SCRIPT: &str = "crates/tools/bench/src/client.py";

/// Users that pipelined requests are for.
const USERS: usize = 10_000;

/// Decisions between two readings of the clock.
const STRIDE: usize = 100;

/// Figures that a measured client prints.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
struct Figures {
    decisions: usize,
    seconds: f64,
    cpu_seconds: f64,
    /// CPU time of the server meanwhile, which the benchmark adds.
    #[serde(skip)]
    server_cpu_micros: u64,
}

impl Figures {
    fn per_second(&self) -> f64 {
        self.decisions as f64 / self.seconds
    }
}

/// A client, and what it asks.
#[derive(Clone, Copy, PartialEq)]
enum Measured {
    Rust(&'static str),
    Python(&'static str),
    /// A limiter that counts in Redis.
    OnRedis(&'static str),
}

/// The measured clients. The first is the baseline for ratios.
const MEASURED: [(Measured, &str); 10] = [
    (Measured::OnRedis("limits"), "Python, `limits` on Redis"),
    (Measured::OnRedis("slowapi"), "Python, `slowapi` on Redis"),
    (Measured::Python("tollgate-without-slices"), "Python, Tollgate without slices"),
    (Measured::Python("tollgate"), "Python, Tollgate with slices"),
    (Measured::Rust("single"), "Rust, Tollgate without slices"),
    (Measured::Rust("slices"), "Rust, Tollgate with slices"),
    (Measured::OnRedis("lua"), "`redis-benchmark`, Lua token bucket, 4 × 64"),
    (Measured::Rust("callers"), "Rust, pipeline of 256 callers"),
    (Measured::Rust("frames"), "Rust, frames, 4 × 64"),
    (Measured::Rust("full-frames"), "Rust, frames, 4 × 1,000"),
];

/// More than any client decides, so that nothing is denied.
const LIMIT: &str = r#"{"match": {"endpoint": "bench"}, "by": ["user"], "rate": 100000000, "per": "1s", "slices": {}}"#;

/// Measures all clients in turns, each with a single thread.
pub(crate) fn client(args: &ClientArgs) -> Result<()> {
    let binary = binaries::server(args.binary.as_deref())?;
    let python = prepare::python_limiters()?;
    let node = cluster::start(&binary, 1, "{}")?.remove(0);
    ask(node.address(), "PUT", "/v1/limits/bench", LIMIT)?;
    let redis = redis_peer::start(Durability::Memory)?;
    let redis_benchmark = install::redis()?.with_file_name("redis-benchmark");

    let server_cpu =
        |measured| if matches!(measured, Measured::OnRedis(_)) { redis.cpu_micros() } else { node.cpu_micros() };
    let (node, redis) = (format!("http://{}", node.address()), format!("redis://{}", redis.address()));
    let measure = |measured: Measured| {
        let script = workspace().join(PYTHON_SCRIPT);
        let (name, url) = match measured {
            Measured::Rust(mode) => {
                let mut command = Command::new(std::env::current_exe()?);
                command.args(["rust-client", &node, &args.seconds.to_string()]);
                return figures(command.arg(mode));
            }
            Measured::Python(name) => (name, &node),
            Measured::OnRedis(name) => (name, &redis),
        };
        let mut command = Command::new(&python);
        command.env("REDIS_BENCHMARK", &redis_benchmark);
        figures(command.arg(script).args([name, url, &args.seconds.to_string()]))
    };
    let mut all: Vec<Vec<Figures>> = MEASURED.iter().map(|_| Vec::new()).collect();
    for round in 1..=args.rounds {
        println!("round {round} of {}", args.rounds);
        for ((measured, _), figures) in MEASURED.iter().zip(&mut all) {
            let (before, of_client) = (server_cpu(*measured)?, measure(*measured)?);
            figures.push(Figures { server_cpu_micros: server_cpu(*measured)? - before, ..of_client });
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
    let columns = [
        Column::Name(""),
        Column::Number("decisions/s"),
        Column::Number("ratio"),
        Column::Number("client CPU µs"),
        Column::Number("server CPU µs"),
    ];
    let base = figures[0].per_second();
    let rows = MEASURED.iter().zip(figures).map(|((_, name), figures)| {
        [
            (*name).to_owned(),
            format!("{:.0}", figures.per_second()),
            format!("{:.1}", figures.per_second() / base),
            format!("{:.2}", figures.cpu_seconds * 1e6 / figures.decisions as f64),
            format!("{:.2}", figures.server_cpu_micros as f64 / figures.decisions as f64),
        ]
    });
    println!("{}", tollgate_table::render(columns, rows, Style::Markdown));
}

/// Runs a client and parses its report.
fn figures(command: &mut Command) -> Result<Figures> {
    let output = command.stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "{command:?} failed");
    serde_json::from_slice(&output.stdout).with_context(|| format!("failed to parse the output of {command:?}"))
}

/// Sends requests from one thread as fast as possible, and prints the results.
pub(crate) fn rust_client(args: &RustClientArgs) -> Result<()> {
    let (begun, cpu) = (now(ClockId::Monotonic), now(ClockId::ProcessCPUTime));
    let (url, until) = (&args.url, begun + args.seconds);
    let decisions = match args.mode {
        Mode::Single => one_by_one(url, until, Options { slices: false, ..Options::default() }),
        Mode::Slices => one_by_one(url, until, Options::default()),
        Mode::Callers => pipelined(url, until, 256, 1),
        Mode::Frames => pipelined(url, until, 4, 64),
        Mode::FullFrames => pipelined(url, until, 4, 1_000),
    }?;

    let (seconds, cpu_seconds) = (now(ClockId::Monotonic) - begun, now(ClockId::ProcessCPUTime) - cpu);
    println!("{}", json!(Figures { decisions, seconds, cpu_seconds, server_cpu_micros: 0 }));
    Ok(())
}

fn one_by_one(url: &str, until: f64, options: Options) -> Result<usize> {
    let (client, request) = (Client::with_options(url, options)?, request_of(1));
    let mut decisions = 0;
    while decisions % STRIDE != 0 || now(ClockId::Monotonic) < until {
        ensure!(client.acquire(&request)?.allowed, "request {decisions} was denied");
        decisions += 1;
    }
    Ok(decisions)
}

#[tokio::main(flavor = "current_thread")]
async fn pipelined(url: &str, until: f64, callers: usize, requests_per_call: usize) -> Result<usize> {
    let pipeline = tollgate_client::Client::new(url)?.pipeline();
    let requests: Arc<[_]> = (0..USERS).map(request_of).collect();
    let mut tasks = JoinSet::new();
    for caller in 0..callers {
        let (pipeline, requests) = (pipeline.clone(), Arc::clone(&requests));
        tasks.spawn(async move {
            // Each caller begins at another user.
            let calls = requests.chunks_exact(requests_per_call);
            let mut calls = calls.clone().cycle().skip(caller * calls.len() / callers);
            let mut decisions = 0;
            while now(ClockId::Monotonic) < until {
                let is_allowed = match calls.next().context("no requests to send")? {
                    [one] => pipeline.acquire(one).await?.allowed,
                    many => pipeline.acquire_many(many).await?.into_iter().all(|one| one.is_ok_and(|one| one.allowed)),
                };
                ensure!(is_allowed, "a request was denied or failed");
                decisions += requests_per_call;
            }
            Ok(decisions)
        });
    }
    tasks.join_all().await.into_iter().sum()
}

fn request_of(user: usize) -> AcquireRequest<'static> {
    let mut request = AcquireRequest::new("bench");
    request.labels.set("user", &user.to_string());
    request
}

/// The time of a clock, in seconds.
fn now(clock: ClockId) -> f64 {
    let Timespec { tv_sec, tv_nsec } = clock_gettime(clock);
    tv_sec as f64 + tv_nsec as f64 / 1e9
}
