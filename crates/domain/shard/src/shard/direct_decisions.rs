//! Decisions for a thread that has locked the shards of a request, and needs their results immediately.
//!
//! # Invariants
//!
//! - A direct decision overtakes no request that waits for its turn or for a change. Such a request needs a step.
//! - [`Shard::direct_time`] permits none during a handover, with other limits, or after another leader's takeover.

use tollgate_limiter::{
    AcquireInput, AcquireOrigin, BucketId, BucketStatus, Charge, Decision, DecisionMode, Receipt, ShardTime, State,
};

use super::{Phase, Shard};
use crate::context::DecisionContext;
use crate::delayed_replies::ReplyContent;
use crate::requester::Waiter;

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
    /// `step`. If an admission awaits a commit, call [`Shard::await_commit`] before any step.
    #[inline]
    pub fn decide_directly(
        &mut self,
        mode: DecisionMode,
        state: &State,
        now: ShardTime,
        input: &AcquireInput,
        origin: AcquireOrigin,
    ) -> Charge {
        let Some(mut leader) = self.take_leader() else { return Decision::Wait.into() };
        let charge =
            self.decide_without_waiting(DecisionContext { leader: &mut leader, state, now }, mode, input, origin);
        self.phase = Phase::Leading(leader);
        charge
    }

    /// Responds to `waiter` with [`ShardResponse::Done`](crate::ShardResponse::Done) once the direct decisions so far have
    /// committed. After any other response, the caller must refund their units instead of reporting them.
    pub fn await_commit(&mut self, now: ShardTime, waiter: W) {
        self.reply_on_commit(now, waiter, ReplyContent::DirectCharges);
    }

    /// Refunds `units` of a receipt at the [`Shard::direct_time`], without recording a settlement. Returns `false`, and
    /// changes nothing, if the refund needs a commit, or if a waiting request or another node must learn of it.
    pub fn refund_directly(&mut self, state: &State, now: ShardTime, receipt: &Receipt, units: u64) -> bool {
        let is_unnoticed = self.waiting.is_empty_at(receipt.bucket)
            && !self.is_held(receipt.bucket)
            && !self.cached_denials.contains(receipt.bucket, now);
        let Phase::Leading(leader) = &mut self.phase else { return false };
        let is_direct = is_unnoticed && leader.may_give_back(state, receipt);
        if is_direct {
            leader.give_back(state, now, receipt, units);
        }
        is_direct
    }

    /// Returns whether direct decisions have left work for an [`Input::Decided`](crate::Input::Decided): an effect, a
    /// sweep, a proposal, a beat or a timer.
    pub fn needs_step(&self, state: &State, now: ShardTime) -> bool {
        let Phase::Leading(leader) = &self.phase else { return false };
        let timeout = now.plus(self.options.deadline_ns);
        !self.effects.is_empty()
            || self.is_sweep_due()
            || !self.delayed.is_empty() && self.wake_at.is_none_or(|set| timeout < set)
            || self.proposed_at.is_none() && leader.is_proposal_due()
            || self.needs_beat(state, now)
    }
}
