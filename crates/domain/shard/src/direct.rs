//! Synchronous decisions for a caller with exclusive access to the shard. They need no waiters or effects.

use tollgate_limiter::{
    AcquireInput, AcquireOrigin, BucketId, BucketStatus, Decision, DecisionMode, Planted, Receipt, ShardTime, State,
};

use crate::holds::{HoldId, HoldKind};
use crate::request::{Acquire, Answer, Outcome, ShardRequest, ShardResponse};
use crate::waiter::Waiter;
use crate::{Phase, Shard};

/// New buckets after which a sweep is due.
const BUCKETS_PER_SWEEP: u64 = 128;

/// Up to this many buckets, only the tick sweeps. Warm buckets would otherwise be dropped and created again all the time.
const UNSWEPT_BUCKETS: u64 = 4_096;

impl<W: Waiter> Shard<W> {
    /// Returns the shard time for direct decisions at this limits version, or `None` if requests must go through
    /// `step`. The caller checks the node's lease.
    pub fn direct_time(&mut self, state: &State, mono_ns: i64, version: u64) -> Option<ShardTime> {
        let Phase::Leading(leader) = &mut self.phase else { return None };
        let is_ready = self.handover_until.is_none() && state.limits_version() == version && leader.sync_with(state);
        is_ready.then(|| self.clock.now(mono_ns))
    }

    /// See [`Leader::admit_warm`](tollgate_limiter::Leader::admit_warm).
    #[inline(always)]
    pub fn admit_warm(
        &mut self,
        mode: DecisionMode,
        state: &State,
        now: ShardTime,
        bucket: BucketId,
        cost: u64,
    ) -> Option<BucketStatus> {
        match &mut self.phase {
            Phase::Leading(leader) if self.waiting.is_empty_at(bucket) => {
                leader.admit_warm(mode, state, now, bucket, cost)
            }
            _ => None,
        }
    }

    /// Decides a request at the [`Shard::direct_time`]. A request that is neither admitted nor denied must go through
    /// `step`.
    #[inline]
    pub fn decide_directly(
        &mut self,
        mode: DecisionMode,
        state: &State,
        now: ShardTime,
        ask: &AcquireInput,
        origin: AcquireOrigin,
    ) -> Decision {
        let leader = match &mut self.phase {
            Phase::Leading(leader) if self.waiting.is_empty_at(ask.bucket) => leader,
            _ => return Decision::Wait(None),
        };
        // Only a step can invalidate the denials of an inline bucket that moves.
        if self.remotely_cached.is_any(now) && leader.location(ask.bucket) != ask.bucket {
            return Decision::Wait(None);
        }

        let buckets = leader.buckets();
        let mut decision = leader.decide_in(mode, state, now, ask, origin);
        if buckets > UNSWEPT_BUCKETS {
            self.unswept += leader.buckets() - buckets;
        }
        if matches!(decision, Decision::Denied(_)) && self.holds.units(ask.bucket) > 0 {
            decision = Decision::Wait(None);
        }
        decision
    }

    /// Refunds `units` of a receipt at the [`Shard::direct_time`], without recording a settlement. Returns `false`, and
    /// changes nothing, if the refund needs a commit, or if a waiting request or another node must learn of it.
    pub fn refund_directly(&mut self, state: &State, now: ShardTime, receipt: &Receipt, units: u64) -> bool {
        let Phase::Leading(leader) = &mut self.phase else { return false };
        let is_direct = !receipt.is_of_permit()
            && !receipt.is_durable()
            && self.waiting.is_empty_at(receipt.bucket)
            && !self.remotely_cached.contains(receipt.bucket, now);
        if is_direct {
            leader.give_back(state, now, receipt, units);
        }
        is_direct
    }

    /// Serves a [`ShardRequest::GiveBack`], `Cancel` or `Release` like [`Shard::refund_directly`]. Returns `false`, and
    /// changes nothing, if it must go through `step`.
    pub fn undo_directly(&mut self, state: &State, now: ShardTime, request: &ShardRequest) -> bool {
        let (hold, receipt) = match *request {
            _ if Planted::HoldNeverReleased.is_made() => return false,
            ShardRequest::GiveBack(receipt) => (None, receipt),
            ShardRequest::Cancel(hold, receipt) => (Some(hold), receipt),
            ShardRequest::Release(hold) if let Some(receipt) = self.holds.receipt(hold) => (Some(hold), receipt),
            _ => return false,
        };
        let is_refunded = self.refund_directly(state, now, &receipt, receipt.units);
        if is_refunded && let Some(hold) = hold {
            self.holds.release(hold);
        }
        is_refunded
    }

    /// Serves a local or remote router's request at the [`Shard::direct_time`]. Returns `None` if it must go through
    /// `step`.
    pub fn respond_directly(
        &mut self,
        state: &State,
        now: ShardTime,
        request: &ShardRequest,
        is_remote: bool,
    ) -> Option<ShardResponse> {
        let kind = if is_remote { HoldKind::Expiring } else { HoldKind::Local };
        match request {
            ShardRequest::Acquire(acquire) => {
                self.acquire_directly(state, now, acquire, AcquireOrigin::default(), kind)
            }
            ShardRequest::AcquireFrom(acquire, origin) => self.acquire_directly(state, now, acquire, *origin, kind),
            ShardRequest::AcquirePart(acquire, origin, most) => {
                let may_last = is_remote && self.holds.may_last(acquire.bucket, acquire.cost, *most, now);
                let kind = if may_last { HoldKind::Lasting } else { kind };
                self.acquire_directly(state, now, acquire, *origin, kind)
            }
            ShardRequest::Probe(acquire, origin) if acquire.version <= state.limits_version() => {
                match self.decide_directly(DecisionMode::Probe, state, now, &acquire.input(), *origin) {
                    Decision::Admitted(status, receipt) => Some(self.admit(None, kind, status, receipt, None).into()),
                    Decision::Denied(status) => Some(self.denial(acquire.bucket, status, kind, now)),
                    Decision::Wait(_) | Decision::Refused(_) => None,
                }
            }
            ShardRequest::Confirm(hold) if !self.are_holds_awaited() => {
                Some(self.holds.confirm(*hold, now).is_some().into())
            }
            _ => None,
        }
    }

    /// Serves a [`ShardRequest::Keep`], which depends on neither the time nor the replicated state. Returns `false`, and
    /// changes nothing, if it must go through `step`.
    pub fn keep_directly(&mut self, hold: HoldId) -> bool {
        !self.are_holds_awaited() && self.holds.keep(hold)
    }

    /// Returns whether a request or a handover waits for holds to end.
    fn are_holds_awaited(&self) -> bool {
        self.handover_until.is_some() || self.waiting.for_holds.buckets().next().is_some()
    }

    fn acquire_directly(
        &mut self,
        state: &State,
        now: ShardTime,
        acquire: &Acquire,
        origin: AcquireOrigin,
        kind: HoldKind,
    ) -> Option<ShardResponse> {
        if acquire.version > state.limits_version() {
            return None;
        }
        let ask = acquire.input();
        let before = if acquire.hold.is_none() {
            None
        } else if ask.usable_ns == 0
            && let Some(status) = self.admit_warm(DecisionMode::Check, state, now, ask.bucket, ask.cost)
        {
            Some(status)
        } else {
            match self.decide_directly(DecisionMode::Check, state, now, &ask, origin) {
                Decision::Admitted(status, _) => Some(status),
                Decision::Denied(_) => None,
                Decision::Wait(_) | Decision::Refused(_) => return None,
            }
        };
        match self.decide_directly(DecisionMode::Immediate, state, now, &ask, origin) {
            Decision::Admitted(status, receipt) => Some(self.admit(acquire.hold, kind, status, receipt, before).into()),
            Decision::Denied(status) if acquire.patience_ns == 0 => Some(self.denial(ask.bucket, status, kind, now)),
            Decision::Denied(_) | Decision::Wait(_) | Decision::Refused(_) => None,
        }
    }

    /// Builds the response for a final denial, which a remote router will cache.
    fn denial(&mut self, bucket: BucketId, status: BucketStatus, kind: HoldKind, now: ShardTime) -> ShardResponse {
        if kind != HoldKind::Local {
            self.remotely_cached.note(bucket, now.plus(status.retry_after_ns));
        }
        Answer::decided(Outcome::Denied(status), now).into()
    }

    /// Returns whether direct decisions have left work for an [`Input::Decided`](crate::Input::Decided): a sweep, a proposal or a timer.
    pub fn needs_step(&mut self, state: &State, now: ShardTime) -> bool {
        let Phase::Leading(leader) = &self.phase else { return false };
        let needs_timer = |next: Option<ShardTime>| next.is_some_and(|next| self.wake_at.is_none_or(|set| next < set));
        self.unswept >= BUCKETS_PER_SWEEP
            || needs_timer(self.holds.next_end())
            || self.may_propose(now)
                && (leader.is_proposal_due(state, now) || needs_timer(leader.next_early_proposal()))
    }
}
