//! Serves acquire requests in the order of their arrival, including those that wait at their bucket.

use tollgate_limiter::{Algorithm, BucketId, BucketStatus, Charge, Decision, DecisionMode, Planted, ShardTime};

use super::Shard;
use crate::all_or_none::charge_all_or_none;
use crate::commit_wait::CommitWait;
use crate::context::{Context, Leading};
use crate::deferred_replies::Deferred;
use crate::pending_acquire::Pending;
use crate::queues::{Place, Queues, Turn};
use crate::request::{Acquire, RequestPart};
use crate::requester::Waiter;
use crate::response::{Answer, Held, Outcome};

/// Why a request is still undecided after an attempt.
enum Blocked<W> {
    /// It has to queue until this time.
    UntilTurn(Pending<W>, ShardTime),
    /// Its limit or bucket is about to change.
    ByChange(Pending<W>),
}

impl<W: Waiter> Shard<W> {
    /// Decides all buckets of a request in one step. The response is empty if one of them has to wait.
    pub(super) fn acquire_all(&mut self, leading: &mut Leading<'_>, parts: &[RequestPart], waiter: W) {
        let now = leading.now;
        if !leading.context.has_lease {
            return self.reply(waiter, vec![Answer::UNAVAILABLE; parts.len()]);
        }
        if parts.iter().any(|part| awaits_change(leading.context, &part.acquire))
            || !self.options.leader.budget.always_fits(parts.len())
        {
            return self.reply(waiter, Vec::new());
        }

        let (mut answers, mut awaits_commit) = (vec![Answer::UNAVAILABLE; parts.len()], false);
        let is_admitted = charge_all_or_none(parts.len(), |index, mode| {
            let RequestPart { acquire, origin, is_shadow } = &parts[index];
            let charge = self.decide_without_waiting(leading.deciding(), mode, &acquire.input(), *origin);
            let outcome = match charge.decision {
                Decision::Admitted(status, receipt) => Outcome::Admitted(status, Some(receipt)),
                Decision::Denied(status) => Outcome::Denied(status),
                Decision::Wait(_) | Decision::Refused(_) => return None,
            };
            answers[index] = Answer::decided(outcome, now);
            awaits_commit |= charge.awaits_commit;
            Some(*is_shadow || matches!(outcome, Outcome::Admitted(..)))
        });
        let Some(is_admitted) = is_admitted else { return self.reply(waiter, Vec::new()) };

        for (part, answer) in parts.iter().zip(&answers) {
            if let Outcome::Denied(status) = &answer.outcome {
                self.note_denial(&waiter, part.acquire.bucket, status, now);
            }
        }
        if is_admitted && awaits_commit {
            self.reply_on_commit(now, waiter, Deferred::AcquiredAll(answers));
        } else {
            self.reply(waiter, answers);
        }
    }

    /// Serves a request for one bucket that has just arrived.
    pub(super) fn acquire(&mut self, leading: &mut Leading<'_>, pending: Pending<W>) {
        // Refunded units and permits go to the earlier requests first.
        let bucket = pending.acquire.bucket;
        self.serve_hold_waiters(leading);
        if self.waiting.queues.next_place(bucket) != Place::HEAD
            && matches!(leading.state().algorithm(bucket.limit), Some(Algorithm::Concurrency { .. }))
        {
            self.waiting.queues.wake(bucket, leading.now);
            self.serve_queues(leading);
        }
        self.serve_last(leading, pending);
    }

    /// Serves a request behind all that wait at its bucket.
    pub(super) fn serve_last(&mut self, leading: &mut Leading<'_>, pending: Pending<W>) {
        let (bucket, now) = (pending.acquire.bucket, leading.now);
        let blocked = if self.waiting.is_changing(bucket) && pending.acquire.cost > 0 && leading.context.has_lease {
            Some(Blocked::ByChange(pending))
        } else {
            self.serve_at(leading, pending, self.waiting.queues.next_place(bucket))
        };
        match blocked {
            None => {}
            Some(Blocked::UntilTurn(pending, turn)) => {
                let join = if Planted::QueueIsAStack.is_made() { Queues::rejoin } else { Queues::join };
                join(&mut self.waiting.queues, pending.into_turn(), turn);
            }
            Some(Blocked::ByChange(mut pending)) => {
                pending.change_wait.get_or_insert(CommitWait::new(now, pending.patient_until));
                self.waiting.wait_for_change(pending);
            }
        }
    }

    /// Decides a request in its `place` in the bucket's queue, and responds unless it is blocked.
    fn serve_at(&mut self, leading: &mut Leading<'_>, pending: Pending<W>, place: Place) -> Option<Blocked<W>> {
        let now = leading.now;

        // The next leader could not release a new hold.
        let is_too_late = self.handover_until.is_some() && pending.acquire.is_part;
        if !leading.context.has_lease || is_too_late {
            self.answer(pending, Outcome::Unavailable, now);
            return None;
        }
        if awaits_change(leading.context, &pending.acquire) {
            return Some(Blocked::ByChange(pending));
        }

        let ask = pending.ask(place.units);
        let mut decide = |mode| self.decide(leading.deciding(), mode, &ask, pending.origin);
        let before = match pending.acquire.hold.map(|_| decide(DecisionMode::Probe).decision) {
            Some(Decision::Admitted(status, _)) => Some(status),
            _ => None,
        };
        let Charge { decision, awaits_commit } = decide(pending.mode);
        match decision {
            Decision::Admitted(status, receipt) => {
                let hold = pending.acquire.hold.filter(|_| receipt.units > 0);
                hold.inspect(|id| self.holds.open(*id, receipt));
                let held = hold.map(|id| Held { id, holder: self.options.node, expires: true, before });
                let answer = Answer { held, ..Answer::decided(Outcome::Admitted(status, Some(receipt)), now) };
                if awaits_commit {
                    let wait = CommitWait::new(now, pending.patient_until);
                    self.deferred.defer(pending.waiter, Deferred::Acquired(answer), wait);
                } else {
                    self.report(pending.waiter, Deferred::Acquired(answer), now);
                }
            }
            Decision::Denied(status) => {
                if pending.acquire.patience_ns > 0 {
                    self.longest_queue = self.longest_queue.max(place.requests + 1);
                }
                if pending.may_queue(leading, &status, place) {
                    let turn = now.plus(status.retry_after_ns).min(pending.patient_until);
                    return Some(Blocked::UntilTurn(pending, turn));
                }
                self.deny(pending, status, now);
            }
            Decision::Refused(refusal) => self.answer(pending, Outcome::Refused(refusal), now),
            Decision::Wait(_) => return Some(Blocked::ByChange(pending)),
        }
        None
    }

    /// Denies a request. If the denial depends on open holds, the request waits for their outcome first.
    fn deny(&mut self, mut pending: Pending<W>, status: BucketStatus, now: ShardTime) {
        let Acquire { bucket, cost, hold_wait_ns, .. } = pending.acquire;
        if self.is_held(bucket) {
            if hold_wait_ns == 0 && cost > 0 {
                return self.answer(pending, Outcome::Contended(status), now);
            }
            let until = *pending.hold_until.get_or_insert(now.plus(hold_wait_ns));
            if until > now && self.waiting.for_holds.has_room(bucket) {
                return self.waiting.for_holds.join(Pending { change_wait: None, ..pending }, &self.holds);
            }
        }
        self.note_denial(&pending.waiter, bucket, &status, now);
        self.answer(pending, Outcome::Denied(status), now);
    }

    /// Records a denial that another node will cache.
    fn note_denial(&mut self, waiter: &W, bucket: BucketId, status: &BucketStatus, now: ShardTime) {
        if waiter.is_remote() {
            self.remotely_cached.note(bucket, now.plus(status.retry_after_ns));
        }
    }

    /// Serves the requests that waited for a change. Those that must wait again keep their order.
    pub(super) fn serve_changed(&mut self, leading: &mut Leading<'_>) {
        if !self.waiting.is_any_changing() {
            return;
        }
        let mut waiting = self.waiting.take_for_change(leading.now);

        // Requests that have waited for holds arrived before the others.
        waiting.sort_by_key(|pending| pending.hold_until.is_none());
        self.serve_queues(leading);
        self.serve_hold_waiters(leading);
        for pending in waiting.into_iter().filter(|pending| !pending.waiter.is_gone()) {
            self.serve_last(leading, pending);
        }
    }

    /// Takes a bucket's cancelled requests.
    pub(super) fn take_departed(
        &mut self,
        now: ShardTime,
        bucket: BucketId,
        has_departed: impl Fn(&Pending<W>) -> bool,
    ) -> Vec<Pending<W>> {
        let departed = self.waiting.take_departed(bucket, has_departed);
        if !departed.is_empty() {
            // Other requests' `retry_after` included the cancelled units.
            self.came_back(bucket, now);
        }
        departed
    }

    /// Serves the queued requests whose turn has come.
    pub(super) fn serve_queues(&mut self, leading: &mut Leading<'_>) {
        let now = leading.now;
        while let Some(Turn { bucket, request, .. }) = self.waiting.queues.take_due(now) {
            if request.waiter.is_gone() {
                self.came_back(bucket, now);
                continue;
            }

            let (head, turn) = match self.serve_at(leading, request, Place::HEAD) {
                None => continue,
                Some(Blocked::UntilTurn(head, turn)) => (head, turn),
                Some(Blocked::ByChange(head)) => {
                    // The commit of the change wakes the queue.
                    self.waiting.note_changing(bucket);
                    (head, ShardTime::MAX)
                }
            };
            let next = Planted::HeadLosesPlace.is_made().then(|| self.waiting.queues.take_due(now)).flatten();
            [head.into_turn()].into_iter().chain(next).for_each(|first| self.waiting.queues.rejoin(first, turn));
        }

        while let Some(ended) = self.waiting.queues.take_ended(now) {
            // Its maximum wait has ended, so it is served like a new request that cannot queue.
            self.serve_last(leading, ended.request);
            self.came_back(ended.bucket, now);
        }
    }

    /// Serves the hold waiters of each bucket that may have regained units. Queued requests whose turn has come go first.
    pub(super) fn serve_hold_waiters(&mut self, leading: &mut Leading<'_>) {
        if self.waiting.for_holds.is_any_woken() {
            self.serve_queues(leading);
            self.waiting.for_holds.take_woken().into_iter().for_each(|pending| self.serve_last(leading, pending));
        }
    }

    /// Serves the waiters of a bucket whose denials a confirmed hold has made final.
    pub(super) fn hold_confirmed(&mut self, leading: &mut Leading<'_>, bucket: BucketId) {
        self.serve_hold_waiters(leading);
        for pending in self.waiting.for_holds.take_confirmed(bucket, &self.holds) {
            self.serve_last(leading, Pending { hold_until: Some(leading.now), ..pending });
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
