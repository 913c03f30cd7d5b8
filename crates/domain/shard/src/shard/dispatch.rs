//! Dispatches each request to the method that serves it.

use tollgate_limiter::{AcquireOrigin, DecisionMode, Planted};

use super::Shard;
use crate::context::{Context, Leading};
use crate::deferred_replies::DeferredReply;
use crate::pending_acquire::Pending;
use crate::request::{ShardCall, ShardRequest};
use crate::requester::{Waiter, has_departed};
use crate::response::Answer;

impl<W: Waiter> Shard<W> {
    pub(super) fn process_all(&mut self, context: &Context<'_>, calls: Vec<ShardCall<W>>) {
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

    pub(super) fn process(&mut self, leading: &mut Leading<'_>, call: ShardCall<W>) {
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
}
