//! The decision at one bucket, and the rule that charges all buckets of a request or none.
//!
//! A request is decided and charged once. If its units exceed the committed grants, only its response waits.

use tollgate_limiter::{
    AcquireInput, AcquireOrigin, BucketId, Charge, Decision, DecisionMode, Leader, Planted, ShardTime, State,
};

use crate::waiter::Waiter;
use crate::{Effect, Shard};

/// A leader and its replicated state at one instant.
pub(crate) struct Deciding<'a> {
    pub(crate) leader: &'a mut Leader,
    pub(crate) state: &'a State,
    pub(crate) now: ShardTime,
}

impl<W: Waiter> Shard<W> {
    /// Decides a request at one bucket.
    pub(crate) fn decide(
        &mut self,
        Deciding { leader, state, now }: Deciding<'_>,
        mode: DecisionMode,
        ask: &AcquireInput,
        origin: AcquireOrigin,
    ) -> Charge {
        let buckets = leader.buckets();
        let from = self.remotely_cached.is_any(now).then(|| leader.location(ask.bucket));
        let charge = leader.charge(mode, state, now, ask, origin);
        self.note_new_buckets(buckets, leader.buckets());

        // Other parameters have moved an inline bucket, so the denials under the old ones are invalid.
        if let Some(from) = from.filter(|from| *from != leader.location(ask.bucket))
            && !Planted::DenialsOutliveMove.is_made()
            && self.remotely_cached.came_back(from, now)
        {
            self.effects.push(Effect::InvalidateDenials(from));
        }
        charge
    }

    /// Like [`Shard::decide`], for a caller that cannot wait at the bucket. Returns [`Decision::Wait`] if it would
    /// overtake other requests, or if its denial depends on open holds.
    #[inline]
    pub(crate) fn decide_without_waiting(
        &mut self,
        deciding: Deciding<'_>,
        mode: DecisionMode,
        ask: &AcquireInput,
        origin: AcquireOrigin,
    ) -> Charge {
        if !self.waiting.is_empty_at(ask.bucket) {
            return Decision::Wait(None).into();
        }
        match self.decide(deciding, mode, ask, origin) {
            Charge { decision: Decision::Denied(_), .. } if self.is_held(ask.bucket) => Decision::Wait(None).into(),
            charge => charge,
        }
    }

    /// Returns whether some of a bucket's units may still be refunded.
    pub(crate) fn is_held(&self, bucket: BucketId) -> bool {
        self.holds.oldest(bucket).is_some()
    }
}

/// Charges all `buckets` of a request or none, and returns whether it is admitted. The caller holds their shards' locks.
///
/// `decide` decides the bucket at an index in a mode, and returns whether it lets the request pass. If that returns
/// `None`, so does this function, and nothing is charged.
#[inline(always)]
pub fn charge_all_or_none(buckets: usize, mut decide: impl FnMut(usize, DecisionMode) -> Option<bool>) -> Option<bool> {
    let Some(last) = buckets.checked_sub(1) else { return Some(true) };
    let mut may_pass = true;
    for index in 0..last {
        may_pass &= decide(index, DecisionMode::Check)?;
    }

    // The last bucket needs no separate check: if the others have capacity, its decision is final.
    let mode = if may_pass { DecisionMode::MayWait } else { DecisionMode::Check };
    if !(decide(last, mode)? && may_pass) {
        return Some(false);
    }
    for index in (0..last).filter(|_| !Planted::ProbeAdmits.is_made()) {
        assert!(decide(index, DecisionMode::Checked) == Some(true), "a bucket has changed under its lock");
    }
    Some(true)
}
