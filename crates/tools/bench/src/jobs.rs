//! `cargo xtask bench jobs`: the cost of a batch message on three nodes, and the memory of a node during a large batch.
#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "a task waits for processes, in real time")]

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::{Value, json};

use crate::http::{ask, ask_with};
use crate::process::{Server, cpu_micros};
use crate::provider::{example_provider, register_provider};
use crate::{binaries, cluster};

/// Options of `cargo xtask bench jobs`.
#[derive(Args)]
pub(crate) struct JobsArgs {
    /// Measure this server binary instead of building one.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Messages of 1 KB in each round.
    #[arg(long, default_value_t = 5_000)]
    messages: usize,
    /// Number of rounds. The median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

/// A round, from the submission to the last result.
#[derive(Clone, Copy)]
struct Round {
    messages: f64,
    seconds: f64,
    cpu_seconds: f64,
}

impl Round {
    fn per_cpu_second(&self) -> f64 {
        self.messages / self.cpu_seconds
    }
}

/// The polling interval.
const PAUSE: Duration = Duration::from_millis(50);

/// Deadline of a batch.
const DEADLINE: Duration = Duration::from_secs(600);

/// Measures all of it.
pub(crate) fn jobs(args: &JobsArgs) -> Result<()> {
    let binary = binaries::server(args.binary.as_deref())?;
    let provider = example_provider(&binary)?;
    throughput(&binary, args, &provider)?;
    memory(&binary, &provider)
}

fn throughput(binary: &Path, args: &JobsArgs, provider: &Server) -> Result<()> {
    let nodes = cluster::start(binary, 3, "{}")?;
    prepare_queue(&nodes[0], provider, &json!({}))?;
    let rounds = (0..=args.rounds).map(|round| {
        let messages = distinct(&format!("round {round}"), args.messages, 1_000);
        let (begun, cpu) = (Instant::now(), cpu_micros(&nodes)?);
        let batch =
            ask(nodes[0].address(), "POST", "/v1/queues/bulk/batches", &json!({"messages": messages}).to_string())?;
        wait(nodes[1].address(), &batch)?;
        let cpu_seconds = (cpu_micros(&nodes)? - cpu) as f64 / 1e6;
        Ok(Round { messages: args.messages as f64, seconds: begun.elapsed().as_secs_f64(), cpu_seconds })
    });

    // The first round is the warm-up.
    let round = middle(&rounds.collect::<Result<Vec<_>>>()?[1..]);
    let (per_second, per_cpu_second) = (round.messages / round.seconds, round.per_cpu_second());
    println!("Three nodes: {per_second:.0} messages a second, {per_cpu_second:.0} for each second of CPU");
    Ok(())
}

/// Generates `count` messages of `bytes` bytes. They are distinct, to prevent cache hits.
pub(crate) fn distinct(name: &str, count: usize, bytes: usize) -> Vec<String> {
    (0..count).map(|number| format!("{:x<bytes$}", format!("{name}, question {number} "))).collect()
}

/// Adds the provider and a queue whose messages it answers.
pub(crate) fn prepare_queue(node: &Server, provider: &Server, limits: &Value) -> Result<()> {
    register_provider(node, provider, limits, &json!({}))?;
    ask(node.address(), "POST", "/v1/queues", r#"{"name": "bulk", "model": "example"}"#).map(drop)
}

/// Polls a batch until it completes.
pub(crate) fn wait(node: SocketAddr, batch: &Value) -> Result<()> {
    let path = format!("/v1/batches/{}", batch["id"].as_str().context("the batch has no id")?);
    let begun = Instant::now();
    loop {
        let batch = ask(node, "GET", &path, "")?;
        if batch["status"] == "completed" {
            ensure!(batch["succeeded"] == batch["request_count"], "some messages failed: {batch}");
            return Ok(());
        }
        ensure!(begun.elapsed() < DEADLINE, "timed out waiting for the batch: {batch}");
        std::thread::sleep(PAUSE);
    }
}

fn middle(rounds: &[Round]) -> Round {
    let mut rounds = rounds.to_vec();
    rounds.sort_by(|left, right| left.per_cpu_second().total_cmp(&right.per_cpu_second()));
    rounds[rounds.len() / 2]
}

/// Measures what the largest batch adds to the memory of a node.
fn memory(binary: &Path, provider: &Server) -> Result<()> {
    let node = cluster::start(binary, 1, "{}")?.remove(0);
    prepare_queue(&node, provider, &json!({}))?;
    let idle = node.resident_bytes()?;
    let lines: String = distinct("memory", 50_000, 4_000).iter().map(|text| format!("\"{text}\"\n")).collect();
    let is_over = AtomicBool::new(false);
    let most = std::thread::scope(|scope| {
        let watching = scope.spawn(|| {
            let mut most = idle;
            while !is_over.load(Ordering::Relaxed) {
                most = most.max(node.resident_bytes().unwrap_or_default());
                std::thread::sleep(PAUSE);
            }
            most
        });
        let place = ("POST", "/v1/queues/bulk/batches");
        let done =
            ask_with(node.address(), place, "application/jsonl", &lines).and_then(|batch| wait(node.address(), &batch));
        is_over.store(true, Ordering::Relaxed);
        let most = watching.join().map_err(|_| anyhow::anyhow!("the memory sampler panicked"))?;
        done.map(|()| most)
    })?;
    let mebibytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    let added = mebibytes(most.saturating_sub(idle));
    println!("\n50,000 messages, 200 MB: {:.0} MiB idle, {added:.0} MiB more at peak", mebibytes(idle));
    Ok(())
}
