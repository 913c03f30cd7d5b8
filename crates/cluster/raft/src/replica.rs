//! The local replica of a Raft group, independent of its state machine type.

mod leading;
mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::alias::InstantOf;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::impls::ProgressResponder;
use openraft::vote::RaftLeaderId;
use openraft::{BasicNode, Config, ServerState, SnapshotPolicy, WatchChangeHandle};
use tollgate_storage::{GroupId, Storage};

use crate::calls::Calls;
use crate::check_quorum::CheckQuorum;
use crate::errors::{GroupStartError, ProposeError};
use crate::events::{Events, GroupEvent};
use crate::fence::Fence;
use crate::incoming_snapshot::{SnapshotSlot, drop_abandoned};
use crate::log_store::LogStore;
use crate::network::Network;
use crate::planted::Planted;
use crate::replicated::GroupState;
use crate::state_machine::{StateBackend, StateMachine};
use crate::type_config::{LeaderId, LogId, NodeId, Payload, TypeConfig, Vote};

/// The log growth that triggers a snapshot. If the state is larger, its size is the threshold instead. This keeps
/// restarts fast without writing more bytes for snapshots than for the log.
pub const SNAPSHOT_LOG_BYTES: u64 = 4 << 20;

/// Minimum log growth since the last purge before a storage request triggers a snapshot.
const MIN_SNAPSHOT_LOG_BYTES: u64 = 64 << 10;

/// Entries retained after a snapshot for replicas that lag slightly. An entry may hold thousands of grants, so
/// retaining more would make the storage request purges constantly.
const RETAINED_ENTRIES: u64 = 16;

/// Maximum attempts for a proposal made right after an election, before Raft recognizes the new leadership.
const PROPOSAL_ATTEMPTS: u32 = 50;

/// The same between regions, where one retransmission can delay the acknowledgement that Raft needs to accept writes.
const CROSS_REGION_PROPOSAL_ATTEMPTS: u32 = 250;

/// The delay between those attempts.
const PROPOSAL_RETRY_DELAY: Duration = Duration::from_millis(2);

/// Timeout for stopping a group, which would otherwise wait for a full disk.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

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

/// A subscription to leadership changes. Dropping it cancels the subscription.
pub struct LeadershipWatch(
    #[expect(dead_code, reason = "it ends the watch when it is dropped")] WatchChangeHandle<TypeConfig>,
);

/// This node's replica of a group. It stores the log and participates in elections.
pub struct Replica {
    id: GroupId,
    raft: openraft::Raft<TypeConfig, StateMachine>,
    log: LogStore,
    snapshot_log_bytes: u64,
    state: Arc<dyn GroupState>,
    backend: StateBackend,
    incoming_snapshot: SnapshotSlot,
    check_quorum: Arc<CheckQuorum>,
    calls: Arc<dyn Calls>,
    /// The replica's start time, on openraft's clock.
    started: InstantOf<TypeConfig>,
    /// The first commit index that a leader reported after the start.
    first_commit: OnceLock<u64>,
    /// Held while the members are being changed.
    membership_change: tokio::sync::Mutex<()>,
    fence: Option<Fence>,
    /// False until the log has reached the fence.
    may_campaign: AtomicBool,
    /// See [`Replica::set_dormant`].
    is_dormant: AtomicBool,
    /// Set by [`Replica::watch_failure`] once openraft's task has ended.
    has_ended: Arc<AtomicBool>,
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "group {}", self.id)
    }
}

/// The parts of a replica that openraft drives.
pub(crate) struct ReplicaParts {
    pub(crate) node: NodeId,
    pub(crate) founding: Founding,
    /// See [`SNAPSHOT_LOG_BYTES`].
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

    /// Returns whether this replica joined an existing group. False for data that `29a42c8` created.
    pub fn has_joined(&self) -> bool {
        self.fence.is_some()
    }

    /// Returns the fence if its position is not set yet.
    pub(crate) fn unset_fence(&self) -> Option<&Fence> {
        self.fence.as_ref().filter(|fence| !fence.is_set())
    }

    /// Returns whether this replica takes part in the election of a candidate whose log ends at `last`.
    pub(crate) fn may_elect(&self, last: Option<LogId>) -> bool {
        self.fence.as_ref().is_none_or(|fence| fence.is_reached_by(last))
    }

    /// Enables campaigning if the log has reached the fence.
    pub(crate) async fn check_fence(&self) {
        if !self.may_campaign.load(Ordering::Relaxed)
            && let Ok(last) = self.raft.with_raft_state(|state| state.log_ids.last().copied()).await
            && self.may_elect(last)
        {
            self.may_campaign.store(true, Ordering::Relaxed);
            self.raft.runtime_config().elect(!self.is_dormant());
        }
    }

    /// Waits until all earlier log writes are durable.
    pub(crate) async fn synced(&self) -> io::Result<()> {
        self.log.synced().await
    }

    /// The group's number.
    pub fn id(&self) -> GroupId {
        self.id
    }

    /// Returns this node's leadership, or `None` if it is not the leader.
    pub fn leadership(&self) -> Option<LeaderId> {
        // The metrics lag behind `as_leader`, and callers that learn of a leadership read them next.
        let is_leader = self.is_leader();
        self.raft.as_leader().ok().filter(|_| is_leader).map(|leader| leader.to_committed_leader_id())
    }

    fn is_leader(&self) -> bool {
        self.raft.metrics().borrow_watched().state == ServerState::Leader
    }

    /// Returns the current term.
    pub fn term(&self) -> u64 {
        self.raft.metrics().borrow_watched().current_term
    }

    /// Returns the latest vote that this replica has stored.
    pub(crate) fn vote(&self) -> Vote {
        self.raft.metrics().borrow_watched().vote
    }

    /// Returns the index of the last applied log entry, or 0 if there is none.
    pub fn applied_index(&self) -> u64 {
        self.raft.metrics().borrow_watched().last_applied.map_or(0, |id| id.index)
    }

    /// Records the commit position in a request from the current leader.
    pub(crate) fn record_commit(&self, committed: Option<LogId>) {
        if let Some(committed) = committed {
            self.first_commit.get_or_init(|| committed.index);
        }
    }

    /// Returns whether this replica leads, or has applied what was committed when a leader first reached it.
    pub fn has_recovered(&self) -> bool {
        self.is_leader() || self.first_commit.get().is_some_and(|index| self.applied_index() >= *index)
    }

    /// Returns the group's leader, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.raft.metrics().borrow_watched().current_leader
    }

    /// Returns the voters. During a membership change, this includes both the old and the new set.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.raft.voter_ids().collect()
    }

    /// Returns the voters and learners.
    pub fn members(&self) -> BTreeSet<NodeId> {
        self.raft.voter_ids().chain(self.raft.learner_ids()).collect()
    }

    /// Returns whether all entries committed by earlier leaders are applied locally. A leader knows this only after it
    /// applies an entry of its own.
    fn is_caught_up(&self, leadership: LeaderId) -> bool {
        self.state.applied().0.is_some_and(|applied| *applied.committed_leader_id() >= leadership)
    }

    /// Waits until all entries committed by earlier leaders are applied locally.
    pub async fn caught_up(&self, leadership: LeaderId) {
        let mut changes = self.state.watch();
        while !self.is_caught_up(leadership) && changes.changed().await.is_ok() {}
    }

    /// Transfers leadership to `to`, which starts an election without waiting for a timeout.
    pub async fn transfer(&self, to: NodeId) {
        if let Err(error) = self.raft.trigger().transfer_leader(to).await {
            tracing::warn!(group = %self.id, to, %error, "failed to transfer leadership");
        }
    }

    /// Returns the openraft handle that serves peer requests.
    pub(crate) fn raft(&self) -> &openraft::Raft<TypeConfig, StateMachine> {
        &self.raft
    }

    /// Returns the incoming snapshot and the state that it will replace.
    pub(crate) fn incoming_snapshot(&self) -> (&SnapshotSlot, &StateBackend) {
        (&self.incoming_snapshot, &self.backend)
    }

    /// Calls `lead` when this node gains leadership and `follow` when it loses it, until the handle is dropped. The
    /// calls alternate.
    pub fn watch_leadership(
        &self,
        lead: impl Fn(LeaderId) + Send + 'static,
        follow: impl Fn() + Send + 'static,
    ) -> LeadershipWatch {
        let lead = move |leader: openraft::alias::LeaderIdOf<TypeConfig>| {
            lead(leader.to_committed());
            std::future::ready(())
        };

        let follow = move |_| {
            follow();
            std::future::ready(())
        };

        LeadershipWatch(self.raft.on_leader_change(lead, follow))
    }

    /// Proposes `command` only if the leadership `leader` is current, and waits until the command is applied.
    pub(crate) fn propose<'a>(
        &'a self,
        leader: LeaderId,
        command: &'a Payload,
    ) -> BoxFuture<'a, Result<Payload, ProposeError>> {
        Box::pin(async move {
            let attempts = if self.calls.spans_regions() { CROSS_REGION_PROPOSAL_ATTEMPTS } else { PROPOSAL_ATTEMPTS };
            for _ in 0..attempts {
                match self.propose_once(leader, command.clone()).await {
                    Err(ProposeError::NotLeader) if self.leadership() == Some(leader) => {
                        tokio::time::sleep(PROPOSAL_RETRY_DELAY).await;
                    }
                    result => return result,
                }
            }
            Err(ProposeError::NotLeader)
        })
    }

    async fn propose_once(&self, leader: LeaderId, command: Payload) -> Result<Payload, ProposeError> {
        let (responder, completed) = ProgressResponder::complete_only();
        let stopped = |reason: String| ProposeError::Stopped(reason);
        let write = self.raft.write(command).with_leader(leader).responder(responder);
        write.await.map_err(|fatal| stopped(fatal.to_string()))?;
        match completed.await {
            Ok(Ok(response)) => Ok(response.data),
            // A later leader may have truncated the entry. Only the leadership has ended: the group is still running.
            Ok(Err(ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_))) => {
                Err(ProposeError::NotLeader)
            }
            Ok(Err(error)) => Err(stopped(error.to_string())),
            Err(_) => Err(stopped("Raft dropped the proposal".to_owned())),
        }
    }

    /// Returns whether a full disk and write queue prevent the group from accepting entries, votes and commands.
    pub fn takes_nothing(&self) -> bool {
        self.log.is_write_blocked()
    }

    /// Returns whether the disk has stopped completing this group's appends.
    pub(crate) fn is_stalled(&self) -> bool {
        self.log.is_stalled()
    }

    /// Returns the group's Raft metrics as text, for diagnostics.
    pub fn describe(&self) -> String {
        self.raft.metrics().borrow_watched().to_string()
    }

    /// Takes a snapshot if the log has grown enough, so that old entries can be purged. Snapshots earlier if the
    /// storage requested a purge (`is_requested`) or the state was converted from encoding 3.
    pub async fn compact(&self, is_requested: bool) {
        drop_abandoned(&self.incoming_snapshot);
        let state_bytes = self.state.encoded_bytes() as u64;
        let grown = self.log.bytes_since_purge();
        let threshold = if is_requested { MIN_SNAPSHOT_LOG_BYTES } else { self.snapshot_log_bytes.max(state_bytes) };
        if grown > threshold || self.state.has_unsaved_conversion() {
            self.trigger_snapshot().await;
        }
    }

    async fn trigger_snapshot(&self) {
        if let Err(error) = self.raft.trigger().snapshot().await {
            tracing::warn!(group = %self.id, %error, "failed to trigger snapshot");
        }
    }

    /// Emits an event when the group fails permanently.
    pub(crate) fn watch_failure(&self, events: Arc<dyn Events>) {
        let (mut server, metrics, group) = (self.raft.server_metrics(), self.raft.metrics(), self.id.0);
        let has_ended = Arc::clone(&self.has_ended);
        tokio::spawn(async move {
            // The full metrics change several times for each entry. This channel is quiet, and closes when Raft ends.
            while server.changed().await.is_ok() {}
            has_ended.store(true, Ordering::Relaxed);

            // Openraft publishes the reason for every end except a panic.
            let reason = metrics.borrow_watched().running_state.clone().err();
            match reason.unwrap_or(Fatal::Panicked) {
                // A requested shutdown is not a failure.
                Fatal::Stopped => {}
                _ if Planted::FailedGroupUntold.is_made() => {}
                fatal => {
                    tracing::error!(group, %fatal, "a Raft group has stopped");
                    events.on(group, GroupEvent::Failed);
                }
            }
        });
    }

    /// Returns whether the replica is running.
    pub fn is_running(&self) -> bool {
        !self.has_ended.load(Ordering::Relaxed) && self.raft.metrics().borrow_watched().running_state.is_ok()
    }

    /// Stops the replica for process shutdown. Times out if the replica is blocked on a full disk.
    pub async fn stop(&self) {
        if tokio::time::timeout(STOP_TIMEOUT, self.shut_down()).await.is_err() {
            tracing::warn!(group = %self.id, "timed out stopping Raft group: blocked on disk");
        }
    }

    /// Stops the replica and waits for its writes to finish. Do not reopen the log before this returns.
    pub(crate) async fn shut_down(&self) {
        // Use a separate task: cancelling this wait would panic other tasks that wait for openraft's core to stop.
        let raft = self.raft.clone();
        let stopping = tokio::spawn(async move { raft.shutdown().await });
        if let Ok(Err(error)) | Err(error) = stopping.await {
            tracing::warn!(group = %self.id, %error, "failed to stop Raft group cleanly");
        }
        self.log.save_commit_position();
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
