//! A node's metrics: counters, per-second samples and the Prometheus exposition.
//!
//! Each decision is counted once in its endpoint's latency histogram (`request_counts`), and once for its tier.
//! Exported request metrics derive from these counts: the node's totals are sums over its endpoints. A denial is also
//! counted by limit and key (`denials`), and a sample of all decisions by key (`key_counts`). Metric handles are
//! created once. No label contains a bucket's key.
//!
//! A step on counters is no decision, because only its client knows the limit. The statistics omit it, and
//! `counter_traffic` reports it instead. Alerts and Prometheus include its errors and its latency.
//!
//! ```text
//! decisions ─► counters ─► MetricsActor ─► Sample ─► history (/v1/stats), subscribers
//! events    ─┘          └► /metrics      (every second)
//! ```

mod alerts;
pub mod analytics;
mod cached;
mod client_addresses;
mod cluster;
mod components;
mod counter_name;
mod counter_traffic;
mod denials;
mod history;
mod jobs;
mod key_counts;
mod key_sampling;
mod key_table;
mod llm;
mod metrics_actor;
mod names;
mod packed_key;
mod pending_batches;
mod process;
mod protocols;
mod provider_limits;
pub mod recorder;
mod registry;
mod rejected_commands;
mod request_counts;
mod rls;
mod series;
mod space_saving;
mod stream;
mod striped;
mod survey;
mod totals;
mod traffic_exchange;
mod traffic_file;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use alerts::AlertMetrics;
use arc_swap::ArcSwap;
use cluster::ClusterMetrics;
use components::Components;
use denials::Denials;
use jobs::JobMetrics;
use key_counts::KeyCounts;
use llm::LlmMetrics;
use metrics::{Counter, Gauge};
use parking_lot::{Mutex, MutexGuard};
use provider_limits::ProviderLimits;
use recorder::Recorder;
use registry::MetricRegistry;
use request_counts::{RequestCounts, Totals};
use rls::RlsMetrics;
use series::{COUNTERS, Series};
use stream::Stream;
use tokio::time::Instant;
use tollgate_adaptive::{BreakerState, Mode};
use tollgate_alerts::sample::{BatchItems, Requests, Sample};
use tollgate_alerts::traffic::{DailyTraffic, TrafficSummary};
use tollgate_alerts::{Accounts, DeliveryOutcome, Severity};
use tollgate_limiter::Limits;
use tollgate_node::{AcquireError, Event, Events, Request, Verdict, VerdictView};

pub use alerts::ReceiverKind;
pub use cached::Cached;
pub use client_addresses::ClientAddresses;
pub use components::BatchOutcome;
pub use components::ComponentsStatus;
pub use counter_name::{CounterAddress, CounterName, ShownCounter, escape_counter_name, unescape_counter_name};
pub use counter_traffic::{CommandWriter, CounterReport, CounterTraffic};
pub use history::{History, Rolling, Timeline, Window};
pub use jobs::{JobEvent, JobLoad, JobOutcome};
pub use llm::{LlmCall, LlmTotals};
pub use metrics_actor::MetricsActor;
pub use protocols::{ConnectionMetrics, Front, FrontError, OpenConnection, ProtocolMetrics};
pub use rejected_commands::{RedisClient, RejectedCommands};
pub use rls::{RlsCalls, RuleHits, RuleMetrics, TimedCall};
pub use stream::Samples;
pub use survey::{Gathered, Survey};
pub use tollgate_doctor::RejectionReason;

/// All metrics of a node.
pub struct Telemetry {
    registry: MetricRegistry,
    series: ArcSwap<Series>,
    /// Serializes series creation, which prevents duplicates.
    making: Mutex<()>,
    outcomes: Outcomes,
    shadow_denials: Counter,
    sliced_requests: Counter,
    degraded: Counter,
    denials: Denials,
    keys: KeyCounts,
    steps: Steps,
    counter_traffic: CounterTraffic,
    client_addresses: ClientAddresses,
    recorder: Recorder,
    daily_traffic: Mutex<DailyTraffic>,
    audit_file_error: Mutex<Option<String>>,
    gauges: Gauges,
    cluster: ClusterMetrics,
    components: Components,
    alerts: AlertMetrics,
    llm: LlmMetrics,
    accounts: Mutex<Accounts>,
    jobs: JobMetrics,
    protocols: ProtocolMetrics,
    rejected_commands: Arc<RejectedCommands>,
    rls: RlsMetrics,
    provider_limits: Arc<ProviderLimits>,
    stream: Stream,
    history: Mutex<History>,
    timeline: Timeline,
    survey: Arc<Survey>,
}

/// Request counters by outcome.
struct Outcomes {
    allowed: Counter,
    denied: Counter,
    counted: Counter,
    never_fits: Counter,
    no_room: Counter,
    overloaded: Counter,
    unavailable: Counter,
    invalid: Counter,
}

/// The steps on counters, and their series as the endpoint [`COUNTERS`].
struct Steps {
    /// A step that completed counts as `allowed` here.
    counts: RequestCounts,
    counted: Counter,
    failed: Counter,
}

/// Gauge values that the caller supplies at each scrape.
pub struct ScrapedGauges {
    /// Buckets in memory.
    pub buckets: u64,
    /// Estimated memory use of the buckets, in bytes.
    pub bucket_bytes: u64,
    /// True if the node has no capacity for more buckets.
    pub is_full: bool,
    /// Number of active limits.
    pub limits: usize,
    /// Shards that the node leads.
    pub shards_led: usize,
    /// True if the disk is writable.
    pub store_healthy: bool,
    /// When the latest full backup began, in Unix milliseconds.
    pub last_backup_ms: Option<i64>,
    /// True if the cluster was restored from a backup, and has not been resumed.
    pub is_paused: bool,
}

struct Gauges {
    buckets: Gauge,
    bucket_bytes: Gauge,
    no_room: Gauge,
    limits: Gauge,
    shards_led: Gauge,
    store_healthy: Gauge,
    last_backup: Gauge,
    paused: Gauge,
}

impl Telemetry {
    /// Creates all metrics at 0. `legacy_names` also exports the legacy systems' metric names.
    pub fn new(legacy_names: bool) -> Self {
        let registry = MetricRegistry::new();
        Self {
            series: ArcSwap::from_pointee(Series::new(&registry, legacy_names)),
            making: Mutex::default(),
            outcomes: Outcomes::new(&registry),
            shadow_denials: registry.counter(&names::SHADOW_DENIALS),
            sliced_requests: registry.counter(&names::SLICED_REQUESTS),
            degraded: registry.counter(&names::DEGRADED),
            denials: Denials::default(),
            keys: KeyCounts::new(),
            steps: Steps::new(&registry),
            counter_traffic: CounterTraffic::new(),
            client_addresses: ClientAddresses::new(),
            recorder: Recorder::default(),
            daily_traffic: Mutex::default(),
            audit_file_error: Mutex::default(),
            gauges: Gauges::new(&registry),
            cluster: ClusterMetrics::new(&registry),
            components: Components::new(&registry, legacy_names),
            alerts: AlertMetrics::new(&registry),
            llm: LlmMetrics::default(),
            accounts: Mutex::default(),
            jobs: JobMetrics::default(),
            protocols: ProtocolMetrics::new(&registry),
            rejected_commands: Arc::default(),
            rls: RlsMetrics::new(&registry, legacy_names),
            provider_limits: Arc::default(),
            stream: Stream::new(),
            history: Mutex::new(History::new()),
            timeline: Timeline::default(),
            survey: Survey::new(),
            registry,
        }
    }

    /// The client addresses that reverse proxies report.
    pub fn client_addresses(&self) -> &ClientAddresses {
        &self.client_addresses
    }

    /// Starts the task that bounds the histograms' memory between scrapes. Call it once, before the node starts.
    pub fn start_upkeep(&self) {
        tokio::spawn(self.registry.upkeep());
    }

    /// Creates series for the tiers and endpoints that the limits name. Returns early if the limits are unchanged.
    pub fn know(&self, limits: &Limits) {
        if self.series.load().knows(limits) {
            return;
        }
        let _making = self.making.lock();
        let series = self.series.load().with(limits, &self.registry);
        self.series.store(Arc::new(series));
    }

    /// Creates series for one limit's tiers and endpoints, without scanning the other limits.
    pub fn know_one(&self, limit: &tollgate_limiter::Limit) {
        let _making = self.making.lock();
        let series = self.series.load().with_named(&[limit], &self.registry);
        self.series.store(Arc::new(series));
    }

    /// Returns those of `limits` that have matched a recorded request since the node started, with their present
    /// conditions.
    pub fn used_limits(&self, limits: &Limits) -> Vec<tollgate_limiter::LimitName> {
        self.recorder.used_among(limits)
    }

    /// Records a decision and its latency, including queueing.
    #[inline]
    pub fn decided(&self, verdict: &Verdict, request: &Request<'_>, took: Duration) {
        verdict.view(|verdict| self.decided_all([(request, verdict)], took));
    }

    /// Records a batch of decisions, each with latency `took`. Adjacent decisions of one kind share a counter update.
    pub fn decided_all<'a>(
        &self,
        decided: impl IntoIterator<Item = (&'a Request<'a>, VerdictView<'a>)>,
        took: Duration,
    ) {
        let series = self.series.load();
        let count = |(endpoint, (tier, allowed, degraded), number, units)| {
            series.endpoint(endpoint).counts.decided(number, allowed, degraded, took);
            series.tier(tier).decided(number, allowed, units);
        };

        let (recorder, keys) = (self.recorder.writer(), self.keys.writer());
        let mut run: Option<(&str, _, u64, u64)> = None;
        for (request, verdict) in decided {
            let (endpoint, cost) = (request.endpoint, request.costs.requests());
            let kind = (request.label("tier"), verdict.allowed, verdict.degraded);
            match &mut run {
                Some((last, last_kind, number, units)) if *last == endpoint && *last_kind == kind => {
                    (*number, *units) = (*number + 1, units.wrapping_add(cost))
                }
                _ => run.replace((endpoint, kind, 1, cost)).into_iter().for_each(count),
            }

            // Passing the verdict by value would cause a store-forwarding stall.
            keys.decided(request, &verdict);
            recorder.decided(request, &verdict, 1);
            if verdict.limits.iter().any(|limit| !limit.allowed) {
                self.count_denials(request, verdict);
            }
        }
        run.into_iter().for_each(count);
    }

    /// Adds a decision to the recording, but not to the metrics. `request` has the total costs of `items` requests.
    pub fn record_uncounted(&self, verdict: &Verdict, request: &Request<'_>, items: u64) {
        verdict.view(|verdict| self.recorder.writer().decided(request, &verdict, items));
    }

    /// A shadow limit denies nothing, and is counted separately.
    fn count_denials(&self, request: &Request<'_>, verdict: VerdictView<'_>) {
        let denying = || verdict.limits.iter().filter(|decided| !decided.allowed).map(|decided| decided.limit);
        for limit in denying().filter(|limit| !limit.shadow) {
            let is_keyed_by_all = limit.by.is_empty() && request.inline.iter().any(|inline| **inline == **limit);
            self.denials.denied(limit, request.labels_for(limit), if is_keyed_by_all { request.labels } else { &[] });
        }
        if denying().any(|limit| limit.shadow) {
            self.shadow_denials.increment(1);
        }
    }

    /// Records a completed step on counters and its latency.
    pub fn step_completed(&self, took: Duration) {
        self.steps.counts.decided(1, true, false, took);
    }

    /// Records a step on counters that failed.
    pub fn step_failed(&self, error: &AcquireError) {
        self.count_error(&self.steps.counts, error);
    }

    /// Returns the recent commands on counters.
    #[inline]
    pub fn counter_traffic(&self) -> &CounterTraffic {
        &self.counter_traffic
    }

    /// Records a request that got no decision.
    pub fn refused(&self, endpoint: &str, error: &AcquireError) {
        self.count_error(&self.series.load().endpoint(endpoint).counts, error);
    }

    /// Only server-side errors count as failures.
    fn count_error(&self, counts: &RequestCounts, error: &AcquireError) {
        let (outcome, is_failure) = match error {
            AcquireError::NeverFits { .. } | AcquireError::TooManyMatches(_) => (&self.outcomes.never_fits, false),
            AcquireError::WrongType => (&self.outcomes.invalid, false),
            AcquireError::NoRoom => (&self.outcomes.no_room, true),
            AcquireError::Overloaded(_) | AcquireError::Overdue => (&self.outcomes.overloaded, true),
            AcquireError::Unavailable
            | AcquireError::NoQuorum
            | AcquireError::SharedUnavailable
            | AcquireError::RegionPending
            | AcquireError::Stopping
            | AcquireError::OutcomeUnknown => (&self.outcomes.unavailable, true),
        };
        outcome.increment(1);
        if is_failure {
            counts.failed();
        }
        if *error == AcquireError::NoQuorum {
            counts.lacked_quorum();
        }
    }

    /// Records a granted slice of `requests` requests with a total cost of `units`.
    pub fn slice_granted(&self, request: &Request<'_>, requests: u64, units: u64) {
        self.series.load().tier(request.label("tier")).decided(requests, true, units);
        self.sliced_requests.increment(requests);
        self.timeline.count_untimed(requests, true);
    }

    /// Counts a request that was invalid.
    pub fn invalid(&self) {
        self.outcomes.invalid.increment(1);
    }

    /// Subscribes to future samples. `name` labels the subscriber's counter of dropped samples.
    pub fn subscribe(&self, name: &'static str) -> Samples {
        self.stream.subscribe(self.registry.counter_of(&names::SAMPLES_DROPPED, &[("subscriber", name)]))
    }

    /// Adds a sample taken `seconds` after startup to the history, and broadcasts it. For subscribers, its `requests`
    /// include the `steps` on counters, whose errors and latency must raise alerts too. Its `endpoints` do not.
    fn tell(&self, seconds: u64, mut sample: Sample, steps: &Requests) {
        self.history().add(seconds, &sample);
        self.timeline.add(seconds, sample.requests);
        self.counter_traffic.add(seconds, steps);
        sample.requests.add(steps);
        self.stream.tell(sample);
    }

    /// Returns the decisions of the last hour, by second.
    pub fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    /// Returns the service that gathers statistics from all members.
    pub fn survey(&self) -> &Survey {
        &self.survey
    }

    /// Locks and returns the rolling statistics.
    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    /// Returns the cluster's traffic for the committed digest of `day`, or `None` if this node has not counted it.
    pub fn digest_traffic(&self, day: &str) -> Option<TrafficSummary> {
        self.daily_traffic.lock().close(day).cloned()
    }

    /// Returns the status of the node's components.
    pub fn components(&self) -> ComponentsStatus {
        self.components.status()
    }

    /// Returns why `audit.file` cannot be written, if that is so.
    pub fn audit_file_error(&self) -> Option<String> {
        self.audit_file_error.lock().clone()
    }

    /// Records the outcome of writing `audit.file`.
    pub fn set_audit_file_error(&self, error: Option<String>) {
        *self.audit_file_error.lock() = error;
    }

    /// Returns the tracked endpoints sorted by name, followed by `other`.
    pub fn endpoints(&self) -> Vec<String> {
        self.series.load().endpoints().map(|(name, _)| name.to_owned()).collect()
    }

    /// Renders all metrics in the Prometheus text format.
    pub fn render(&self, scraped: &ScrapedGauges) -> String {
        self.gauges.show(scraped);
        let series = self.series.load();
        series.publish();
        self.protocols.publish();
        let mut endpoints: Vec<_> =
            series.endpoints().map(|(name, endpoint)| (name, endpoint.counts.totals())).collect();
        let decisions = endpoints.iter().map(|(_, totals)| *totals).fold(Totals::default(), Totals::plus);
        let steps = self.steps.publish();
        endpoints.push((COUNTERS, steps));
        let node = decisions.plus(steps);

        // The node's totals are the sums of its endpoints, taken from the same reading, so they always agree.
        self.outcomes.allowed.absolute(decisions.requests.allowed);
        self.outcomes.denied.absolute(decisions.requests.denied);
        self.outcomes.counted.absolute(steps.requests.allowed);
        self.degraded.absolute(node.requests.degraded);
        let mut text = self.registry.render();
        totals::write_latencies(&mut text, &names::DECISION_SECONDS, [(None, node)]);
        let by_endpoint = endpoints.iter().map(|(name, totals)| (Some(*name), *totals));
        totals::write_latencies(&mut text, &names::ENDPOINT_DECISION_SECONDS, by_endpoint);

        // The exporter cannot remove a series on request, so those that may disappear get a recorder for each scrape.
        let transient = MetricRegistry::new();
        self.provider_limits.collect(&transient);
        self.rejected_commands.collect(&transient);
        for (provider, cause) in self.accounts.lock().problems() {
            transient.gauge_of(&names::LLM_ACCOUNT_PROBLEM, &[("provider", provider), ("cause", cause)]).set(1.0);
        }
        process::collect(&transient, &mut text);
        text + &transient.render()
    }
}

/// Status reports from the node's components.
impl Telemetry {
    /// Records a batch with `size` granted items. `utilization` is the fraction of items granted, 0 to 1.
    pub fn batch(&self, outcome: BatchOutcome, size: u64, utilization: f64) {
        self.components.batch(outcome, size, utilization);
        self.timeline.count_untimed(1, size > 0);
    }

    /// Records the item outcomes of a reported call, which counts as a batch in place of its grant.
    pub fn batch_reported(&self, succeeded: u64, failed: u64, throttled: u64) {
        self.components.batch_reported(BatchItems { succeeded, failed }, throttled);
    }

    /// Counts a batch by its grant, because its caller will report no outcome.
    pub fn batch_released(&self, items: u64) {
        if let Some(outcome) = self.components.match_report(items) {
            self.components.count_batch(outcome);
        }
    }

    /// Counts a failed batch whose size may explain the failure. Its items do not count, so they trigger no alert.
    pub fn batch_oversized(&self, items: u64) {
        self.components.match_report(items);
        self.components.count_batch(BatchOutcome::Failed);
    }

    /// Excludes a call that retried `items` items to isolate a bad one from the batch counts.
    pub fn batch_isolated(&self, items: u64) {
        self.components.match_report(items);
    }

    /// Sets the length and capacity of the fullest decision queue. A fuller lane queue takes precedence.
    pub fn queue(&self, length: u64, limit: u64) {
        self.components.queue(length, limit);
    }

    /// Sets the length and capacity of the fullest lane queue.
    pub fn lane_queue(&self, length: u64, limit: u64) {
        self.components.lane_queue(length, limit);
    }

    /// Sets the worst state among this node's circuit breakers, and their total trips since startup.
    pub fn breakers(&self, worst: BreakerState, trips: u64) {
        self.components.breakers(worst, trips);
    }

    /// Sets the operating mode.
    pub fn mode(&self, mode: Mode) {
        self.components.mode(mode);
    }

    /// Sets whether the `on_unavailable` fallback is active.
    pub fn fallback(&self, is_active: bool) {
        self.components.fallback(is_active);
    }

    /// Records the latency of a successful Redis operation.
    pub fn redis_answered(&self, latency: Duration) {
        self.components.redis_answered(latency);
    }

    /// Counts a failed Redis operation.
    pub fn redis_failed(&self) {
        self.components.redis_failed();
    }

    /// Counts admitted units that were dropped before reaching Redis.
    pub fn redis_dropped(&self, units: u64) {
        self.components.redis_dropped(units);
    }

    /// Sets whether Redis is reachable. Samples omit Redis until this or a latency is first reported.
    pub fn redis_available(&self, is_available: bool) {
        self.components.redis_available(is_available);
    }

    /// Counts a call to an AI provider.
    pub fn llm_call(&self, call: &LlmCall<'_>) {
        self.llm.count(&self.registry, call);
    }

    /// Records that a provider's key or account has failed a call for this `cause`, or has served one.
    pub fn llm_account(&self, provider: &str, cause: Option<&str>) {
        self.accounts.lock().record(provider, cause);
    }

    /// Updates the job queue metrics. `loads` must include every queue whose group this node leads.
    pub fn job_queues(&self, loads: &BTreeMap<String, JobLoad>) {
        self.jobs.show(&self.registry, loads, Instant::now());
    }

    /// Returns a queue led by this node that has waiting messages but no live worker.
    pub fn queue_without_workers(&self) -> Option<String> {
        self.jobs.without_workers()
    }

    /// Counts an attempt to process a batch job message.
    pub fn job_attempt(&self, queue: &str, outcome: JobOutcome) {
        self.jobs.attempted(&self.registry, queue, outcome);
    }

    /// Records an event of a job queue.
    pub fn job_event(&self, queue: &str, event: JobEvent) {
        self.jobs.record(&self.registry, queue, event);
    }

    /// Returns LLM call totals since startup, by provider and model.
    pub fn llm_totals(&self) -> Vec<((String, String), LlmTotals)> {
        self.llm.totals()
    }

    /// Sets the number of firing alerts of a severity.
    pub fn alerts_firing(&self, severity: Severity, alerts: usize) {
        self.alerts.firing(severity, alerts);
    }

    /// Counts a notification delivery attempt.
    pub fn alert_message(&self, receiver: ReceiverKind, outcome: DeliveryOutcome) {
        self.alerts.message(receiver, outcome);
    }

    /// Sets the number of pending notifications.
    pub fn alert_messages_waiting(&self, messages: usize) {
        self.alerts.waiting(messages);
    }
}

/// Reports from the listeners and their protocols.
impl Telemetry {
    /// Creates the connection metrics of a listener. Call it once per protocol.
    pub fn connections(&self, protocol: &'static str) -> ConnectionMetrics {
        ConnectionMetrics::new(&self.registry, protocol)
    }

    /// Returns the request and error counters by protocol.
    #[inline]
    pub fn protocols(&self) -> &ProtocolMetrics {
        &self.protocols
    }

    /// Returns the recently rejected commands of Redis clients.
    pub fn rejected_commands(&self) -> &Arc<RejectedCommands> {
        &self.rejected_commands
    }

    /// Returns the counters of a rate limit service rule. Rules beyond the first 1,000 count as `other`.
    pub fn rls_rule(&self, domain: &str, rule: &str) -> Arc<RuleMetrics> {
        self.rls.rule(&self.registry, domain, rule)
    }

    /// Returns the counters of a rule name that contains request values. Returns `None` beyond the first 1,000 such
    /// names, or if the domain and the name exceed 512 bytes.
    pub fn rls_detail(&self, domain: &str, name: &str) -> Option<Arc<RuleMetrics>> {
        self.rls.detail(&self.registry, domain, name)
    }

    /// Like [`Telemetry::rls_detail`], for a limit override's name with its values. These have a bound of their own.
    pub fn rls_override(&self, domain: &str, name: &str) -> Option<Arc<RuleMetrics>> {
        self.rls.overridden(&self.registry, domain, name)
    }

    /// Creates the metrics of the rate limit service's calls.
    pub fn rls_calls(&self) -> RlsCalls {
        self.rls.calls(&self.registry)
    }

    /// Counts an attempt to load the rules of the rate limit service.
    pub fn rls_rules_loaded(&self, is_valid: bool) {
        self.rls.loaded(&self.registry, is_valid);
    }
}

impl Events for Telemetry {
    fn on(&self, event: Event) {
        match event {
            Event::AlertSubjectsSkipped { subjects } => self.alerts.overlooked(subjects),
            Event::Delivering { outcome: DeliveryOutcome::GivenUp(()), .. } => self.alerts.given_up(),
            event => self.cluster.on(event),
        }
    }
}

impl Outcomes {
    fn new(registry: &MetricRegistry) -> Self {
        let outcome = |name: &str| registry.counter_of(&names::REQUESTS, &[("outcome", name)]);
        Self {
            allowed: outcome("allowed"),
            denied: outcome("denied"),
            counted: outcome("counted"),
            never_fits: outcome("never_fits"),
            no_room: outcome("no_room"),
            overloaded: outcome("overloaded"),
            unavailable: outcome("unavailable"),
            invalid: outcome("invalid"),
        }
    }
}

impl Steps {
    fn new(registry: &MetricRegistry) -> Self {
        let outcome =
            |name: &str| registry.counter_of(&names::ENDPOINT_REQUESTS, &[("endpoint", COUNTERS), ("outcome", name)]);
        Self { counts: RequestCounts::default(), counted: outcome("counted"), failed: outcome("failed") }
    }

    /// Copies the counts into the registry, and returns them.
    fn publish(&self) -> Totals {
        let totals = self.counts.totals();
        self.counted.absolute(totals.requests.allowed);
        self.failed.absolute(totals.requests.failed);
        totals
    }
}

impl Gauges {
    fn new(registry: &MetricRegistry) -> Self {
        Self {
            buckets: registry.gauge(&names::BUCKETS),
            bucket_bytes: registry.gauge(&names::BUCKET_BYTES),
            no_room: registry.gauge(&names::NO_ROOM),
            limits: registry.gauge(&names::LIMITS),
            shards_led: registry.gauge(&names::SHARDS_LED),
            store_healthy: registry.gauge(&names::STORE_HEALTHY),
            last_backup: registry.gauge(&names::LAST_BACKUP),
            paused: registry.gauge(&names::PAUSED),
        }
    }

    fn show(&self, scraped: &ScrapedGauges) {
        self.buckets.set(scraped.buckets as f64);
        self.bucket_bytes.set(scraped.bucket_bytes as f64);
        self.no_room.set(f64::from(scraped.is_full));
        self.limits.set(scraped.limits as f64);
        self.shards_led.set(scraped.shards_led as f64);
        self.store_healthy.set(f64::from(u8::from(scraped.store_healthy)));
        self.paused.set(f64::from(scraped.is_paused));
        self.last_backup.set((scraped.last_backup_ms.unwrap_or(0) / 1_000) as f64);
    }
}

#[cfg(test)]
mod tests;
