//! Configures and starts a replica, and bootstraps a new group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::{BasicNode, Config, SnapshotPolicy};
use tollgate_storage::{GroupId, Storage};

use super::Replica;
use crate::errors::GroupStartError;
use crate::fence::Fence;
use crate::group_state::GroupState;
use crate::incoming_snapshot::SnapshotSlot;
use crate::log_store::LogStore;
use crate::network::Network;
use crate::state_machine::StateMachine;
use crate::type_config::{NodeId, TypeConfig};

/// Entries retained after a snapshot for replicas that lag slightly. An entry may hold thousands of grants, so
/// retaining more would make the storage request purges constantly.
const RETAINED_ENTRIES: u64 = 16;

/// How a replica starts when this node has no data for its group.
#[derive(Clone, Debug)]
pub enum Founding {
    /// Other nodes bootstrap the group, and its leader adds this node.
    Joined,
    /// This node is an initial member, and the other initial members have already bootstrapped the group.
    LateFounder,
    /// Each voter bootstraps the group with the same membership. The preferred voter starts immediately and usually
    /// becomes the leader. The others start after a delay, in case it is down.
    Voters {
        /// The voters.
        voters: BTreeSet<NodeId>,
        /// How long this node waits for another voter to bootstrap the group.
        after: Duration,
    },
}

/// The parts of a replica that openraft drives.
pub(crate) struct ReplicaParts {
    pub(crate) node: NodeId,
    pub(crate) founding: Founding,
    /// See [`SNAPSHOT_LOG_BYTES`](crate::SNAPSHOT_LOG_BYTES).
    pub(crate) snapshot_log_bytes: u64,
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) log: LogStore,
    pub(crate) machine: StateMachine,
    pub(crate) network: Network,
}

impl Replica {
    /// Starts the replica, and bootstraps the group if it is new.
    pub(crate) fn start(parts: ReplicaParts) -> BoxFuture<'static, Result<Self, GroupStartError>> {
        Box::pin(async move {
            let ReplicaParts { node, founding, snapshot_log_bytes, storage, log, machine, network } = parts;
            let (id, state, check_quorum) = (machine.group, machine.state.clone(), Arc::clone(&network.check_quorum));
            // Check before starting openraft, so that the error names the lost snapshot.
            check_no_log_gap(id, &*storage, &*state.group_state())?;
            let failed = |reason: String| GroupStartError::Raft { group: id, reason };

            let fence = Fence::open(id, storage, matches!(founding, Founding::Joined)).await;
            let fence = fence.map_err(|source| GroupStartError::Storage { group: id, source })?;
            let config = Config { enable_elect: fence.is_none(), ..config() };
            let config = Arc::new(config.validate().map_err(|error| failed(error.to_string()))?);
            let calls = Arc::clone(&network.calls);
            let raft = openraft::Raft::new(node, config, network, log.clone(), machine)
                .await
                .map_err(|error| failed(error.to_string()))?;

            let replica = Self {
                id,
                raft,
                log,
                snapshot_log_bytes,
                state: state.group_state(),
                backend: state,
                incoming_snapshot: SnapshotSlot::default(),
                check_quorum,
                calls,
                started: openraft::Instant::now(),
                first_commit: OnceLock::new(),
                membership_change: tokio::sync::Mutex::default(),
                may_campaign: AtomicBool::new(fence.is_none()),
                is_dormant: AtomicBool::new(false),
                has_ended: Arc::default(),
                fence,
            };
            replica.check_fence().await;

            replica.bootstrap(node, founding).await.map_err(failed)?;
            Ok(replica)
        })
    }

    /// Initializes a new group. In an existing group, a sole voter campaigns without waiting for an election timeout.
    async fn bootstrap(&self, node: NodeId, founding: Founding) -> Result<(), String> {
        if self.raft.is_initialized().await.map_err(|fatal| fatal.to_string())? {
            let is_sole_voter = self.voters() == BTreeSet::from([node]) && self.may_campaign.load(Ordering::Relaxed);
            let elected = if is_sole_voter { self.raft.trigger().elect(false).await } else { Ok(()) };
            return elected.map_err(|fatal| fatal.to_string());
        }

        // The preferred founder initializes immediately. The others act only as a fallback.
        let Founding::Voters { voters, after } = founding else { return Ok(()) };
        if after.is_zero() {
            return initialize(&self.raft, voters).await;
        }

        let (raft, group) = (self.raft.clone(), self.id);
        tokio::spawn(async move {
            tokio::time::sleep(after).await;
            if let Err(error) = initialize(&raft, voters).await {
                tracing::debug!(%group, error, "group already bootstrapped by another node");
            }
        });

        Ok(())
    }
}

async fn initialize(raft: &openraft::Raft<TypeConfig, StateMachine>, voters: BTreeSet<NodeId>) -> Result<(), String> {
    let members: BTreeMap<_, _> = voters.into_iter().map(|id| (id, BasicNode::default())).collect();
    raft.initialize(members).await.map_err(|error| error.to_string())
}

/// Rejects a state that lacks entries already purged from the log. The replica would otherwise run with undetected data
/// loss.
fn check_no_log_gap(group: GroupId, storage: &dyn Storage, state: &dyn GroupState) -> Result<(), GroupStartError> {
    let Some(bounds) = storage.log_bounds(group) else { return Ok(()) };
    let first = *bounds.start();
    let next = state.applied().0.map_or(0, |applied| applied.index + 1);
    if first > next { Err(GroupStartError::SnapshotLost { group, first }) } else { Ok(()) }
}

fn config() -> Config {
    Config {
        cluster_name: "tollgate".to_owned(),
        // `Replica::beat` sends the heartbeats, at a higher rate. `heartbeat_interval` sets only their timeout.
        enable_heartbeat: false,
        heartbeat_interval: 290,
        election_timeout_min: 300,
        election_timeout_max: 600,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: RETAINED_ENTRIES,
        // A restarted leader would otherwise campaign without a pre-vote, and could depose its successor.
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        // Statistics that are never read. The default takes 800 KiB for each group.
        log_stage_capacity: Some(1),
        ..Config::default()
    }
}
