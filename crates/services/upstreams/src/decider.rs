//! Grants batch items and processes call reports on the leader of a lane's shard.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tollgate_adaptive::{CallKind, DEFAULT_PRIORITY, LOWEST_PRIORITY, Mode};
use tollgate_limiter::{Costs, Region};
use tollgate_node::Node;

use crate::ID_PREFIX;
use crate::breakers::Breakers;
use crate::items::{ItemObserver, Items, Pass};
use crate::lane::{BatchId, GrantedCall};
use crate::lane_queues::{LaneQueues, Turn, TurnRequest};
use crate::modes::Modes;
use crate::penalties::{LaneUser, Penalties};
use crate::request::{
    BatchError, BatchGrant, BatchRequest, CallReport, Hold, LaneName, LaneStatus, ReportAdvice, ReportError, user_of,
};
use crate::table::{LaneTable, OwnLane, key_of};

/// The label that selects a request's queue weight.
const TIER: &str = "tier";

/// Decides for the lanes whose shards this node leads.
pub(crate) struct Decider {
    pub(crate) table: Arc<LaneTable>,
    pub(crate) queues: LaneQueues,
    pub(crate) penalties: Option<Arc<Penalties>>,
    pub(crate) observer: OnceLock<ItemObserver>,
    breakers: Breakers,
    modes: Arc<Modes>,
}

/// The decision on a request, excluding the list of granted items.
struct Decided {
    pass: Pass,
    kind: CallKind,
}

impl Decider {
    pub(crate) fn new(table: Arc<LaneTable>, modes: Arc<Modes>) -> Self {
        Self {
            observer: OnceLock::new(),
            penalties: Penalties::start(&table),
            queues: LaneQueues::new(Arc::clone(&table)),
            breakers: Breakers::new(Arc::clone(&table)),
            table,
            modes,
        }
    }

    /// Decides a request that a node in `region` has forwarded. The name is empty if that node has no region.
    pub(crate) async fn acquire_from(&self, request: &BatchRequest, region: &str) -> Result<BatchGrant, BatchError> {
        let region = self.table.node.region(region).ok_or(BatchError::Unavailable)?;
        self.acquire(request, Some(&region)).await
    }

    /// Grants units for as many items as fit, queuing up to the request's maximum wait. `region` is `None` if this node
    /// has received the request.
    pub(crate) async fn acquire(
        &self,
        request: &BatchRequest,
        region: Option<&Region>,
    ) -> Result<BatchGrant, BatchError> {
        let lane_name = request.tenant_lane();
        let lacks_quorum = self.table.node.lacks_quorum_for(key_of(&lane_name));
        let labels = request.plain_labels();
        let user = user_of(&labels);
        let mut items = Items::new(request, region, self.observer.get());
        let Decided { pass, kind } = self.take_in_turn(request, &lane_name, &user, &mut items).await?;

        if let (Some(penalties), Some(Hold::Limited), true) = (&self.penalties, pass.hold, items.granted.is_empty()) {
            penalties.denied(LaneUser::new(&lane_name, &user));
        }

        // Items with a blocked key may have been granted out of order.
        items.granted.sort_unstable();
        let granted_ms = self.table.wall_ms();
        let permits = std::mem::take(&mut items.permits);
        let (id, advice, max_size, calls_at_once, queued) = self.table.with(&lane_name, |lane, now| {
            (lane.last_used, lane.tile) = (now, request.tile);

            let granted = u32::try_from(items.granted.len()).unwrap_or(u32::MAX);
            let id = (granted > 0).then(|| lane.grant(&lane_name, (granted, kind, permits), granted_ms, now));
            lane.count(id.as_ref(), request.costs.items());
            (id, lane.advice(), lane.max_size(), lane.calls_at_once(), lane.queue.len() as u64)
        });

        let size = tiled(advice.size, request.tile, max_size);
        Ok(BatchGrant {
            granted: items.granted,
            id: id.map(|id| format!("{ID_PREFIX}{}", self.table.node.sign(&id))),
            size: self.table.node.guards().mode().cap(size),
            size_reason: Some(advice.reason),
            calls_at_once: self.table.node.guards().mode().cap(calls_at_once),
            hold: pass.hold,
            retry_after: pass.retry_after,
            queued,
            is_degraded: lacks_quorum || items.is_degraded,
        })
    }

    /// Acquires units for the items, retrying up to the request's maximum wait.
    async fn take_in_turn(
        &self,
        request: &BatchRequest,
        lane: &LaneName,
        user: &str,
        items: &mut Items<'_>,
    ) -> Result<Decided, BatchError> {
        let until = self.table.now().saturating_add(request.max_wait);
        let tier = request.labels.iter().find(|(name, _)| name == TIER).map(|(_, tier)| tier);
        let weight = tier.and_then(|tier| self.table.options.weights.get(tier)).map_or(1, |weight| *weight);
        let for_turn = TurnRequest { lane, user, priority: request.priority, weight, until };
        let mut decided = Decided { pass: Pass::default(), kind: CallKind::Usual };
        let mut denied: Option<(Turn<'_>, Duration)> = None;
        for _attempt in 0..attempts(self.table.node.guards().mode(), request.attempts) {
            let turn = match self.queues.wait(for_turn, items.left(), denied.take()).await {
                Ok(Some(turn)) => turn,
                Ok(None) => {
                    let retry_after = Some(self.queues.retry_after(lane));
                    let queued = Pass { hold: Some(Hold::Queued), retry_after };
                    decided.pass.hold.is_none().then(|| decided.pass = queued);
                    break;
                }

                // Return the items that were already granted.
                Err(_) if !items.granted.is_empty() => break,
                Err(error) => return Err(error),
            };

            // Check after queuing, because the state may have changed during the wait.
            let kind = match self.admit(request, lane, user).await {
                Ok(kind) => kind,
                Err(pass) => {
                    decided.pass = pass;
                    break;
                }
            };

            // A probe is granted only enough items for one call.
            let most = if kind == CallKind::Usual { usize::MAX } else { self.size(lane) };
            let granted = items.granted.len();
            let taken = items.take(&self.table.node, most).await;
            if items.granted.len() > granted {
                decided.kind = kind;
            } else {
                // No call will be made, so release any probe slot.
                self.table.with(lane, |lane, _| lane.breaker.give_back(kind));
            }

            decided.pass = match taken {
                Ok(pass) => pass,
                Err(_) if items.granted.is_empty() => {
                    return Err(BatchError::Unavailable);
                }
                Err(_) => break,
            };

            // A permit would expire while its request waits for more items.
            if !items.permits.is_empty() {
                break;
            }

            // Wait only if the retry falls within the deadline.
            match decided.pass.retry_after.and_then(|wait| self.table.now().checked_add(wait)) {
                Some(later) if items.left() > 0 && later <= until && kind == CallKind::Usual => {
                    denied = Some((turn, later));
                }
                _ => break,
            }
        }
        Ok(decided)
    }

    /// Checks the mode, the user's penalty and the circuit breaker.
    async fn admit(&self, request: &BatchRequest, lane: &LaneName, user: &str) -> Result<CallKind, Pass> {
        let refused = |hold, retry_after| Pass { hold: Some(hold), retry_after };
        if !admits(self.table.node.guards().mode(), request.priority) {
            return Err(refused(Hold::Mode, None));
        }
        let penalty = self.penalties.as_ref().and_then(|penalties| penalties.left(&LaneUser::new(lane, user)));
        if penalty.is_some() {
            return Err(refused(Hold::Penalty, penalty));
        }
        self.breakers.permission(lane).await.map_err(|wait| refused(Hold::BreakerOpen, Some(wait)))
    }

    fn size(&self, lane: &LaneName) -> usize {
        self.table.with(lane, |lane, _| lane.advice().size) as usize
    }

    /// Records a call's outcome and returns the advised size of the next. Runs in its own task, so that changes are
    /// committed even if the caller cancels.
    pub(crate) async fn report(self: &Arc<Self>, id: BatchId, report: CallReport) -> Result<ReportAdvice, ReportError> {
        let decider = Arc::clone(self);
        let reporting = tokio::spawn(async move { decider.take_report(&id, &report).await });
        reporting.await.unwrap_or(Err(ReportError::Unavailable))
    }

    async fn take_report(&self, id: &BatchId, report: &CallReport) -> Result<ReportAdvice, ReportError> {
        let chance = self.table.chance();
        let (reported, has_changed, size) = self.table.with(&id.lane, |lane, now| {
            let before = lane.breaker.state();
            lane.last_failure_on_node = self.modes.last_failure();
            let reported = lane.report(id, report, now, chance)?;
            self.modes.count_call(report, &reported.findings, now);
            let has_changed = lane.breaker.state() != before;
            lane.is_unwritten |= has_changed;
            Ok((reported, has_changed, lane.advice().size))
        })?;

        if has_changed {
            self.breakers.changed(&id.lane).await;
        }

        // Permits are released once all calls of the batch have ended.
        for permit in &reported.permits {
            self.table.node.settle(permit, Costs::new(None, &[])).await.ok();
        }

        if report.affects_mode() || reported.findings.counted.iter().any(|failure| failure.affects_mode) {
            self.modes.follow_failures().await;
        }
        Ok(ReportAdvice { size: self.table.node.guards().mode().cap(size), is_deferred: reported.findings.is_deferred })
    }

    /// Checks the lane's circuit breaker for a call whose units are granted elsewhere.
    pub(crate) async fn permit(&self, lane: &LaneName) -> Result<CallKind, Duration> {
        self.breakers.permission(lane).await
    }

    /// Records the outcome of a call whose units were granted elsewhere.
    pub(crate) async fn observe(&self, lane: &LaneName, kind: CallKind, report: Option<&CallReport>) {
        let chance = self.table.chance();
        let Some(report) = report else {
            return self.table.with(lane, |lane, _| lane.breaker.give_back(kind));
        };
        self.update(lane, |lane, now| {
            let call = GrantedCall { kind, is_last: true, started: now.saturating_sub(report.latency) };
            let mut findings = lane.learn(call, report, now, chance);
            lane.sporadic.observe(&mut findings, report.succeeded > 0, self.modes.tolerated_error_rate());
            self.modes.count_call(report, &findings, now);
        })
        .await;
        if report.affects_mode() {
            self.modes.follow_failures().await;
        }
    }

    /// Counts the failures of a lane that have waited too long for a smaller call.
    pub(crate) async fn count_overdue(self: Arc<Self>, lane: LaneName) {
        let chance = self.table.chance();
        self.update(&lane, |lane, now| self.modes.apply(&lane.count_overdue(now, chance))).await;
        self.modes.follow_failures().await;
    }

    /// Records the outcomes of single requests, which affect only the breaker. Runs in its own task, as `report` does.
    pub(crate) async fn record_outcomes(self: &Arc<Self>, lane: LaneName, failed: Vec<bool>) {
        let decider = Arc::clone(self);
        let recording = tokio::spawn(async move {
            // Single requests take no probes, so the first outcome after the timeout serves as one.
            let kind = decider.permit(&lane).await.unwrap_or_default();
            let chance = decider.table.chance();
            decider.update(&lane, |lane, now| lane.record_outcomes(&failed, kind, now, chance)).await;
        });
        recording.await.ok();
    }

    /// Updates a lane, and commits its breaker if that has changed state.
    async fn update(&self, lane: &LaneName, update: impl FnOnce(&mut OwnLane, Duration)) {
        let has_changed = self.table.with(lane, |lane, now| {
            let before = lane.breaker.state();
            update(lane, now);
            let has_changed = lane.breaker.state() != before;
            lane.is_unwritten |= has_changed;
            has_changed
        });
        if has_changed {
            self.breakers.changed(lane).await;
        }
    }

    /// The state of a lane, or `None` if it is unused.
    pub(crate) fn status(&self, lane: &LaneName) -> Option<LaneStatus> {
        let node: &Node = &self.table.node;
        if !self.table.has(lane) && node.guards().breaker(&lane.to_string()).is_none() {
            return None;
        }

        let mode = node.guards().mode();
        let status = self.table.with(lane, |lane, _| LaneStatus {
            size: mode.cap(lane.advice().size),
            size_reason: Some(lane.advice().reason),
            calls_at_once: mode.cap(lane.calls_at_once()),
            breaker: lane.breaker.state(),
            trips: lane.trips,
            queued: lane.queue.len() as u64,
            queue_limit: self.table.options.max_queued as u64,
            mode,
            batches: lane.counts,
            calls: lane.calls,
            failed_calls: lane.failed_calls,
            unreported: lane.unreported,
        });
        Some(status)
    }
}

/// Returns whether a mode admits requests of this priority. Requests without a priority are always admitted.
pub fn admits(mode: Mode, priority: Option<u8>) -> bool {
    let lowest = match mode {
        Mode::Normal => LOWEST_PRIORITY,
        Mode::Reduced => LOWEST_PRIORITY - 1,
        Mode::Emergency => DEFAULT_PRIORITY - 1,
    };
    priority.is_none_or(|priority| priority <= lowest)
}

/// The number of attempts that a mode allows.
fn attempts(mode: Mode, asked: u32) -> u32 {
    match mode {
        Mode::Normal => asked,
        Mode::Reduced => asked.min(2),
        Mode::Emergency => asked.min(1),
    }
}

/// Rounds a size down to a multiple of `tile`: at least one tile, capped at `most`.
fn tiled(size: u32, tile: u32, most: u32) -> u32 {
    let tile = tile.max(1);
    (size / tile).max(1).saturating_mul(tile).min(most)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_cut_sizes_and_attempts_and_refuse_low_priorities() {
        use Mode::{Emergency, Normal, Reduced};
        for (mode, lowest, size, tries) in [(Normal, 5, 100, 4), (Reduced, 4, 50, 2), (Emergency, 2, 10, 1)] {
            let admitted: Vec<u8> = (1..=5).filter(|priority| admits(mode, Some(*priority))).collect();
            assert_eq!(admitted, (1..=lowest).collect::<Vec<_>>(), "{mode:?}");
            assert!(admits(mode, None), "{mode:?}");
            assert_eq!((mode.cap(100), attempts(mode, 4)), (size, tries), "{mode:?}");
        }
        assert_eq!(Reduced.cap(1), 1);
    }

    #[test]
    fn sizes_are_multiples_of_the_tile_up_to_the_largest() {
        for (size, tile, expected) in [(10, 1, 10), (10, 0, 10), (10, 4, 8), (10, 16, 16), (10, 5_000, 1_000)] {
            assert_eq!(tiled(size, tile, 1_000), expected, "{size} in tiles of {tile}");
        }
    }
}
