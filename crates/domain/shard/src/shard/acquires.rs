//! Serves acquire requests in the order of their arrival, including those that wait at their bucket.
//!
//! # Invariants
//!
//! - A request is charged only by the decision that admits it. It holds no units of its bucket while it waits.
//! - A request is decided behind the units of the earlier requests that are queued at its bucket.
//! - A part of a larger request is rejected once a handover is requested, so no new hold delays the handover.
//! - A node without a lease decides nothing.

use tollgate_limiter::{Algorithm, BucketId, BucketStatus, Charge, Decision, DecisionMode, Planted, ShardTime};

use super::Shard;
use crate::all_or_none::charge_all_or_none;
use crate::commit_wait::CommitWait;
use crate::context::{Context, LeaderStep};
use crate::delayed_replies::ReplyContent;
use crate::pending_acquire::PendingAcquire;
use crate::queues::{QueuePosition, QueuedRequest, Queues};
use crate::request::{Acquire, RequestPart};
use crate::requester::Waiter;
use crate::response::{BucketResult, Held, Outcome};
use crate::seniority::Regrouping;

/// Why a request is still undecided after an attempt.
enum Blocked<W> {
    /// It has to queue until this time.
    UntilTurn(PendingAcquire<W>, ShardTime),
    /// Its limit or bucket is about to change.
    ByChange(PendingAcquire<W>),
}

impl<W: Waiter> Shard<W> {
    /// Decides all buckets of a request in one step. The response is empty if one of them has to wait.
    pub(super) fn acquire_all(&mut self, step: &mut LeaderStep<'_>, parts: &[RequestPart], waiter: W) {
        let now = step.now;
        if !step.context.has_lease {
            return self.reply(waiter, vec![BucketResult::UNAVAILABLE; parts.len()]);
        }
        if parts.iter().any(|part| awaits_change(step.context, &part.acquire))
            || !self.options.leader.budget.always_fits(parts.len())
        {
            return self.reply(waiter, Vec::new());
        }

        let (mut results, mut awaits_commit) = (vec![BucketResult::UNAVAILABLE; parts.len()], false);
        let is_admitted = charge_all_or_none(parts.len(), |index, mode| {
            let RequestPart { acquire, origin, is_shadow } = &parts[index];
            let charge = self.decide_without_waiting(step.decision_context(), mode, &acquire.input(), *origin);
            let outcome = match charge.decision {
                Decision::Admitted(status, receipt) => Outcome::Admitted(status, Some(receipt)),
                Decision::Denied(status) => Outcome::Denied(status),
                Decision::Wait | Decision::Refused(_) => return None,
            };
            results[index] = BucketResult::decided(outcome, now);
            awaits_commit |= charge.awaits_commit;
            Some(*is_shadow || matches!(outcome, Outcome::Admitted(..)))
        });
        let Some(is_admitted) = is_admitted else { return self.reply(waiter, Vec::new()) };

        for (part, result) in parts.iter().zip(&results) {
            if let Outcome::Denied(status) = &result.outcome {
                self.record_denial(&waiter, part.acquire.bucket, status, now);
            }
        }
        if is_admitted && awaits_commit {
            self.reply_on_commit(now, waiter, ReplyContent::AcquiredAll(results));
        } else {
            self.reply(waiter, results);
        }
    }

    /// Serves a request for one bucket that has just arrived.
    pub(super) fn acquire(&mut self, step: &mut LeaderStep<'_>, pending: PendingAcquire<W>) {
        // Refunded units and permits go to the earlier requests first.
        let bucket = pending.acquire.bucket;
        self.serve_hold_waiters(step);
        if self.waiting.queues.next_position(bucket) != QueuePosition::HEAD
            && matches!(step.state().algorithm(bucket.limit), Some(Algorithm::Concurrency { .. }))
        {
            self.waiting.queues.wake(bucket, step.now);
            self.serve_queues(step);
        }
        self.serve_last(step, pending);
    }

    /// Serves a request behind all earlier ones that wait at its bucket.
    pub(super) fn serve_last(&mut self, step: &mut LeaderStep<'_>, pending: PendingAcquire<W>) {
        let (bucket, now) = (pending.acquire.bucket, step.now);
        let blocked = if self.waiting.is_changing(bucket) && pending.acquire.cost > 0 && step.context.has_lease {
            Some(Blocked::ByChange(pending))
        } else {
            let position = self.waiting.queues.position_of(bucket, pending.arrival);
            self.serve_at(step, pending, position)
        };
        match blocked {
            None => {}
            Some(Blocked::UntilTurn(pending, turn)) => {
                let join = if Planted::QueueIsAStack.is_made() { Queues::rejoin } else { Queues::join };
                join(&mut self.waiting.queues, pending.into_queued(), turn);
            }
            Some(Blocked::ByChange(mut pending)) => {
                pending.change_wait.get_or_insert(CommitWait::new(now, pending.wait_until));
                self.waiting.wait_for_change(pending);
            }
        }
    }

    /// Decides a request in its `position` in the bucket's queue, and responds unless it is blocked.
    fn serve_at(
        &mut self,
        step: &mut LeaderStep<'_>,
        pending: PendingAcquire<W>,
        position: QueuePosition,
    ) -> Option<Blocked<W>> {
        let now = step.now;

        // The next leader could not release a new hold.
        let is_part_during_handover = self.handover_until.is_some() && pending.acquire.is_part;

        // A second hold with one ID could never end, and its bucket's denials would wait for it.
        let is_duplicate = pending.acquire.hold.is_some_and(|id| self.holds.contains(id));
        if !step.context.has_lease || is_part_during_handover || is_duplicate {
            if pending.arrival.has_seniority() && !step.context.has_lease {
                self.regrouping = Regrouping::Due;
            }
            self.reply_outcome(pending, Outcome::Unavailable, now);
            return None;
        }
        if awaits_change(step.context, &pending.acquire) {
            return Some(Blocked::ByChange(pending));
        }
        if let Some(turn) = self.regrouping_turn(step, &pending, position) {
            return Some(Blocked::UntilTurn(pending, turn));
        }

        let input = pending.input(position.units);
        let mut decide = |mode| self.decide(step.decision_context(), mode, &input, pending.origin);
        let before = match pending.acquire.hold.map(|_| decide(DecisionMode::Probe).decision) {
            Some(Decision::Admitted(status, _)) => Some(status),
            _ => None,
        };
        let Charge { decision, awaits_commit } = decide(pending.mode);
        match decision {
            Decision::Admitted(status, receipt) => {
                let hold = pending.acquire.hold.filter(|_| receipt.units > 0);
                hold.inspect(|id| self.holds.open(*id, receipt));
                let held = hold.map(|id| Held { id, holder: self.options.node, before });
                let result =
                    BucketResult { held, ..BucketResult::decided(Outcome::Admitted(status, Some(receipt)), now) };
                if awaits_commit {
                    let wait = CommitWait::new(now, pending.wait_until);
                    self.delayed.delay(pending.waiter, ReplyContent::Acquired(result), wait);
                } else {
                    self.reply_committed(pending.waiter, ReplyContent::Acquired(result), now);
                }
            }
            Decision::Denied(status) => {
                if pending.acquire.max_wait_ns > 0 {
                    self.longest_queue = self.longest_queue.max(position.requests + 1);
                }
                if pending.may_queue(step, &status, position) {
                    let turn = now.plus(status.retry_after_ns).min(pending.wait_until);
                    return Some(Blocked::UntilTurn(pending, turn));
                }
                if pending.has_queued {
                    self.units_regained(pending.acquire.bucket, now);
                }
                self.deny(pending, status, now);
            }
            Decision::Refused(refusal) => self.reply_outcome(pending, Outcome::Refused(refusal), now),
            Decision::Wait => return Some(Blocked::ByChange(pending)),
        }
        None
    }

    /// Returns the turn of a request that fits now, but must wait for earlier ones to return to the queue.
    fn regrouping_turn(
        &mut self,
        step: &mut LeaderStep<'_>,
        pending: &PendingAcquire<W>,
        position: QueuePosition,
    ) -> Option<ShardTime> {
        if !(pending.arrival.has_seniority() && pending.may_wait(step.now, position)) {
            return None;
        }
        self.regrouping.begin_if_due(step.now, self.round_trip_ns);
        let end = self.regrouping.end(step.now)?;
        let input = pending.input(position.units);
        let probe = self.decide(step.decision_context(), DecisionMode::Probe, &input, pending.origin);
        matches!(probe.decision, Decision::Admitted(..)).then(|| end.min(pending.wait_until))
    }

    /// Denies a request. If the denial depends on open holds, the request waits for their outcome first.
    fn deny(&mut self, mut pending: PendingAcquire<W>, status: BucketStatus, now: ShardTime) {
        let Acquire { bucket, cost, hold_wait_ns, .. } = pending.acquire;
        if self.is_held(bucket) {
            if hold_wait_ns == 0 && cost > 0 {
                return self.reply_outcome(pending, Outcome::Contended(status), now);
            }
            let until = *pending.hold_wait_until.get_or_insert(now.plus(hold_wait_ns));
            if until > now && self.waiting.for_holds.has_capacity(bucket) {
                return self.waiting.for_holds.join(PendingAcquire { change_wait: None, ..pending }, &self.holds);
            }
        }
        self.record_denial(&pending.waiter, bucket, &status, now);
        self.reply_outcome(pending, Outcome::Denied(status), now);
    }

    /// Records a denial that another node will cache.
    fn record_denial(&mut self, waiter: &W, bucket: BucketId, status: &BucketStatus, now: ShardTime) {
        if waiter.is_remote() {
            self.cached_denials.record(bucket, now.plus(status.retry_after_ns));
        }
    }

    /// Serves the requests that waited for a change. Those that must wait again keep their order.
    pub(super) fn serve_after_change(&mut self, step: &mut LeaderStep<'_>) {
        if !self.waiting.is_any_changing() {
            return;
        }
        let mut waiting = self.waiting.take_for_change(step.now);

        // Requests that have waited for holds arrived before the others.
        waiting.sort_by_key(|pending| pending.hold_wait_until.is_none());
        self.serve_queues(step);
        self.serve_hold_waiters(step);
        for pending in waiting.into_iter().filter(|pending| !pending.waiter.is_gone()) {
            self.serve_last(step, pending);
        }
    }

    /// Takes a bucket's cancelled requests.
    pub(super) fn take_cancelled(
        &mut self,
        now: ShardTime,
        bucket: BucketId,
        has_cancelled: impl Fn(&PendingAcquire<W>) -> bool,
    ) -> Vec<PendingAcquire<W>> {
        let cancelled = self.waiting.take_cancelled(bucket, has_cancelled);
        if !cancelled.is_empty() {
            // Other requests' `retry_after` included the cancelled units.
            self.units_regained(bucket, now);
        }
        cancelled
    }

    /// Serves the queued requests whose turn has come.
    pub(super) fn serve_queues(&mut self, step: &mut LeaderStep<'_>) {
        let now = step.now;
        while let Some(QueuedRequest { bucket, request, .. }) = self.waiting.queues.take_due(now) {
            if request.waiter.is_gone() {
                self.units_regained(bucket, now);
                continue;
            }

            let (head, turn) = match self.serve_at(step, request, QueuePosition::HEAD) {
                None => continue,
                Some(Blocked::UntilTurn(head, turn)) => (head, turn),
                Some(Blocked::ByChange(head)) => {
                    // The commit of the change wakes the queue.
                    self.waiting.mark_changing(bucket);
                    (head, ShardTime::MAX)
                }
            };
            let next = Planted::HeadLosesPlace.is_made().then(|| self.waiting.queues.take_due(now)).flatten();
            [head.into_queued()].into_iter().chain(next).for_each(|first| self.waiting.queues.rejoin(first, turn));
        }

        while let Some(expired) = self.waiting.queues.take_expired(now) {
            // Its maximum wait has ended, so it is served like a new request that cannot queue.
            self.serve_last(step, expired.request);
            self.units_regained(expired.bucket, now);
        }
    }

    /// Serves the hold waiters of each bucket that may have regained units. Queued requests whose turn has come go first.
    pub(super) fn serve_hold_waiters(&mut self, step: &mut LeaderStep<'_>) {
        if self.waiting.for_holds.is_any_woken() {
            self.serve_queues(step);
            self.waiting.for_holds.take_woken().into_iter().for_each(|pending| self.serve_last(step, pending));
        }
    }

    /// Serves the waiters of a bucket whose denials a confirmed hold has made final.
    pub(super) fn hold_confirmed(&mut self, step: &mut LeaderStep<'_>, bucket: BucketId) {
        self.serve_hold_waiters(step);
        for pending in self.waiting.for_holds.take_confirmed(bucket, &self.holds) {
            self.serve_last(step, PendingAcquire { hold_wait_until: Some(step.now), ..pending });
        }
    }
}

/// True if the shard has not applied the latest definition of a request's limit. Changes to other limits cause no wait.
fn awaits_change(context: &Context<'_>, acquire: &Acquire) -> bool {
    let Context { state, limits, .. } = context;
    // Inline limits have no version.
    if acquire.inline.is_some() || state.limits_version() >= limits.version().max(acquire.version) {
        return false;
    }
    let newest = limits.with_id(acquire.bucket.limit).map(|limit| limit.algorithm);
    acquire.version > limits.version() || state.algorithm(acquire.bucket.limit).map(Algorithm::uncorrected) != newest
}
