//! Returns units and permits to their buckets.

use std::collections::BTreeSet;

use tollgate_limiter::{BucketId, Credit, Planted, Receipt, ShardTime, SpentAt};

use super::Shard;
use crate::context::{Context, Leading};
use crate::deferred_replies::Deferred;
use crate::request::ShardCall;
use crate::requester::Waiter;
use crate::response::{Answer, ShardResponse, Unavailable};
use crate::step::Effect;

impl<W: Waiter> Shard<W> {
    /// Refunds the units of a receipt.
    pub(super) fn give_back(&mut self, leading: &mut Leading<'_>, receipt: &Receipt) {
        leading.leader.give_back(leading.context.state, leading.now, receipt, receipt.units);
        self.came_back(receipt.bucket, leading.now);
    }

    /// Refunds the admissions of a response that will not be sent.
    pub(super) fn undo(&mut self, leading: &mut Leading<'_>, deferred: &Deferred) {
        for request in deferred.answers().iter().filter_map(Answer::undo) {
            self.process(leading, ShardCall { request, waiter: None });
        }
    }

    /// Refunds a receipt. Responds once its permit is free and cannot be issued later.
    pub(super) fn take_back(&mut self, leading: &mut Leading<'_>, receipt: &Receipt, waiter: W) {
        if let SpentAt::Claim(claim) = receipt.spent {
            // Cancel the waiting request. Its node forgets the claim after the response, so a later permit would leak.
            drop(self.take_departed(leading.now, receipt.bucket, |pending| pending.acquire.claim == claim));
        }

        let may_be_out = leading.leader.may_have_permit(leading.context.state, receipt);
        self.give_back(leading, receipt);
        if may_be_out {
            // The permit stays taken if this leadership ends before the release commits.
            self.reply_on_commit(leading.now, waiter, Deferred::Done);
        } else {
            self.reply(waiter, Ok::<(), Unavailable>(()));
        }
    }

    /// Refunds units without a receipt. The response never waits, because a waiting request can fail as `Unavailable`,
    /// and its retry would refund the units again.
    pub(super) fn credit(&mut self, leading: &mut Leading<'_>, credit: &Credit, waiter: W) {
        let (Context { state, has_lease, .. }, now) = (*leading.context, leading.now);
        let Some(status) = has_lease.then(|| leading.leader.credit(state, now, credit)).flatten() else {
            return self.reply(waiter, Answer::UNAVAILABLE);
        };

        // Requests with other parameters share the usage, but are queued and cached under their own limit ids.
        let mut buckets = BTreeSet::from([credit.bucket(), leading.leader.location(credit.bucket())]);
        buckets.extend(self.remotely_cached.with_key(credit.key));
        let mut has_stale_denials = false;
        for bucket in buckets.into_iter().filter(|_| !Planted::DenialsOutliveCredit.is_made()) {
            has_stale_denials |= self.remotely_cached.contains(bucket, now);
            self.came_back(bucket, now);
        }
        self.reply(waiter, ShardResponse::Credited { status, has_stale_denials });
    }

    /// Wakes a bucket's waiters and invalidates its remotely cached denials, because it may have regained units.
    pub(super) fn came_back(&mut self, bucket: BucketId, now: ShardTime) {
        self.waiting.wake(bucket, now);
        if self.remotely_cached.came_back(bucket, now) {
            self.effects.push(Effect::InvalidateDenials(bucket));
        }
    }
}
