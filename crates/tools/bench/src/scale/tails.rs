//! The p99 of decisions at half load, with and without background work.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::node::{BUCKETS, LIVE, Node, SNAPSHOTS, workload};
use super::sampling::{Sample, Second, StealClock};
use crate::http::Metrics;
use crate::process::Server;
use crate::provider::example_provider;
use crate::row::Row;
use crate::traffic::generator::Generator;
use crate::traffic::phase::Phase;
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
const SAMPLE_SECONDS: usize = 2;
/// Long enough for one snapshot of every shard.
const SNAPSHOT_SAMPLE_SECONDS: usize = 15;

/// The load that precedes a sample. It covers the commits of new buckets, and the first burst of a job. It also
/// reopens the limit's allowance, without which the first requests of the sample would wait for commits.
const WARM_UP: Duration = Duration::from_millis(500);

pub(super) fn measure(binary: &Path) -> Result<Vec<Row>> {
    let provider = example_provider(binary)?;
    let rate = peak_rate(binary)? / 2;

    let mut rows = Vec::new();
    for disturbance in [Disturbance::Expiry, Disturbance::Snapshot, Disturbance::Job] {
        let (mut values, mut reference) = (Vec::new(), Vec::new());
        for round in 1..=ROUNDS {
            let mut node = warm_node(binary)?;
            let mut load = Load { generator: node.connect(&WORKLOAD)?, per_second: rate };
            load.run(WARM_UP)?;
            let calm = Sample::take(
                SAMPLE_SECONDS,
                || disturbance.observe_second(&node, &mut load),
                |second| !second.has_snapshot,
            )
            .context("failed to sample a calm node")?;

            disturbance.start(&mut node, &provider)?;
            load.run(WARM_UP)?;
            let disturbed = disturbance.sample(|| disturbance.observe_second(&node, &mut load))?;
            let events: f64 = disturbed.seconds().map(|second| second.events).sum();
            println!("{disturbance:?} {round}/{ROUNDS}: {disturbed} during {events} events; calm: {calm}");
            values.push(disturbed.p99_millis());
            reference.push(calm.p99_millis());
        }
        let (title, reference_title) =
            (format!("p99 ms while {}", disturbance.title()), format!("Calm, {rate} requests/s"));
        rows.push(Row { title, values, reference_title, reference });
    }
    Ok(rows)
}

fn warm_node(binary: &Path) -> Result<Node> {
    let mut node = Node::start(binary, &[&LIVE, &EXPIRING, &STORED])?;
    node.fill(&LIVE, USERS)?;
    Ok(node)
}

/// Returns the requests a second of a saturated node.
fn peak_rate(binary: &Path) -> Result<u32> {
    let mut node = warm_node(binary)?;
    std::thread::sleep(WARM_UP);
    Ok(node.saturate(&WORKLOAD)?.decisions_per_second() as u32)
}

/// Requests at a fixed rate.
struct Load {
    generator: Generator,
    per_second: u32,
}

impl Load {
    /// Sends for `length`, and returns the latency of every request.
    fn run(&mut self, length: Duration) -> Result<Vec<Duration>> {
        let sample = self.generator.run(Phase::paced(self.per_second, length))?.all_decided()?;
        ensure!(sample.denials == 0, "{} requests were denied", sample.denials);
        Ok(sample.latencies_micros.iter().map(|micros| Duration::from_micros(u64::from(*micros))).collect())
    }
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
            Self::Expiry => node.fill(&EXPIRING, BACKGROUND_BUCKETS),
            Self::Snapshot => node.fill(&STORED, BACKGROUND_BUCKETS),
            Self::Job => {
                let address = node.server().address();
                jobs::prepare_queue(node.server(), provider, &json!({"limit": MESSAGES_PER_SECOND, "time_window": 1}))?;
                let batch = json!({"messages": jobs::distinct("tails", 10 * MESSAGES_PER_SECOND as usize, 100)});
                http::ask(address, "POST", "/v1/queues/bulk/batches", &batch.to_string())?;
                Ok(())
            }
        }
    }

    /// A number that rises with each event: a dropped bucket, a saved snapshot or a call to the provider.
    fn progress(self, metrics: &Metrics) -> Result<f64> {
        match self {
            Self::Expiry => Ok(-metrics.sum(BUCKETS)?),
            Self::Snapshot => metrics.sum(SNAPSHOTS),
            Self::Job => metrics.sum("tollgate_llm_calls_total"),
        }
    }

    fn observe_second(self, node: &Node, load: &mut Load) -> Result<Second> {
        let before = Metrics::scrape(node.server().address())?;
        let steal_clock = StealClock::now()?;
        let latencies = load.run(Duration::from_secs(1))?;
        let stolen = steal_clock.elapsed()?;
        let after = Metrics::scrape(node.server().address())?;
        Ok(Second {
            latencies,
            stolen,
            events: self.progress(&after)? - self.progress(&before)?,
            has_snapshot: after.sum(SNAPSHOTS)? > before.sum(SNAPSHOTS)?,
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

    /// Samples the first consecutive disturbed seconds.
    fn sample(self, observe_second: impl FnMut() -> Result<Second>) -> Result<Sample> {
        let longest = if matches!(self, Self::Snapshot) { SNAPSHOT_SAMPLE_SECONDS } else { SAMPLE_SECONDS };
        Sample::take(longest, observe_second, |second| self.disturbs(second))
            .with_context(|| format!("failed to sample while {}", self.title()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each character is a second: `.` is calm, `e` has events, `s` also has a snapshot, and `!` is an `s` that the
    /// hypervisor interrupts. Returns the indexes of the sampled seconds, and of the last that counts.
    fn sampled(disturbance: Disturbance, timeline: &str) -> Result<(Vec<u64>, f64)> {
        let mut seconds = timeline.chars().cycle().zip(0..).map(|(kind, index)| Second {
            latencies: vec![Duration::from_secs(index)],
            stolen: Duration::from_millis(if kind == '!' { 20 } else { 10 }),
            events: if kind == '.' { 0.0 } else { 1e6 },
            has_snapshot: matches!(kind, 's' | '!'),
        });
        let sample = disturbance.sample(|| Ok(seconds.next().unwrap()))?;
        Ok((sample.seconds().map(|second| second.latencies[0].as_secs()).collect(), sample.p99_millis() / 1e3))
    }

    #[test]
    fn only_disturbed_seconds_are_sampled() {
        assert_eq!(sampled(Disturbance::Snapshot, ".sss.s").unwrap(), (vec![1, 2, 3], 3.0));
        assert_eq!(sampled(Disturbance::Expiry, ".seee").unwrap(), (vec![2, 3], 3.0));
        assert!(sampled(Disturbance::Job, ".s").is_err());
    }

    #[test]
    fn interrupted_seconds_count_only_if_they_are_the_majority() {
        assert_eq!(sampled(Disturbance::Snapshot, "s!s!.s").unwrap(), (vec![0, 1, 2, 3], 2.0));
        assert_eq!(sampled(Disturbance::Snapshot, "s!!.s").unwrap(), (vec![0, 1, 2], 2.0));
    }
}
