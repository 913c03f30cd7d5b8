//! The decision at one bucket, which steps and direct decisions share.
//!
//! A request is decided and charged once. If its units exceed the committed grants, only its response waits.

use tollgate_limiter::{AcquireInput, AcquireOrigin, BucketId, Charge, Decision, DecisionMode, Lockout, Planted};

use super::Shard;
use crate::context::DecisionContext;
use crate::requester::Waiter;
use crate::step::Effect;

impl<W: Waiter> Shard<W> {
    /// Decides a request at one bucket.
    pub(super) fn decide(
        &mut self,
        DecisionContext { leader, state, now }: DecisionContext<'_>,
        mode: DecisionMode,
        input: &AcquireInput,
        mut origin: AcquireOrigin,
    ) -> Charge {
        // A denial that depends on open holds is not final, so it starts no block.
        if origin.lockout.is_some() && self.is_held(input.bucket) {
            origin.lockout = Some(Lockout::default());
        }

        let buckets = leader.buckets();
        let from = self.cached_denials.has_any(now).then(|| leader.location(input.bucket));
        let charge = leader.charge(mode, state, now, input, origin);
        self.count_new_buckets(buckets, leader.buckets());

        // Other parameters have moved an inline bucket, so the denials under the old ones are invalid.
        if let Some(from) = from.filter(|from| *from != leader.location(input.bucket))
            && !Planted::DenialsOutliveMove.is_made()
            && self.cached_denials.invalidate(from, now)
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
        context: DecisionContext<'_>,
        mode: DecisionMode,
        input: &AcquireInput,
        origin: AcquireOrigin,
    ) -> Charge {
        if !self.waiting.is_empty_at(input.bucket) {
            return Decision::Wait.into();
        }
        match self.decide(context, mode, input, origin) {
            Charge { decision: Decision::Denied(_), .. } if self.is_held(input.bucket) => Decision::Wait.into(),
            charge => charge,
        }
    }

    /// Returns whether some of a bucket's units may still be refunded.
    pub(super) fn is_held(&self, bucket: BucketId) -> bool {
        self.holds.oldest(bucket).is_some()
    }
}
