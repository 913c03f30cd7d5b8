//! Dispatches the requests to a shard, and serves refunds, settlements, renewals, resets and corrections.

use std::collections::BTreeSet;

use tollgate_limiter::{
    AcquireOrigin, BucketId, Correction, Credit, DecisionMode, Planted, Receipt, SettleError, Settled, Settlement,
    SettlementId, ShardTime, SpentAt,
};

use crate::commit_wait::CommitWait;
use crate::deferred::{Deferred, DeferredReply};
use crate::leading::Leading;
use crate::pending::Pending;
use crate::request::settled_by;
use crate::waiter::has_departed;
use crate::{
    Answer, Context, Effect, SettleFailure, Shard, ShardCall, ShardRequest, ShardResponse, Unavailable, Waiter,
};

impl<W: Waiter> Shard<W> {
    pub(crate) fn process_all(&mut self, context: &Context<'_>, calls: Vec<ShardCall<W>>) {
        if !self.is_leading() {
            let unprocessed = calls.into_iter().filter_map(|call| call.unprocessed(Answer::UNAVAILABLE));
            return unprocessed.for_each(|(waiter, response)| self.reply(waiter, response));
        }
        self.effects.reserve(calls.len());
        self.with_leader(context, |this, leading| {
            calls.into_iter().for_each(|call| this.process(leading, call));
            this.sweep_after_decisions(leading);
        });
    }

    pub(crate) fn process(&mut self, leading: &mut Leading<'_>, call: ShardCall<W>) {
        let now = leading.now;
        match (call.request, call.waiter) {
            (ShardRequest::Acquire(acquire), Some(waiter)) => {
                self.acquire(leading, Pending::new(acquire, AcquireOrigin::default(), waiter, now));
            }
            (
                ShardRequest::AcquireFrom(acquire, origin) | ShardRequest::AcquirePart(acquire, origin, _),
                Some(waiter),
            ) => self.acquire(leading, Pending::new(acquire, origin, waiter, now)),
            (ShardRequest::Check(acquire, origin), Some(waiter)) => {
                self.acquire(
                    leading,
                    Pending { mode: DecisionMode::Probe, ..Pending::new(acquire, origin, waiter, now) },
                );
            }
            (ShardRequest::AcquireAll(parts), Some(waiter)) => self.acquire_all(leading, &parts, waiter),
            (ShardRequest::Departed(bucket, requester), _) => {
                drop(self.take_departed(leading.now, bucket, |pending| has_departed(&pending.waiter, requester)));
                for DeferredReply { deferred, .. } in self.deferred.take_departed(requester) {
                    self.undo(leading, &deferred);
                }
            }
            (ShardRequest::StillWaits(bucket), Some(waiter)) => {
                // If the request is not waiting here, it or its response was lost, and the requester must retry.
                match self.waiting.find(bucket, waiter.requester()) {
                    Some(pending) if waiter.is_remote() => pending.heard(),
                    None if self.deferred.contains(waiter.requester()) => {}
                    Some(_) | None => self.reply(waiter, Answer::UNAVAILABLE),
                }
            }
            (ShardRequest::GiveBack(receipt) | ShardRequest::Cancel(_, receipt), _) => {
                self.give_back(leading, &receipt)
            }
            (ShardRequest::Release(hold), _) => {
                if let Some(receipt) = self.holds.release(hold) {
                    self.give_back(leading, &receipt);
                }
            }
            (ShardRequest::Keep(_), _) => {}
            (ShardRequest::Confirm(hold), waiter) => {
                let confirmed = self.holds.confirm(hold, now);
                waiter.into_iter().for_each(|waiter| self.reply(waiter, confirmed.is_some()));
                confirmed.into_iter().for_each(|bucket| self.hold_confirmed(leading, bucket));
                if Planted::LastingHoldRefunded.is_made() {
                    self.process(leading, ShardCall { request: ShardRequest::Release(hold), waiter: None });
                }
            }
            (ShardRequest::Settle(settlement), Some(waiter)) => self.settle(leading, &settlement, waiter),
            (ShardRequest::Renew(receipt, ttl_ns), Some(waiter)) => self.renew(leading, &receipt, ttl_ns, waiter),
            (ShardRequest::Return(receipt, hold), Some(waiter)) => {
                hold.and_then(|hold| self.holds.release(hold));
                self.take_back(leading, &receipt, waiter);
            }
            (ShardRequest::Reset(bucket, request), Some(waiter)) => self.reset(leading, bucket, request, waiter),
            (ShardRequest::Correct(bucket, request, correction), Some(waiter)) => {
                self.correct(leading, (bucket, request), correction, waiter);
            }
            (ShardRequest::Credit(credit), Some(waiter)) => self.credit(leading, &credit, waiter),
            (request, None) => debug_assert!(false, "{request:?} needs a response but has no waiter"),
        }
    }

    /// Refunds a receipt. Responds once its permit is free and cannot be issued later.
    fn take_back(&mut self, leading: &mut Leading<'_>, receipt: &Receipt, waiter: W) {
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

    /// Settles one part of a reservation, and responds after the commit.
    fn settle(&mut self, leading: &mut Leading<'_>, settlement: &Settlement, waiter: W) {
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
    fn correct(&mut self, leading: &mut Leading<'_>, ids: (BucketId, u128), correction: Correction, waiter: W) {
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
    fn renew(&mut self, leading: &mut Leading<'_>, receipt: &Receipt, ttl_ns: i64, waiter: W) {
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
    fn reset(&mut self, leading: &mut Leading<'_>, bucket: BucketId, request: u128, waiter: W) {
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

    /// Refunds units without a receipt. The response never waits, because a waiting request can fail as `Unavailable`,
    /// and its retry would refund the units again.
    fn credit(&mut self, leading: &mut Leading<'_>, credit: &Credit, waiter: W) {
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

    /// Refunds the admissions of a response that will not be sent.
    pub(crate) fn undo(&mut self, leading: &mut Leading<'_>, deferred: &Deferred) {
        for request in deferred.answers().iter().filter_map(Answer::undo) {
            self.process(leading, ShardCall { request, waiter: None });
        }
    }

    /// Refunds the units of a receipt.
    pub(crate) fn give_back(&mut self, leading: &mut Leading<'_>, receipt: &Receipt) {
        leading.leader.give_back(leading.context.state, leading.now, receipt, receipt.units);
        self.came_back(receipt.bucket, leading.now);
    }

    /// Wakes a bucket's waiters and invalidates its remotely cached denials, because it may have regained units.
    pub(crate) fn came_back(&mut self, bucket: BucketId, now: ShardTime) {
        self.waiting.wake(bucket, now);
        if self.remotely_cached.came_back(bucket, now) {
            self.effects.push(Effect::InvalidateDenials(bucket));
        }
    }

    pub(crate) fn reply_on_commit(&mut self, now: ShardTime, waiter: W, deferred: Deferred) {
        self.deferred.defer(waiter, deferred, CommitWait::new(now, now));
    }
}

/// True if a bucket's limit is among the latest limits but the shard has not applied it yet.
fn is_not_counted_yet(context: &Context<'_>, bucket: BucketId) -> bool {
    context.state.algorithm(bucket.limit).is_none() && context.limits.with_id(bucket.limit).is_some()
}
