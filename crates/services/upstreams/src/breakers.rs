//! Checks the lanes' circuit breakers and commits their state changes to the metadata group.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tollgate_adaptive::{BreakerState, CallKind, Calls, Permission};
use tollgate_limiter::Planted;
use tollgate_node::{BreakerRecord, ChangeError, GuardEntry};

use crate::breaker_eviction::victim;
use crate::owner_permits::OwnerPermits;
use crate::request::LaneName;
use crate::table::LaneTable;

/// Backoff after a failed commit, before a breaker may try to half-open again.
const UNWRITTEN: Duration = Duration::from_secs(1);

/// Maximum evictions per new breaker. Evicting two shrinks a table that concurrent proposals have overfilled.
const MAX_EVICTIONS: usize = 2;

/// Checks breakers and commits their changes.
pub(crate) struct Breakers {
    table: Arc<LaneTable>,
    /// Orders the commits of each owner's changes.
    writing: OwnerPermits,
    /// The end of the backoff after a failed commit.
    unwritable_until: Mutex<Duration>,
}

impl Breakers {
    pub(crate) fn new(table: Arc<LaneTable>) -> Self {
        Self { table, writing: OwnerPermits::new(1), unwritable_until: Mutex::default() }
    }

    /// Requests permission for a call. Returns the retry delay if the breaker rejects it.
    pub(crate) async fn permission(&self, lane: &LaneName) -> Result<CallKind, Duration> {
        match self.ask(lane) {
            Permission::Granted(kind) => return Ok(kind),
            Permission::Refused(wait) => return Err(wait),
            Permission::AfterHalfOpening => self.check_writable()?,
        }

        // Check again under the lock: another request may have half-opened the breaker, or failed to commit.
        let _writing = self.writing.of(lane).acquire_owned().await;
        match self.ask(lane) {
            Permission::Granted(kind) => return Ok(kind),
            Permission::Refused(wait) => return Err(wait),
            Permission::AfterHalfOpening => self.check_writable()?,
        }

        // Commit before the first probe, so that probes per entry stay bounded across a failover. A breaker that opened
        // without a quorum has no entry, and must be able to close without one.
        let node = &self.table.node;
        let is_local = node.lacks_metadata_quorum() && node.guards().breaker(&lane.to_string()).is_none();
        if !Planted::ProbesPerNode.is_made()
            && !is_local
            && !self.write(lane, Some((BreakerState::HalfOpen, self.table.options.breaker.timeout))).await
        {
            return Err(UNWRITTEN);
        }

        self.table.with(lane, |lane, now| lane.breaker.probe(now));
        match self.ask(lane) {
            Permission::Granted(kind) => Ok(kind),
            Permission::Refused(wait) => Err(wait),
            Permission::AfterHalfOpening => Err(UNWRITTEN),
        }
    }

    /// Commits the lane's breaker after a report changed its state.
    pub(crate) async fn changed(&self, lane: &LaneName) {
        let _writing = self.writing.of(lane).acquire_owned().await;
        self.write(lane, None).await;
    }

    fn ask(&self, lane: &LaneName) -> Permission {
        let chance = self.table.chance();
        self.table.with(lane, |lane, now| lane.breaker.ask(now, chance))
    }

    fn check_writable(&self) -> Result<(), Duration> {
        let left = self.unwritable_until.lock().saturating_sub(self.table.now());
        if left.is_zero() { Ok(()) } else { Err(left) }
    }

    /// Commits the breaker's current state, or the state and duration in `about`. Returns whether the commit is
    /// confirmed.
    async fn write(&self, name: &LaneName, about: Option<(BreakerState, Duration)>) -> bool {
        let table = &self.table;
        let (state, left, openings, calls) = table.with(name, |lane, now| {
            lane.is_unwritten = true;
            let (state, left) = about.unwrap_or((lane.breaker.state(), lane.breaker.left(now)));
            (state, left, lane.breaker.openings(), lane.breaker.recent_calls(now))
        });

        tracing::info!(lane = %name, ?state, failed = calls.failed, calls = calls.made, "changing circuit breaker state");
        let left_ms = i64::try_from(left.as_millis()).unwrap_or(i64::MAX);
        let to = BreakerRecord { state, openings, until_ms: table.wall_ms().saturating_add(left_ms) };
        let is_committed = self.commit(&name.to_string(), to, calls).await;

        // If the commit failed, this node uses its local state until another node commits a change.
        let of_entry = Some(to).filter(|to| to.state != BreakerState::Closed);
        let known = if is_committed { of_entry } else { table.node.guards().breaker(&name.to_string()) };
        table.with(name, |lane, _| (lane.is_unwritten, lane.written) = (false, known));
        is_committed
    }

    /// Commits a breaker's record, evicting others if the table is full. Returns whether it is committed.
    async fn commit(&self, lane: &str, to: BreakerRecord, calls: Calls) -> bool {
        if self.table.node.lacks_metadata_quorum() {
            return false;
        }
        if to.state != BreakerState::Closed {
            self.evict_for(lane).await;
        }

        let Err(error) = self.propose(lane.to_owned(), to, calls).await else { return true };
        tracing::warn!(lane, %error, "failed to commit a circuit breaker; it applies on this node only");

        // A full table rejects only this record, so other lanes need not back off.
        if !matches!(error, ChangeError::Superseded) {
            *self.unwritable_until.lock() = self.table.now().saturating_add(UNWRITTEN);
        }
        false
    }

    async fn evict_for(&self, lane: &str) {
        for _eviction in 0..MAX_EVICTIONS {
            let now_ms = self.table.wall_ms();
            let Some(victim) = victim(self.table.node.guards().state().breakers(), lane, now_ms) else { return };
            tracing::info!(lane = victim, "evicting a circuit breaker: too many are open");
            let closed = BreakerRecord { state: BreakerState::Closed, openings: 0, until_ms: now_ms };
            if self.propose(victim, closed, Calls::default()).await.is_err() {
                return;
            }
        }
    }

    async fn propose(&self, lane: String, to: BreakerRecord, calls: Calls) -> Result<(), ChangeError> {
        self.table.node.guards().change(GuardEntry::Breaker { lane, to, calls, at_ms: self.table.wall_ms() }).await
    }
}
