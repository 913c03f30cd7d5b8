//! `cargo xtask bench upstream`: measures goodput at the batch sizes that three nodes advise, while an upstream slows
//! down, fails in bursts and develops a latency cliff.
#![expect(clippy::disallowed_types, clippy::disallowed_methods, reason = "an upstream takes real time")]

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::Args;
use fastrand::Rng;
use serde_json::{Value, json};
use tollgate_table::{Column, Style, render};

use crate::cluster::Cluster;
use crate::http;
use crate::plot;
use xtask::command::build_release;

/// Options of `cargo xtask bench upstream`.
#[derive(Args)]
pub(crate) struct UpstreamArgs {
    /// Duration for each algorithm, in seconds. Each of the five upstream states takes a fifth.
    #[arg(long, default_value_t = 150)]
    seconds: u64,
    /// Write an SVG plot of the goodput to this file.
    #[arg(long)]
    svg: Option<PathBuf>,
}

/// The algorithms, and the size of their first call.
const SIZINGS: [(&str, &str, u32); 4] =
    [("fixed 50", "fixed", 50), ("AIMD", "aimd", 10), ("Gradient2", "gradient2", 10), ("SAGE", "sage", 10)];

/// Latency up to which an item counts.
const LIMIT: Duration = Duration::from_millis(250);

/// State of the upstream.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    /// 50 ms a call and 1 ms an item.
    Usual,
    /// Twice as slow.
    Slow,
    /// All calls of two seconds in five fail.
    Failing,
    /// Calls of more than 60 items are four times as slow.
    Walled,
}

/// The states in their order, each for as long as the others.
const STATES: [(&str, State); 5] = [
    ("normal", State::Usual),
    ("twice as slow", State::Slow),
    ("fails in bursts", State::Failing),
    ("slow above 60 items", State::Walled),
    ("recovered", State::Usual),
];

/// Items done in time, by when their call ended.
type Done = Vec<(Duration, u64)>;

/// Measures each sizing algorithm on its own cluster of three nodes.
pub(crate) fn upstream(args: &UpstreamArgs) -> Result<()> {
    build_release()?;
    let length = Duration::from_secs(args.seconds);

    // The algorithms run concurrently, because they mostly wait for the upstream.
    let done: Vec<Result<Done>> = std::thread::scope(|scope| {
        let callers = SIZINGS.map(|(_, sizing, first)| scope.spawn(move || call_upstream(sizing, first, length)));
        callers.into_iter().map(|caller| caller.join().expect("a caller does not panic")).collect()
    });
    let done: Vec<(&str, Done)> =
        SIZINGS.iter().zip(done).map(|((name, ..), done)| Ok((*name, done?))).collect::<Result<_>>()?;
    let rows = done.iter().map(|(name, done)| row(name, done, length));
    let lines: Vec<_> = done.iter().map(|(name, done)| ((*name).to_owned(), by_time(done, length))).collect();

    let columns = [Column::Name(""); 1].into_iter().chain(STATES.map(|(state, _)| Column::Number(state)));
    let columns: [Column<'_>; STATES.len() + 1] =
        columns.collect::<Vec<_>>().try_into().ok().context("wrong column count")?;
    println!("Goodput, items/s\n\n{}", render(columns, rows, Style::Markdown));
    if let Some(file) = &args.svg {
        std::fs::write(file, plot::lines("Goodput, items/s", &lines))?;
    }
    Ok(())
}

/// Sends calls of the advised size, one at a time, and reports each.
fn call_upstream(sizing: &str, first: u32, length: Duration) -> Result<Done> {
    // Modes and breakers would step in for all algorithms alike.
    let never = "{error_rate: 100, errors: 1000000, for: 1s}";
    let config = format!(
        "log: error\n\
         queue: {{sizing: {sizing}, batch_size: {first}, latency: {}ms}}\n\
         modes: {{reduced: {never}, emergency: {never}}}\n\
         circuit_breaker: {{threshold: 1000000, error_rate: 100}}\n",
        LIMIT.as_millis()
    );
    let cluster = Cluster::start(3, &config)?;
    let addresses = cluster.addresses();
    let ask = |call: usize, path: &str, body: &Value| {
        http::ask(addresses[call % addresses.len()], "POST", path, &body.to_string())
    };

    let (mut random, mut done, mut size) = (Rng::with_seed(1), Done::new(), u64::from(first));
    let started = Instant::now();
    for call in 0.. {
        let since = started.elapsed();
        if since >= length {
            break;
        }
        let granted = ask(call, "/v1/acquire_batch", &json!({"endpoint": "embeddings", "count": size}))?;
        let id = granted["batch_id"].as_str().context("the response has no batch_id")?;
        let (latency, has_failed) = outcome(since, length, size, &mut random);
        std::thread::sleep(latency);
        let (succeeded, failed) = if has_failed { (0, size) } else { (size, 0) };
        let latency_ms = latency.as_secs_f64() * 1e3;
        let report = json!({"batch_id": id, "succeeded": succeeded, "failed": failed, "latency_ms": latency_ms});
        size = ask(call + 1, "/v1/report", &report)?["batch_size"].as_u64().context("no batch_size in response")?;
        done.push((started.elapsed(), if latency <= LIMIT { succeeded } else { 0 }));
    }
    Ok(done)
}

/// Latency of a call, and whether it fails.
fn outcome(since: Duration, length: Duration, items: u64, random: &mut Rng) -> (Duration, bool) {
    let place = (since.as_secs_f64() / length.as_secs_f64() * STATES.len() as f64) as usize;
    let state = STATES[place.min(STATES.len() - 1)].1;
    let usual_s = 0.050 + 0.001 * items as f64;
    let factor = match state {
        State::Slow => 2.0,
        State::Walled if items > 60 => 4.0,
        State::Usual | State::Failing | State::Walled => 1.0,
    };
    let noise = 0.9 + 0.2 * random.f64();
    (Duration::from_secs_f64(usual_s * factor * noise), state == State::Failing && since.as_secs() % 5 < 2)
}

/// Items done in time a second, in each state.
fn row(name: &str, done: &Done, length: Duration) -> [String; STATES.len() + 1] {
    let each = length / STATES.len() as u32;
    std::array::from_fn(|column| {
        let Some(state) = column.checked_sub(1) else { return name.to_owned() };
        let span = each * state as u32..each * (state as u32 + 1);
        let items: u64 = done.iter().filter(|(at, _)| span.contains(at)).map(|(_, items)| items).sum();
        format!("{:.0}", items as f64 / each.as_secs_f64())
    })
}

/// The same for each fiftieth of the run, by when it began, as a part of the run.
fn by_time(done: &Done, length: Duration) -> Vec<(f64, f64)> {
    let span = length / 50;
    let spans = (0..50).map(|number| span * number);
    let items = |from: Duration| {
        let within = from..from + span;
        done.iter().filter(|(at, _)| within.contains(at)).map(|(_, items)| items).sum::<u64>()
    };
    let point = |from: Duration| (from.as_secs_f64() / length.as_secs_f64(), items(from) as f64 / span.as_secs_f64());
    spans.map(point).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upstream_is_in_each_state_for_a_fifth_of_the_time() {
        let length = Duration::from_secs(50);
        let outcome = |second: u64, items| outcome(Duration::from_secs(second), length, items, &mut Rng::with_seed(1));
        let (usual, _) = outcome(0, 100);
        for (second, items, factor, has_failed) in [
            (10, 100, 2.0, false),
            (21, 100, 1.0, true),
            (22, 100, 1.0, false),
            (30, 100, 4.0, false),
            (49, 100, 1.0, false),
        ] {
            let (latency, failed) = outcome(second, items);
            let slowdown = latency.as_secs_f64() / usual.as_secs_f64();
            assert!(
                (slowdown - factor).abs() < 1e-6 && failed == has_failed,
                "at second {second}: {slowdown}, {failed}"
            );
        }
        let done = vec![(Duration::from_secs(1), 20), (Duration::from_secs(11), 30), (Duration::from_secs(12), 40)];
        assert_eq!(row("a", &done, length), ["a", "2", "7", "0", "0", "0"]);
        assert_eq!(by_time(&done, length)[11..13], [(0.22, 30.0), (0.24, 40.0)]);
    }
}
