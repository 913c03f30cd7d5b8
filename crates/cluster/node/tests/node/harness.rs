//! A single-node fixture with a controllable clock and storage.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use tollgate_alerts::{AlertOptions, Attempt, Delivery};
use tollgate_limiter::{Algorithm, ClockReading, Costs, Limit, LimitName, Pace, Pattern, Quota, Selector, Unit};
use tollgate_node::{
    AcquireError, Bootstrap, Clock, Entropy, Environment, Event, Events, Label, Link, Node, NodeIdentity, NodeOptions,
    Notifier, Request, SNAPSHOT_LOG_BYTES, SettleReservationError, Settled, Verdict,
};
use tollgate_storage::{
    Completion, GroupId, LogBatch, MemoryRecords, MemoryStorage, MetadataKey, Promise, Snapshot, Storage, StorageError,
    StorageHealth,
};
use tollgate_transport::{MemoryNetwork, NodeId};

pub(crate) const SECOND: i64 = 1_000_000_000;

/// How long nodes wait for a quorum before they use the local fallback.
pub(crate) const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// No two boots, of whichever machine, have the same number.
static BOOTS: AtomicU64 = AtomicU64::new(0);

/// Clocks that stand still until a test turns them.
pub(crate) struct TestClock {
    mono_ns: AtomicI64,
    wall_ns: AtomicI64,
    boot: AtomicU64,
}

impl TestClock {
    pub(crate) fn new() -> Arc<Self> {
        // 2026-01-01T00:00:00Z
        let wall_ns = AtomicI64::new(1_767_225_600 * SECOND);
        Arc::new(Self {
            mono_ns: AtomicI64::new(5 * SECOND),
            wall_ns,
            boot: AtomicU64::new(BOOTS.fetch_add(1, Ordering::SeqCst)),
        })
    }

    /// Lets time pass.
    pub(crate) fn pass(&self, span_ns: i64) {
        self.mono_ns.fetch_add(span_ns, Ordering::SeqCst);
        self.wall_ns.fetch_add(span_ns, Ordering::SeqCst);
    }

    /// Steps only the wall clock, as an operator or NTP does.
    pub(crate) fn step_wall(&self, span_ns: i64) {
        self.wall_ns.fetch_add(span_ns, Ordering::SeqCst);
    }

    /// Reboots the machine: its monotonic clock restarts at 0.
    pub(crate) fn reboot(&self) {
        self.mono_ns.store(0, Ordering::SeqCst);
        self.boot.store(BOOTS.fetch_add(1, Ordering::SeqCst), Ordering::SeqCst);
    }
}

impl Clock for TestClock {
    fn read(&self) -> ClockReading {
        ClockReading {
            mono_ns: self.mono_ns.load(Ordering::SeqCst),
            wall_ns: self.wall_ns.load(Ordering::SeqCst),
            boot: u128::from(self.boot.load(Ordering::SeqCst)),
        }
    }
}

/// Distinct numbers that are not random.
pub(crate) struct TestEntropy(pub(crate) AtomicU64);

impl Entropy for TestEntropy {
    fn bits(&self) -> u128 {
        u128::from(self.0.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::SeqCst))
    }
}

/// Counts events, and can make the next bucket actor that decides panic.
#[derive(Default)]
pub(crate) struct Recorder {
    /// The events other than those of each decision and commit.
    pub(crate) rare: parking_lot::Mutex<Vec<Event>>,
    pub(crate) proposed: AtomicU64,
    pub(crate) restarted: AtomicU64,
    pub(crate) panic_next: AtomicBool,
    /// Fails the restart of a failed actor, too.
    pub(crate) panic_at_restart: AtomicBool,
}

impl Events for Recorder {
    fn on(&self, event: Event) {
        match event {
            Event::Proposed { .. } => drop(self.proposed.fetch_add(1, Ordering::SeqCst)),
            Event::ActorRestarted { .. } if self.panic_at_restart.load(Ordering::SeqCst) => panic!("a planted failure"),
            Event::ActorRestarted { .. } => drop(self.restarted.fetch_add(1, Ordering::SeqCst)),
            Event::Deciding { .. } if self.panic_next.swap(false, Ordering::SeqCst) => panic!("a planted failure"),
            Event::Deciding { .. }
            | Event::Stored { .. }
            | Event::Committed { .. }
            | Event::Forwarded { .. }
            | Event::DenialRecalled { .. }
            | Event::Degraded { .. } => {}
            _ => self.rare.lock().push(event),
        }
    }
}

/// A receiver of alerts, and what has arrived there.
#[derive(Clone, Default)]
pub(crate) struct TestNotifier {
    pub(crate) arrived: Arc<Mutex<Vec<Delivery>>>,
    /// The results of the next attempts, last first. Later attempts succeed.
    pub(crate) failures: Arc<parking_lot::Mutex<Vec<Attempt>>>,
    /// The receiver responds when it gets this lock.
    pub(crate) response_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Notifier for TestNotifier {
    fn probe(&self) -> BoxFuture<'static, Vec<(String, Result<(), String>)>> {
        Box::pin(async { vec![("slack".to_owned(), Ok(()))] })
    }

    fn deliver(&self, delivery: Delivery) -> BoxFuture<'static, Attempt> {
        self.arrived.lock().expect("the lock is not poisoned").push(delivery);
        let (response_lock, failure) = (Arc::clone(&self.response_lock), self.failures.lock().pop());
        Box::pin(async move {
            drop(response_lock.lock().await);
            failure.unwrap_or(Attempt::Delivered("ok".to_owned()))
        })
    }
}

/// Memory that a test can make as slow as a full disk: while it is stuck, no sync completes.
#[derive(Clone)]
pub(crate) struct FaultyStorage {
    inner: MemoryStorage,
    fault: Arc<parking_lot::Mutex<Option<StorageHealth>>>,
    stuck: tokio::sync::watch::Sender<bool>,
    /// The number of syncs so far.
    pub(crate) syncs: Arc<AtomicU64>,
    /// Groups whose snapshot cannot be read at the next attempt.
    pub(crate) unreadable: Arc<Mutex<Vec<GroupId>>>,
}

impl FaultyStorage {
    pub(crate) fn new() -> Self {
        Self {
            inner: MemoryStorage::new(),
            fault: Arc::default(),
            stuck: tokio::sync::watch::Sender::new(false),
            syncs: Arc::default(),
            unreadable: Arc::default(),
        }
    }

    /// Makes the disk report a fault. Writes still succeed, unless it is also stuck.
    pub(crate) fn set_health(&self, fault: Option<StorageHealth>) {
        *self.fault.lock() = fault;
    }

    pub(crate) fn set_stuck(&self, stuck: bool) {
        self.stuck.send_replace(stuck);
    }
}

impl Storage for FaultyStorage {
    fn write(&self, batch: LogBatch) -> Completion {
        self.inner.write(batch)
    }

    fn sync(&self) -> Completion {
        self.syncs.fetch_add(1, Ordering::Relaxed);
        let inner = self.inner.sync();
        let mut stuck = self.stuck.subscribe();
        let (promise, completion): (Promise, Completion) = Completion::pending();
        tokio::spawn(async move {
            let released = stuck.wait_for(|stuck| !stuck).await.is_ok();
            promise.resolve(if released { inner.await } else { Err(StorageError::Stopped) });
        });
        completion
    }

    fn wait_for_capacity(&self) -> Completion {
        if self.fault.lock().is_some() && *self.stuck.borrow() { self.sync() } else { self.inner.wait_for_capacity() }
    }

    fn entries(&self, group: GroupId, range: std::ops::Range<u64>) -> Completion<Vec<(u64, Vec<u8>)>> {
        self.inner.entries(group, range)
    }

    fn log_bounds(&self, group: GroupId) -> Option<std::ops::RangeInclusive<u64>> {
        self.inner.log_bounds(group)
    }

    fn metadata(&self, group: GroupId, key: MetadataKey) -> Option<Vec<u8>> {
        self.inner.metadata(group, key)
    }

    fn save_snapshot(&self, group: GroupId, snapshot: Snapshot) -> Completion {
        self.inner.save_snapshot(group, snapshot)
    }

    fn load_snapshot(&self, group: GroupId) -> Completion<Option<Snapshot>> {
        if self.unreadable.lock().expect("the lock is not poisoned").extract_if(.., |other| *other == group).count() > 0
        {
            return Completion::ready(Err(StorageError::Damaged { group, reason: "a planted failure".to_owned() }));
        }
        self.inner.load_snapshot(group)
    }

    fn groups_to_purge(&self) -> Vec<GroupId> {
        self.inner.groups_to_purge()
    }

    fn health(&self) -> StorageHealth {
        self.fault.lock().clone().unwrap_or_else(|| self.inner.health())
    }
}

/// A node, and all that it takes from outside.
pub(crate) struct Fixture {
    pub(crate) clock: Arc<TestClock>,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) storage: FaultyStorage,
    pub(crate) node: Arc<Node>,
    limits: Vec<Limit>,
}

impl Fixture {
    pub(crate) async fn start(limits: Vec<Limit>) -> Self {
        let (clock, recorder, storage) = (TestClock::new(), Arc::new(Recorder::default()), FaultyStorage::new());
        let node = start(&limits, &clock, &recorder, &storage, 1_000_000).await;
        Self { clock, recorder, storage, node, limits }
    }

    pub(crate) async fn start_with_max_buckets(max_buckets: u64, limits: Vec<Limit>) -> Self {
        let (clock, recorder, storage) = (TestClock::new(), Arc::new(Recorder::default()), FaultyStorage::new());
        let node = start(&limits, &clock, &recorder, &storage, max_buckets).await;
        Self { clock, recorder, storage, node, limits }
    }

    /// Kills the node without a handover, and restarts it on the same storage.
    pub(crate) async fn crash_and_restart(mut self, away: impl FnOnce(&TestClock)) -> Self {
        self.node.crash().await;
        away(&self.clock);
        self.node = start(&self.limits, &self.clock, &self.recorder, &self.storage, 1_000_000).await;
        self
    }

    /// Stops the node gracefully, and restarts it.
    pub(crate) async fn stop_and_restart(mut self) -> Self {
        self.node.stop().await;
        self.node = start(&self.limits, &self.clock, &self.recorder, &self.storage, 1_000_000).await;
        self
    }

    pub(crate) async fn acquire(&self, user: &str, cost: u64) -> Verdict {
        self.try_acquire(user, cost, Duration::ZERO).await.expect("the request is decided")
    }

    pub(crate) async fn try_acquire(&self, user: &str, cost: u64, max_wait: Duration) -> Result<Verdict, AcquireError> {
        self.node.acquire(&Request { max_wait, ..request(&self::user(user), cost) }).await
    }

    /// The reservation of what a request of this cost was given.
    pub(crate) fn reservation(&self, verdict: &Verdict, cost: u64) -> String {
        self.node.reservation(verdict, Costs::of_requests(cost))
    }

    pub(crate) async fn settle(&self, token: &str, actual: u64) -> Result<Settled, SettleReservationError> {
        let mut settled = self.node.settle(token, Costs::of_requests(actual)).await?;
        assert_eq!(settled.len(), 1, "the only unit is requests");
        Ok(settled.remove(0))
    }

    /// Number of requests of one unit that pass until one is denied.
    pub(crate) async fn admitted(&self, user: &str) -> u64 {
        let mut admitted = 0;
        while self.acquire(user, 1).await.allowed {
            admitted += 1;
        }
        admitted
    }
}

async fn start(
    limits: &[Limit],
    clock: &Arc<TestClock>,
    recorder: &Arc<Recorder>,
    storage: &FaultyStorage,
    max_buckets: u64,
) -> Arc<Node> {
    // A restarted process draws different numbers.
    let entropy: Arc<dyn Entropy> = Arc::new(TestEntropy(AtomicU64::new(BOOTS.fetch_add(1, Ordering::SeqCst))));
    let identity = NodeIdentity::of_data(storage, 1, &*entropy).await.expect("the data is this node's");
    let options = NodeOptions {
        identity,
        forming: Bootstrap::Alone,
        startup: tollgate_node::Startup::default(),
        cluster: 7,
        peer: String::new(),
        addresses: [].into(),
        http: String::new(),
        location: tollgate_node::Location::default(),
        shards: 4,
        job_groups: 0,
        replication: 3,
        horizon_lead: Duration::from_secs(2),
        deadline: Some(Duration::from_millis(100)),
        round_trip: Some(Duration::ZERO),
        quorum_timeout: QUORUM_TIMEOUT,
        max_buckets,
        max_memory: u64::MAX,
        max_snapshot_bytes: u64::MAX,
        snapshot_log_bytes: SNAPSHOT_LOG_BYTES,
        limits: limits.to_vec().into(),
        alerts: AlertOptions::default(),
        scripts: None,
    };
    let environment = Environment {
        clock: Arc::clone(clock) as Arc<dyn Clock>,
        entropy,
        events: Arc::clone(recorder) as Arc<dyn Events>,
        storage: Arc::new(storage.clone()),
        records: Arc::new(MemoryRecords::default()),
        notifier: Arc::new(TestNotifier::default()),
    };
    let (transport, inbound) = MemoryNetwork::new().join(NodeId(1));
    let link = Link { transport: Arc::new(transport), inbound };
    Node::start(options, environment, link).await.expect("the node starts")
}

pub(crate) fn user(name: &str) -> [Label<'static>; 1] {
    [("user".into(), name.to_owned().into())]
}

/// An immediate request.
pub(crate) fn request<'a>(labels: &'a [Label<'a>], cost: u64) -> Request<'a> {
    Request {
        prefix: "app",
        endpoint: "test",
        labels,
        costs: Costs::of_requests(cost),
        inline: &[],
        keyed: &[],
        alias: None,
        tenant: None,
        max_wait: Duration::ZERO,
        reserve: None,
    }
}

/// Lets timers fire, while the test clocks stand still.
pub(crate) async fn sleep_ms(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

/// Outcome of a settlement of requests.
pub(crate) fn settled(reserved: u64, actual: u64, returned: u64, charged: u64) -> Settled {
    Settled { unit: Unit::default(), reserved, actual, returned, charged }
}

/// A limit that is keyed by user and matches every request.
pub(crate) fn limit(name: &str, algorithm: Algorithm) -> Limit {
    Limit {
        selectors: vec![Selector { label: "endpoint".into(), any_of: vec![Pattern::new("*")].into() }],
        by: vec!["user".into()],
        reservation_ttl_ns: 60 * SECOND,
        ..Limit::new(LimitName::new(name).expect("a valid name"), algorithm)
    }
}

/// Like [`limit`], with `on_unavailable: local`.
pub(crate) fn local_limit(name: &str, algorithm: Algorithm) -> Limit {
    Limit { on_unavailable: tollgate_limiter::OnUnavailable::Local, ..limit(name, algorithm) }
}

pub(crate) fn token_bucket(rate: u64, per_ns: i64, burst: u64) -> Algorithm {
    Algorithm::TokenBucket(Pace::new(rate, per_ns, burst).expect("a legal pace"))
}

pub(crate) fn leaky_bucket(rate: u64, per_ns: i64, burst: u64) -> Algorithm {
    Algorithm::LeakyBucket(Pace::new(rate, per_ns, burst).expect("a legal pace"))
}

pub(crate) fn quota(units: u64, window_ns: i64) -> Quota {
    Quota::new(units, window_ns).expect("a legal quota")
}
