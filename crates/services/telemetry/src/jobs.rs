//! Metrics for batch job queues.

use std::collections::BTreeMap;
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram};
use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_alerts::sample::JobQueue;

use super::registry::MetricRegistry;
use super::series::OTHER;
use crate::names;

/// Maximum number of queues with their own series.
const MAX_QUEUES: usize = 200;

/// Grace period for a new queue's workers to start and be counted.
const WORKERS_START_MS: u64 = 15_000;

/// Metric series by queue name.
#[derive(Default)]
pub(super) struct JobMetrics(Mutex<BTreeMap<String, Queue>>);

struct Queue {
    waiting: Gauge,
    running: Gauge,
    failed: Gauge,
    attempts: [Counter; 3],
    failures: Counter,
    stuck: Gauge,
    workers_away: Gauge,
    paused: Gauge,
    batches: [Counter; 3],
    webhooks: [Counter; 3],
    attempt_durations: Histogram,
    message_durations: Histogram,
    /// When the queue became stuck: messages are runnable, but none is running.
    stuck_since: Option<Instant>,
    /// The last observed number of failed messages; `None` while another node leads the queue's group.
    failed_before: Option<u64>,
    /// State for the next sample; `None` while another node leads its group.
    state: Option<JobQueue>,
}

/// Message and worker counts of a job queue.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct JobLoad {
    /// Queued messages.
    pub waiting: u64,
    /// Messages leased to workers.
    pub running: u64,
    /// Messages that failed permanently.
    pub failed: u64,
    /// Workers that are alive.
    pub workers: u64,
    /// True if a waiting message is runnable: it is due, and the queue is not paused.
    pub is_ready: bool,
    /// True if messages wait for a provider's account, key or configuration.
    pub has_trouble: bool,
}

/// The outcome of an attempt to process a message.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum JobOutcome {
    /// The provider returned a successful response.
    Answered,
    /// The call failed.
    Failed,
    /// No call was made, because a limit had no capacity.
    Postponed,
}

/// An event that a queue's metrics record.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum JobEvent {
    /// An attempt succeeded or failed after this many milliseconds.
    AttemptEnded(u64),
    /// A message's final attempt ended this many milliseconds after its submission.
    MessageEnded(u64),
    /// A batch ran all of its messages.
    BatchCompleted,
    /// A cancelled batch ended.
    BatchCancelled,
    /// An expired batch ended.
    BatchExpired,
    /// A receiver accepted a webhook.
    WebhookDelivered,
    /// A webhook failed and will be retried.
    WebhookFailed,
    /// A webhook failed permanently.
    WebhookGivenUp,
}

impl Queue {
    fn new(registry: &MetricRegistry, queue: &str) -> Self {
        let messages = |state| registry.gauge_of(&names::JOB_MESSAGES, &[("queue", queue), ("state", state)]);
        let attempts = |outcome| registry.counter_of(&names::JOB_ATTEMPTS, &[("queue", queue), ("outcome", outcome)]);
        let batches = |status| registry.counter_of(&names::JOB_BATCHES, &[("queue", queue), ("status", status)]);
        let webhooks = |outcome| registry.counter_of(&names::JOB_WEBHOOKS, &[("queue", queue), ("outcome", outcome)]);
        Self {
            waiting: messages("waiting"),
            running: messages("running"),
            failed: messages("failed"),
            attempts: ["answered", "failed", "postponed"].map(attempts),
            failures: registry.counter_of(&names::JOB_FAILURES, &[("queue", queue)]),
            stuck: registry.gauge_of(&names::JOB_STUCK, &[("queue", queue)]),
            workers_away: registry.gauge_of(&names::JOB_WORKERS_AWAY, &[("queue", queue)]),
            paused: registry.gauge_of(&names::JOB_PAUSED, &[("queue", queue)]),
            batches: ["completed", "cancelled", "expired"].map(batches),
            webhooks: ["delivered", "failed", "given_up"].map(webhooks),
            attempt_durations: registry.histogram_of(&names::JOB_ATTEMPT_SECONDS, &[("queue", queue)]),
            message_durations: registry.histogram_of(&names::JOB_MESSAGE_SECONDS, &[("queue", queue)]),
            stuck_since: None,
            failed_before: None,
            state: None,
        }
    }

    /// Records the queue's load. `load` is `None` if another node leads the queue's group.
    fn observe(&mut self, load: Option<JobLoad>, now: Instant) {
        let JobLoad { waiting, running, failed, workers, is_ready, has_trouble } = load.unwrap_or_default();
        self.paused.set(f64::from(u8::from(has_trouble)));
        self.waiting.set(waiting as f64);
        self.running.set(running as f64);
        self.failed.set(failed as f64);

        self.stuck_since = if is_ready && running == 0 { self.stuck_since.or(Some(now)) } else { None };
        let stuck = self.stuck_since.map_or(Duration::ZERO, |since| now - since);
        self.stuck.set(stuck.as_secs_f64());
        let is_without_workers = is_ready && workers == 0;
        self.workers_away.set(f64::from(u8::from(is_without_workers)));

        // The previous leader has already reported earlier failures.
        let failures = self.failed_before.map_or(0, |before| failed.saturating_sub(before));
        self.failures.increment(failures);
        self.failed_before = load.map(|_| failed);
        let untold = self.state.map_or(0, |state| state.failed);
        let stuck_ms = stuck.as_millis() as u64;
        self.state = load.map(|_| JobQueue { stuck_ms, failed: untold + failures, is_without_workers });
    }
}

impl JobMetrics {
    /// Records the loads of all queues that this node leads, and resets the gauges of the others.
    pub(super) fn show(&self, registry: &MetricRegistry, loads: &BTreeMap<String, JobLoad>, now: Instant) {
        let mut queues = self.0.lock();
        let mut shown: BTreeMap<String, JobLoad> = BTreeMap::new();
        for (queue, load) in loads {
            let name = series_of(&mut queues, registry, queue);
            let sum = shown.entry(name.to_owned()).or_default();
            sum.waiting += load.waiting;
            sum.running += load.running;
            sum.failed += load.failed;
            sum.workers += load.workers;
            sum.is_ready |= load.is_ready;
            sum.has_trouble |= load.has_trouble;
        }
        for (name, queue) in queues.iter_mut() {
            queue.observe(shown.get(name).copied(), now);
        }
    }

    /// Returns the states of the queues that this node leads, and resets their failure counts.
    pub(super) fn take(&self) -> BTreeMap<String, JobQueue> {
        let mut queues = self.0.lock();
        let taken = queues.iter_mut().filter_map(|(name, queue)| {
            let state = queue.state.as_mut()?;
            let taken = *state;
            state.failed = 0;
            Some((name.clone(), taken))
        });
        taken.collect()
    }

    /// Returns a queue that has no live worker and has been stuck for longer than the grace period.
    pub(super) fn without_workers(&self) -> Option<String> {
        let queues = self.0.lock();
        let is_left = |queue: &Queue| {
            queue.state.is_some_and(|state| state.is_without_workers && state.stuck_ms > WORKERS_START_MS)
        };
        queues.iter().find(|(_, queue)| is_left(queue)).map(|(name, _)| name.clone())
    }

    pub(super) fn record(&self, registry: &MetricRegistry, queue: &str, event: JobEvent) {
        let mut queues = self.0.lock();
        let name = series_of(&mut queues, registry, queue);
        let queue = &queues[name];
        let ([completed, cancelled, expired], [delivered, failed, given_up]) = (&queue.batches, &queue.webhooks);
        match event {
            JobEvent::AttemptEnded(ms) => queue.attempt_durations.record(ms as f64 / 1e3),
            JobEvent::MessageEnded(ms) => queue.message_durations.record(ms as f64 / 1e3),
            JobEvent::BatchCompleted => completed.increment(1),
            JobEvent::BatchCancelled => cancelled.increment(1),
            JobEvent::BatchExpired => expired.increment(1),
            JobEvent::WebhookDelivered => delivered.increment(1),
            JobEvent::WebhookFailed => failed.increment(1),
            JobEvent::WebhookGivenUp => given_up.increment(1),
        }
    }

    pub(super) fn attempted(&self, registry: &MetricRegistry, queue: &str, outcome: JobOutcome) {
        let mut queues = self.0.lock();
        let name = series_of(&mut queues, registry, queue);
        queues[name].attempts[outcome as usize].increment(1);
    }
}

/// Creates a queue's series if needed, and returns their label. Queues beyond the maximum share `other`.
fn series_of<'a>(queues: &mut BTreeMap<String, Queue>, registry: &MetricRegistry, queue: &'a str) -> &'a str {
    let is_too_much = !queues.contains_key(queue) && queues.len() >= MAX_QUEUES;
    let name = if is_too_much { OTHER } else { queue };
    if !queues.contains_key(name) {
        queues.insert(name.to_owned(), Queue::new(registry, name));
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_is_shown_by_the_node_that_leads_it_and_many_share_a_series() {
        let (registry, metrics) = (MetricRegistry::new(), JobMetrics::default());
        let has = |line: &str| {
            let text = registry.render();
            assert!(text.lines().any(|other| other == line), "{line} is not in {text}");
        };
        let load = JobLoad { waiting: 2, running: 1, failed: 3, workers: 1, is_ready: true, has_trouble: false };
        let now = Instant::now();
        metrics.show(&registry, &BTreeMap::from([("a".to_owned(), load)]), now);
        metrics.attempted(&registry, "a", JobOutcome::Postponed);
        has(r#"tollgate_jobs_messages{queue="a",state="failed"} 3"#);
        has(r#"tollgate_jobs_attempts_total{queue="a",outcome="postponed"} 1"#);

        let many = (0..MAX_QUEUES + 2).map(|number| (format!("q{number:03}"), load)).collect();
        metrics.show(&registry, &many, now);
        has(r#"tollgate_jobs_messages{queue="a",state="failed"} 0"#);
        has(r#"tollgate_jobs_messages{queue="q000",state="waiting"} 2"#);
        has(r#"tollgate_jobs_messages{queue="other",state="waiting"} 6"#);
    }

    #[test]
    fn a_queue_is_stuck_while_messages_could_be_run_and_none_is() {
        let (registry, metrics, begun) = (MetricRegistry::new(), JobMetrics::default(), Instant::now());
        let fine = JobLoad { waiting: 2, running: 1, failed: 3, workers: 1, is_ready: true, has_trouble: false };
        let stuck = JobLoad { running: 0, ..fine };
        for (second, load, expected) in [
            (0, fine, (0, 0, false)),
            (1, stuck, (0, 0, false)),
            (61, JobLoad { failed: 5, ..stuck }, (60_000, 2, false)),
            (62, JobLoad { failed: 5, workers: 0, ..stuck }, (61_000, 0, true)),
            (63, JobLoad { failed: 4, workers: 0, is_ready: false, ..stuck }, (0, 0, false)),
            (64, JobLoad { failed: 6, ..stuck }, (0, 2, false)),
        ] {
            let now = begun + Duration::from_secs(second);
            metrics.show(&registry, &BTreeMap::from([("a".to_owned(), load)]), now);
            let JobQueue { stuck_ms, failed, is_without_workers } = metrics.take()["a"];
            assert_eq!((stuck_ms, failed, is_without_workers), expected, "after {second} s");
        }
        metrics.show(&registry, &BTreeMap::new(), begun);
        assert_eq!(metrics.take(), BTreeMap::new(), "another node leads its group");
    }
}
