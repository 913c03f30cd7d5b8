//! Component metrics: batches, queues, circuit breakers, mode and Redis. An absent component's metrics stay at 0.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use metrics::{Counter, Gauge, Histogram};
use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_adaptive::{BreakerState, Mode};
use tollgate_alerts::sample::{BatchItems, Batches, Redis};

use super::registry::MetricRegistry;
use crate::names;
use crate::pending_batches::PendingBatches;

/// Outcome of a batch. Without a report, granted items count as succeeded.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BatchOutcome {
    /// All items succeeded.
    Successful,
    /// Some items succeeded.
    Partial,
    /// No item succeeded.
    Failed,
}

/// Metrics for the node's components.
pub(super) struct Components {
    state: State,
    batch_size: Histogram,
    shown: Shown,
}

/// The components' last reported values, and totals since startup.
#[derive(Default)]
struct State {
    successful: AtomicU64,
    partial: AtomicU64,
    failed: AtomicU64,
    pending: Mutex<PendingBatches>,
    /// Items reported since the last sample.
    items: Mutex<BatchItems>,
    queue_length: AtomicU64,
    queue_limit: AtomicU64,
    /// The last reported fullest lane queue.
    lane_queue: Mutex<Queue>,
    breaker: AtomicU8,
    breaker_trips: AtomicU64,
    mode: AtomicU8,
    /// True once the Redis adapter has reported its status.
    has_redis: AtomicBool,
    /// When Redis became unreachable; `None` while it is reachable.
    redis_away: ArcSwapOption<Instant>,
    redis_latency_us: AtomicU64,
}

/// Exported metrics.
struct Shown {
    successful: Counter,
    partial: Counter,
    failed: Counter,
    succeeded_items: Counter,
    failed_items: Counter,
    throttled_items: Counter,
    batch_utilization: Gauge,
    queue_length: Gauge,
    queue_limit: Gauge,
    breaker: Gauge,
    breaker_trips: Counter,
    mode: Gauge,
    fallback: Gauge,
    redis_available: Gauge,
    redis_failures: Counter,
    redis_dropped: Counter,
    redis_latency: Gauge,
    /// `None` unless legacy metric names are enabled.
    redis_latency_ms: Option<Gauge>,
}

/// The status of a node's components.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ComponentsStatus {
    /// Batch counts since startup.
    pub batches: Batches,
    /// The fullest queue of requests.
    pub queue: Queue,
    /// The worst state of any circuit breaker.
    pub breaker: BreakerState,
    /// Circuit breaker trips since startup.
    pub breaker_trips: u64,
    /// The node's operating mode.
    pub mode: Mode,
    /// Redis status, if Redis is configured.
    pub redis: Option<Redis>,
}

/// A queue's length and capacity.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Queue {
    /// Number of queued requests.
    pub length: u64,
    /// Maximum number of queued requests.
    pub limit: u64,
}

impl Queue {
    /// Returns the utilization from 0 to 1, or 0 if the capacity is 0.
    pub fn utilization(self) -> f64 {
        if self.limit == 0 { 0.0 } else { self.length as f64 / self.limit as f64 }
    }
}

/// Decodes the numeric mode used in samples and metrics.
fn mode_of(number: u8) -> Mode {
    [Mode::Normal, Mode::Reduced, Mode::Emergency].get(usize::from(number)).copied().unwrap_or_default()
}

/// Decodes a numeric circuit breaker state.
fn breaker_of(number: u8) -> BreakerState {
    let states = [BreakerState::Closed, BreakerState::HalfOpen, BreakerState::Open];
    states.get(usize::from(number)).copied().unwrap_or_default()
}

impl Components {
    pub(super) fn new(registry: &MetricRegistry, legacy_names: bool) -> Self {
        Self {
            state: State::default(),
            batch_size: registry.histogram(&names::BATCH_SIZE),
            shown: Shown::new(registry, legacy_names),
        }
    }

    pub(super) fn batch(&self, outcome: BatchOutcome, size: u64, utilization: f64) {
        self.batch_size.record(size as f64);
        self.shown.batch_utilization.set(utilization);
        if size == 0 {
            return self.count_batch(outcome);
        }
        self.state.pending.lock().granted(outcome, size, Instant::now());
        self.count_unreported_batches();
    }

    pub(super) fn batch_reported(&self, BatchItems { succeeded, failed }: BatchItems, throttled: u64) {
        let items = succeeded.saturating_add(failed).saturating_add(throttled);
        if items == 0 {
            return;
        }
        let outcome = match self.match_report(items) {
            _ if succeeded == 0 => BatchOutcome::Failed,
            _ if succeeded < items => BatchOutcome::Partial,
            of_grant => of_grant.unwrap_or(BatchOutcome::Successful),
        };
        self.count_batch(outcome);

        self.shown.succeeded_items.increment(succeeded);
        self.shown.failed_items.increment(failed);
        self.shown.throttled_items.increment(throttled);
        let mut sum = self.state.items.lock();
        sum.succeeded = sum.succeeded.saturating_add(succeeded);
        sum.failed = sum.failed.saturating_add(failed);
    }

    /// See [`PendingBatches::reported`].
    pub(super) fn match_report(&self, items: u64) -> Option<BatchOutcome> {
        self.state.pending.lock().reported(items, Instant::now())
    }

    /// Returns and resets the counts of reported items.
    pub(super) fn take_batch_items(&self) -> BatchItems {
        std::mem::take(&mut *self.state.items.lock())
    }

    pub(super) fn count_unreported_batches(&self) {
        self.state.pending.lock().expire(Instant::now(), |outcome| self.count_batch(outcome));
    }

    pub(super) fn count_batch(&self, outcome: BatchOutcome) {
        let (count, shown) = match outcome {
            BatchOutcome::Successful => (&self.state.successful, &self.shown.successful),
            BatchOutcome::Partial => (&self.state.partial, &self.shown.partial),
            BatchOutcome::Failed => (&self.state.failed, &self.shown.failed),
        };
        count.fetch_add(1, Ordering::Relaxed);
        shown.increment(1);
    }

    pub(super) fn lane_queue(&self, length: u64, limit: u64) {
        *self.state.lane_queue.lock() = Queue { length, limit };
    }

    pub(super) fn queue(&self, length: u64, limit: u64) {
        let [of_decisions, of_lanes] = [Queue { length, limit }, *self.state.lane_queue.lock()];
        let is_fuller = of_lanes.utilization() > of_decisions.utilization();
        let Queue { length, limit } = if is_fuller { of_lanes } else { of_decisions };
        self.state.queue_length.store(length, Ordering::Relaxed);
        self.state.queue_limit.store(limit, Ordering::Relaxed);
        self.shown.queue_length.set(length as f64);
        self.shown.queue_limit.set(limit as f64);
    }

    pub(super) fn breakers(&self, worst: BreakerState, trips: u64) {
        self.state.breaker.store(worst as u8, Ordering::Relaxed);
        self.state.breaker_trips.fetch_max(trips, Ordering::Relaxed);
        self.shown.breaker.set(f64::from(worst as u8));
        self.shown.breaker_trips.absolute(trips);
    }

    pub(super) fn mode(&self, mode: Mode) {
        self.state.mode.store(mode as u8, Ordering::Relaxed);
        self.shown.mode.set(f64::from(mode as u8));
    }

    pub(super) fn fallback(&self, is_active: bool) {
        self.shown.fallback.set(f64::from(u8::from(is_active)));
    }

    pub(super) fn redis_answered(&self, latency: Duration) {
        self.redis_available(true);
        let latency_us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.state.redis_latency_us.store(latency_us, Ordering::Relaxed);
        self.shown.redis_latency.set(latency.as_secs_f64());
        if let Some(shown) = &self.shown.redis_latency_ms {
            shown.set(latency.as_secs_f64() * 1e3);
        }
    }

    pub(super) fn redis_failed(&self) {
        self.shown.redis_failures.increment(1);
    }

    pub(super) fn redis_dropped(&self, units: u64) {
        self.shown.redis_dropped.increment(units);
    }

    pub(super) fn redis_available(&self, is_available: bool) {
        if is_available {
            self.state.redis_away.store(None);
        } else if self.state.redis_away.load().is_none() {
            self.state.redis_away.store(Some(Arc::new(Instant::now())));
        }
        self.state.has_redis.store(true, Ordering::Relaxed);
        self.shown.redis_available.set(f64::from(u8::from(is_available)));
    }

    /// Returns the components' current status.
    pub(super) fn status(&self) -> ComponentsStatus {
        let state = &self.state;
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        ComponentsStatus {
            batches: Batches {
                successful: read(&state.successful),
                partial: read(&state.partial),
                failed: read(&state.failed),
            },
            queue: Queue { length: read(&state.queue_length), limit: read(&state.queue_limit) },
            breaker: breaker_of(state.breaker.load(Ordering::Relaxed)),
            breaker_trips: read(&state.breaker_trips),
            mode: mode_of(state.mode.load(Ordering::Relaxed)),
            redis: state.redis(),
        }
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

impl State {
    fn redis(&self) -> Option<Redis> {
        self.has_redis.load(Ordering::Relaxed).then(|| Redis {
            latency_ms: self.redis_latency_us.load(Ordering::Relaxed) as f64 / 1e3,
            unavailable_ms: self.redis_away.load().as_ref().map_or(0, |since| millis(since.elapsed())),
        })
    }
}

impl Shown {
    fn new(registry: &MetricRegistry, legacy_names: bool) -> Self {
        let batches = |outcome| registry.counter_of(&names::BATCHES, &[("outcome", outcome)]);
        let items = |outcome| registry.counter_of(&names::BATCH_ITEMS, &[("outcome", outcome)]);
        Self {
            successful: batches("successful"),
            partial: batches("partial"),
            failed: batches("failed"),
            succeeded_items: items("succeeded"),
            failed_items: items("failed"),
            throttled_items: items("throttled"),
            batch_utilization: registry.gauge(&names::BATCH_UTILIZATION),
            queue_length: registry.gauge(&names::QUEUE_LENGTH),
            queue_limit: registry.gauge(&names::QUEUE_LIMIT),
            breaker: registry.gauge(&names::BREAKER_STATE),
            breaker_trips: registry.counter(&names::BREAKER_TRIPS),
            mode: registry.gauge(&names::MODE),
            fallback: registry.gauge(&names::FALLBACK_ACTIVE),
            redis_available: registry.gauge(&names::REDIS_AVAILABLE),
            redis_failures: registry.counter(&names::REDIS_FAILURES),
            redis_dropped: registry.counter(&names::REDIS_DROPPED),
            redis_latency: registry.gauge(&names::REDIS_LATENCY),
            redis_latency_ms: legacy_names.then(|| registry.gauge(&names::LEGACY_REDIS_LATENCY)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn batches_count_by_their_reports_or_else_by_their_grant() {
        use BatchOutcome::{Failed, Partial, Successful};
        for (claim, (outcome, size), reports, expected) in [
            ("nine of ten failed", (Successful, 10), &[(1, 9)][..], [0, 1, 0]),
            ("all failed", (Successful, 10), &[(0, 10)], [0, 0, 1]),
            ("all succeeded", (Successful, 10), &[(10, 0)], [1, 0, 0]),
            ("two calls", (Successful, 10), &[(4, 0), (0, 4)], [1, 0, 1]),
            ("granted in part", (Partial, 5), &[(5, 0)], [0, 1, 0]),
            ("never reported", (Successful, 10), &[], [1, 0, 0]),
            ("reports of other nodes offset grants", (Successful, 10), &[(0, 20)], [0, 0, 1]),
            ("denied", (Failed, 0), &[], [0, 0, 1]),
        ] {
            let components = Components::new(&MetricRegistry::new(), true);
            components.batch(outcome, size, 1.0);
            reports
                .iter()
                .for_each(|&(succeeded, failed)| components.batch_reported(BatchItems { succeeded, failed }, 0));
            tokio::time::advance(Duration::from_secs(5)).await;
            components.count_unreported_batches();
            let Batches { successful, partial, failed } = components.status().batches;
            assert_eq!([successful, partial, failed], expected, "{claim}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_redis_is_there_once_it_was_spoken_to() {
        let components = Components::new(&MetricRegistry::new(), true);
        assert_eq!(components.status().redis, None);
        components.redis_answered(Duration::from_micros(1_500));
        assert_eq!(components.status().redis, Some(Redis { latency_ms: 1.5, unavailable_ms: 0 }));
        for (is_available, unavailable_ms) in [(false, 0), (false, 1_000), (true, 0), (false, 0)] {
            components.redis_available(is_available);
            assert_eq!(components.status().redis, Some(Redis { latency_ms: 1.5, unavailable_ms }));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
    }
}
