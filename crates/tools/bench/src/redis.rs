//! `cargo xtask bench redis`: measures a node while Redis is healthy, hung, slow or down, and the rate at which it
//! mirrors decisions to Redis.
#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "a benchmark takes real time")]

use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use rustix::process::{Pid, Signal, kill_process};
use tollgate_table::{Column, Style, render};

use crate::cluster::free_ports;
use crate::load::{ACQUIRE, ACQUIRE_MANY, Load, Measured, Target, bodies_of};
use crate::process::Server;
use xtask::command::build_release;
use xtask::prepare::target;

/// Options of `cargo xtask bench redis`.
#[derive(Args)]
pub(crate) struct RedisArgs {
    /// Number of rounds. Each round measures every Redis state.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Duration of each measurement, in seconds.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
}

/// State of Redis while a node is asked.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    NotConfigured,
    Works,
    Away,
    Hangs,
    /// It answers after a second.
    Slow,
}

const STATES: [(State, &str); 5] = [
    (State::NotConfigured, "not configured"),
    (State::Works, "healthy"),
    (State::Away, "down"),
    (State::Hangs, "hung"),
    (State::Slow, "responds after 1 s"),
];

/// The timeout for mirroring all decisions to Redis.
const TOLD_WITHIN: Duration = Duration::from_secs(60);

/// The interval for polling the counters. Each poll briefly blocks Redis.
const COUNTED_EVERY: Duration = Duration::from_millis(500);

/// Measures each Redis state in alternating rounds, and then the mirroring rate.
pub(crate) fn redis(args: &RedisArgs) -> Result<()> {
    build_release()?;
    let load = Load { connections: 32, duration: Duration::from_secs(args.seconds), pace: Duration::ZERO };
    let mut measured: Vec<Vec<Measured>> = STATES.iter().map(|_| Vec::new()).collect();
    for _round in 0..args.rounds {
        for ((state, _), measured) in STATES.iter().zip(&mut measured) {
            measured.push(measure(*state, &load)?);
        }
    }

    let columns = [
        Column::Name("Redis"),
        Column::Number("requests/s"),
        Column::Number("p50 µs"),
        Column::Number("p99 µs"),
        Column::Number("CPU µs/request"),
    ];
    let spread = |all: &[Measured], of: fn(&Measured) -> f64| {
        let mut values: Vec<f64> = all.iter().map(of).collect();
        values.sort_by(f64::total_cmp);
        let [first, .., last] = values[..] else { return format!("{:.0}", values[0]) };
        format!("{first:.0} – {:.0} – {last:.0}", values[values.len() / 2])
    };
    let rows = STATES.iter().zip(&measured).map(|((_, name), all)| {
        [
            (*name).to_owned(),
            spread(all, Measured::requests_per_second),
            spread(all, |one| one.micros(0.5) as f64),
            spread(all, |one| one.micros(0.99) as f64),
            spread(all, Measured::cpu_micros_per_request),
        ]
    });
    println!("Minimum, median and maximum of {} rounds:\n\n{}", args.rounds, render(columns, rows, Style::Markdown));

    let columns =
        [Column::Name("endpoints"), Column::Number("decisions/s"), Column::Number("mirrored/s"), Column::Number("MiB")];
    let rows = [told(10, BATCH, &load)?, told(100_000, REQUESTS, &load)?];
    println!("Mirroring to Redis:\n\n{}", render(columns, rows, Style::Markdown));
    Ok(())
}

fn measure(state: State, load: &Load) -> Result<Measured> {
    let redis = RedisServer::start()?;
    let node = node(if state == State::NotConfigured { None } else { Some(redis.port) })?;
    let is_over = Arc::new(AtomicBool::new(false));
    let pausing = match state {
        State::NotConfigured | State::Works => None,
        State::Away => {
            drop(redis.signal(Signal::KILL));
            None
        }
        State::Hangs => {
            redis.signal(Signal::STOP)?;
            None
        }
        State::Slow => {
            let (is_over, port) = (Arc::clone(&is_over), redis.port);
            Some(thread::spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    drop(cli(port, &["CLIENT", "PAUSE", "1000"]));
                    thread::sleep(Duration::from_millis(1_001));
                }
            }))
        }
    };

    let body = bodies_of("users", (0..10_000).collect());
    let targets = [Target { address: node.address(), path: ACQUIRE, batch: 1, body }];
    Load { duration: load.duration / 5, ..*load }.run(&targets, &[&node])?;
    let measured = load.run(&targets, &[&node]);
    is_over.store(true, Ordering::Relaxed);
    pausing.map(thread::JoinHandle::join);
    measured
}

/// A call that decides several requests.
#[derive(Clone, Copy)]
struct Several {
    path: &'static str,
    /// Number of requests.
    count: u64,
    /// Its body, for the number of the first request and the number of endpoints.
    body: fn(u64, u64) -> String,
}

/// Requests of the items of a batch, all to one endpoint.
const BATCH: Several = Several {
    path: "/v1/acquire_batch",
    count: 1_000,
    body: |first, endpoints| format!(r#"{{"endpoint":"e{}","count":1000}}"#, first / 1_000 % endpoints),
};

/// Requests that are each to the next endpoint.
const REQUESTS: Several = Several {
    path: ACQUIRE_MANY,
    count: 100,
    body: |first, endpoints| {
        let request = |number: u64| format!(r#"{{"endpoint":"e{}"}}"#, number % endpoints);
        let requests: Vec<String> = (first..first + 100).map(request).collect();
        format!(r#"{{"requests":[{}]}}"#, requests.join(","))
    },
};

/// Measures the decision rate, and the mirroring rate until Redis has every decision.
fn told(endpoints: u64, Several { path, count, body }: Several, load: &Load) -> Result<[String; 4]> {
    let redis = RedisServer::start()?;
    let node = node(Some(redis.port))?;
    let next = Arc::new(AtomicU64::new(0));
    let asked = Arc::clone(&next);
    let body = Arc::new(move || body(next.fetch_add(count, Ordering::Relaxed), endpoints));
    let begun = Instant::now();
    let target = Target { address: node.address(), path, batch: count as usize, body };
    let measured = load.run(&[target], &[&node])?;

    // Mirroring is complete when the counters of all endpoints add up to the requests sent.
    let all = asked.load(Ordering::Relaxed);
    while counted(redis.port, endpoints)? < all {
        ensure!(begun.elapsed() < TOLD_WITHIN, "timed out mirroring {all} requests to Redis");
        thread::sleep(COUNTED_EVERY);
    }
    let told = all as f64 / begun.elapsed().as_secs_f64();
    Ok([
        endpoints.to_string(),
        format!("{:.0}", measured.requests_per_second()),
        format!("{told:.0}"),
        format!("{}", node.resident_bytes()? >> 20),
    ])
}

/// Requests that Redis has counted.
fn counted(port: u16, endpoints: u64) -> Result<u64> {
    let script = "local all = 0 for n = 0, ARGV[1] - 1 do \
                  all = all + (redis.call('HGET', 'app:e' .. n .. ':metrics', 'total_requests') or 0) end return all";
    let answer = cli(port, &["EVAL", script, "0", &endpoints.to_string()])?;
    answer.parse().with_context(|| format!("unexpected Redis reply {answer:?}"))
}

fn node(redis: Option<u16>) -> Result<Server> {
    let data = tempfile::tempdir_in(target())?;
    let mut command = Command::new(target().join("release/tollgate"));
    command.args(["serve", "--http", "127.0.0.1:0", "--data"]).arg(data.path());
    if let Some(port) = redis {
        command.env("TOLLGATE_REDIS__URL", format!("redis://127.0.0.1:{port}"));
    }
    command.stderr(Stdio::null());
    Server::start(command, Some(data))
}

/// A Redis that is killed when it is dropped.
pub(crate) struct RedisServer {
    child: Child,
    port: u16,
}

impl RedisServer {
    pub(crate) fn start() -> Result<Self> {
        let port = free_ports(1)[0];
        let mut command = Command::new("redis-server");
        command.args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", "", "--dir", "/tmp"]);
        let child = command
            .stdout(Stdio::null())
            .spawn()
            .context("failed to start redis-server; `cargo xtask test` installs it")?;
        let redis = Self { child, port };
        while cli(port, &["PING"])? != "PONG" {
            thread::sleep(Duration::from_millis(20));
        }
        Ok(redis)
    }

    /// The address by which clients reach it.
    pub(crate) fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// CPU time that it has used, in microseconds.
    pub(crate) fn cpu_micros(&self) -> Result<u64> {
        crate::process::cpu_micros(&self.child)
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw).context("invalid process ID")?;
        Ok(kill_process(pid, signal)?)
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).ok();
    }
}

fn cli(port: u16, words: &[&str]) -> Result<String> {
    let output = Command::new("redis-cli").args(["-p", &port.to_string()]).args(words).output()?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
