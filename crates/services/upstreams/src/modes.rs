//! Sets the cluster's mode and scales adaptive limits. The metadata leader decides both from the call outcomes and load
//! that all nodes report.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tollgate_adaptive::{CallWindow, Findings, ModeChange, ModeRules, next_part};
use tollgate_limiter::Planted;
use tollgate_node::{GuardEntry, ModeRecord, NodeId};

use crate::peers::{PeerCalls, PeerRequest, SHOWN};
use crate::request::CallReport;
use crate::table::LaneTable;

/// Timeout of a report to the metadata leader.
const TELL_DEADLINE: Duration = Duration::from_secs(5);

/// Time after which a node's load report expires.
const LOAD_HOLDS: Duration = Duration::from_secs(5);

/// The window in which a failed call affects the mode.
const REMEMBERED: Duration = Duration::from_secs(900);

/// Applies the mode rules to the last 15 minutes of calls on all nodes.
pub(crate) struct Modes {
    table: Arc<LaneTable>,
    calls: Arc<PeerCalls>,
    rules: ModeRules,
    own: Mutex<CallWindow>,
    /// When a call on this node last failed, whether or not it counts.
    last_failure: Mutex<Duration>,
    others: Mutex<BTreeMap<NodeId, CallWindow>>,
    /// Each node's scale factor for adaptive limits, in thousandths, and when it was reported.
    parts: Mutex<BTreeMap<NodeId, (u64, Duration)>>,
    /// When the scale factor last changed.
    recut: Mutex<Duration>,
    /// When this node became the metadata leader. It may have missed earlier calls.
    led_since: Mutex<Option<Duration>>,
    /// Serializes rule evaluation, so that each change builds on the previous one.
    deciding: tokio::sync::Mutex<()>,
    /// Whether a periodic check is running.
    is_watched: AtomicBool,
}

impl Modes {
    pub(crate) fn new(table: Arc<LaneTable>, calls: Arc<PeerCalls>, rules: ModeRules) -> Self {
        Self {
            table,
            calls,
            rules,
            own: Mutex::default(),
            last_failure: Mutex::default(),
            others: Mutex::default(),
            parts: Mutex::default(),
            recut: Mutex::default(),
            led_since: Mutex::default(),
            deciding: tokio::sync::Mutex::default(),
            is_watched: AtomicBool::new(false),
        }
    }

    /// Counts a finished call. Failures count only through the lane's `findings`.
    pub(crate) fn count_call(&self, report: &CallReport, findings: &Findings, now: Duration) {
        match (report.affects_mode(), report.has_failed()) {
            (true, true) => *self.last_failure.lock() = now,
            (true, false) => self.own.lock().count(false, now),
            (false, _) => {}
        }
        self.apply(findings);
    }

    /// Returns the fraction of failed calls below which the mode stays normal.
    pub(crate) fn tolerated_error_rate(&self) -> f64 {
        self.rules.reduced.error_rate
    }

    /// Returns when a call that concerns the mode last failed on this node.
    pub(crate) fn last_failure(&self) -> Duration {
        *self.last_failure.lock()
    }

    /// Counts and retracts failures.
    pub(crate) fn apply(&self, findings: &Findings) {
        self.own.lock().apply(findings);
    }

    /// Evaluates the rules immediately if any recent call failed.
    pub(crate) async fn follow_failures(&self) {
        let has_errors = self.own.lock().within(REMEMBERED, self.table.now()).failed > 0;
        if has_errors {
            self.tell_calls().await;
        }
    }

    /// Records this node's scale factor for adaptive limits.
    pub(crate) fn observe_load(&self, part: u64) {
        self.parts.lock().insert(self.table.node.number(), (part, self.table.now()));
    }

    /// Handles another node's report of its calls and scale factor.
    pub(crate) async fn hear_calls(&self, from: NodeId, calls: &CallWindow, part: u64) {
        let now = self.table.now();
        self.others.lock().insert(from, calls.moved(SHOWN, now));
        self.parts.lock().insert(from, (part, now));
        self.follow_rules().await;
    }

    /// Starts a periodic mode check, unless the previous one is still waiting for a commit.
    pub(crate) fn look_after(self: &Arc<Self>) {
        if self.is_watched.swap(true, Ordering::AcqRel) {
            return;
        }
        let modes = Arc::clone(self);
        tokio::spawn(async move {
            modes.tell_calls().await;
            modes.is_watched.store(false, Ordering::Release);
        });
    }

    /// Reports this node's calls to the metadata leader, and waits until it has evaluated the rules.
    pub(crate) async fn tell_calls(&self) {
        if self.table.node.lacks_metadata_quorum() {
            *self.led_since.lock() = None;
            return;
        }
        match self.table.node.leader() {
            Some(leader) if leader == self.table.node.number() => self.follow_rules().await,
            Some(leader) => {
                let calls = self.own.lock().clone().moved(self.table.now(), SHOWN);
                let is_asked = || self.table.node.leader() == Some(leader);
                let own = self.parts.lock().get(&self.table.node.number()).map_or(1_000, |(part, _)| *part);
                self.calls
                    .call(&self.table.node, leader, PeerRequest::Calls(calls, own), TELL_DEADLINE, is_asked)
                    .await;
            }
            None => {}
        }
    }

    /// Changes the mode if the rules require it. Runs only on the metadata leader, which receives all reports.
    async fn follow_rules(&self) {
        let _deciding = self.deciding.lock().await;
        if self.table.node.leader() != Some(self.table.node.number()) {
            *self.led_since.lock() = None;
            return;
        }

        self.follow_load().await;
        let record = self.table.node.guards().state().mode().clone();
        let Some(ModeChange { to, calls }) = self.change_of(&record) else { return };
        tracing::info!(from = ?record.status.mode, to = ?to.mode, failed = calls.failed, calls = calls.made, "changing cluster mode");
        let entry = GuardEntry::Ruled { version: record.version, to, calls, at_ms: self.table.wall_ms() };
        if let Err(error) = self.table.node.guards().change(entry).await {
            tracing::warn!(%error, "failed to change cluster mode");
        }
    }

    /// Scales adaptive limits to the load of the busiest node.
    async fn follow_load(&self) {
        let now = self.table.now();
        let wanted = {
            let mut parts = self.parts.lock();
            parts.retain(|_, (_, told)| now.saturating_sub(*told) < LOAD_HOLDS);
            parts.values().map(|(part, _)| *part).min().unwrap_or(1_000)
        };

        let lasted = now.saturating_sub(*self.recut.lock());
        let Some(part) = next_part(self.table.node.guards().state().load_permille(), wanted, lasted) else { return };
        tracing::info!(permille = part, "scaling adaptive limits to load");
        *self.recut.lock() = now;
        if let Err(error) = self.table.node.guards().change(GuardEntry::Load(part)).await {
            tracing::warn!(%error, "failed to scale adaptive limits");
        }
    }

    fn change_of(&self, record: &ModeRecord) -> Option<ModeChange> {
        let (now, wall_ms) = (self.table.now(), self.table.wall_ms());
        let mut calls = self.own.lock().clone();
        self.others.lock().values().for_each(|others| calls.add(others));
        let (led_since, has_taken_over) = {
            let mut led_since = self.led_since.lock();
            let has_taken_over = led_since.is_none();
            (*led_since.get_or_insert(now), has_taken_over)
        };
        match &record.choice {
            Some(choice) if wall_ms < choice.until_ms => None,
            Some(_) => Some(self.rules.recompute(&calls, now)),
            None if Planted::ModeLostAtTakeover.is_made() && has_taken_over => Some(self.rules.recompute(&calls, now)),
            None => {
                let lasted_ms = wall_ms.saturating_sub(record.since_ms).max(0);
                let lasted = Duration::from_millis(lasted_ms.unsigned_abs());
                self.rules.next(record.status, (lasted, now.saturating_sub(led_since)), &calls, now)
            }
        }
    }
}
