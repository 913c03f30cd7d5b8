//! Dispatches each request to the method that serves it.

use tollgate_limiter::{BucketId, DecisionMode, Planted};

use super::Shard;
use crate::context::{Context, LeaderStep};
use crate::delayed_replies::DelayedReply;
use crate::pending_acquire::PendingAcquire;
use crate::request::{ShardCall, ShardRequest};
use crate::requester::{Waiter, has_cancelled};
use crate::response::BucketResult;
use crate::seniority::Arrival;

impl<W: Waiter> Shard<W> {
    pub(super) fn dispatch_all(&mut self, context: &Context<'_>, calls: Vec<ShardCall<W>>) {
        if !self.is_leading() {
            let unprocessed = calls.into_iter().filter_map(|call| call.unprocessed(BucketResult::UNAVAILABLE));
            return unprocessed.for_each(|(waiter, response)| self.reply(waiter, response));
        }
        self.effects.reserve(calls.len());
        self.with_leader(context, |this, step| {
            calls.into_iter().for_each(|call| this.dispatch(step, call));
            this.sweep_after_decisions(step);
        });
    }

    pub(super) fn dispatch(&mut self, step: &mut LeaderStep<'_>, call: ShardCall<W>) {
        let now = step.now;
        match (call.request, call.waiter) {
            (ShardRequest::Acquire(acquire, origin, seniority), Some(waiter)) => {
                let arrival = Arrival::new(now, seniority);
                self.acquire(step, PendingAcquire { arrival, ..PendingAcquire::new(acquire, origin, waiter, now) });
            }
            (ShardRequest::Check(acquire, origin), Some(waiter)) => {
                self.acquire(
                    step,
                    PendingAcquire { mode: DecisionMode::Probe, ..PendingAcquire::new(acquire, origin, waiter, now) },
                );
            }
            (ShardRequest::AcquireAll(parts), Some(waiter)) => self.acquire_all(step, &parts, waiter),
            (ShardRequest::Departed(bucket, requester), _) => {
                self.regroup_at_next_leader();
                drop(self.take_cancelled(step.now, bucket, |pending| has_cancelled(&pending.waiter, requester)));
                for DelayedReply { content, .. } in self.delayed.take_cancelled(requester) {
                    self.undo(step, &content);
                }
            }
            (ShardRequest::StillWaits(bucket), Some(waiter)) => self.keep_alive(bucket, waiter),
            (ShardRequest::Refund(receipt), _) => self.refund(step, &receipt),
            (ShardRequest::Release(hold), _) => {
                if let Some(receipt) = self.holds.release(hold) {
                    self.refund(step, &receipt);
                }
            }
            (ShardRequest::Confirm(hold), waiter) => {
                let confirmed = self.holds.confirm(hold, now);
                waiter.into_iter().for_each(|waiter| self.reply(waiter, confirmed.is_some()));
                confirmed.into_iter().for_each(|bucket| self.hold_confirmed(step, bucket));
                if Planted::LastingHoldRefunded.is_made() {
                    self.dispatch(step, ShardCall { request: ShardRequest::Release(hold), waiter: None });
                }
            }
            (ShardRequest::Settle(settlement), Some(waiter)) => self.settle(step, &settlement, waiter),
            (ShardRequest::Renew(receipt, ttl_ns), Some(waiter)) => self.renew(step, &receipt, ttl_ns, waiter),
            (ShardRequest::Return(receipt, hold), Some(waiter)) => {
                hold.and_then(|hold| self.holds.release(hold));
                self.release_permit(step, &receipt, waiter);
            }
            (ShardRequest::Reset(bucket, request), Some(waiter)) => self.reset(step, bucket, request, waiter),
            (ShardRequest::Correct(bucket, request, correction, entitlement), Some(waiter)) => {
                self.correct(step, (bucket, request), (correction, entitlement), waiter);
            }
            (ShardRequest::Credit(credit), Some(waiter)) => self.credit(step, &credit, waiter),
            (ShardRequest::Count(counter_step), Some(waiter)) => {
                let wall_ns = step.context.clocks.wall_ns;
                self.count(step.decision_context(), wall_ns, &counter_step, waiter);
            }
            (request, None) => debug_assert!(false, "{request:?} needs a response but has no waiter"),
        }
    }

    /// If the request is not waiting here, it or its response was lost, and the requester must retry.
    fn keep_alive(&mut self, bucket: BucketId, waiter: W) {
        match self.waiting.find(bucket, waiter.requester()) {
            Some(pending) if waiter.is_remote() => pending.record_keepalive(),
            None if self.delayed.contains(waiter.requester()) => {}
            Some(_) | None => self.reply(waiter, BucketResult::UNAVAILABLE),
        }
    }
}
