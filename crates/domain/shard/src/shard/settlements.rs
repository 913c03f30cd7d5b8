//! Serves settlements, corrections, renewals and resets.

use tollgate_limiter::{
    BucketId, Correction, Planted, Receipt, SettleError, Settled, Settlement, SettlementId, ShardTime,
};

use super::Shard;
use crate::context::{Context, Leading};
use crate::deferred_replies::Deferred;
use crate::requester::Waiter;
use crate::response::{SettleFailure, Unavailable, settled_by};

impl<W: Waiter> Shard<W> {
    /// Settles one part of a reservation, and responds after the commit.
    pub(super) fn settle(&mut self, leading: &mut Leading<'_>, settlement: &Settlement, waiter: W) {
        let Settlement { id, request, receipt, .. } = settlement;
        if is_not_counted_yet(leading.context, receipt.bucket) {
            // Otherwise a local fallback charge would be acknowledged without being counted.
            return self.reply(waiter, Err::<Settled, SettleFailure>(Unavailable.into()));
        }
        if leading.leader.awaits_inline(leading.context.state, leading.now, settlement) {
            // The caller retries, which succeeds once the inline limit has committed.
            return self.reply(waiter, Err::<Settled, SettleFailure>(Unavailable.into()));
        }

        let result = leading.leader.settle(leading.context.state, leading.now, settlement);
        self.reply_settled(leading.now, (receipt.bucket, *id, *request), result, waiter);
    }

    /// Changes a bucket's usage for an operator, and responds after the commit.
    pub(super) fn correct(
        &mut self,
        leading: &mut Leading<'_>,
        ids: (BucketId, u128),
        correction: Correction,
        waiter: W,
    ) {
        let (state, (bucket, request)) = (leading.context.state, ids);
        if !leading.leader.may_correct(state, leading.now, bucket) {
            return self.reply(waiter, Err::<Settled, SettleFailure>(Unavailable.into()));
        }
        let result = leading.leader.correct(state, leading.now, ids, correction);
        self.reply_settled(leading.now, (bucket, SettlementId::new(request, bucket.key), request), result, waiter);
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
                self.came_back(bucket, now);
                self.reply_on_commit(now, waiter, Deferred::Settled(settled));
            }
            Err(SettleError::UnderWay(record)) => {
                self.reply_on_commit(now, waiter, Deferred::UnderWay(id, request, record));
            }
            Err(SettleError::AlreadySettled(record)) => self.reply(waiter, settled_by(request, record)),
            Err(error @ SettleError::Expired) => self.reply(waiter, Err::<Settled, SettleFailure>(error.into())),
        }
    }

    /// Extends a permit, and responds when that is committed.
    pub(super) fn renew(&mut self, leading: &mut Leading<'_>, receipt: &Receipt, ttl_ns: i64, waiter: W) {
        if leading.leader.renew(leading.context.state, leading.now, receipt, ttl_ns) {
            if Planted::RenewedBeforeCommit.is_made() {
                return self.reply(waiter, Ok::<_, SettleFailure>(Settled::default()));
            }
            self.reply_on_commit(leading.now, waiter, Deferred::Settled(Settled::default()));
        } else {
            self.reply(waiter, Err::<Settled, SettleFailure>(SettleError::Expired.into()));
        }
    }

    /// Refills a bucket completely, and responds after the commit.
    pub(super) fn reset(&mut self, leading: &mut Leading<'_>, bucket: BucketId, request: u128, waiter: W) {
        if leading.state().has_deposed(leading.now) {
            // A reset would hand out the units that a deposed leader may still spend a second time.
            return self.reply(waiter, Err::<(), _>(Unavailable));
        }
        let bucket = leading.leader.location(bucket);
        if leading.leader.reset_once(leading.context.state, bucket, request, leading.now) {
            self.came_back(bucket, leading.now);
        } else if !leading.leader.is_resetting(bucket) {
            return self.reply(waiter, Ok::<(), Unavailable>(()));
        }
        self.reply_on_commit(leading.now, waiter, Deferred::Done);
    }
}

/// True if a bucket's limit is among the latest limits but the shard has not applied it yet.
fn is_not_counted_yet(context: &Context<'_>, bucket: BucketId) -> bool {
    context.state.algorithm(bucket.limit).is_none() && context.limits.with_id(bucket.limit).is_some()
}
