//! The leader of a job group: timestamps and proposes changes, and serves queries.
//!
//! # Invariants
//!
//! - Every proposal names one leadership, so a deposed leader commits nothing.
//! - The group's time never goes back. A leadership continues from the last entry, and then follows the monotonic
//!   clock.
//! - While the cluster is paused, the group's time stands still, and no work is handed out.
//! - A leader whose disk is full starts no message.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tollgate_jobs::query::{self, Query};
use tollgate_jobs::{
    Applied, Change, Closed, Command, LeaseRequest, QueueName, Refusal, Time, last_time, next_timer, views,
};
use tollgate_limiter::{Planted, ShardId};
use tollgate_metadata::pause::Pause;
use tollgate_metadata::view::View;
use tollgate_peers::environment::Clock;
use tollgate_peers::groups::JobGroup;
use tollgate_peers::messaging::wire::{JobFailure, JobRequest, JobResponse};
use tollgate_raft::{LeaderId, ProposeError};
use tollgate_storage::{RecordView, Storage, StorageHealth};

use crate::jobs::pause;

/// Maximum time that a worker waits for messages, so that it soon notices a leader change.
const MAX_LEASE_WAIT: Duration = Duration::from_secs(10);

/// Interval at which a waiting worker checks whether the leader still withholds messages.
const WITHHOLDING_POLL: Duration = Duration::from_millis(250);

/// Maximum number of ended batches that a leader buffers for metrics. Further ones go uncounted.
const MAX_ENDED_BATCHES: usize = 10_000;

const NS_PER_MS: i64 = 1_000_000;

/// The job groups that this node leads.
#[derive(Default)]
pub(crate) struct JobLeaders {
    leaders: Mutex<BTreeMap<ShardId, Arc<JobLeader>>>,
}

impl JobLeaders {
    /// Registers the group's leader.
    pub(crate) fn register(&self, group: ShardId, leader: Arc<JobLeader>) {
        self.leaders.lock().insert(group, leader);
    }

    /// Unregisters `leader`, unless a newer one has replaced it.
    pub(crate) fn unregister(&self, group: ShardId, leader: &Arc<JobLeader>) {
        let mut leaders = self.leaders.lock();
        if leaders.get(&group).is_some_and(|present| Arc::ptr_eq(present, leader)) {
            leaders.remove(&group);
        }
    }

    /// Drains the batches that have ended under the current leaderships.
    pub(super) fn take_ended(&self) -> Vec<(QueueName, Option<Closed>)> {
        self.leaders.lock().values().flat_map(|leader| std::mem::take(&mut *leader.ended.lock())).collect()
    }

    /// Serves a request, if this node leads the group.
    pub(crate) async fn serve(&self, group: ShardId, request: JobRequest) -> Result<JobResponse, JobFailure> {
        let leader = self.leaders.lock().get(&group).cloned().ok_or(JobFailure::NotLed)?;
        match request {
            JobRequest::Change(change) if is_upload(&change) && leader.is_disk_full() => {
                Err(JobFailure::Unknown("the disk of the job group's leader is full".to_owned()))
            }
            JobRequest::Change(change) => leader.propose(change).await.map(JobResponse::Applied),
            JobRequest::Query(query) => leader.query(&query).await,
            JobRequest::Lease(request, wait_ms) => {
                let wait = Duration::from_millis(wait_ms).min(MAX_LEASE_WAIT);
                leader.lease(&request, wait).await.map(JobResponse::Applied)
            }
        }
    }
}

/// Serves a job group for the duration of one leadership.
pub(crate) struct JobLeader {
    group: Arc<JobGroup>,
    leadership: LeaderId,
    clock: Arc<dyn Clock>,
    storage: Arc<dyn Storage>,
    cluster: Arc<ArcSwap<View>>,
    /// The group and node clocks at the start of this leadership. Set once all earlier entries are applied.
    start: Mutex<Option<LeadershipStart>>,
    /// Whether a tick is running.
    is_ticking: AtomicBool,
    /// The batches that have ended since the last [`JobLeaders::take_ended`].
    ended: Mutex<Vec<(QueueName, Option<Closed>)>>,
}

#[derive(Clone, Copy, Debug)]
struct LeadershipStart {
    /// The group's time at the last entry, and that moment on this node's wall clock.
    last: Time,
    /// The time from that entry until `mono_ns`.
    passed_ms: i64,
    mono_ns: i64,
}

impl JobLeader {
    pub(crate) fn new(
        group: Arc<JobGroup>,
        leadership: LeaderId,
        clock: Arc<dyn Clock>,
        storage: Arc<dyn Storage>,
        cluster: Arc<ArcSwap<View>>,
    ) -> Self {
        Self {
            group,
            leadership,
            clock,
            storage,
            cluster,
            start: Mutex::default(),
            is_ticking: AtomicBool::new(false),
            ended: Mutex::default(),
        }
    }

    fn is_paused(&self) -> bool {
        self.cluster.load().pause.is_some_and(Pause::is_active)
    }

    /// Returns the group's time: that of the last entry plus the time elapsed since, apart from the cluster's pause.
    /// Uses the monotonic clock if this process saw the entry arrive, and the wall clock otherwise.
    async fn time(&self) -> Result<Time, JobFailure> {
        let known = *self.start.lock();
        let start = match known {
            Some(start) => start,
            None => {
                self.group.caught_up(self.leadership).await;
                let start = self.read_start().await?;
                *self.start.lock().get_or_insert(start)
            }
        };
        let reading = self.clock.read();
        let passed_ms = start.passed_ms + (reading.mono_ns - start.mono_ns).max(0) / NS_PER_MS;
        let pause = self.cluster.load().pause.filter(|_| !Planted::PausedClocksRun.is_made());
        let paused_ms = pause.map_or(0, |pause| pause.overlap_ms(start.last.unix_ms..start.last.unix_ms + passed_ms));
        Ok(Time { now_ms: start.last.now_ms + passed_ms - paused_ms, unix_ms: reading.wall_ns / NS_PER_MS })
    }

    async fn read_start(&self) -> Result<LeadershipStart, JobFailure> {
        let last = last_time(&*self.view().await?).map_err(unreadable)?;
        let reading = self.clock.read();
        let seen = self.group.state().last_arrival().filter(|arrival| arrival.is_from_proposer);
        let passed_ms = match seen {
            Some(arrival) => (reading.mono_ns - arrival.at.mono_ns) / NS_PER_MS,
            None => reading.wall_ns / NS_PER_MS - last.unix_ms,
        };
        let passed_ms = passed_ms.max(0);
        let last = Time { now_ms: last.now_ms, unix_ms: reading.wall_ns / NS_PER_MS - passed_ms };
        Ok(LeadershipStart { last, passed_ms, mono_ns: reading.mono_ns })
    }

    async fn view(&self) -> Result<RecordView, JobFailure> {
        self.group.state().next_view().await.map_err(unreadable)
    }

    /// A full disk takes no uploads and starts no messages, so that its reserve is left for deletions.
    fn is_disk_full(&self) -> bool {
        matches!(self.storage.health(), StorageHealth::Full { .. })
    }

    /// Returns whether no message may start.
    fn withholds_messages(&self) -> bool {
        self.is_paused() && !Planted::PausedClusterLeases.is_made() || self.is_disk_full()
    }

    /// Proposes a change and waits for its commit.
    pub(crate) async fn propose(&self, mut change: Change) -> Result<Applied, JobFailure> {
        // The request still commits, because a retry must return the messages that its first attempt has leased.
        if let Some(request) = lease_request(&mut change).filter(|_| self.withholds_messages()) {
            request.most = 0;
        }
        let time = self.time().await?;
        let proposed = self.group.propose(self.leadership, &Command { time, change }).await;
        let applied = proposed.map_err(|error| match error {
            ProposeError::NotLeader => JobFailure::Unknown("another node leads the group".to_owned()),
            ProposeError::Stopped(reason) => JobFailure::Unknown(reason),
            ProposeError::Unreadable => JobFailure::Unknown(error.to_string()),
        })?;

        let Applied::Finalized(batches) = applied else { return Ok(applied) };
        let mut ended = self.ended.lock();
        ended.extend(batches);
        ended.truncate(MAX_ENDED_BATCHES);
        Ok(Applied::Done)
    }

    /// Runs a query. The result reflects every change acknowledged before the call.
    async fn query(&self, query: &Query) -> Result<JobResponse, JobFailure> {
        if matches!(query, Query::Ledger(query) if query.needs_quorum()) {
            // A deposed leader cannot commit.
            self.propose(Change::Tick).await?;
        }
        self.group.caught_up(self.leadership).await;
        let now_ms = self.time().await?.now_ms;
        let view = self.view().await?;
        let mut found = query::answer(&*view, query, now_ms).map_err(unreadable)?;
        if self.is_paused() {
            pause::withhold(&mut found);
        }

        Ok(found.into())
    }

    /// Leases messages to a worker. If `most` is 0, only waits up to `wait` for a message to become ready.
    async fn lease(&self, request: &LeaseRequest, wait: Duration) -> Result<Applied, JobFailure> {
        // Propose even if nothing is ready: the state machine recognizes a retried request.
        if request.most > 0 {
            return self.propose(Change::Lease(request.clone())).await;
        }
        let until = Instant::now() + wait;
        let mut changes = self.group.state().changes();
        loop {
            changes.mark_unchanged();
            let view = self.view().await?;
            if views::is_dismissed(&*view, request.worker).map_err(unreadable)? {
                return Ok(Applied::Refused(Refusal::Dismissed));
            }
            let is_withholding = self.withholds_messages();
            if !is_withholding && views::has_ready(&*view, &request.queue).map_err(unreadable)? {
                return Ok(Applied::Leased(Vec::new()));
            }
            drop(view);
            let next_check = if is_withholding { until.min(Instant::now() + WITHHOLDING_POLL) } else { until };
            let is_over = match timeout_at(next_check, changes.changed()).await {
                Ok(changed) => changed.is_err(),
                Err(_) => next_check == until,
            };
            if is_over {
                return Ok(Applied::Leased(Vec::new()));
            }
        }
    }

    /// Spawns a task that fires due timers, unless one is already running.
    pub(crate) fn spawn_tick(self: &Arc<Self>) {
        if self.is_ticking.swap(true, Ordering::Relaxed) {
            return;
        }
        let leader = Arc::clone(self);
        tokio::spawn(async move {
            if let Err(error) = leader.tick().await {
                tracing::debug!(group = ?leader.group, %error, "failed to run job timers");
            }
            leader.is_ticking.store(false, Ordering::Relaxed);
        });
    }

    async fn tick(&self) -> Result<(), JobFailure> {
        let now_ms = self.time().await?.now_ms;
        let next = next_timer(&*self.view().await?).map_err(unreadable)?;
        if next.is_some_and(|at| at <= now_ms) {
            self.propose(Change::Tick).await?;
        }
        Ok(())
    }
}

/// Returns the request of a change that hands messages to a worker.
fn lease_request(change: &mut Change) -> Option<&mut LeaseRequest> {
    match change {
        Change::Extended(extended) | Change::Itemized(extended) => lease_request(&mut extended.0),
        Change::Lease(request) => Some(request),
        _ => None,
    }
}

/// Returns whether a change stores messages or files.
fn is_upload(change: &Change) -> bool {
    if let Change::Extended(extended) | Change::Itemized(extended) = change {
        return is_upload(&extended.0);
    }
    matches!(
        change,
        Change::Submit { .. } | Change::Append { .. } | Change::AppendPayload { .. } | Change::AppendFile { .. }
    )
}

fn unreadable(error: impl std::fmt::Display) -> JobFailure {
    JobFailure::Unreadable(error.to_string())
}
