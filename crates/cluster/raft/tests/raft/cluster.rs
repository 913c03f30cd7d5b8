//! An in-process test cluster that hosts one Raft group.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::Deref;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tollgate_raft::codec::{decode, encode};
use tollgate_raft::{
    CallFailure, Calls, Events, Founding, Group, GroupEvent, Host, HostOptions, HostedGroups, LeaderId, Machine,
    NodeId, ProposeError, RaftCall, Replica, StoredGroup, StoredMachine,
};
use tollgate_storage::{GroupId, MemoryRecords, MemoryStorage, RecordStorages};

const GROUP: GroupId = GroupId(3);

/// The maximum wait of a test. It allows for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The time between a leader's heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);

/// A network in memory. A node that is not in it does not respond.
#[derive(Clone, Default)]
struct Network(Arc<Mutex<BTreeMap<NodeId, Arc<HostedGroups>>>>);

/// Sends one node's requests through the network.
struct NodeCalls {
    from: NodeId,
    network: Network,
}

impl Calls for NodeCalls {
    fn call(&self, to: NodeId, call: RaftCall, _deadline: Duration) -> BoxFuture<'_, Result<Vec<u8>, CallFailure>> {
        let hosted = self.network.0.lock().expect("the lock is not poisoned").get(&to).cloned();
        async move {
            let hosted = hosted.ok_or_else(|| CallFailure::NoResponse(format!("node {to} is away")))?;
            // As over a wire.
            let call = decode(&encode(&call)).expect("a call can be sent");
            Ok(hosted.handle(self.from, call).await)
        }
        .boxed()
    }
}

struct IgnoreEvents;

impl Events for IgnoreEvents {
    fn on(&self, _group: u32, _event: GroupEvent) {}
}

/// A kind of state, which says how its groups are opened and changed.
pub(crate) trait StateKind: Send + Sync + 'static {
    type Group: Deref<Target = Replica> + Send + Sync + 'static;
    type Command: Debug + Sync;
    type Applied;

    async fn open(&self, host: &Host, founding: Founding, records: &MemoryRecords) -> Arc<Self::Group>;

    async fn propose(group: &Self::Group, by: LeaderId, command: &Self::Command)
    -> Result<Self::Applied, ProposeError>;
}

/// A state in memory, with its clock.
pub(crate) struct InMemory<M: Machine>(pub(crate) fn() -> M::Reading);

impl<M: Machine> StateKind for InMemory<M> {
    type Group = Group<M>;
    type Command = M::Command;
    type Applied = M::Applied;

    async fn open(&self, host: &Host, founding: Founding, _records: &MemoryRecords) -> Arc<Group<M>> {
        host.open(GROUP, founding, Arc::new(self.0), Box::new(|state| state)).await.expect("memory can be read")
    }

    async fn propose(group: &Group<M>, by: LeaderId, command: &M::Command) -> Result<M::Applied, ProposeError> {
        group.propose(by, command).await
    }
}

/// A state in records, with its clock.
pub(crate) struct InRecords<M: StoredMachine>(pub(crate) fn() -> M::Reading);

impl<M: StoredMachine> StateKind for InRecords<M> {
    type Group = StoredGroup<M>;
    type Command = M::Command;
    type Applied = M::Applied;

    async fn open(&self, host: &Host, founding: Founding, records: &MemoryRecords) -> Arc<StoredGroup<M>> {
        let records = records.open_records(GROUP).await.expect("memory can be read");
        host.open_stored(GROUP, founding, Arc::new(self.0), records).await.expect("memory can be read")
    }

    async fn propose(group: &StoredGroup<M>, by: LeaderId, command: &M::Command) -> Result<M::Applied, ProposeError> {
        group.propose(by, command).await
    }
}

/// Nodes, each with a replica of the group.
pub(crate) struct Cluster<K: StateKind> {
    pub(crate) groups: BTreeMap<NodeId, Arc<K::Group>>,
    network: Network,
    storages: BTreeMap<NodeId, (MemoryStorage, MemoryRecords)>,
    heartbeats: BTreeMap<NodeId, JoinHandle<()>>,
    founders: BTreeSet<NodeId>,
    kind: K,
}

impl<K: StateKind> Cluster<K> {
    /// Starts `nodes` nodes, which found the group.
    pub(crate) async fn start(nodes: NodeId, kind: K) -> Self {
        let founders: BTreeSet<NodeId> = (1..=nodes).collect();
        let mut cluster = Self {
            groups: BTreeMap::new(),
            network: Network::default(),
            storages: BTreeMap::new(),
            heartbeats: BTreeMap::new(),
            founders: founders.clone(),
            kind,
        };
        for node in founders {
            cluster.add(node).await;
        }
        cluster
    }

    /// Adds a node with an empty storage.
    pub(crate) async fn add(&mut self, node: NodeId) {
        self.storages.insert(node, Default::default());
        self.open(node).await;
    }

    /// Opens a node's replica on what its storage holds.
    pub(crate) async fn open(&mut self, node: NodeId) {
        let hosted = Arc::new(HostedGroups::default());
        let (storage, records) = &self.storages[&node];
        let host = Host::new(HostOptions {
            node,
            storage: Arc::new(storage.clone()),
            calls: Arc::new(NodeCalls { from: node, network: self.network.clone() }),
            hosted: Arc::clone(&hosted),
            events: Arc::new(IgnoreEvents),
            snapshot_log_bytes: 1 << 20,
        });
        self.network.0.lock().expect("the lock is not poisoned").insert(node, hosted);

        let after = if node == 1 { Duration::ZERO } else { Duration::from_millis(700) };
        let founding = if self.founders.contains(&node) {
            Founding::Voters { voters: self.founders.clone(), after }
        } else {
            Founding::Joined
        };
        let group = self.kind.open(&host, founding, records).await;
        let beating = Arc::clone(&group);
        let heartbeat = tokio::spawn(async move {
            loop {
                beating.beat().await;
                sleep(HEARTBEAT_INTERVAL).await;
            }
        });
        self.heartbeats.insert(node, heartbeat);
        self.groups.insert(node, group);
    }

    /// Stops a node. Its storage stays.
    pub(crate) async fn stop(&mut self, node: NodeId) {
        self.network.0.lock().expect("the lock is not poisoned").remove(&node);
        self.heartbeats.remove(&node).expect("it runs").abort();
        self.groups.remove(&node).expect("it runs").stop().await;
    }

    /// Stops a node, whose records lose what was not synced. Its log stays.
    pub(crate) async fn crash(&mut self, node: NodeId) {
        self.stop(node).await;
        self.storages[&node].1.crash();
    }

    /// The node that leads the group and runs.
    pub(crate) async fn leader(&self) -> NodeId {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some((node, _)) = self.groups.iter().find(|(_, group)| group.confirmed_at().is_some()) {
                return *node;
            }
            assert!(Instant::now() < deadline, "no leader was elected");
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Proposes a command to the leader until one has committed it, and returns what it returned.
    pub(crate) async fn propose(&self, command: K::Command) -> K::Applied {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let group = &self.groups[&self.leader().await];
            if let Some(leadership) = group.leadership()
                && let Ok(applied) = K::propose(group, leadership, &command).await
            {
                return applied;
            }
            assert!(Instant::now() < deadline, "no leader committed {command:?}");
        }
    }

    /// Waits until something holds for every replica.
    pub(crate) async fn until(&self, what: &str, holds: impl Fn(&K::Group) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.groups.values().all(|group| holds(group)) {
            assert!(Instant::now() < deadline, "timed out: {what}");
            sleep(Duration::from_millis(5)).await;
        }
    }
}
