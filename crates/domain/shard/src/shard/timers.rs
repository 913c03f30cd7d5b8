//! Handles the periodic tick, the group's beat, and the timer for turns and deadlines.

use tollgate_limiter::{Planted, ShardTime, State};

use super::{CalendarCheck, Phase, Shard};
use crate::commit_wait::Timeouts;
use crate::context::LeaderStep;
use crate::delayed_replies::DelayedReply;
use crate::pending_acquire::PendingAcquire;
use crate::requester::Waiter;
use crate::response::{BucketResult, Outcome};
use crate::step::Effect;

impl<W: Waiter> Shard<W> {
    pub(super) fn tick(&mut self, step: &mut LeaderStep<'_>) {
        self.cached_denials.remove_expired(step.now);
        if step.context.has_lease {
            self.regrouping.begin_if_due(step.now, self.round_trip_ns);
        }
        if self.calendar_check == CalendarCheck::Checked {
            self.calendar_check = CalendarCheck::Due;
        }

        // Drop remote requests whose keepalives have stopped: their node has died or lost them.
        for bucket in self.waiting.tick() {
            for pending in self.take_cancelled(step.now, bucket, PendingAcquire::has_missed_keepalives) {
                self.reply_outcome(pending, Outcome::Unavailable, step.now);
            }
        }
        let buckets = self.plan_sweep(step.leader);
        step.leader.tick(step.context.state, step.now, buckets);
    }

    /// Makes all changes due. Those of a shard with an entry in flight wait for the next beat, or they would need an
    /// entry of their own.
    pub(super) fn beat(&mut self, step: &mut LeaderStep<'_>) {
        if self.proposed_at.is_none() {
            step.leader.beat();
        }
    }

    /// Returns whether changes wait for a beat that the shard has yet to request.
    pub(super) fn needs_beat(&self, state: &State, now: ShardTime) -> bool {
        !self.is_beat_requested
            && self.proposed_at.is_none()
            && matches!(&self.phase, Phase::Leading(leader) if leader.awaits_beat(state, now))
    }

    pub(super) fn request_beat(&mut self, state: &State, now: ShardTime) {
        if self.needs_beat(state, now) {
            self.is_beat_requested = true;
            self.effects.push(Effect::AwaitBeat);
        }
    }

    /// Serves requests whose turn has come, and fails those that have timed out.
    pub(super) fn wake(&mut self, step: &mut LeaderStep<'_>) {
        let (now, timeouts) = (step.now, self.timeouts(step.now));
        for DelayedReply { waiter, content, .. } in self.delayed.take_overdue(timeouts) {
            if !Planted::OverdueChargeKept.is_made() {
                self.undo(step, &content);
            }
            self.reply(waiter, content.failed(BucketResult::OVERDUE));
        }

        for pending in self.waiting.take_overdue(timeouts) {
            self.reply_outcome(pending, Outcome::Overdue, now);
        }

        self.serve_queues(step);
        for expired in self.waiting.for_holds.take_if(|pending| pending.hold_wait_until <= Some(now)) {
            self.serve_last(step, expired);
        }
    }

    pub(super) fn timeouts(&self, now: ShardTime) -> Timeouts {
        let Self { commit_timeout_ns, write_timeout_ns, proposed_at, .. } = *self;
        Timeouts { now, deadline_ns: self.options.deadline_ns, commit_timeout_ns, write_timeout_ns, proposed_at }
    }

    /// Sets the timer for the next deadline or turn, unless it already fires by then.
    pub(super) fn set_timer(&mut self, now: ShardTime) {
        let handover = self.handover_until.filter(|until| *until > now);

        // A new response times out no sooner than a deadline from now, so an earlier timer covers all of them.
        let timeouts = self.timeouts(now);
        let is_covered = self.wake_at.is_some_and(|set| set <= now.plus(timeouts.deadline_ns));
        let first = (if is_covered { None } else { self.delayed.next_check(timeouts) })
            .into_iter()
            .chain(self.waiting.next_wake(timeouts))
            .chain(self.holds.next_expiry())
            .chain(handover)
            .min();

        // An earlier timer suffices, because the next one is set when it fires.
        if let Some(first) = first.filter(|first| self.wake_at.is_none_or(|set| *first < set)) {
            self.wake_at = Some(first);
            self.effects.push(Effect::WakeAfter(first.since(now).max(0)));
        }
    }
}
