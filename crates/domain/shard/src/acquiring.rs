//! Decides acquire requests in the order of their arrival, including those that have waited.

use std::collections::BTreeMap;

use tollgate_limiter::{Algorithm, BucketId, BucketStatus, Decision, DecisionMode, Planted, Receipt, ShardTime};

use crate::holds::{HoldId, HoldKind};
use crate::leading::{Context, Leading};
use crate::pending::Pending;
use crate::queues::{Place, Queues, Turn};
use crate::request::{Acquire, Answer, Held, Outcome};
use crate::waiter::Waiter;
use crate::{Effect, Shard};

impl<W: Waiter> Shard<W> {
    /// Returns a bucket's units that count as taken but may become free: current and future holds, and the units
    /// requested by hold waiters.
    fn uncertain_units(&self, bucket: BucketId) -> u64 {
        self.holds.units(bucket).saturating_add(self.waiting.uncertain_units(bucket))
    }

    /// Decides a request that has just arrived.
    pub(crate) fn decide_new(&mut self, leading: &mut Leading<'_>, pending: Pending<W>) {
        // Only a concurrency limit admits a request that fits behind a queue, so that queue takes its permits first.
        let bucket = pending.acquire.bucket;
        if self.waiting.queues.next_place(bucket) != Place::HEAD
            && matches!(leading.state().algorithm(bucket.limit), Some(Algorithm::Concurrency { .. }))
        {
            self.waiting.queues.wake(bucket, leading.now);
            self.decide_queued(leading);
        }
        self.decide(leading, pending);
    }

    /// Decides a request behind all that wait at its bucket.
    pub(crate) fn decide(&mut self, leading: &mut Leading<'_>, mut pending: Pending<W>) {
        let place = self.waiting.next_place(&pending);
        pending.is_behind_queue = self.waiting.has_queue_ahead_of(&pending);
        let enqueue = if Planted::QueueIsAStack.is_made() { Queues::rejoin } else { Queues::join };
        self.decide_at(leading, pending, place, enqueue);
    }

    /// Decides a request in its `place` at the bucket; `enqueue` puts it into the queue if it has to wait for its turn.
    fn decide_at(
        &mut self,
        leading: &mut Leading<'_>,
        pending: Pending<W>,
        place: Place,
        enqueue: impl FnOnce(&mut Queues<Pending<W>>, Turn<Pending<W>>, ShardTime),
    ) {
        let now = leading.now;

        // During a handover, a multi-limit request must go to the next leader, because it may need a refund.
        let is_too_late = self.handover_until.is_some() && pending.acquire.is_part;
        if !leading.context.has_lease || is_too_late {
            pending.release_permit(leading);
            return self.answer(pending, Outcome::Unavailable, now);
        }

        if awaits_change(leading.context, &pending.acquire) {
            return self.wait_for_grant(pending, now);
        }

        let before = pending.acquire.hold.and_then(|_| pending.status_before(leading, place));
        let decision = self.decide_and_invalidate(leading, &pending, place);
        if matches!(decision, Decision::Denied(_)) && pending.acquire.patience_ns > 0 {
            self.longest_queue = self.longest_queue.max(place.requests + 1);
        }

        match decision {
            Decision::Admitted(status, receipt) => {
                let kind = if pending.waiter.is_remote() { HoldKind::Expiring } else { HoldKind::Local };
                let answer = self.admit(pending.acquire.hold, kind, status, receipt, before);
                self.reply(pending.waiter, answer);
            }
            Decision::Refused(refusal) => {
                pending.release_permit(leading);
                self.answer(pending, Outcome::Refused(refusal), now);
            }
            Decision::Wait(permit) => self.wait_for_grant(Pending { permit, ..pending }, now),
            Decision::Denied(status) if pending.may_queue(leading, &status, place) => {
                let Acquire { bucket, cost: units, .. } = pending.acquire;
                let turn = now.plus(status.retry_after_ns).min(pending.patient_until);
                let until = pending.patient_until;

                // If it needs a grant when its turn comes, that wait gets a new deadline.
                let pending = Pending { grant_until: None, is_behind_queue: false, ..pending };
                enqueue(&mut self.waiting.queues, Turn { bucket, units, until, request: pending }, turn);
            }
            Decision::Denied(status) if self.fits_behind_grants(&pending, &status) => {
                let Acquire { bucket, cost, .. } = pending.acquire;

                // Request no grant for a request that will be denied, because a crash could lose those units.
                if cost <= status.remaining {
                    leading.leader.expect(bucket, cost);
                }

                self.wait_for_grant(pending, now);
            }
            Decision::Denied(status)
                if pending.mode == DecisionMode::Probe && self.waiting.grants.is_waiting(pending.acquire.bucket) =>
            {
                // Requests that wait for a grant cannot deny a probe, but they count in the status of its denial.
                let ahead = self.waiting.grants.next_place(pending.acquire.bucket).behind_all(place).units;
                let status = match leading.decide(pending.mode, &pending.ask(ahead), pending.origin) {
                    Decision::Denied(behind) => behind,
                    _ => status,
                };
                self.deny(leading, pending, status);
            }
            Decision::Denied(status) => {
                pending.release_permit(leading);
                self.deny(leading, Pending { permit: None, ..pending }, status);
            }
        }
    }

    /// Decides a request. If its parameters move an inline bucket, the denials that other nodes have cached under the
    /// old parameters become invalid.
    fn decide_and_invalidate(&mut self, leading: &mut Leading<'_>, pending: &Pending<W>, place: Place) -> Decision {
        let from = leading.leader.location(pending.acquire.bucket);
        let decision = leading.decide(pending.mode, &pending.ask(place.units), pending.origin);
        let has_moved = leading.leader.location(pending.acquire.bucket) != from;
        if has_moved && !Planted::DenialsOutliveMove.is_made() && self.remotely_cached.came_back(from, leading.now) {
            self.effects.push(Effect::InvalidateDenials(from));
        }
        decision
    }

    /// True if a request is denied only because earlier ones wait for a grant. It must not overtake them, so it waits
    /// too.
    fn fits_behind_grants(&self, pending: &Pending<W>, status: &BucketStatus) -> bool {
        let (waiting, bucket) = (&self.waiting, pending.acquire.bucket);
        let is_next = !waiting.has_queue_ahead_of(pending);

        // The leader reports a 1 ns wait for a request that fits but is not first.
        !pending.is_look() && waiting.grants.is_waiting(bucket) && is_next && status.retry_after_ns <= 1
    }

    /// Builds the response for acquired units, and opens a hold if one was requested.
    pub(crate) fn admit(
        &mut self,
        hold: Option<HoldId>,
        kind: HoldKind,
        status: BucketStatus,
        receipt: Receipt,
        before: Option<BucketStatus>,
    ) -> Answer {
        let (holder, at) = (self.options.node, receipt.taken());
        let held = hold.filter(|_| receipt.units > 0).map(|id| Held {
            id,
            holder,
            expires: kind == HoldKind::Expiring,
            before,
        });

        // Units that are taken for a part of a request are held until its other parts are decided.
        if let Some(held) = held {
            self.holds.hold(held.id, receipt, kind, at);
        }

        let answer = Answer::decided(Outcome::Admitted(status, Some(receipt)), at);
        Answer { held, ..answer }
    }

    /// Denies a request. If the denial depends on units that may still be refunded, the request waits for their
    /// outcome.
    fn deny(&mut self, leading: &Leading<'_>, mut pending: Pending<W>, status: BucketStatus) {
        let (now, bucket) = (leading.now, pending.acquire.bucket);
        let uncertain = self.uncertain_units(bucket);
        if pending.is_contended(uncertain) {
            let until = *pending.hold_until.get_or_insert(now.plus(pending.acquire.hold_wait_ns));
            if until > now && self.waiting.for_holds.has_room(bucket) {
                return self.waiting.for_holds.join(Pending { grant_until: None, ..pending });
            }

            // After its wait, deny a request that cannot fit however the holds end. Its status shows the worst case.
            let has_waited = pending.acquire.hold_wait_ns > 0;
            if !has_waited || pending.may_fit(leading, &status, uncertain) {
                return self.answer(pending, Outcome::Contended(status), now);
            }
        }

        if pending.waiter.is_remote() {
            self.remotely_cached.note(bucket, now.plus(status.retry_after_ns));
        }

        self.answer(pending, Outcome::Denied(status), now);
    }

    fn wait_for_grant(&mut self, mut pending: Pending<W>, now: ShardTime) {
        pending.grant_until.get_or_insert_with(|| now.plus(self.options.deadline_ns));
        self.waiting.wait_for_grant(pending);
    }

    /// Decides the requests that waited for the committed grant. Those that must wait again keep their order.
    pub(crate) fn decide_granted(&mut self, leading: &mut Leading<'_>) {
        // Requests that must queue again, or wait for holds, keep their positions, ahead of later ones.
        let mut turned_away = Vec::new();
        let mut places: BTreeMap<BucketId, Place> = BTreeMap::new();
        let mut behind_queues: BTreeMap<BucketId, Vec<Pending<W>>> = BTreeMap::new();
        for pending in self.waiting.take_for_grant() {
            let bucket = pending.acquire.bucket;
            if pending.waiter.is_gone() {
                pending.release_permit(leading);
                self.came_back(bucket, leading.now);
                continue;
            }

            // A request that arrived after queued ones waits for a grant only after a reset or a limit change.
            if pending.is_behind_queue || behind_queues.contains_key(&bucket) {
                behind_queues.entry(bucket).or_default().push(pending);
                continue;
            }

            let turned = places.get(&bucket).copied().unwrap_or(Place::HEAD);
            let place = turned.behind_all(self.waiting.grants.place_of(&pending));
            let (units, for_holds) = (pending.units(), self.waiting.for_holds.next_place(bucket).units);
            self.decide_at(leading, pending, place, |_, turn, at| {
                places.insert(bucket, turned.behind(turn.units));
                turned_away.push((turn, at));
            });
            if self.waiting.for_holds.next_place(bucket).units > for_holds {
                places.insert(bucket, turned.behind(units));
            }

            self.waiting.wake_behind(bucket, leading.now);
        }

        turned_away.into_iter().rev().for_each(|(turn, at)| self.waiting.queues.rejoin(turn, at));
        for (bucket, mut later) in behind_queues {
            self.waiting.wake(bucket, leading.now);
            self.decide_queued(leading);
            self.decide_after_holds(leading);

            // A former hold waiter arrived before the reset or the change, even if it began this wait last.
            later.sort_by_key(|pending| pending.hold_until.is_none());
            later.into_iter().for_each(|pending| self.decide(leading, pending));
        }
    }

    /// Takes a bucket's cancelled requests, and releases the permits requested for them.
    pub(crate) fn take_departed(
        &mut self,
        leading: &mut Leading<'_>,
        bucket: BucketId,
        has_departed: impl Fn(&Pending<W>) -> bool,
    ) -> Vec<Pending<W>> {
        let departed = self.waiting.take_departed(bucket, has_departed);
        departed.iter().for_each(|pending| pending.release_permit(leading));
        if !departed.is_empty() {
            // Other requests' `retry_after` included the cancelled units.
            self.came_back(bucket, leading.now);
        }
        departed
    }

    /// Decides the queued requests whose turn has come.
    pub(crate) fn decide_queued(&mut self, leading: &mut Leading<'_>) {
        let now = leading.now;
        while let Some(mut turn) = self.waiting.queues.take_due(now) {
            if turn.request.waiter.is_gone() {
                turn.request.release_permit(leading);
                self.came_back(turn.bucket, now);
                continue;
            }

            if self.waiting.grants.blocks_queue(turn.bucket) {
                // An earlier request waits for a grant. Its decision wakes this queue again.
                self.waiting.queues.rejoin(turn, now.plus(self.options.deadline_ns));
                continue;
            }

            if self.waiting.grants.is_waiting(turn.bucket) {
                // It follows a pending permit. One slow commit must not fail the whole queue.
                turn.request.grant_until = Some(turn.until.max(now.plus(self.options.deadline_ns)));
            }

            self.decide_at(leading, turn.request, Place::HEAD, |queues, turn, at| {
                if Planted::HeadLosesPlace.is_made()
                    && let Some(next) = queues.take_due(now)
                {
                    queues.rejoin(turn, at);
                    return queues.rejoin(next, at);
                }
                queues.rejoin(turn, at);
            });
        }

        while let Some(ended) = self.waiting.queues.take_ended(now) {
            // Its maximum wait has ended, so it is decided like a new request that cannot queue.
            self.decide(leading, ended.request);
            self.came_back(ended.bucket, now);
        }
    }

    /// Decides the waiters of each bucket where a hold has ended, until one must wait again for units. Queued requests
    /// whose turn has come go first.
    pub(crate) fn decide_after_holds(&mut self, leading: &mut Leading<'_>) {
        if self.waiting.for_holds.is_due() {
            self.decide_queued(leading);
        }
        while let Some((bucket, mut due)) = self.waiting.for_holds.take_due() {
            while let Some(pending) = due.pop_front() {
                if pending.is_look() && self.waiting.for_holds.ends_with_cost_within(bucket, pending.acquire.cost) {
                    // It would have to wait again too.
                    self.waiting.for_holds.join(pending);
                    continue;
                }
                self.decide(leading, pending);
                if self.waiting.for_holds.wait_behind(bucket, &mut due) {
                    break;
                }
            }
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
