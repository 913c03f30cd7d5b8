//! The state of an acquire request that is not decided yet.

use tollgate_limiter::{AcquireInput, AcquireOrigin, Algorithm, BucketStatus, DecisionMode, Planted, ShardTime};

use crate::commit_wait::CommitWait;
use crate::context::LeaderStep;
use crate::queues::{MAX_QUEUED, QueuePosition, QueuedRequest};
use crate::request::Acquire;
use crate::requester::Waiter;
use crate::seniority::Arrival;

/// One-second ticks without a keepalive after which a remote request is dropped. Keepalives arrive twice a second.
const MAX_SILENT_TICKS: u32 = 3;

/// An acquire request that is not decided yet.
#[derive(Debug)]
pub(crate) struct PendingAcquire<W> {
    pub(crate) acquire: Acquire,
    pub(crate) origin: AcquireOrigin,
    /// [`DecisionMode::Take`] or [`DecisionMode::Probe`].
    pub(crate) mode: DecisionMode,
    pub(crate) waiter: W,
    pub(crate) arrival: Arrival,
    /// True once it has been in the queue, where the denials of later requests count its units.
    pub(crate) has_queued: bool,
    /// Deadline of the wait in the queue.
    pub(crate) wait_until: ShardTime,
    /// The wait for a change of its limit or bucket; set when the wait begins.
    pub(crate) change_wait: Option<CommitWait>,
    /// Deadline of the wait for the outcome of holds; set when the wait begins.
    pub(crate) hold_wait_until: Option<ShardTime>,
    /// Ticks since the remote requester's last keepalive. Counting ticks avoids dropping requests after the whole
    /// machine was paused.
    pub(crate) silent_ticks: u32,
}

impl<W: Waiter> PendingAcquire<W> {
    /// Creates a request that arrived at `now`.
    pub(crate) fn new(acquire: Acquire, origin: AcquireOrigin, waiter: W, now: ShardTime) -> Self {
        Self {
            acquire,
            origin,
            mode: DecisionMode::Take,
            waiter,
            arrival: Arrival::new(now, None),
            has_queued: false,
            wait_until: now.plus(acquire.max_wait_ns),
            change_wait: None,
            hold_wait_until: None,
            silent_ticks: 0,
        }
    }

    /// Builds the leader's input, with `ahead` units of other requests in front of this one.
    pub(crate) fn input(&self, ahead: u64) -> AcquireInput {
        AcquireInput { ahead, ..self.acquire.input() }
    }

    /// Converts the request into an entry of its bucket's queue.
    pub(crate) fn into_queued(self) -> QueuedRequest<Self> {
        let (Acquire { bucket, cost: units, .. }, until) = (self.acquire, self.wait_until);
        QueuedRequest {
            bucket,
            units,
            until,
            arrival: self.arrival,
            request: Self { has_queued: true, change_wait: None, ..self },
        }
    }

    /// True if a denied request can queue at `position`: its maximum wait is long enough, and the queue has capacity.
    pub(crate) fn may_queue(&self, step: &LeaderStep<'_>, status: &BucketStatus, position: QueuePosition) -> bool {
        let Acquire { bucket, cost, .. } = self.acquire;
        if !self.may_wait(step.now, position) {
            return false;
        }

        let in_time = step.now.plus(status.retry_after_ns) <= self.wait_until;
        match step.state().algorithm(bucket.limit) {
            // A leaky bucket's capacity bounds its queue.
            Some(Algorithm::LeakyBucket(_)) => in_time && position.units.saturating_add(cost) <= status.limit,
            // A permit may be released at any time, so waiting is always worthwhile.
            Some(Algorithm::Concurrency { .. }) => true,
            _ => in_time,
        }
    }

    /// True if the request's maximum wait has not ended, and the queue has capacity.
    pub(crate) fn may_wait(&self, now: ShardTime, position: QueuePosition) -> bool {
        self.acquire.max_wait_ns > 0 && now < self.wait_until && position.requests < MAX_QUEUED
    }

    /// Records a keepalive from the requesting node.
    pub(crate) fn record_keepalive(&mut self) {
        if !Planted::QueueHeartbeatIgnored.is_made() {
            self.silent_ticks = 0;
        }
    }

    /// Counts a tick since the last keepalive.
    pub(crate) fn tick(&mut self) {
        self.silent_ticks += 1;
    }

    /// True if the request's keepalives have timed out: its node has died or lost the request.
    pub(crate) fn has_missed_keepalives(&self) -> bool {
        self.waiter.is_remote() && self.silent_ticks > MAX_SILENT_TICKS
    }
}
