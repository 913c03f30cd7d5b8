//! A request for units that is not answered yet.

use crate::leading::Leading;
use crate::queues::{MAX_QUEUED, Place};
use crate::request::{Acquire, Requester};
use crate::waiter::Waiter;
use tollgate_limiter::{AcquireInput, AcquireOrigin, Algorithm, BucketStatus, Decision, PermitId, ShardTime};

/// Ticks of a second each without a heartbeat of the asking node after which a waiting request is dropped. Heartbeats come twice a second.
const MAX_SILENT_TICKS: u32 = 3;

/// A request for units that is not answered yet.
#[derive(Debug)]
pub(crate) struct Pending<W> {
    pub(crate) acquire: Acquire,
    pub(crate) origin: AcquireOrigin,
    pub(crate) waiter: W,
    /// The permit that was asked for on its behalf.
    pub(crate) permit: Option<PermitId>,
    /// Until when it may queue for its turn.
    pub(crate) patient_until: ShardTime,
    /// Until when it may wait for a grant; set when it first has to.
    pub(crate) grant_until: Option<ShardTime>,
    /// Deadline of the wait for the outcome of holds; set when the wait begins.
    pub(crate) hold_until: Option<ShardTime>,
    /// True if others were in its bucket's queue when it came, and it is not in that queue itself.
    pub(crate) is_behind_queue: bool,
    /// Ticks since its requester was heard, if that is on another node. Counted in ticks, so that nobody is dropped because the whole
    /// machine stood still.
    pub(crate) silent_ticks: u32,
}

impl<W: Waiter> Pending<W> {
    /// A request that came at `now`.
    pub(crate) fn new(acquire: Acquire, waiter: W, now: ShardTime) -> Self {
        let patient_until = now.plus(acquire.patience_ns);
        Self {
            acquire,
            origin: AcquireOrigin::default(),
            waiter,
            permit: None,
            patient_until,
            grant_until: None,
            hold_until: None,
            is_behind_queue: false,
            silent_ticks: 0,
        }
    }

    /// The question for the leader, with so many units of others ahead.
    pub(crate) fn ask(&self, ahead: u64) -> AcquireInput {
        AcquireInput { ahead, permit: self.permit, ..self.acquire.input() }
    }

    /// Status of its bucket without what it asks for, as one that lets the request pass.
    pub(crate) fn status_before(&self, leading: &mut Leading<'_>, place: Place) -> Option<BucketStatus> {
        let look = AcquireInput { cost: 0, permit: None, ..self.ask(place.units) };
        let status = match leading.decide(&look, self.origin) {
            Decision::Admitted(status, _) | Decision::Denied(status) => BucketStatus { retry_after_ns: 0, ..status },
            Decision::Refused(_) | Decision::Wait(_) => return None,
        };

        let Some(_) = self.permit else { return Some(status) };

        // Its own permit is out already.
        let remaining = status.remaining.saturating_add(self.acquire.cost).min(status.limit);
        let reset_after_ns = if remaining == status.limit { 0 } else { status.reset_after_ns };
        Some(BucketStatus { remaining, reset_after_ns, ..status })
    }

    /// True if it only asks what the bucket has: it waits for no grant, and nobody waits behind it.
    pub(crate) fn is_look(&self) -> bool {
        self.acquire.cost == 0
    }

    /// True if a denied request waits for its turn, as the one in this `place`: it is patient enough, and there is room in the queue.
    pub(crate) fn may_queue(&self, leading: &Leading<'_>, status: &BucketStatus, place: Place) -> bool {
        let Acquire { bucket, cost, patience_ns, .. } = self.acquire;
        if patience_ns == 0 || leading.now >= self.patient_until || place.requests >= MAX_QUEUED {
            return false;
        }

        let in_time = leading.now.plus(status.retry_after_ns) <= self.patient_until;
        match leading.state().algorithm(bucket.limit) {
            // The bucket is the queue.
            Some(Algorithm::LeakyBucket(_)) => in_time && place.units.saturating_add(cost) <= status.limit,
            // A permit comes back when its holder is done, which nobody can foretell.
            Some(Algorithm::Concurrency { .. }) => true,
            _ => in_time,
        }
    }

    /// True if a denial would rest on `uncertain` units, which were taken and may still come back: then the request is decided again when
    /// their outcome is known. Even if it does not fit then, it is told a shorter wait, for which its client may have the patience.
    pub(crate) fn is_contended(&self, uncertain: u64) -> bool {
        // A reader of a bucket does not wait.
        let may_wait = self.acquire.cost > 0 || self.acquire.hold_wait_ns > 0;
        may_wait && uncertain > 0
    }

    /// True if the request would fit if `uncertain` units came back, so that without their outcome it cannot be denied. Some of them may
    /// have refilled by then, or the bucket may be in debt, so this is a question and not an answer.
    pub(crate) fn may_fit(&self, leading: &Leading<'_>, status: &BucketStatus, uncertain: u64) -> bool {
        match leading.state().algorithm(self.acquire.bucket.limit) {
            // It passes whatever comes when all before it has drained.
            Some(Algorithm::LeakyBucket(_)) => true,
            // A request that takes nothing asks for one unit.
            _ => self.acquire.cost.max(1) <= status.remaining.saturating_add(uncertain),
        }
    }

    /// Deadline of the wait for the outcome of holds.
    pub(crate) fn hold_until(&self) -> ShardTime {
        self.hold_until.unwrap_or(ShardTime::MIN)
    }

    /// Gives back the permit that was asked for on its behalf.
    pub(crate) fn release_permit(&self, leading: &mut Leading<'_>) {
        if let Some(permit) = self.permit {
            leading.leader.release(self.acquire.bucket, permit);
        }
    }

    /// True if it was asked for by this requester, who has departed.
    pub(crate) fn is_of_departed(&self, departed: Requester) -> bool {
        self.waiter.requester() == departed && (self.waiter.is_remote() || self.waiter.is_gone())
    }

    /// Notes that the asking node has told that it still waits.
    pub(crate) fn heard(&mut self) {
        self.silent_ticks = 0;
    }

    /// Another tick has passed.
    pub(crate) fn tick(&mut self) {
        self.silent_ticks += 1;
    }

    /// True if the asking node has sent no heartbeat for the request for too long: it has died, or has lost the request.
    pub(crate) fn is_unheard(&self) -> bool {
        self.waiter.is_remote() && self.silent_ticks > MAX_SILENT_TICKS
    }
}
