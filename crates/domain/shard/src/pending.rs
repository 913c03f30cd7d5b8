//! The state of an acquire request that awaits its response.

use crate::leading::Leading;
use crate::queues::{MAX_QUEUED, Place};
use crate::request::{Acquire, Requester};
use crate::waiter::Waiter;
use tollgate_limiter::{
    AcquireInput, AcquireOrigin, Algorithm, BucketStatus, Decision, DecisionMode, PermitId, Planted, ShardTime,
};

/// One-second ticks without a heartbeat after which a remote request is dropped. Heartbeats arrive twice a second.
const MAX_SILENT_TICKS: u32 = 3;

/// An acquire request that awaits its response.
#[derive(Debug)]
pub(crate) struct Pending<W> {
    pub(crate) acquire: Acquire,
    pub(crate) origin: AcquireOrigin,
    /// [`DecisionMode::MayWait`] or [`DecisionMode::Probe`].
    pub(crate) mode: DecisionMode,
    pub(crate) waiter: W,
    /// The permit requested on its behalf.
    pub(crate) permit: Option<PermitId>,
    /// Deadline of the wait in the queue.
    pub(crate) patient_until: ShardTime,
    /// Deadline of the wait for a grant; set when the wait begins.
    pub(crate) grant_until: Option<ShardTime>,
    /// Deadline of the wait for the outcome of holds; set when the wait begins.
    pub(crate) hold_until: Option<ShardTime>,
    /// True if the request was last decided behind queued requests or hold waiters, and has not joined the queue.
    pub(crate) is_behind_queue: bool,
    /// Ticks since the remote requester's last heartbeat. Counting ticks avoids dropping requests after the whole
    /// machine was paused.
    pub(crate) silent_ticks: u32,
}

impl<W: Waiter> Pending<W> {
    /// Creates a request that arrived at `now`.
    pub(crate) fn new(acquire: Acquire, waiter: W, now: ShardTime) -> Self {
        let patient_until = now.plus(acquire.patience_ns);
        Self {
            acquire,
            origin: AcquireOrigin::default(),
            mode: DecisionMode::MayWait,
            waiter,
            permit: None,
            patient_until,
            grant_until: None,
            hold_until: None,
            is_behind_queue: false,
            silent_ticks: 0,
        }
    }

    /// Builds the leader's input, with `ahead` units of other requests in front of this one.
    pub(crate) fn ask(&self, ahead: u64) -> AcquireInput {
        AcquireInput { ahead, permit: self.permit, ..self.acquire.input() }
    }

    /// Returns the bucket's status without this request's cost, with a `retry_after` of zero.
    pub(crate) fn status_before(&self, leading: &mut Leading<'_>, place: Place) -> Option<BucketStatus> {
        let look = AcquireInput { cost: 0, permit: None, ..self.ask(place.units) };
        let status = match leading.decide(self.mode, &look, self.origin) {
            Decision::Admitted(status, _) | Decision::Denied(status) => BucketStatus { retry_after_ns: 0, ..status },
            Decision::Refused(_) | Decision::Wait(_) => return None,
        };

        let Some(_) = self.permit else { return Some(status) };

        // The status already counts this request's permit.
        let remaining = status.remaining.saturating_add(self.acquire.cost).min(status.limit);
        let reset_after_ns = if remaining == status.limit { 0 } else { status.reset_after_ns };
        Some(BucketStatus { remaining, reset_after_ns, ..status })
    }

    /// True if the request only reads the bucket's status. It needs no grant and blocks no other request.
    pub(crate) fn is_look(&self) -> bool {
        self.units() == 0
    }

    /// The units that an admission takes.
    pub(crate) fn units(&self) -> u64 {
        if self.mode == DecisionMode::Probe { 0 } else { self.acquire.cost }
    }

    /// True if a denied request can queue at `place`: its maximum wait is long enough, and the queue has capacity.
    pub(crate) fn may_queue(&self, leading: &Leading<'_>, status: &BucketStatus, place: Place) -> bool {
        let Acquire { bucket, cost, patience_ns, .. } = self.acquire;
        if patience_ns == 0 || leading.now >= self.patient_until || place.requests >= MAX_QUEUED {
            return false;
        }

        let in_time = leading.now.plus(status.retry_after_ns) <= self.patient_until;
        match leading.state().algorithm(bucket.limit) {
            // A leaky bucket's capacity bounds its queue.
            Some(Algorithm::LeakyBucket(_)) => in_time && place.units.saturating_add(cost) <= status.limit,
            // A permit may be released at any time, so waiting is always worthwhile.
            Some(Algorithm::Concurrency { .. }) => true,
            _ => in_time,
        }
    }

    /// True if a denial would depend on `uncertain` units, which may still be refunded. The request is then decided
    /// again once their outcome is known. Even if it is still denied, it may get a shorter `retry_after` that its
    /// client accepts.
    pub(crate) fn is_contended(&self, uncertain: u64) -> bool {
        // A plain status read does not wait.
        let may_wait = self.acquire.cost > 0 || self.acquire.hold_wait_ns > 0;
        may_wait && uncertain > 0
    }

    /// True if the request might fit after a refund of `uncertain` units, so it cannot be denied yet. This is no
    /// guarantee: some of the units may have refilled by then, or the bucket may be in debt.
    pub(crate) fn may_fit(&self, leading: &Leading<'_>, status: &BucketStatus, uncertain: u64) -> bool {
        match leading.state().algorithm(self.acquire.bucket.limit) {
            // A leaky bucket admits any request once the earlier ones have drained.
            Some(Algorithm::LeakyBucket(_)) => true,
            // A zero-cost request checks for one unit.
            _ => self.acquire.cost.max(1) <= status.remaining.saturating_add(uncertain),
        }
    }

    /// Moves the deadline for a grant to `until`, within the request's maximum wait. A request behind others can need
    /// several commits, which is no sign of overload while each of them is on time.
    pub(crate) fn extend_grant_wait(&mut self, until: ShardTime) {
        self.grant_until = self.grant_until.map(|deadline| deadline.max(until.min(self.patient_until)));
    }

    /// Deadline of the wait for the outcome of holds.
    pub(crate) fn hold_until(&self) -> ShardTime {
        self.hold_until.unwrap_or(ShardTime::MIN)
    }

    /// Releases the permit requested on its behalf.
    pub(crate) fn release_permit(&self, leading: &mut Leading<'_>) {
        if let Some(permit) = self.permit {
            leading.leader.release(self.acquire.bucket, permit);
        }
    }

    /// True if the request belongs to the requester that has cancelled.
    pub(crate) fn is_of_departed(&self, departed: Requester) -> bool {
        self.waiter.requester() == departed && (self.waiter.is_remote() || self.waiter.is_gone())
    }

    /// Records a heartbeat from the requesting node.
    pub(crate) fn heard(&mut self) {
        if !Planted::QueueHeartbeatIgnored.is_made() {
            self.silent_ticks = 0;
        }
    }

    /// Counts a tick since the last heartbeat.
    pub(crate) fn tick(&mut self) {
        self.silent_ticks += 1;
    }

    /// True if the request's heartbeats have timed out: its node has died or lost the request.
    pub(crate) fn is_unheard(&self) -> bool {
        self.waiter.is_remote() && self.silent_ticks > MAX_SILENT_TICKS
    }
}
