//! A multi-node cluster fixture.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};
use tollgate_alerts::AlertOptions;
use tollgate_limiter::{Key, Limit};
use tollgate_node::{
    AcquireError, Bootstrap, Clock, Entropy, Environment, Events, Link, Node, NodeId, NodeIdentity, NodeOptions,
    SNAPSHOT_LOG_BYTES, StartError, Verdict,
};
use tollgate_peers::groups::group_of;
use tollgate_storage::{MemoryRecords, Storage};
use tollgate_transport::{Inbound, MemoryNetwork};

use super::wires::Wires;
use crate::harness::{
    FaultyStorage, QUORUM_TIMEOUT, Recorder, SECOND, TestClock, TestEntropy, TestNotifier, limit, request, token_bucket,
};

/// Timeout of every wait: debug builds on busy machines elect slowly.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Longest wait of a request for its shard: long enough for a busy machine.
const DEADLINE: Duration = Duration::from_secs(1);

/// Shards of the clusters under test.
pub(crate) const SHARDS: u32 = 4;

/// The state that survives the crash of a node.
#[derive(Clone)]
pub(crate) struct Machine {
    pub(crate) clock: Arc<TestClock>,
    storage: FaultyStorage,
    records: MemoryRecords,
    entropy: Arc<TestEntropy>,
    /// Delay of the frames that are sent to it now, in milliseconds.
    delay_ms: Arc<AtomicU64>,
}

/// Nodes, and the network between them.
pub(crate) struct Cluster {
    pub(crate) network: MemoryNetwork,
    pub(crate) wires: Wires,
    pub(crate) recorder: Arc<Recorder>,
    /// Changes the options of the nodes that start from now on.
    pub(crate) configure: fn(&mut NodeOptions),
    pub(crate) limits: Vec<Limit>,
    founders: BTreeMap<NodeId, String>,
    machines: BTreeMap<NodeId, Machine>,
    pub(crate) nodes: BTreeMap<NodeId, Arc<Node>>,
    alerts: AlertOptions,
    deadline: Duration,
    job_groups: u32,
    /// Messages about alerts, by any node.
    pub(crate) notifier: TestNotifier,
}

impl Machine {
    fn new(id: NodeId) -> Self {
        let clock = TestClock::new();
        // Machines that were booted at different times, whose monotonic clocks have nothing in common.
        (0..id).for_each(|_| clock.reboot());
        clock.pass(id as i64 * 1_000_000_007);
        Self {
            clock,
            storage: FaultyStorage::new(),
            records: MemoryRecords::default(),
            entropy: Arc::new(TestEntropy(AtomicU64::new(id << 32))),
            delay_ms: Arc::default(),
        }
    }
}

impl Entropy for Machine {
    fn bits(&self) -> u128 {
        let low = self.entropy.bits();
        low << 64 | low
    }
}

impl Cluster {
    /// Starts as many nodes, which form a cluster.
    pub(crate) async fn start(nodes: NodeId, limits: Vec<Limit>) -> Self {
        Self::start_with(nodes, limits, AlertOptions::default()).await
    }

    /// Starts as many nodes, which form a cluster and raise alarms.
    pub(crate) async fn start_with(nodes: NodeId, limits: Vec<Limit>, alerts: AlertOptions) -> Self {
        Self::form(nodes, limits, alerts, (DEADLINE, 0)).await
    }

    /// Starts as many nodes, which form a cluster and wait for a shard for as long as `deadline`.
    pub(crate) async fn start_with_deadline(nodes: NodeId, limits: Vec<Limit>, deadline: Duration) -> Self {
        Self::form(nodes, limits, AlertOptions::default(), (deadline, 0)).await
    }

    /// Starts as many nodes, which form a cluster with so many groups of jobs.
    pub(crate) async fn start_with_jobs(nodes: NodeId, job_groups: u32) -> Self {
        Self::form(nodes, Vec::new(), AlertOptions::default(), (DEADLINE, job_groups)).await
    }

    async fn form(
        nodes: NodeId,
        limits: Vec<Limit>,
        alerts: AlertOptions,
        (deadline, job_groups): (Duration, u32),
    ) -> Self {
        Self { alerts, deadline, job_groups, ..Self::new(nodes, limits) }.started().await
    }

    /// Creates the founders' machines, but starts no node.
    pub(crate) fn new(nodes: NodeId, limits: Vec<Limit>) -> Self {
        Self {
            network: MemoryNetwork::new(),
            wires: Wires::default(),
            recorder: Arc::default(),
            configure: |_| (),
            limits,
            founders: (1..=nodes).map(|id| (id, format!("memory:{id}"))).collect(),
            machines: (1..=nodes).map(|id| (id, Machine::new(id))).collect(),
            nodes: BTreeMap::new(),
            alerts: AlertOptions::default(),
            deadline: DEADLINE,
            job_groups: 0,
            notifier: TestNotifier::default(),
        }
    }

    pub(crate) async fn started(mut self) -> Self {
        self.start_nodes(&Vec::from_iter(self.founders.keys().copied())).await;
        self
    }

    /// Starts a cluster, and waits until the nodes have checked in and spread their leaderships.
    pub(crate) async fn settled(nodes: NodeId, limits: Vec<Limit>, configure: fn(&mut NodeOptions)) -> Self {
        let cluster = Self { configure, ..Self::new(nodes, limits) }.started().await;
        cluster.run(3_500).await;
        cluster
    }

    /// Advances the timers and the clocks together.
    pub(crate) async fn run(&self, ms: u64) {
        self.while_time_passes(sleep(Duration::from_millis(ms))).await;
    }

    /// Returns a future's result, and the milliseconds of paused time that it took.
    pub(crate) async fn timed<T>(&self, future: impl Future<Output = T>) -> (T, u128) {
        let started = Instant::now();
        let result = self.while_time_passes(tokio::time::timeout(3 * WAIT_TIMEOUT, future)).await;
        (result.expect("it completes"), started.elapsed().as_millis())
    }

    /// Returns the metadata leader and two other nodes.
    pub(crate) fn roles(&self) -> [NodeId; 3] {
        let mut ids: Vec<_> = self.nodes.keys().copied().collect();
        ids.sort_by_key(|id| self.nodes[id].leader() != Some(*id));
        [ids[0], ids[1], ids[2]]
    }

    /// Returns the key of a user's bucket of the first limit.
    pub(crate) fn key_of(&self, user: &str) -> Key {
        let (limit, mut nodes) = (&self.limits[0], self.nodes.values());
        let id = nodes.find_map(|node| Some(node.limits().get(limit.name.as_str())?.0)).expect("the limit exists");
        limit.key_with_id(id, "app", |_| Some(user))
    }

    /// Returns a user whose bucket of the first limit is led by this node.
    pub(crate) fn user_led_by(&self, id: NodeId) -> String {
        let is_led = |user: &String| self.nodes[&id].leader_of(self.key_of(user)) == Some(id);
        (0..100).map(|number| format!("user{number}")).find(is_led).expect("the node leads a shard")
    }

    pub(crate) fn storage(&self, id: NodeId) -> &FaultyStorage {
        &self.machines[&id].storage
    }

    /// Gives a node a machine with an empty disk.
    pub(crate) fn replace_machine(&mut self, id: NodeId) {
        self.machines.insert(id, Machine::new(id + 10));
    }

    pub(crate) fn as_founder(&self) -> Bootstrap {
        Bootstrap::Founders(self.founders.clone())
    }

    /// Starts these nodes, together, and waits until all that run are ready.
    pub(crate) async fn start_nodes(&mut self, ids: &[NodeId]) {
        self.start_nodes_unready(ids).await;
        self.until("every node is ready", |cluster| cluster.nodes.values().all(|node| node.is_ready())).await;
    }

    /// Starts these nodes, together, without waiting for leaders.
    pub(crate) async fn start_nodes_unready(&mut self, ids: &[NodeId]) {
        let forming = Bootstrap::Founders(self.founders.clone());
        let starting = ids.iter().map(|id| self.start_node(*id, forming.clone()));
        let started = join_all(starting).await;
        self.nodes.extend(ids.iter().copied().zip(started));
    }

    /// Has a new node join.
    pub(crate) async fn join(&mut self, id: NodeId) {
        self.machines.insert(id, Machine::new(id));
        let contact = *self.nodes.keys().next().expect("a node runs");
        let node = self.start_node(id, Bootstrap::Join { contact, address: format!("memory:{contact}") }).await;
        self.nodes.insert(id, node);
    }

    async fn start_node(&self, id: NodeId, forming: Bootstrap) -> Arc<Node> {
        tokio::time::timeout(WAIT_TIMEOUT, self.try_start(id, forming))
            .await
            .unwrap_or_else(|_| panic!("node {id} does not start"))
            .unwrap_or_else(|error| panic!("node {id}: {error}"))
    }

    pub(crate) async fn try_start(&self, id: NodeId, forming: Bootstrap) -> Result<Arc<Node>, StartError> {
        let machine = self.machines[&id].clone();
        let entropy = Arc::new(machine.clone()) as Arc<dyn Entropy>;
        let identity = NodeIdentity::of_data(&machine.storage, id, &*entropy).await.expect("the data is this node's");
        let mut options = NodeOptions {
            identity,
            forming,
            startup: tollgate_node::Startup::default(),
            cluster: 7,
            peer: format!("memory:{id}"),
            addresses: self.founders.clone(),
            http: format!("http:{id}"),
            location: tollgate_node::Location::default(),
            shards: SHARDS,
            job_groups: self.job_groups,
            replication: 3,
            horizon_lead: Duration::from_secs(2),
            deadline: Some(self.deadline),
            round_trip: Some(Duration::ZERO),
            quorum_timeout: QUORUM_TIMEOUT,
            max_buckets: 1_000_000,
            max_memory: u64::MAX,
            max_snapshot_bytes: u64::MAX,
            snapshot_log_bytes: SNAPSHOT_LOG_BYTES,
            limits: self.limits.clone().into(),
            alerts: self.alerts.clone(),
            scripts: None,
        };
        let environment = Environment {
            clock: Arc::clone(&machine.clock) as Arc<dyn Clock>,
            entropy,
            events: Arc::clone(&self.recorder) as Arc<dyn Events>,
            storage: Arc::new(machine.storage) as Arc<dyn Storage>,
            records: Arc::new(machine.records),
            notifier: Arc::new(self.notifier.clone()),
        };
        let (transport, inbound) = self.network.join(tollgate_transport::NodeId(id));
        let link = Link { transport: self.wires.attach(id, transport), inbound: delayed(inbound, machine.delay_ms) };
        (self.configure)(&mut options);
        Node::start(options, environment, link).await
    }

    /// A node's clocks.
    pub(crate) fn clock(&self, id: NodeId) -> &TestClock {
        &self.machines[&id].clock
    }

    /// Makes a node's disk as slow as a full one, or well again.
    pub(crate) fn set_stuck(&self, id: NodeId, stuck: bool) {
        self.machines[&id].storage.set_stuck(stuck);
    }

    /// Has a node's next attempt to open a shard fail.
    pub(crate) fn fail_next_open(&self, id: NodeId, shard: u32) {
        self.machines[&id].storage.unreadable.lock().expect("the lock is not poisoned").push(group_of(shard));
    }

    /// Delays the frames that are sent to a node from now on. Later ones overtake them once the delay is shorter.
    pub(crate) fn set_delay(&self, id: NodeId, delay: Duration) {
        self.machines[&id].delay_ms.store(delay.as_millis() as u64, Ordering::Relaxed);
    }

    /// Lets time pass everywhere.
    pub(crate) fn pass(&self, span_ns: i64) {
        self.machines.values().for_each(|machine| machine.clock.pass(span_ns));
    }

    /// Cuts a node off from the network; it runs on.
    pub(crate) fn cut_off(&self, id: NodeId) {
        self.network.leave(tollgate_transport::NodeId(id));
    }

    /// Kills a node, with nothing handed over.
    pub(crate) async fn kill(&mut self, id: NodeId) {
        self.cut_off(id);
        if let Some(node) = self.nodes.remove(&id) {
            node.crash().await;
        }
        self.machines[&id].records.crash();
    }

    /// Stops a node gracefully.
    pub(crate) async fn stop(&mut self, id: NodeId) {
        if let Some(node) = self.nodes.remove(&id) {
            node.drain().await;
            node.stop().await;
        }
        self.cut_off(id);
    }

    /// Waits until something holds.
    pub(crate) async fn until(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !holds(self) {
            let status: Vec<_> = self.nodes.values().map(|node| node.cluster_status()).collect();
            assert!(Instant::now() < deadline, "not so in time: {what}; {status:?}");
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until every node that runs knows a leader, among those that run, for every shard.
    pub(crate) async fn until_led(&self) {
        self.until("every shard is led", |cluster| {
            let runs = |leader: Option<NodeId>| leader.is_some_and(|leader| cluster.nodes.contains_key(&leader));
            let is_led = |node: &Arc<Node>| node.cluster_status().shards.iter().all(|shard| runs(shard.leader));
            cluster.nodes.values().all(is_led) && cluster.nodes.values().all(|node| node.is_ready())
        })
        .await;
    }

    /// Requests units of a user's bucket through one node.
    pub(crate) async fn acquire(&self, node: NodeId, user: &str, cost: u64) -> Verdict {
        self.try_acquire(node, user, cost).await.expect("the request is decided")
    }

    /// Like [`Cluster::acquire`], but returns errors.
    pub(crate) async fn try_acquire(&self, node: NodeId, user: &str, cost: u64) -> Result<Verdict, AcquireError> {
        let labels = [("user".into(), user.into())];
        self.nodes[&node].acquire(&request(&labels, cost)).await
    }

    /// Waits until a node decides by its quorums again, in every shard.
    pub(crate) async fn until_exact(&self, node: NodeId) {
        self.until_degraded(node, false).await;
    }

    /// Waits until a node's decisions are degraded in every shard.
    pub(crate) async fn until_all_degraded(&self, node: NodeId) {
        self.until_degraded(node, true).await;
    }

    /// Waits until all of a node's verdicts have `is_degraded`. The probes cover every shard. Each costs a unit, because without a
    /// cost, a shard's leader responds from memory.
    async fn until_degraded(&self, node: NodeId, is_degraded: bool) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let until_matches = async |user: u32| {
            let user = format!("probe{user}");
            let is_match = || async {
                self.try_acquire(node, &user, 1).await.is_ok_and(|verdict| verdict.degraded == is_degraded)
            };
            while !is_match().await {
                assert!(Instant::now() < deadline, "node {node}: `degraded` is not {is_degraded}");
                // A degraded decision may not suspend the task, so let the others run.
                sleep(Duration::from_millis(1)).await;
            }
        };
        self.while_time_passes(join_all((0..32).map(until_matches))).await;
    }

    /// Turns the clocks as real time passes, while something is done.
    pub(crate) async fn while_time_passes<T>(&self, done: impl Future<Output = T>) -> T {
        let passing = async {
            loop {
                sleep(Duration::from_millis(10)).await;
                self.pass(10_000_000);
            }
        };
        tokio::select! {
            done = done => done,
            () = passing => unreachable!("the clocks run forever"),
        }
    }

    /// Waits until a node has applied all that was committed, of every shard.
    pub(crate) async fn until_replicated(&self, node: NodeId) {
        let applied = |node: NodeId| {
            let mut applied = BTreeMap::new();
            self.nodes[&node].fingerprints(|group, index| applied.insert(group, index).is_none());
            applied
        };
        let all: Vec<_> = self.nodes.keys().map(|node| applied(*node)).collect();
        let is_behind = |cluster: &Self| {
            let mut behind = false;
            cluster.nodes[&node].fingerprints(|group, index| {
                behind |= all.iter().any(|all| all.get(&group).is_some_and(|applied| *applied > index));
                false
            });
            behind
        };
        self.until("the replicas are up to date", |cluster| !is_behind(cluster)).await;
    }

    /// Number of requests of one unit that pass at one node until one is denied; none of them may be degraded.
    pub(crate) async fn admitted_at(&self, node: NodeId, user: &str) -> u64 {
        let mut admitted = 0;
        loop {
            let verdict = self.acquire(node, user, 1).await;
            assert!(!verdict.degraded, "node {node} is cut off: {verdict:?}");
            if !verdict.allowed {
                return admitted;
            }
            admitted += 1;
        }
    }

    /// Number of requests of one unit that pass until one is denied, sent to all nodes in turn; none of them may be degraded.
    pub(crate) async fn admitted(&self, user: &str) -> u64 {
        for (admitted, node) in self.nodes.keys().cycle().enumerate() {
            let verdict = self.acquire(*node, user, 1).await;
            assert!(!verdict.degraded, "node {node} is cut off: {verdict:?}");
            if !verdict.allowed {
                return admitted as u64;
            }
        }
        unreachable!("a cycle of nodes does not end")
    }
}

/// Delays each frame by the value that `delay_ms` has when it is sent.
fn delayed(mut inbound: Inbound, delay_ms: Arc<AtomicU64>) -> Inbound {
    let (sender, delayed) = tokio::sync::mpsc::channel(inbound.max_capacity());
    tokio::spawn(async move {
        while let Some(frame) = inbound.recv().await {
            let (sender, delay) = (sender.clone(), Duration::from_millis(delay_ms.load(Ordering::Relaxed)));
            if delay.is_zero() {
                drop(sender.try_send(frame));
                continue;
            }
            tokio::spawn(async move {
                sleep(delay).await;
                drop(sender.try_send(frame));
            });
        }
    });
    delayed
}

/// A limit of ten units that practically does not refill.
pub(crate) fn slow(name: &str) -> Limit {
    limit(name, token_bucket(1, 3_600 * SECOND, 10))
}

/// Checks a result of [`Cluster::timed`].
#[track_caller]
pub(crate) fn took<T>((result, ms): (T, u128), expected: std::ops::Range<u128>) -> T {
    assert!(expected.contains(&ms), "it took {ms} ms of paused time instead of {expected:?}");
    result
}
