//! `cargo xtask bench jobs`: compares the cost of a batch message on three nodes and in the legacy service (Celery,
//! RabbitMQ and PostgreSQL). Also measures a node's memory during a large batch.
#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "a task waits for processes, in real time")]

use std::net::SocketAddr;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};
use tollgate_table::{Column, Style};

use crate::cluster::Cluster;
use crate::http::{ask, ask_with};
use crate::llm::example_provider;
use crate::process::{Server, node_server};
use xtask::command::build_release;
use xtask::prepare::{self, target};

/// Options of `cargo xtask bench jobs`.
#[derive(Args)]
pub(crate) struct JobsArgs {
    /// Messages of 1 KB in each round.
    #[arg(long, default_value_t = 5_000)]
    messages: usize,
    /// Number of rounds. The median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Skip the legacy service, which is slow to install.
    #[arg(long)]
    without_celery: bool,
}

/// A round, from the submission to the last result.
#[derive(Clone, Copy, Debug, Deserialize)]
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
    build_release()?;
    let provider = example_provider(&target().join("release/tollgate"))?;
    throughput(args, &provider)?;
    memory(&provider)
}

fn throughput(args: &JobsArgs, provider: &Server) -> Result<()> {
    let cluster = Cluster::start(3, "{}")?;
    let nodes = cluster.addresses();
    prepare_queue(nodes[0], provider, &json!({}))?;
    let ours = (0..=args.rounds).map(|round| {
        let messages = distinct(&format!("round {round}"), args.messages, 1_000);
        let (begun, cpu) = (Instant::now(), cluster.cpu_micros()?);
        let batch = ask(nodes[0], "POST", "/v1/queues/bulk/batches", &json!({"messages": messages}).to_string())?;
        wait(nodes[1], &batch, || Ok(()))?;
        let cpu_seconds = (cluster.cpu_micros()? - cpu) as f64 / 1e6;
        Ok(Round { messages: args.messages as f64, seconds: begun.elapsed().as_secs_f64(), cpu_seconds })
    });
    // The first is for warming up.
    let ours = middle(ours.skip(1).collect::<Result<_>>()?);
    drop(cluster);
    let theirs = if args.without_celery { None } else { Some(older_service(args, provider)?) };

    let rows = [("Tollgate, three nodes", Some(ours)), ("legacy service, unreplicated", theirs)];
    let base = theirs.unwrap_or(ours).per_cpu_second();
    let rows = rows.into_iter().filter_map(|(name, round)| Some((name, round?))).map(|(name, round)| {
        [
            name.to_owned(),
            format!("{:.0}", round.messages / round.seconds),
            format!("{:.0}", round.per_cpu_second()),
            format!("{:.1}", round.per_cpu_second() / base),
        ]
    });
    let columns =
        [Column::Name(""), Column::Number("messages/s"), Column::Number("messages/CPU s"), Column::Number("ratio")];
    println!("{}", tollgate_table::render(columns, rows, Style::Markdown));
    Ok(())
}

/// Generates `count` messages of `bytes` bytes. They are distinct, to prevent cache hits.
pub(crate) fn distinct(name: &str, count: usize, bytes: usize) -> Vec<String> {
    (0..count).map(|number| format!("{:x<bytes$}", format!("{name}, question {number} "))).collect()
}

/// Adds the provider and a queue whose messages it answers.
pub(crate) fn prepare_queue(node: SocketAddr, provider: &Server, limits: &Value) -> Result<()> {
    let base_url = format!("http://{}/v1", provider.address());
    let document = json!({"id": "example", "kind": "openai_compatible", "base_url": base_url, "limits": limits});
    ask(node, "POST", "/v1/providers", &document.to_string())?;
    ask(node, "POST", "/v1/queues", r#"{"name": "bulk", "model": "example"}"#).map(drop)
}

/// Polls a batch until it completes, and calls `at_each_look` after each poll.
pub(crate) fn wait(node: SocketAddr, batch: &Value, mut at_each_look: impl FnMut() -> Result<()>) -> Result<()> {
    let path = format!("/v1/batches/{}", batch["id"].as_str().context("the batch has no id")?);
    let begun = Instant::now();
    loop {
        let batch = ask(node, "GET", &path, "")?;
        at_each_look()?;
        if batch["status"] == "completed" {
            ensure!(batch["succeeded"] == batch["request_count"], "some messages failed: {batch}");
            return Ok(());
        }
        ensure!(begun.elapsed() < DEADLINE, "timed out waiting for the batch: {batch}");
        std::thread::sleep(PAUSE);
    }
}

/// Measures the older service's flow.
fn older_service(args: &JobsArgs, provider: &Server) -> Result<Round> {
    let python = prepare::celery()?;
    let script = target().join("../crates/tools/bench/src/legacy_jobs.py");
    let folder = tempfile::tempdir()?;
    let url = format!("http://{}", provider.address());
    let mut command = Command::new(python);
    command.arg(script).arg(folder.path()).args([&url, &args.messages.to_string(), &args.rounds.to_string()]);
    let output = command.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let rounds = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Round>();
    Ok(middle(rounds.collect::<Result<_, _>>()?))
}

fn middle(mut rounds: Vec<Round>) -> Round {
    rounds.sort_by(|left, right| left.per_cpu_second().total_cmp(&right.per_cpu_second()));
    rounds[rounds.len() / 2]
}

/// Measures what the largest batch adds to the memory of a node.
fn memory(provider: &Server) -> Result<()> {
    let node = node_server(&[])?;
    prepare_queue(node.address(), provider, &json!({}))?;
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
        let done = ask_with(node.address(), place, "application/jsonl", &lines)
            .and_then(|batch| wait(node.address(), &batch, || Ok(())));
        is_over.store(true, Ordering::Relaxed);
        let most = watching.join().map_err(|_| anyhow::anyhow!("the memory sampler panicked"))?;
        done.map(|()| most)
    })?;
    let mebibytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    let added = mebibytes(most.saturating_sub(idle));
    println!("\n50,000 messages, 200 MB: {:.0} MiB idle, {added:.0} MiB more at peak", mebibytes(idle));
    Ok(())
}
