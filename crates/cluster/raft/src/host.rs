//! Opens this node's replicas.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tollgate_storage::{GroupId, RecordStorage, Storage};

use crate::arrivals::{Arrivals, ReadClock, RecordArrivals};
use crate::calls::Calls;
use crate::check_quorum::CheckQuorum;
use crate::endpoint::HostedGroups;
use crate::errors::GroupStartError;
use crate::events::Events;
use crate::group::{Group, ShardedGroup, StoredGroup};
use crate::group_state::{self, Adapter, ReplicatedState};
use crate::heartbeats::Heartbeats;
use crate::log_store::LogStore;
use crate::machine::{Machine, ShardMachine, StoredMachine};
use crate::network::Network;
use crate::planted::Planted;
use crate::replica::{Founding, Replica, ReplicaParts};
use crate::replicated::Replicated;
use crate::sharded::Sharded;
use crate::snapshot_parts::part_bytes;
use crate::state_machine::{SnapshottedState, StateBackend, StateMachine};
use crate::stored::Stored;
use crate::type_config::NodeId;

/// The maximum number of groups opened concurrently. Each one reads its snapshot into memory.
const MAX_CONCURRENT_OPENS: usize = 16;

/// Dependencies and settings shared by all groups on a node.
pub struct HostOptions {
    /// This node's ID.
    pub node: NodeId,
    /// Stores logs and snapshots.
    pub storage: Arc<dyn Storage>,
    /// Sends requests to other nodes.
    pub calls: Arc<dyn Calls>,
    /// Handles requests from other nodes.
    pub hosted: Arc<HostedGroups>,
    /// Receives group events.
    pub events: Arc<dyn Events>,
    /// The minimum log growth, in bytes, that triggers a snapshot and log purge. See [`SNAPSHOT_LOG_BYTES`].
    ///
    /// [`SNAPSHOT_LOG_BYTES`]: crate::SNAPSHOT_LOG_BYTES
    pub snapshot_log_bytes: u64,
}

/// Opens and closes this node's replicas. Clones share state.
#[derive(Clone)]
pub struct Host(Arc<Shared>);

struct Shared {
    options: HostOptions,
    heartbeats: Arc<Heartbeats>,
    /// Allows one snapshot at a time across all groups, because each snapshot copies a state.
    snapshots: Arc<Semaphore>,
    opening: Semaphore,
}

impl Host {
    /// Creates a host without replicas.
    pub fn new(options: HostOptions) -> Self {
        let heartbeats = Arc::new(Heartbeats::new(Arc::clone(&options.calls)));
        let (snapshots, opening) = (Arc::new(Semaphore::new(1)), Semaphore::new(MAX_CONCURRENT_OPENS));
        Self(Arc::new(Shared { options, heartbeats, snapshots, opening }))
    }

    /// Recovers this node's replica from storage, or bootstraps the group. The replica then accepts peer requests.
    ///
    /// # Errors
    /// Fails if the stored data cannot be read.
    pub async fn open<M: Machine>(
        &self,
        id: GroupId,
        founding: Founding,
        clock: ReadClock<M::Reading>,
        adapter: Adapter,
    ) -> Result<Arc<Group<M>>, GroupStartError> {
        let arrivals = Arc::new(Arrivals::new(clock));
        let state = Arc::new(Replicated::new(Arc::clone(&arrivals)));
        let replica = self.open_in_memory(id, founding, arrivals, (Arc::clone(&state) as _, adapter), M::FOLLOWER_LAG);
        Ok(Arc::new(Group::new(replica.await?, state)))
    }

    /// Like [`Host::open`], for a group that begins with the `first` shards.
    ///
    /// # Errors
    /// Fails if the stored data cannot be read.
    pub async fn open_sharded<M: ShardMachine>(
        &self,
        id: GroupId,
        founding: Founding,
        first: &[u32],
        clock: ReadClock<M::Reading>,
        adapter: Adapter,
    ) -> Result<Arc<ShardedGroup<M>>, GroupStartError> {
        let arrivals = Arc::new(Arrivals::new(clock));
        let state = Arc::new(Sharded::new(first, Arc::clone(&arrivals)));
        let replica = self.open_in_memory(id, founding, arrivals, (Arc::clone(&state) as _, adapter), M::FOLLOWER_LAG);
        Ok(Arc::new(ShardedGroup::new(replica.await?, state)))
    }

    async fn open_in_memory(
        &self,
        id: GroupId,
        founding: Founding,
        arrivals: Arc<dyn RecordArrivals>,
        (state, adapter): (Arc<dyn ReplicatedState>, Adapter),
        follower_lag: Duration,
    ) -> Result<Arc<Replica>, GroupStartError> {
        // Opening reads a log and a snapshot, so limit concurrency to bound memory use at startup.
        let _permit = self.0.opening.acquire().await;
        let storage = &self.0.options.storage;
        let snapshot = Planted::UnreadableSnapshotIsNone.swallow(storage.load_snapshot(id).await);
        let snapshot = snapshot.map_err(|error| unreadable(id, std::io::Error::other(error)))?;
        let state = group_state::restore(state, adapter, snapshot).map_err(|error| unreadable(id, error))?;

        let backend =
            SnapshottedState { state: Arc::clone(&state), storage: Arc::clone(storage), saving: Arc::default() };
        let replica = self.start(id, founding, arrivals, StateBackend::InMemory(backend), follower_lag).await?;
        state.finish_opening().map_err(|error| unreadable(id, error))?;
        Ok(replica)
    }

    /// Like [`Host::open`], for a group that stores its state in `records`.
    ///
    /// # Errors
    /// Fails if the stored data cannot be read.
    pub async fn open_stored<M: StoredMachine>(
        &self,
        id: GroupId,
        founding: Founding,
        clock: ReadClock<M::Reading>,
        records: Arc<dyn RecordStorage>,
    ) -> Result<Arc<StoredGroup<M>>, GroupStartError> {
        let _permit = self.0.opening.acquire().await;
        let arrivals = Arc::new(Arrivals::new(clock));
        let state = Stored::<M>::open(records, Arc::clone(&arrivals)).map_err(|error| unreadable(id, error))?;
        let state = Arc::new(state);
        let backend = StateBackend::InRecords(Arc::clone(&state) as _);
        let replica = self.start(id, founding, arrivals, backend, Duration::ZERO).await?;
        Ok(Arc::new(StoredGroup::new(replica, state)))
    }

    async fn start(
        &self,
        id: GroupId,
        founding: Founding,
        arrivals: Arc<dyn RecordArrivals>,
        state: StateBackend,
        follower_lag: Duration,
    ) -> Result<Arc<Replica>, GroupStartError> {
        let Shared { options, heartbeats, snapshots, .. } = &*self.0;
        let HostOptions { storage, calls, hosted, events, .. } = options;
        let log = LogStore::open(id, Arc::clone(storage), Arc::clone(events), arrivals).await;
        let log = log.map_err(|error| unreadable(id, error))?;
        let machine = StateMachine { group: id, events: Arc::clone(events), snapshots: Arc::clone(snapshots), state };
        let network = Network {
            group: id,
            calls: Arc::clone(calls),
            heartbeats: Arc::clone(heartbeats),
            check_quorum: Arc::new(CheckQuorum::default()),
            snapshot_part_bytes: part_bytes(options.snapshot_log_bytes),
            follower_lag,
        };

        let (node, snapshot_log_bytes, storage) = (options.node, options.snapshot_log_bytes, Arc::clone(storage));
        let parts = ReplicaParts { node, founding, snapshot_log_bytes, storage, log, machine, network };
        let replica = Arc::new(Replica::start(parts).await?);
        replica.watch_failure(Arc::clone(events));
        hosted.add(Arc::clone(&replica));
        Ok(replica)
    }

    /// Stops a replica and retains its data. Waits without a timeout if a write is blocked on a full disk.
    pub async fn close(&self, replica: &Replica) {
        self.0.options.hosted.remove(replica.id().0);
        replica.shut_down().await;
    }
}

fn unreadable(group: GroupId, source: std::io::Error) -> GroupStartError {
    GroupStartError::Storage { group, source }
}
