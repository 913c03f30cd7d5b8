//! Verifies that a replay and a live node make identical decisions.
//!
//! The same requests go to the replay engine and to an in-process node whose clock advances only with each request. The
//! node finishes its background work between requests. Its timers advance only when it waits for one, so runs are
//! deterministic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use tollgate_alerts::{AlertOptions, Attempt, Delivery};
use tollgate_limiter::{ClockReading, Costs, Limit, ShardTime};
use tollgate_node::{
    Bootstrap, Clock, Entropy, Environment, Event, Events, Link, Node, NodeIdentity, NodeOptions, Notifier, Request,
    SNAPSHOT_LOG_BYTES,
};
use tollgate_storage::{MemoryRecords, MemoryStorage};
use tollgate_transport::{MemoryNetwork, NodeId};

use super::generated_log::{self, Numbers};
use super::harness::limits;
use crate::arguments::{EndpointStyle, UserSource};
use crate::log_line::LogLine;
use crate::log_lines::{LogLines, RawLine};
use crate::logged_request::{LoggedRequest, Mapping};
use crate::replayer::{Replayer, ReplayerOptions, Ruling};

const SHARDS: u32 = 4;

/// The default. Slow buckets reach beyond it and need ceilings.
const HORIZON_LEAD: Duration = Duration::from_secs(2);

const MAX_BUCKETS: u64 = 1_000_000;

/// A node that still has something to do after its tasks had so many turns will not finish it.
const MOST_TURNS: usize = 200_000;

/// After so many turns a node that is not done waits for a timer.
const TURNS_PER_PAUSE: usize = 1_000;

/// Lines of the generated log that are decided twice.
const SAMPLE_LINES: usize = 2_000;

/// Outcome of a request: whether it may pass, and of each limit whether it let it.
type Outcome = (bool, Vec<(String, bool)>);

/// A clock that shows what it was set to.
#[derive(Default)]
struct HandClock(AtomicI64);

impl HandClock {
    fn advance_to(&self, at: ShardTime) {
        self.0.fetch_max(at.nanos(), Ordering::SeqCst);
    }
}

impl Clock for HandClock {
    fn read(&self) -> ClockReading {
        let now = self.0.load(Ordering::SeqCst);
        ClockReading { mono_ns: now, wall_ns: now, boot: 1 }
    }
}

/// Numbers that nobody has to guess, each only once.
#[derive(Default)]
struct CountingEntropy(AtomicU64);

impl Entropy for CountingEntropy {
    fn bits(&self) -> u128 {
        self.0.fetch_add(1, Ordering::SeqCst).into()
    }
}

/// Counts what a node has begun and finished.
#[derive(Debug, Default)]
struct Work {
    decided: AtomicUsize,
    proposed: AtomicUsize,
    committed: AtomicUsize,
}

impl Events for Work {
    fn on(&self, event: Event) {
        match event {
            Event::Deciding { requests, .. } => self.decided.fetch_add(requests, Ordering::SeqCst),
            Event::Proposed { .. } => self.proposed.fetch_add(1, Ordering::SeqCst),
            Event::Committed { .. } => self.committed.fetch_add(1, Ordering::SeqCst),
            Event::Degraded { .. } => panic!("a node that can commit decides nothing alone"),
            _ => 0,
        };
    }
}

/// Carries messages to nobody, as there is none.
struct Nobody;

impl Notifier for Nobody {
    fn deliver(&self, delivery: Delivery) -> BoxFuture<'static, Attempt> {
        panic!("nobody is to be told: {delivery:?}")
    }
}

/// A node and all that it was asked to do.
struct Live {
    node: Arc<Node>,
    clock: Arc<HandClock>,
    work: Arc<Work>,
}

impl Live {
    async fn start(limits: Vec<Limit>, at: ShardTime) -> Self {
        let (clock, work) = (Arc::new(HandClock::default()), Arc::new(Work::default()));
        clock.advance_to(at);
        let environment = Environment {
            clock: Arc::clone(&clock) as Arc<dyn Clock>,
            entropy: Arc::new(CountingEntropy::default()),
            events: Arc::clone(&work) as Arc<dyn Events>,
            storage: Arc::new(MemoryStorage::new()),
            records: Arc::new(MemoryRecords::default()),
            notifier: Arc::new(Nobody),
        };
        let identity = NodeIdentity::of_data(&*environment.storage, 1, &CountingEntropy::default())
            .await
            .expect("memory takes it");
        let options = NodeOptions {
            identity,
            forming: Bootstrap::Alone,
            startup: tollgate_node::Startup::default(),
            cluster: 7,
            peer: String::new(),
            addresses: [].into(),
            http: String::new(),
            location: tollgate_node::Location::default(),
            shards: SHARDS,
            job_groups: 0,
            replication: 1,
            horizon_lead: HORIZON_LEAD,
            deadline: Some(Duration::from_secs(3_600)),
            round_trip: Some(Duration::ZERO),
            quorum_timeout: Duration::from_secs(2),
            max_buckets: MAX_BUCKETS,
            max_memory: u64::MAX,
            max_snapshot_bytes: u64::MAX,
            snapshot_log_bytes: SNAPSHOT_LOG_BYTES,
            limits: limits.into(),
            alerts: AlertOptions::default(),
            scripts: None,
        };
        let (transport, inbound) = MemoryNetwork::new().join(NodeId(1));
        let link = Link { transport: Arc::new(transport), inbound };
        let node = Node::start(options, environment, link).await.expect("a node in memory starts");
        let mut live = Self { node, clock, work };
        live.settle().await;
        live
    }

    async fn decide(&mut self, at: ShardTime, request: &LoggedRequest) -> Outcome {
        self.clock.advance_to(at);
        let labels: Vec<_> =
            request.labels.iter().map(|(name, value)| (name.as_str().into(), value.as_str().into())).collect();
        let request = Request {
            prefix: tollgate_api::DEFAULT_PREFIX,
            endpoint: &request.endpoint,
            labels: &labels,
            costs: Costs::of_requests(1),
            inline: &[],
            keyed: &[],
            alias: None,
            tenant: None,
            max_wait: Duration::ZERO,
            reserve: None,
        };
        let verdict = self.node.acquire(&request).await.expect("a node in memory decides");

        self.settle().await;
        let limits = verdict.limits.iter().map(|limit| (limit.limit.name.to_string(), limit.allowed));
        (verdict.allowed, limits.collect())
    }

    /// Lets the node do all that it was asked to.
    async fn settle(&mut self) {
        let done = |counter: &AtomicUsize| counter.load(Ordering::SeqCst);
        let (mut decided, mut changed) = (0, 0);
        for turn in 1..=MOST_TURNS {
            if decided != done(&self.work.decided) {
                (decided, changed) = (done(&self.work.decided), turn);
            }

            // The end of a hold may still be in an inbox. On one thread, its actor runs within a turn.
            if turn > changed + 2 && done(&self.work.committed) == done(&self.work.proposed) {
                return;
            }
            tokio::task::yield_now().await;
            if turn % TURNS_PER_PAUSE == 0 {
                tokio::time::advance(Duration::from_millis(1)).await;
            }
        }
        panic!("the node does not come to rest: {:?}", self.work);
    }
}

fn outcome(ruling: &Ruling) -> Outcome {
    let limits = ruling.limits.iter().map(|limit| (limit.limit.name.to_string(), limit.allowed));
    (ruling.allowed, limits.collect())
}

/// Decides all `requests` both ways. Returns how many were denied.
fn check(yaml: &str, requests: &[(ShardTime, LoggedRequest)]) -> usize {
    let limits = limits(yaml);
    let options = ReplayerOptions {
        limits: limits.clone(),
        shards: SHARDS,
        horizon_lead_ns: HORIZON_LEAD.as_nanos() as i64,
        max_buckets: MAX_BUCKETS,
    };
    let mut replayer = Replayer::new(options);
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().expect("a runtime");
    runtime.block_on(async {
        let (start, _) = requests[0];
        let mut live = Live::start(limits, start).await;
        let mut denied = 0;
        for (number, (at, request)) in requests.iter().enumerate() {
            let replayed = outcome(&replayer.decide(*at, request).expect("there is room for all buckets"));
            assert_eq!(live.decide(*at, request).await, replayed, "request {number} at {at}: {request:?}");
            denied += usize::from(!replayed.0);
        }
        live.node.stop().await;
        denied
    })
}

/// Requests of a few users in whole seconds, as in a log: some at once, some late, a few hours apart now and then.
fn generated(count: usize) -> Vec<(ShardTime, LoggedRequest)> {
    let mut numbers = Numbers(0x9e37_79b9_7f4a_7c15);
    let mut now_s = 1_431_993_600 - 1_000;
    let requests = (0..count).map(|_| {
        now_s += match numbers.below(300) {
            0 => 7_200,
            1..150 => 0,
            step => (step % 4) as i64,
        };
        let late_s = if numbers.below(20) == 0 { 5 } else { 0 };
        let labels = [("user", format!("u{}", numbers.below(7))), ("tier", format!("t{}", numbers.below(3)))];
        let labels: BTreeMap<_, _> = labels.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        let endpoint = ["a", "b", "c", "reports/x"][numbers.below(4) as usize].to_owned();
        (ShardTime::from_nanos((now_s - late_s) * 1_000_000_000), LoggedRequest { endpoint, labels })
    });
    requests.collect()
}

#[test]
fn a_replayed_limit_and_the_same_limit_live_decide_identically() {
    let cases = [
        ("token bucket", "{name: l, by: [user], requests_per_minute: 6, burst_limit: 3}"),
        ("fast token bucket", "{name: l, by: [user], rate: 1, per: 1s, burst_limit: 1}"),
        ("leaky bucket", "{name: l, by: [user], algorithm: leaky_bucket, rate: 1, per: 5s, burst_limit: 4}"),
        ("sliding window", "{name: l, by: [user], algorithm: sliding_window, rate: 6, per: 1m}"),
        ("fixed window", "{name: l, by: [user], algorithm: fixed_window, rate: 6, per: 1m}"),
        ("calendar day", "{name: l, by: [user], algorithm: fixed_window, calendar: utc, rate: 30, per: 1d}"),
        ("permits", "{name: l, by: [user], algorithm: concurrency, burst_limit: 2, ttl: 20s}"),
        ("eventual", "{name: l, by: [user], requests_per_minute: 6, burst_limit: 3, consistency: eventual}"),
    ];
    for (claim, limit) in cases {
        let denied = check(&format!("rate_limits: {{}}\nlimits: [{limit}]"), &generated(500));
        assert!((25..475).contains(&denied), "{claim}: both must happen, but {denied} of 500 were denied");
    }
}

#[test]
fn several_limits_replayed_and_live_take_all_or_none_alike() {
    let yaml = "
rate_limits: {t0: {requests_per_minute: 30, burst_limit: 5}}
limits:
  - {name: global, rate: 1, per: 1s, burst_limit: 30}
  - {name: users, by: [user], algorithm: sliding_window, rate: 20, per: 1m}
  - {name: reports, match: {endpoint: 'reports/*'}, by: [user, tier], algorithm: fixed_window, calendar: utc, rate: 50, per: 1d}
  - {name: jobs, match: {endpoint: [a, b]}, by: [tier], algorithm: concurrency, burst_limit: 9, ttl: 15s}
  - {name: leaks, match: {endpoint: c}, by: [user], algorithm: leaky_bucket, rate: 1, per: 3s, burst_limit: 4}
  - {name: watched, by: [user], requests_per_minute: 2, burst_limit: 1, shadow: true}
";
    let denied = check(yaml, &generated(2_000));
    assert!((200..1_800).contains(&denied), "both must happen, but {denied} of 2000 were denied");
}

/// The requests of the generated log.
fn logged_requests() -> Vec<(ShardTime, LoggedRequest)> {
    let mapping = Mapping {
        endpoint: EndpointStyle::Path,
        user: UserSource::Address,
        fixed: BTreeMap::new(),
        routes: Default::default(),
    };
    let log = generated_log::text();
    let mut lines = LogLines::new(log.as_bytes());
    let mut requests = Vec::new();
    while let Some(RawLine::Text(line)) = lines.next().expect("it can be read") {
        if let Ok(line) = LogLine::parse(line) {
            requests.push((line.at, mapping.request(&line)));
        }
    }
    assert_eq!(requests.len(), generated_log::LINES - generated_log::TRUNCATED_LINES);
    requests
}

#[test]
fn an_irregular_log_replayed_and_live_is_decided_alike() {
    let requests = logged_requests();
    let yaml = "
rate_limits: {}
limits:
  - {name: address, by: [ip], requests_per_minute: 20, burst_limit: 5}
  - {name: day, by: [user], algorithm: fixed_window, calendar: utc, rate: 40, per: 1d}
  - {name: global, requests_per_minute: 60, burst_limit: 60}
  - {name: pages, by: [path], algorithm: sliding_window, rate: 5, per: 10m, shadow: true}
";
    assert!(check(yaml, &requests[..SAMPLE_LINES]) > 100, "some are denied");
}

/// Number of `requests` that the textbook's GCRA denies, by address: so many seconds a unit, so many units at once.
fn denied_by_textbook(requests: &[(ShardTime, LoggedRequest)], seconds_a_unit: i64, burst: i64) -> u64 {
    let mut arrivals: BTreeMap<&str, i64> = BTreeMap::new();
    let (mut now, mut denied) = (i64::MIN, 0);
    for (at, request) in requests {
        now = now.max(at.nanos() / 1_000_000_000);
        let arrival = arrivals.entry(request.labels["ip"].as_str()).or_insert(now);
        let end = now.max(*arrival) + seconds_a_unit;
        if end - now <= burst * seconds_a_unit { *arrival = end } else { denied += 1 }
    }
    denied
}

#[test]
fn an_irregular_log_is_denied_as_the_textbook_says_to_the_last_request() {
    let mut requests = logged_requests();
    let limits =
        limits("{rate_limits: {}, limits: [{name: address, by: [ip], requests_per_minute: 60, burst_limit: 20}]}");
    // First in the order of the log, then sorted by time.
    for expected in [907, 76] {
        let mut replayer = Replayer::new(ReplayerOptions {
            limits: limits.clone(),
            shards: SHARDS,
            horizon_lead_ns: HORIZON_LEAD.as_nanos() as i64,
            max_buckets: MAX_BUCKETS,
        });
        let decided = requests.iter().map(|(at, request)| replayer.decide(*at, request).expect("there is room"));
        let denied = decided.filter(|ruling| !ruling.allowed).count() as u64;
        assert_eq!((denied, denied_by_textbook(&requests, 1, 20)), (expected, expected));
        requests.sort_by_key(|(at, _)| *at);
    }
}
