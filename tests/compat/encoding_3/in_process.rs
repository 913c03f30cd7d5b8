//! Runs the nodes of a fixture in this process. Simulated time starts a minute after the recording.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::{Instant, timeout};
use tollgate_alerts::{AlertOptions, Attempt, Delivery};
use tollgate_config::{Config, Flags};
use tollgate_limiter::{ClockReading, Limit};
use tollgate_node::{
    Bootstrap, Clock, Entropy, Environment, Event, Events, Link, Node, NodeIdentity, NodeOptions, Notifier,
    SNAPSHOT_LOG_BYTES,
};
use tollgate_storage::{MemoryRecords, MemoryStorage};
use tollgate_test_support::wait::until;
use tollgate_transport::{MemoryNetwork, NodeId};

use super::disk::{self, Disk, Power, old_groups, snapshot_encoding};
use super::fixture::{Expected, Fixture, SHARDS};

/// Simulated time within which everything must happen.
pub(super) const DEADLINE: Duration = Duration::from_secs(30);

/// The data of all nodes. It outlives their processes.
pub(super) struct Machines<'a> {
    pub(super) expected: &'a Expected,
    pub(super) data: BTreeMap<u64, MemoryStorage>,
    records: BTreeMap<u64, MemoryRecords>,
    limits: Vec<Limit>,
    boots: i64,
}

impl<'a> Machines<'a> {
    pub(super) fn load(fixture: &'a Fixture) -> Self {
        let flags = Flags { config: Some(fixture.config()), ..Flags::default() };
        let limits = Config::load(&flags, []).expect("the old configuration file is valid").limits;
        let data = fixture.nodes().into_iter().map(|node| (node, disk::load(&fixture.data(node)))).collect();
        Self { expected: &fixture.expected, data, records: BTreeMap::new(), limits, boots: 0 }
    }

    /// Returns an independent copy of machines that have not run yet.
    pub(super) fn fork(&self) -> Self {
        let data = self.data.iter().map(|(node, data)| (*node, data.fork())).collect();
        Self { data, records: BTreeMap::new(), limits: self.limits.clone(), ..*self }
    }

    /// Boots the machines and runs `scenario`, then cuts the power. Returns `false` if the power failed first, after `writes` writes.
    pub(super) fn run(&mut self, writes: usize, scenario: impl AsyncFnOnce(&mut Running<'_>)) -> bool {
        self.boots += 1;
        for node in self.data.keys() {
            self.records.entry(*node).or_default().crash();
        }

        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("a runtime can be built").block_on(async {
            let power = Power::lasting(writes);
            let (network, nodes) = (MemoryNetwork::new(), BTreeMap::new());
            let mut running =
                Running { machines: self, power: Arc::clone(&power), network, booted: Instant::now(), nodes };
            tokio::select! {
                biased;
                () = power.outage() => false,
                () = scenario(&mut running) => true,
            }
        })
    }
}

/// Machines that have power.
pub(super) struct Running<'a> {
    machines: &'a Machines<'a>,
    power: Arc<Power>,
    network: MemoryNetwork,
    booted: Instant,
    pub(super) nodes: BTreeMap<u64, Arc<Node>>,
}

impl Running<'_> {
    /// Starts these nodes together, and waits until all running nodes are ready and have a snapshot of every migrated group.
    pub(super) async fn migrate(&mut self, nodes: &[u64]) {
        let starting = join_all(nodes.iter().map(async |node| (*node, self.start(*node).await)));
        let started = timeout(DEADLINE, starting).await.expect("the nodes start");
        self.nodes.extend(started);

        let is_migrated = |(number, node): (&u64, &Arc<Node>)| {
            let is_saved =
                |group| snapshot_encoding(&self.machines.data[number], group).is_some_and(|first| first != 3);
            let has_jobs = node.job_status().iter().all(|group| group.leader.is_some());
            node.is_ready() && has_jobs && old_groups().all(is_saved)
        };
        until("the nodes have migrated", DEADLINE, async || self.nodes.iter().all(is_migrated)).await;
    }

    pub(super) async fn start(&self, node: u64) -> Arc<Node> {
        let machines = self.machines;
        let boot = machines.boots.unsigned_abs() * 100 + node;
        let machine = Arc::new(Machine {
            boot,
            booted: self.booted,
            booted_ms: machines.expected.stopped_at_ms + machines.boots * 60_000,
            random: Mutex::new(fastrand::Rng::with_seed(boot)),
        });
        let storage = Arc::new(Disk { data: machines.data[&node].clone(), power: Arc::clone(&self.power) });
        let identity = NodeIdentity::of_data(&*storage, node, &*machine).await.expect("the identity is readable");

        let options = NodeOptions {
            identity,
            forming: Bootstrap::Join { contact: node, address: String::new() },
            startup: tollgate_node::Startup::default(),
            cluster: identity.cluster.expect("the node is a member"),
            peer: format!("peer:{node}"),
            addresses: BTreeMap::new(),
            http: format!("http:{node}"),
            location: tollgate_node::Location::default(),
            shards: SHARDS,
            job_groups: 0,
            replication: 3,
            horizon_lead: Duration::from_secs(2),
            deadline: Some(Duration::from_secs(2)),
            round_trip: Some(Duration::ZERO),
            quorum_timeout: Duration::from_secs(2),
            max_buckets: 1_000_000,
            max_memory: u64::MAX,
            max_snapshot_bytes: u64::MAX,
            snapshot_log_bytes: SNAPSHOT_LOG_BYTES,
            limits: machines.limits.clone().into(),
            alerts: AlertOptions::default(),
            scripts: None,
        };
        let environment = Environment {
            clock: Arc::clone(&machine) as _,
            entropy: Arc::clone(&machine) as _,
            events: Arc::clone(&machine) as _,
            notifier: machine,
            storage,
            records: Arc::new(machines.records[&node].clone()),
        };
        let (transport, inbound) = self.network.join(NodeId(node));
        Node::start(options, environment, Link { transport: Arc::new(transport), inbound }).await.expect("it starts")
    }

    pub(super) fn any_node(&self) -> &Node {
        self.nodes.values().next().expect("a node runs")
    }

    pub(super) async fn remaining(&self, limit: &str, user: &str) -> u64 {
        let labels = BTreeMap::from([("user".to_owned(), user.to_owned())]);
        let mut status = None;
        until("the shard responds", DEADLINE, async || {
            status = self.any_node().buckets().status(limit, "app", &labels).await.ok();
            status.is_some()
        })
        .await;
        status.flatten().unwrap_or_else(|| panic!("the limit {limit} is missing")).remaining
    }

    /// Asserts that the cluster holds what the old version held, and that its replicas are identical.
    pub(super) async fn assert_intact(&self) {
        let (expected, node) = (self.machines.expected, self.any_node());
        for bucket in &expected.buckets {
            assert_eq!(self.remaining(&bucket.limit, &bucket.user).await, bucket.remaining, "{bucket:?}");
        }

        let names: Vec<_> = node.limits().iter().map(|(_, limit)| limit.name.to_string()).collect();
        assert!(expected.limits.iter().map(|limit| &limit["name"]).eq(&names), "{names:?}");
        let now_ms = node.alerts().time_ms();
        node.alerts().read(|ledger| {
            let silences = ledger.silences(now_ms).map(|(id, silence)| json!([id, silence.until_ms, silence.comment]));
            let recorded = expected.silences.iter().map(|old| json!([old["id"], old["until_ms"], old["comment"]]));
            assert_eq!(silences.collect::<Vec<_>>(), recorded.collect::<Vec<_>>());
            let mut subjects =
                ledger.standing().map(|(subject, _)| subject).chain(ledger.over().map(|over| &over.subject));
            assert!(subjects.any(|subject| subject.rule == "breaches"), "the alert is lost");
        });
        let members = node.cluster_status().nodes;
        let duties = members.iter().map(|member| (member.id, format!("{:?}", member.duty).to_lowercase()));
        assert_eq!(duties.collect::<BTreeMap<_, _>>(), expected.duties);

        for group in old_groups() {
            until("the replicas are at the same index", DEADLINE, async || self.compare_replicas(group.0)).await;
        }
    }

    /// Asserts that the replicas of a group have identical states, or returns `false` if they are at different indexes.
    fn compare_replicas(&self, group: u32) -> bool {
        let replicas: Vec<_> = self.nodes.values().flat_map(|node| node.fingerprints(|of, _| of == group)).collect();
        assert_eq!(replicas.len(), self.nodes.len());
        let is_level = replicas.iter().map(|replica| replica.index).collect::<BTreeSet<_>>().len() == 1;
        assert!(!is_level || replicas.iter().all(|replica| *replica == replicas[0]), "diverged: {replicas:?}");
        is_level
    }
}

/// What a node takes from its machine.
struct Machine {
    boot: u64,
    booted: Instant,
    booted_ms: i64,
    random: Mutex<fastrand::Rng>,
}

impl Clock for Machine {
    fn read(&self) -> ClockReading {
        let mono_ns = self.booted.elapsed().as_nanos() as i64;
        ClockReading { mono_ns, wall_ns: self.booted_ms * 1_000_000 + mono_ns, boot: self.boot.into() }
    }
}

impl Entropy for Machine {
    fn bits(&self) -> u128 {
        self.random.lock().u128(..)
    }
}

impl Events for Machine {
    fn on(&self, _: Event) {}
}

impl Notifier for Machine {
    fn deliver(&self, _: Delivery) -> BoxFuture<'static, Attempt> {
        Box::pin(async { Attempt::Delivered(String::new()) })
    }
}
