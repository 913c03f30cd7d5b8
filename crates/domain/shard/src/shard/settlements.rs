//! Serves settlements, corrections, renewals and resets.
//!
//! # Invariants
//!
//! - A change is acknowledged only once it has committed, and so is its duplicate.
//! - No bucket is reset while a deposed leader may still spend its grants.

use tollgate_limiter::{
    BucketId, Correction, Entitlement, Planted, Receipt, SettleError, Settled, Settlement, SettlementId, ShardTime,
};

use super::Shard;
use crate::context::{Context, LeaderStep};
use crate::delayed_replies::ReplyContent;
use crate::requester::Waiter;
use crate::response::{SettleFailure, Unavailable, settled_by};

impl<W: Waiter> Shard<W> {
    /// Settles one part of a reservation, and responds after the commit.
    pub(super) fn settle(&mut self, step: &mut LeaderStep<'_>, settlement: &Settlement, waiter: W) {
        let Settlement { id, request, receipt, .. } = settlement;
        if is_limit_unapplied(step.context, receipt.bucket) {
            // Otherwise a local fallback charge would be acknowledged without being counted.
            return self.reply(waiter, Err::<Settled, SettleFailure>(Unavailable.into()));
        }
        if step.leader.awaits_inline(step.context.state, step.now, settlement) {
            // The caller retries, which succeeds once the inline limit has committed.
            return self.reply(waiter, Err::<Settled, SettleFailure>(Unavailable.into()));
        }

        let result = step.leader.settle(step.context.state, step.now, settlement);
        self.reply_settled(step.now, (receipt.bucket, *id, *request), result, waiter);
    }

    /// Changes a bucket's usage for an operator, and responds after the commit.
    pub(super) fn correct(
        &mut self,
        step: &mut LeaderStep<'_>,
        ids: (BucketId, u128),
        correction: (Correction, Entitlement),
        waiter: W,
    ) {
        let (state, (bucket, request)) = (step.context.state, ids);
        if !step.leader.may_correct(state, step.now, bucket) {
            return self.reply(waiter, Err::<Settled, SettleFailure>(Unavailable.into()));
        }
        let result = step.leader.correct(state, step.now, ids, correction);
        self.reply_settled(step.now, (bucket, SettlementId::new(request, bucket.key), request), result, waiter);
    }

    /// Responds to a settlement or a correction once its record is committed.
    fn reply_settled(
        &mut self,
        now: ShardTime,
        (bucket, id, request): (BucketId, SettlementId, u128),
        result: Result<Settled, SettleError>,
        waiter: W,
    ) {
        match result {
            Ok(settled) => {
                self.units_regained(bucket, now);
                self.reply_on_commit(now, waiter, ReplyContent::Settled(settled));
            }
            Err(SettleError::UnderWay(record)) => {
                self.reply_on_commit(now, waiter, ReplyContent::DuplicateSettlement(id, request, record));
            }
            Err(SettleError::AlreadySettled(record)) => self.reply(waiter, settled_by(request, record)),
            Err(error @ SettleError::Expired) => self.reply(waiter, Err::<Settled, SettleFailure>(error.into())),
        }
    }

    /// Extends a permit, and responds when that is committed.
    pub(super) fn renew(&mut self, step: &mut LeaderStep<'_>, receipt: &Receipt, ttl_ns: i64, waiter: W) {
        if step.leader.renew(step.context.state, step.now, receipt, ttl_ns) {
            if Planted::RenewedBeforeCommit.is_made() {
                return self.reply(waiter, Ok::<_, SettleFailure>(Settled::default()));
            }
            self.reply_on_commit(step.now, waiter, ReplyContent::Settled(Settled::default()));
        } else {
            self.reply(waiter, Err::<Settled, SettleFailure>(SettleError::Expired.into()));
        }
    }

    /// Refills a bucket completely, and responds after the commit.
    pub(super) fn reset(&mut self, step: &mut LeaderStep<'_>, bucket: BucketId, request: u128, waiter: W) {
        if step.state().has_deposed(step.now) {
            // A reset would hand out the units that a deposed leader may still spend a second time.
            return self.reply(waiter, Err::<(), _>(Unavailable));
        }
        let bucket = step.leader.location(bucket);
        if step.leader.reset_once(step.context.state, bucket, request, step.now) {
            self.units_regained(bucket, step.now);
        } else if !step.leader.is_resetting(bucket) {
            return self.reply(waiter, Ok::<(), Unavailable>(()));
        }
        self.reply_on_commit(step.now, waiter, ReplyContent::Done);
    }
}

/// True if a bucket's limit is among the latest limits but the shard has not applied it yet.
fn is_limit_unapplied(context: &Context<'_>, bucket: BucketId) -> bool {
    context.state.algorithm(bucket.limit).is_none() && context.limits.with_id(bucket.limit).is_some()
}
