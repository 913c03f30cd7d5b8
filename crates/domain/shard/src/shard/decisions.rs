//! The decision at one bucket, and the rule that charges all buckets of a request or none.
//!
//! A request is decided and charged once. If its units exceed the committed grants, only its response waits.

use tollgate_limiter::{AcquireInput, AcquireOrigin, BucketId, Charge, Decision, DecisionMode, Planted};

use super::Shard;
use crate::context::Deciding;
use crate::requester::Waiter;
use crate::step::Effect;

impl<W: Waiter> Shard<W> {
    /// Decides a request at one bucket.
    pub(super) fn decide(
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
    pub(super) fn decide_without_waiting(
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
    pub(super) fn is_held(&self, bucket: BucketId) -> bool {
        self.holds.oldest(bucket).is_some()
    }
}
