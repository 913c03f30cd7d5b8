//! The p99 of decisions at half load, with and without background work.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;

use super::node::{BUCKETS, LIVE, Node, SNAPSHOTS, workload};
use crate::llm::example_provider;
use crate::process::Server;
use crate::row::{Row, Target};
use crate::traffic::open_loop::OpenLoop;
use crate::traffic::workload::{Limit, Workload};
use crate::{http, jobs};

/// A p99 varies much more between rounds than the other measurements do.
const ROUNDS: u32 = 9;

/// Enough users that nearly every decision adds to the log, which eventually triggers the snapshots.
const USERS: u32 = 100_000;
const WORKLOAD: Workload = workload(&LIVE, USERS);

const BACKGROUND_BUCKETS: u32 = 1_000_000;
/// The period must be longer than it takes to create the buckets.
const EXPIRING: Limit = Limit { name: "expiring", period_seconds: 8, ..LIVE };
const STORED: Limit = Limit { name: "stored", ..LIVE };

const MESSAGES_PER_SECOND: u32 = 200;

/// The longest sample. It ends earlier if the disturbance does.
const SAMPLE_SECONDS: u32 = 2;
/// Long enough for one snapshot of every shard.
const SNAPSHOT_SAMPLE_SECONDS: u32 = 15;
/// A disturbance that has not begun after this long fails the run.
const TIMEOUT_SECONDS: u32 = 120;

pub(super) fn measure(binary: &Path) -> Result<Vec<Row>> {
    let provider = example_provider(binary)?;
    let peak = warm_node(binary)?.saturate(&WORKLOAD)?;
    let rate = (peak.decisions as f64 / peak.elapsed.as_secs_f64() / 2.0) as u32;

    let mut rows = Vec::new();
    for disturbance in [Disturbance::Expiry, Disturbance::Snapshot, Disturbance::Job] {
        let (mut values, mut reference) = (Vec::new(), Vec::new());
        for round in 1..=ROUNDS {
            let mut node = warm_node(binary)?;
            let mut load = OpenLoop::connect(node.server(), &WORKLOAD, rate)?;
            let calm = (0..SAMPLE_SECONDS).map(|_| load.run_second()).collect::<Result<Vec<_>>>()?.concat();

            disturbance.start(&mut node, &provider)?;
            let (disturbed, events) = disturbance.sample(|| disturbance.observe_second(&node, &mut load))?;
            let (calm, disturbed) = (p99_millis(calm), p99_millis(disturbed));
            println!(
                "{disturbance:?} {round}/{ROUNDS}: p99 {disturbed:.2} ms during {events} events, {calm:.2} ms calm"
            );
            values.push(disturbed);
            reference.push(calm);
        }
        let (title, reference_title) =
            (format!("p99 ms while {}", disturbance.title()), format!("Calm, {rate} requests/s"));
        rows.push(Row { title, values, reference_title, reference, target: Some(Target::Ratio(2.0)) });
    }
    Ok(rows)
}

fn warm_node(binary: &Path) -> Result<Node> {
    let mut node = Node::start(binary, &[&LIVE, &EXPIRING, &STORED])?;
    fill_and_rest(&mut node, &LIVE, USERS)?;
    Ok(node)
}

/// Creates buckets, and waits for their commits. Filling saturates the node, while the samples are about half load.
fn fill_and_rest(node: &mut Node, limit: &'static Limit, users: u32) -> Result<()> {
    node.fill(limit, users)?;
    std::thread::sleep(Duration::from_millis(500));
    Ok(())
}

fn p99_millis(mut latencies: Vec<Duration>) -> f64 {
    let rank = latencies.len() * 99 / 100;
    latencies.select_nth_unstable(rank).1.as_secs_f64() * 1e3
}

/// A second of load, and the changes of the metrics during it.
struct Second {
    latencies: Vec<Duration>,
    events: f64,
    has_snapshot: bool,
}

#[derive(Clone, Copy, Debug)]
enum Disturbance {
    Expiry,
    Snapshot,
    Job,
}

impl Disturbance {
    fn title(self) -> &'static str {
        match self {
            Self::Expiry => "a million buckets expire",
            Self::Snapshot => "snapshots are taken",
            Self::Job => "a batch job runs",
        }
    }

    fn start(self, node: &mut Node, provider: &Server) -> Result<()> {
        match self {
            Self::Expiry => fill_and_rest(node, &EXPIRING, BACKGROUND_BUCKETS),
            Self::Snapshot => fill_and_rest(node, &STORED, BACKGROUND_BUCKETS),
            Self::Job => {
                let address = node.server().address();
                jobs::prepare_queue(address, provider, &json!({"limit": MESSAGES_PER_SECOND, "time_window": 1}))?;
                let batch = json!({"messages": jobs::distinct("tails", 10 * MESSAGES_PER_SECOND as usize, 100)});
                http::ask(address, "POST", "/v1/queues/bulk/batches", &batch.to_string())?;
                // The provider's limit admits a burst first.
                std::thread::sleep(Duration::from_millis(500));
                Ok(())
            }
        }
    }

    /// A number that rises with each event: a dropped bucket, a saved snapshot or a call to the provider.
    fn progress(self, node: &Node) -> Result<f64> {
        match self {
            Self::Expiry => Ok(-node.metric(BUCKETS)?),
            Self::Snapshot => node.metric(SNAPSHOTS),
            Self::Job => node.metric("tollgate_llm_calls_total"),
        }
    }

    fn observe_second(self, node: &Node, load: &mut OpenLoop) -> Result<Second> {
        let (progress, snapshots) = (self.progress(node)?, node.metric(SNAPSHOTS)?);
        let latencies = load.run_second()?;
        Ok(Second {
            latencies,
            events: self.progress(node)? - progress,
            has_snapshot: node.metric(SNAPSHOTS)? > snapshots,
        })
    }

    /// The load itself causes snapshots, which must not count against the other disturbances.
    fn disturbs(self, second: &Second) -> bool {
        match self {
            Self::Expiry => second.events >= f64::from(BACKGROUND_BUCKETS / 100) && !second.has_snapshot,
            Self::Snapshot => second.has_snapshot,
            Self::Job => second.events >= f64::from(MESSAGES_PER_SECOND / 2) && !second.has_snapshot,
        }
    }

    /// Returns the latencies and the number of events of the first consecutive disturbed seconds.
    fn sample(self, mut observe_second: impl FnMut() -> Result<Second>) -> Result<(Vec<Duration>, f64)> {
        let longest = if matches!(self, Self::Snapshot) { SNAPSHOT_SAMPLE_SECONDS } else { SAMPLE_SECONDS };
        let (mut seconds, mut events) = (Vec::new(), 0.0);
        for _ in 0..TIMEOUT_SECONDS {
            let second = observe_second()?;
            if self.disturbs(&second) {
                seconds.push(second.latencies);
                events += second.events;
            } else if !seconds.is_empty() {
                break;
            }
            if seconds.len() == longest as usize {
                break;
            }
        }
        ensure!(!seconds.is_empty(), "the metrics did not show that {} within {TIMEOUT_SECONDS} s", self.title());
        Ok((seconds.concat(), events))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is a second: `.` is calm, `e` has events, and `s` also has a snapshot.
    fn sampled(disturbance: Disturbance, timeline: &str) -> Result<Vec<u64>> {
        let mut seconds = timeline.chars().cycle().zip(0..).map(|(kind, index)| Second {
            latencies: vec![Duration::from_secs(index)],
            events: if kind == '.' { 0.0 } else { 1e6 },
            has_snapshot: kind == 's',
        });
        let (latencies, _) = disturbance.sample(|| Ok(seconds.next().unwrap()))?;
        Ok(latencies.iter().map(Duration::as_secs).collect())
    }

    #[test]
    fn only_disturbed_seconds_are_sampled() {
        assert_eq!(sampled(Disturbance::Snapshot, ".sss.s").unwrap(), [1, 2, 3]);
        assert_eq!(sampled(Disturbance::Expiry, ".seee").unwrap(), [2, 3]);
        assert!(sampled(Disturbance::Job, ".s").is_err());
    }
}
