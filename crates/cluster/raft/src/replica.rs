//! This node's replica of a group, whatever the group's state is.

mod leading;
mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::alias::InstantOf;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::impls::ProgressResponder;
use openraft::vote::RaftLeaderId;
use openraft::{BasicNode, Config, ServerState, SnapshotPolicy, WatchChangeHandle};
use parking_lot::Mutex;
use tokio::time::Instant;
use tollgate_storage::{GroupId, Storage};

use crate::check_quorum::CheckQuorum;
use crate::errors::{GroupStartError, ProposeError};
use crate::events::{Events, GroupEvent};
use crate::fence::Fence;
use crate::log_store::LogStore;
use crate::network::Network;
use crate::planted::Planted;
use crate::receiving::{Receiving, drop_abandoned};
use crate::replicated::GroupState;
use crate::state_machine::{State, StateMachine};
use crate::types::{LeaderId, LogId, NodeId, Payload, TypeConfig};

/// A snapshot is taken when the log has grown by this much since the last, or by the size of the state if that is more: so
/// a restart reads little, and snapshots cost no more writing than the log itself.
pub const SNAPSHOT_LOG_BYTES: u64 = 4 << 20;

/// A log that has not grown by this much since it was purged is not worth another snapshot, even if the storage asks for one.
const WORTH_A_SNAPSHOT_BYTES: u64 = 64 << 10;

/// Entries that stay in the log behind a snapshot, for a replica that is only a little behind. An entry may hold thousands of
/// grants, so more of them would keep the storage asking for room.
const KEPT_ENTRIES: u64 = 16;

/// Retries of a proposal that met its own leadership just after the election, before Raft knew of it.
const ELECTION_RETRIES: u32 = 50;

/// The pause between two such retries.
const ELECTION_RETRY_PAUSE: Duration = Duration::from_millis(2);

/// Timeout for stopping a group, which would otherwise wait for a full disk.
const STOP_DEADLINE: Duration = Duration::from_secs(2);

/// The beginning of a group of which this node has no data.
#[derive(Clone, Debug)]
pub enum Founding {
    /// It exists elsewhere, or will; its leader adds this node.
    Joined,
    /// The other founders have founded it, and this node has been a member from the start.
    LateFounder,
    /// These voters found it, each for itself and all alike. The best placed does it at once, and is likely to lead; the others after
    /// a while, in case that one is not there.
    Voters {
        /// The voters.
        voters: BTreeSet<NodeId>,
        /// Time that this node gives another to found the group.
        after: Duration,
    },
}

/// Reports the beginning and the end of leaderships as long as it lives.
pub struct LeadershipWatch(
    #[expect(dead_code, reason = "it ends the watch when it is dropped")] WatchChangeHandle<TypeConfig>,
);

/// This node's replica of a group: its log and its part in elections.
pub struct Replica {
    id: GroupId,
    raft: openraft::Raft<TypeConfig, StateMachine>,
    log: LogStore,
    snapshot_log_bytes: u64,
    state: Arc<dyn GroupState>,
    kept: State,
    receiving: Receiving,
    check_quorum: Arc<CheckQuorum>,
    /// By openraft's clock.
    started: InstantOf<TypeConfig>,
    /// When the leader was heard last.
    heard: Mutex<Option<Instant>>,
    /// Held while the members are being changed.
    changing: tokio::sync::Mutex<()>,
    fence: Option<Fence>,
    /// False until the log has reached the fence.
    may_campaign: AtomicBool,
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
    /// Starts the replica; founds the group if it is new.
    pub(crate) fn start(parts: ReplicaParts) -> BoxFuture<'static, Result<Self, GroupStartError>> {
        Box::pin(async move {
            let ReplicaParts { node, founding, snapshot_log_bytes, storage, log, machine, network } = parts;
            let (id, state, check_quorum) = (machine.group, machine.state.clone(), Arc::clone(&network.check_quorum));
            check_complete(id, &*storage, &*state.shared())?;
            let failed = |reason: String| GroupStartError::Raft { group: id, reason };

            // Before openraft reads the log, which it would find whole.
            let fence = Fence::open(id, storage, matches!(founding, Founding::Joined)).await;
            let fence = fence.map_err(|source| GroupStartError::Storage { group: id, source })?;
            let config = Config { enable_elect: fence.is_none(), ..config() };
            let config = Arc::new(config.validate().map_err(|error| failed(error.to_string()))?);
            let raft = openraft::Raft::new(node, config, network, log.clone(), machine)
                .await
                .map_err(|error| failed(error.to_string()))?;

            let replica = Self {
                id,
                raft,
                log,
                snapshot_log_bytes,
                state: state.shared(),
                kept: state,
                receiving: Receiving::default(),
                check_quorum,
                started: openraft::Instant::now(),
                heard: Mutex::default(),
                changing: tokio::sync::Mutex::default(),
                may_campaign: AtomicBool::new(fence.is_none()),
                fence,
            };
            replica.check_fence().await;

            replica.bootstrap(node, founding).await.map_err(failed)?;
            Ok(replica)
        })
    }

    /// Founds a new group; in one that exists, a voter that is alone need not wait for an election timeout.
    async fn bootstrap(&self, node: NodeId, founding: Founding) -> Result<(), String> {
        if self.raft.is_initialized().await.map_err(|fatal| fatal.to_string())? {
            let alone = self.voters() == BTreeSet::from([node]) && self.may_campaign.load(Ordering::Relaxed);
            let elected = if alone { self.raft.trigger().elect(false).await } else { Ok(()) };
            return elected.map_err(|fatal| fatal.to_string());
        }

        // Of the founders one begins, and the others only if it does not.
        let Founding::Voters { voters, after } = founding else { return Ok(()) };
        if after.is_zero() {
            return initialize(&self.raft, voters).await;
        }

        let (raft, group) = (self.raft.clone(), self.id);
        tokio::spawn(async move {
            tokio::time::sleep(after).await;
            if let Err(error) = initialize(&raft, voters).await {
                tracing::debug!(%group, error, "the group was founded by another");
            }
        });

        Ok(())
    }

    /// Returns whether this replica joined an existing group. False for data that version 0.2.0 created.
    pub fn has_joined(&self) -> bool {
        self.fence.is_some()
    }

    /// The fence, while it still waits for its position.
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
            self.raft.runtime_config().elect(true);
        }
    }

    /// Waits until all is durable that was written to the log before.
    pub(crate) async fn synced(&self) -> io::Result<()> {
        self.log.synced().await
    }

    /// The group's number.
    pub fn id(&self) -> GroupId {
        self.id
    }

    /// The leadership that this node holds; `None` when it does not lead.
    pub fn leadership(&self) -> Option<LeaderId> {
        // The vote alone is not enough: after a restart it still says that this node led, and it does not any more.
        let leads = self.leads();
        self.raft.as_leader().ok().filter(|_| leads).map(|leader| leader.to_committed_leader_id())
    }

    fn leads(&self) -> bool {
        self.raft.metrics().borrow_watched().state == ServerState::Leader
    }

    /// The present term.
    pub fn term(&self) -> u64 {
        self.raft.metrics().borrow_watched().current_term
    }

    /// The node that leads the group, as far as this one knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.raft.metrics().borrow_watched().current_leader
    }

    /// Those who vote, of both sets while the members change.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.raft.voter_ids().collect()
    }

    /// Those who vote and those who are on their way to.
    pub fn members(&self) -> BTreeSet<NodeId> {
        self.raft.voter_ids().chain(self.raft.learner_ids()).collect()
    }

    /// True if all that leaderships before this one committed is applied here: before an entry of its own is, a leader does not know
    /// what its predecessor has committed.
    fn knows_all(&self, leadership: LeaderId) -> bool {
        self.state.applied().0.is_some_and(|applied| *applied.committed_leader_id() >= leadership)
    }

    /// Waits until all that leaderships before this one committed is applied here.
    pub async fn caught_up(&self, leadership: LeaderId) {
        let mut changes = self.state.watch();
        while !self.knows_all(leadership) && changes.changed().await.is_ok() {}
    }

    /// Ends this node's leadership in favour of `to`, which is elected without waiting for a timeout.
    pub async fn transfer(&self, to: NodeId) {
        if let Err(error) = self.raft.trigger().transfer_leader(to).await {
            tracing::warn!(group = %self.id, to, %error, "the leadership was not transferred");
        }
    }

    /// The group as other nodes ask it.
    pub(crate) fn raft(&self) -> &openraft::Raft<TypeConfig, StateMachine> {
        &self.raft
    }

    /// The snapshot that is under way to this node, and the state that it is for.
    pub(crate) fn receiving(&self) -> (&Receiving, &State) {
        (&self.receiving, &self.kept)
    }

    /// Calls `lead` when this node begins to lead and `follow` when it ends, in turns, as long as the handle lives.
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

    /// Proposes `command` under the leadership `leader`, and under no other, and waits until it is applied.
    pub(crate) fn propose<'a>(
        &'a self,
        leader: LeaderId,
        command: &'a Payload,
    ) -> BoxFuture<'a, Result<Payload, ProposeError>> {
        Box::pin(async move {
            for _ in 0..ELECTION_RETRIES {
                match self.propose_once(leader, command.clone()).await {
                    Err(ProposeError::NotLeader) if self.leadership() == Some(leader) => {
                        tokio::time::sleep(ELECTION_RETRY_PAUSE).await;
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
            // A later leader may have removed the entry from the log: the leadership has ended, and the group goes on.
            Ok(Err(ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_))) => {
                Err(ProposeError::NotLeader)
            }
            Ok(Err(error)) => Err(stopped(error.to_string())),
            Err(_) => Err(stopped("Raft dropped the proposal".to_owned())),
        }
    }

    /// True if the group takes no entries, votes or commands now, because the disk is full and a queue of writes waits for it.
    pub fn takes_nothing(&self) -> bool {
        self.log.is_waiting()
    }

    /// State of the group, for whoever has to find out why it does not go on.
    pub fn describe(&self) -> String {
        self.raft.metrics().borrow_watched().to_string()
    }

    /// Takes a snapshot if the log has grown enough, so that its beginning can be purged; earlier if the storage asks for room, or if the
    /// state was converted from encoding 3.
    pub async fn compact(&self, asked: bool) {
        drop_abandoned(&self.receiving);
        let state_bytes = self.state.encoded_bytes() as u64;
        let grown = self.log.bytes_since_purge();
        let enough = if asked { WORTH_A_SNAPSHOT_BYTES } else { self.snapshot_log_bytes.max(state_bytes) };
        if grown > enough || self.state.has_unsaved_conversion() {
            self.snapshot().await;
        }
    }

    async fn snapshot(&self) {
        if let Err(error) = self.raft.trigger().snapshot().await {
            tracing::warn!(group = %self.id, %error, "no snapshot was taken");
        }
    }

    /// Reports when the group stops for good.
    pub(crate) fn watch_failure(&self, events: Arc<dyn Events>) {
        let (mut metrics, group) = (self.raft.metrics(), self.id.0);
        tokio::spawn(async move {
            // It may have stopped before anybody watched.
            loop {
                match &metrics.borrow_watched().running_state {
                    Ok(()) => {}

                    // We stopped it.
                    Err(Fatal::Stopped) => return,
                    Err(_) if Planted::FailedGroupUntold.is_made() => return,
                    Err(fatal) => {
                        tracing::error!(group, %fatal, "a Raft group has stopped");
                        events.on(group, GroupEvent::Failed);
                        return;
                    }
                }

                if metrics.changed().await.is_err() {
                    return;
                }
            }
        });
    }

    /// True if the group still runs.
    pub fn is_running(&self) -> bool {
        self.raft.metrics().borrow_watched().running_state.is_ok()
    }

    /// Leaves the group as the process ends: one that waits for a full disk is not waited for.
    pub async fn stop(&self) {
        if tokio::time::timeout(STOP_DEADLINE, self.stopped()).await.is_err() {
            tracing::warn!(group = %self.id, "the group does not stop: it waits for the disk");
        }
    }

    /// Stops the group and waits until it writes nothing any more. Before that its log must not be opened again.
    pub(crate) async fn stopped(&self) {
        // In a task of its own: whoever else waits for the end of openraft's core panics if this wait is broken off.
        let raft = self.raft.clone();
        let stopping = tokio::spawn(async move { raft.shutdown().await });
        if let Ok(Err(error)) | Err(error) = stopping.await {
            tracing::warn!(group = %self.id, %error, "the group did not stop in order");
        }
    }
}

async fn initialize(raft: &openraft::Raft<TypeConfig, StateMachine>, voters: BTreeSet<NodeId>) -> Result<(), String> {
    let members: BTreeMap<_, _> = voters.into_iter().map(|id| (id, BasicNode::default())).collect();
    raft.initialize(members).await.map_err(|error| error.to_string())
}

/// Refuses a state that lacks what its log no longer holds: that would be a blank replica that believes it is none.
fn check_complete(group: GroupId, storage: &dyn Storage, state: &dyn GroupState) -> Result<(), GroupStartError> {
    let Some(bounds) = storage.log_bounds(group) else { return Ok(()) };
    let first = *bounds.start();
    let next = state.applied().0.map_or(0, |applied| applied.index + 1);
    if first > next { Err(GroupStartError::SnapshotLost { group, first }) } else { Ok(()) }
}

fn config() -> Config {
    Config {
        cluster_name: "tollgate".to_owned(),
        // Heartbeats are ours (see `Replica::beat`), and come more often: this is how long one may take, and a fifth of it is how often
        // timeouts are looked at.
        enable_heartbeat: false,
        heartbeat_interval: 290,
        election_timeout_min: 300,
        election_timeout_max: 600,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: KEPT_ENTRIES,
        enable_leader_restore: Some(Planted::LeaderRestored.is_made()),
        enable_pre_vote: Some(true),
        // Statistics that are never read. The default takes 800 KiB for each group.
        log_stage_capacity: Some(1),
        ..Config::default()
    }
}
