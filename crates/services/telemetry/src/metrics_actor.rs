//! Samples the node's metrics every second, and broadcasts each sample to subscribers.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tollgate_alerts::sample::{Batches, Disk, Requests, Sample};
use tollgate_limiter::ShardId;
use tollgate_node::{ClusterStatus, Node};
use tollgate_storage::StorageHealth;

use super::Telemetry;
use super::request_counts::Totals;
use crate::process::ProcessorTime;
use crate::traffic_exchange::TrafficExchange;
use crate::traffic_file::TrafficFile;

/// Interval at which a sample is taken.
const PERIOD: Duration = Duration::from_secs(1);

/// Samples the counters until the node is dropped. Runs outside the request path.
pub struct MetricsActor {
    telemetry: Arc<Telemetry>,
    node: Weak<Node>,
    data: PathBuf,
    started: Instant,
    sampler: Sampler,
    traffic: TrafficExchange,
    /// The last measured disk usage, and the measurement in flight.
    fill: Option<f64>,
    filling: Option<JoinHandle<Option<f64>>>,
}

/// The current state from which a sample is built.
struct Now {
    status: ClusterStatus,
    disk: Disk,
    processor: ProcessorTime,
    at: Instant,
}

/// State between one sample and the next.
#[derive(Default)]
struct Sampler {
    endpoints: BTreeMap<String, Totals>,
    steps: Totals,
    batches: Batches,
    breaker_trips: u64,
    processor: ProcessorTime,
    /// When each leaderless shard was first seen without a leader.
    leaderless: BTreeMap<ShardId, Instant>,
}

impl MetricsActor {
    /// Spawns the actor. It monitors the disk that holds the `data` directory.
    pub fn spawn(telemetry: Arc<Telemetry>, node: &Arc<Node>, data: PathBuf) {
        let sampler = Sampler::default();

        // Blocking is safe here, because the node has just read from this disk.
        let fill = fill(&data);
        let traffic = TrafficExchange::start(&telemetry, node, TrafficFile::new(&data));
        telemetry.survey.listen(node);
        let node = Arc::downgrade(node);
        tokio::spawn(Arc::clone(&telemetry.provider_limits).watch(Weak::clone(&node)));
        let actor = Self { telemetry, node, data, started: Instant::now(), sampler, traffic, fill, filling: None };
        tokio::spawn(actor.run());
    }

    async fn run(mut self) {
        let mut seconds = interval(PERIOD);

        // Do not backfill samples after a suspend.
        seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        seconds.tick().await;
        loop {
            seconds.tick().await;
            let Some(node) = self.node.upgrade() else { return };
            self.sample(&node);
        }
    }

    /// Returns the last measured disk usage without blocking, or `None` if the file system hangs.
    #[expect(clippy::disallowed_methods, reason = "a file system may hang, and the server is no part of simulations")]
    fn fill(&mut self) -> Option<f64> {
        match self.filling.take() {
            Some(filling) if filling.is_finished() => {
                self.fill = filling.now_or_never().and_then(Result::ok).flatten();
            }
            // A hung disk must not block sampling, so report unknown usage until the query returns.
            Some(filling) => {
                self.filling = Some(filling);
                return None;
            }
            None => {}
        }

        let data = self.data.clone();
        self.filling = Some(tokio::task::spawn_blocking(move || fill(&data)));
        self.fill
    }

    fn sample(&mut self, node: &Node) {
        self.telemetry.know(&node.limits());
        let has_failed = matches!(node.storage_health(), StorageHealth::Failed { .. });
        let disk = Disk { has_failed, fill: self.fill() };
        let now = Now { status: node.cluster_status(), disk, processor: ProcessorTime::now(), at: Instant::now() };
        self.telemetry.cluster.show(node.number(), &now.status);
        self.telemetry.cluster.show_disk(&now.disk);
        self.telemetry.cluster.show_timeouts(node.round_trips().into_values().max(), node.deadline());
        let queue = node.fullest_queue();
        self.telemetry.queue(queue.length, queue.limit);

        self.telemetry.mode(node.guards().mode());
        let catalog = node.catalog();
        self.telemetry.accounts.lock().retain(|provider| catalog.provider(provider).is_some());
        let mut sample = self.sampler.sample(&self.telemetry, &now);
        sample.key_spikes = Some(self.traffic.tick(&self.telemetry, node, &now.status.nodes, &sample.requests));
        let steps = self.sampler.steps(&self.telemetry);
        self.telemetry.fallback(node.lacks_any_quorum() || sample.requests.degraded > 0 || steps.degraded > 0);
        self.telemetry.tell(whole_seconds(now.at - self.started), sample, &steps);
    }
}

/// Rounds to the nearest second, because samples are taken slightly after each tick.
fn whole_seconds(span: Duration) -> u64 {
    (span + Duration::from_millis(500)).as_secs()
}

/// Returns disk usage as `df` computes it: blocks reserved for root do not count as available.
fn fill(data: &Path) -> Option<f64> {
    let disk = rustix::fs::statvfs(data).ok()?;
    let used = disk.f_blocks.saturating_sub(disk.f_bfree);
    let usable = used.saturating_add(disk.f_bavail);
    (usable > 0).then(|| used as f64 / usable as f64)
}

impl Sampler {
    fn sample(&mut self, telemetry: &Telemetry, now: &Now) -> Sample {
        let endpoints = self.endpoints(telemetry);
        let requests = endpoints.values().fold(Requests::default(), |mut sum, requests| {
            sum.add(requests);
            sum
        });

        let denied = telemetry.denials.take();
        telemetry.components.count_unreported_batches();
        let components = telemetry.components.status();

        // Convert the total to the change since the last sample.
        let trips = components
            .breaker_trips
            .saturating_sub(std::mem::replace(&mut self.breaker_trips, components.breaker_trips));
        Sample {
            requests,
            endpoints,
            denials: denied.limits,
            denied_keys: denied.keys,
            batches: self.batches(components.batches),
            queue: components.queue.utilization(),
            circuit_trips: trips,
            redis: components.redis,
            disk: now.disk,
            leaderless: self.leaderless(now),
            mode: components.mode as u8,
            slow_models: telemetry.llm.slow(),
            job_queues: telemetry.jobs.take(),
            processor: now.processor.share_since(std::mem::replace(&mut self.processor, now.processor)),
            batch_items: telemetry.components.take_batch_items(),
            key_spikes: None,
            proxy_rejections: telemetry.protocols.take_proxy_rejections(),
            rejected_commands: telemetry.rejected_commands.take_sample(),
            accounts: telemetry.accounts.lock().take_sample(),
            // The node adds them.
            budget_denials: BTreeMap::new(),
        }
    }

    fn endpoints(&mut self, telemetry: &Telemetry) -> BTreeMap<String, Requests> {
        let series = telemetry.series.load();
        let mut counted = |(name, totals): (&str, Totals)| {
            let before = self.endpoints.insert(name.to_owned(), totals).unwrap_or_default();
            (name.to_owned(), totals.since(&before))
        };
        series.endpoints().map(|(name, endpoint)| counted((name, endpoint.counts.totals()))).collect()
    }

    fn steps(&mut self, telemetry: &Telemetry) -> Requests {
        let before = std::mem::replace(&mut self.steps, telemetry.steps.counts.totals());
        self.steps.since(&before)
    }

    fn batches(&mut self, now: Batches) -> Batches {
        let before = std::mem::replace(&mut self.batches, now);
        Batches {
            successful: now.successful.saturating_sub(before.successful),
            partial: now.partial.saturating_sub(before.partial),
            failed: now.failed.saturating_sub(before.failed),
        }
    }

    fn leaderless(&mut self, now: &Now) -> BTreeMap<ShardId, u64> {
        let shards = now.status.shards.iter().filter(|shard| shard.leader.is_none());
        let since = |shard: ShardId| (shard, self.leaderless.get(&shard).copied().unwrap_or(now.at));
        self.leaderless = shards.map(|shard| since(shard.id)).collect();
        let for_ms = |since: &Instant| u64::try_from((now.at - *since).as_millis()).unwrap_or(u64::MAX);
        self.leaderless.iter().map(|(shard, since)| (*shard, for_ms(since))).collect()
    }
}

#[cfg(test)]
mod tests {
    use tollgate_alerts::sample::{BatchItems, Redis};
    use tollgate_node::ShardStatus;

    use super::*;
    use tollgate_adaptive::{BreakerState, Mode};

    use crate::BatchOutcome;

    /// Now, when these shards have no leader, of two.
    fn now(leaderless: &[ShardId]) -> Now {
        let shard = |id: ShardId| {
            let leader = (!leaderless.contains(&id)).then_some(1);
            ShardStatus { id, leader, leads: false, replicas: Vec::new(), term: 1, running: true }
        };
        let shards = (0..2).map(shard).collect();
        let (nodes, is_paused) = (Vec::new(), false);
        let status = ClusterStatus { nodes, shards, leader: None, term: 1, has_lease: true, ready: true, is_paused };
        let disk = Disk { has_failed: false, fill: Some(0.5) };
        Now { status, disk, processor: ProcessorTime::default(), at: Instant::now() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_shard_counts_as_leaderless_from_when_it_was_first_seen_so() {
        let (telemetry, mut sampler) = (Telemetry::new(true), Sampler::default());
        for (leaderless, expected) in [
            (&[1][..], vec![(1, 0)]),
            (&[0, 1], vec![(0, 0), (1, 1_000)]),
            (&[0], vec![(0, 1_000)]),
            (&[0, 1], vec![(0, 2_000), (1, 0)]),
            (&[], vec![]),
        ] {
            let sample = sampler.sample(&telemetry, &now(leaderless));
            assert_eq!(sample.leaderless.into_iter().collect::<Vec<_>>(), expected);
            tokio::time::advance(PERIOD).await;
        }
    }

    #[tokio::test]
    async fn a_sample_has_what_happened_since_the_one_before() {
        let (telemetry, mut sampler) = (Telemetry::new(true), Sampler::default());
        telemetry.refused("e", &tollgate_node::AcquireError::NoRoom);
        telemetry.batch(BatchOutcome::Partial, 7, 0.7);
        telemetry.batch_reported(1, 4, 2);
        telemetry.queue(30, 40);
        telemetry.breakers(BreakerState::Open, 1);
        telemetry.mode(Mode::Emergency);
        telemetry.redis_answered(Duration::from_millis(2));
        let failed = |failed: u64| Requests { failed, ..Requests::default() };
        let steady = Sample {
            endpoints: [("other".to_owned(), Requests::default())].into(),
            queue: 0.75,
            redis: Some(Redis { latency_ms: 2.0, unavailable_ms: 0 }),
            disk: Disk { has_failed: false, fill: Some(0.5) },
            mode: 2,
            ..Sample::default()
        };

        let first = Sample {
            requests: failed(1),
            endpoints: [("other".to_owned(), failed(1))].into(),
            batches: Batches { partial: 1, ..Batches::default() },
            batch_items: BatchItems { succeeded: 1, failed: 4 },
            circuit_trips: 1,
            ..steady.clone()
        };

        assert_eq!(sampler.sample(&telemetry, &now(&[])), first);
        assert_eq!(sampler.sample(&telemetry, &now(&[])), steady);
    }

    #[tokio::test]
    async fn steps_on_counters_are_no_decisions_but_count_for_alerts() {
        let (telemetry, mut sampler) = (Telemetry::new(true), Sampler::default());
        let mut samples = telemetry.subscribe("alerts");
        (0..99).for_each(|_| telemetry.step_completed(Duration::from_millis(1)));
        telemetry.step_failed(&tollgate_node::AcquireError::NoQuorum);
        let steps = sampler.steps(&telemetry);
        telemetry.tell(1, sampler.sample(&telemetry, &now(&[])), &steps);
        assert_eq!((steps.total(), steps.failed, steps.degraded), (100, 1, 1));

        assert_eq!(telemetry.history().rolling(crate::Window::Minute, None).requests, Requests::default());
        assert_eq!(telemetry.timeline().latest(60), Requests::default());
        assert_eq!(telemetry.counter_traffic().report().steps, steps);
        let sample = samples.next().await.expect("the stream is open").for_alerts();
        assert_eq!((sample.requests, sample.endpoints.len()), (steps, 0));
        assert_eq!(sampler.steps(&telemetry), Requests::default());
    }

    #[test]
    fn a_disk_is_as_full_as_df_says() {
        assert!(fill(Path::new("/")).is_some_and(|fill| (0.0..=1.0).contains(&fill)));
        assert_eq!(fill(Path::new("/no/such/directory")), None);
    }
}
