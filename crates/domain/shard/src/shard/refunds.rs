//! Returns units and permits to their buckets.

use std::collections::BTreeSet;

use tollgate_limiter::{BucketId, Credit, Planted, Receipt, Refusal, ShardTime, SpentAt};

use super::Shard;
use crate::context::{Context, LeaderStep};
use crate::delayed_replies::ReplyContent;
use crate::request::ShardCall;
use crate::requester::Waiter;
use crate::response::{BucketResult, Outcome, Unavailable};
use crate::step::Effect;

impl<W: Waiter> Shard<W> {
    /// Refunds the units of a receipt.
    pub(super) fn refund(&mut self, step: &mut LeaderStep<'_>, receipt: &Receipt) {
        step.leader.give_back(step.context.state, step.now, receipt, receipt.units);
        self.units_regained(receipt.bucket, step.now);
    }

    /// Refunds the admissions of a response that will not be sent.
    pub(super) fn undo(&mut self, step: &mut LeaderStep<'_>, content: &ReplyContent) {
        for request in content.results().iter().filter_map(BucketResult::undo) {
            self.dispatch(step, ShardCall { request, waiter: None });
        }
    }

    /// Refunds a receipt. Responds once its permit is free and cannot be issued later.
    pub(super) fn release_permit(&mut self, step: &mut LeaderStep<'_>, receipt: &Receipt, waiter: W) {
        if let SpentAt::Claim(claim) = receipt.spent {
            // Cancel the waiting request. Its node forgets the claim after the response, so a later permit would leak.
            drop(self.take_cancelled(step.now, receipt.bucket, |pending| pending.acquire.claim == claim));
        }

        let may_have_permit = step.leader.may_have_permit(step.context.state, receipt);
        self.refund(step, receipt);
        if may_have_permit {
            // The permit stays taken if this leadership ends before the release commits.
            self.reply_on_commit(step.now, waiter, ReplyContent::Done);
        } else {
            self.reply(waiter, Ok::<(), Unavailable>(()));
        }
    }

    /// Refunds units without a receipt. The response of a quota waits for the commit.
    pub(super) fn credit(&mut self, step: &mut LeaderStep<'_>, credit: &Credit, waiter: W) {
        let (Context { state, has_lease, .. }, now) = (*step.context, step.now);
        if credit.algorithm.is_counter() && step.leader.counter(state, credit.key, now).is_some() {
            return self.reply(waiter, BucketResult::decided(Outcome::Refused(Refusal::WrongType), now));
        }
        let Some(status) = has_lease.then(|| step.leader.credit(state, now, credit)).flatten() else {
            return self.reply(waiter, BucketResult::UNAVAILABLE);
        };

        // Requests with other parameters share the usage, but are queued and cached under their own limit ids.
        let mut buckets = BTreeSet::from([credit.bucket(), step.leader.location(credit.bucket())]);
        buckets.extend(self.cached_denials.with_key(credit.key));
        let mut has_stale_denials = false;
        for bucket in buckets.into_iter().filter(|_| !Planted::DenialsOutliveCredit.is_made()) {
            has_stale_denials |= self.cached_denials.contains(bucket, now);
            self.units_regained(bucket, now);
        }
        let content = ReplyContent::Credited { status, has_stale_denials };
        if credit.algorithm.has_quota_period() {
            step.leader.request_stamp();
            self.reply_on_commit(now, waiter, content);
        } else {
            self.reply_committed(waiter, content, now);
        }
    }

    /// Wakes a bucket's waiters and invalidates its remotely cached denials, because it may have regained units.
    pub(super) fn units_regained(&mut self, bucket: BucketId, now: ShardTime) {
        self.waiting.wake(bucket, now);
        if self.cached_denials.invalidate(bucket, now) {
            self.effects.push(Effect::InvalidateDenials(bucket));
        }
    }
}
