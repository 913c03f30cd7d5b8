//! Handles the periodic tick, and the timer for turns and deadlines.

use tollgate_limiter::{Planted, ShardTime};

use super::{Calendars, Phase, Shard};
use crate::commit_wait::Timeouts;
use crate::context::Leading;
use crate::deferred_replies::DeferredReply;
use crate::pending_acquire::Pending;
use crate::requester::Waiter;
use crate::response::{Answer, Outcome};
use crate::step::Effect;

impl<W: Waiter> Shard<W> {
    pub(super) fn tick(&mut self, leading: &mut Leading<'_>) {
        self.remotely_cached.forget(leading.now);
        if self.calendars == Calendars::Checked {
            self.calendars = Calendars::Due;
        }

        // Drop remote requests whose heartbeats have stopped: their node has died or lost them.
        for bucket in self.waiting.tick() {
            for pending in self.take_departed(leading.now, bucket, Pending::is_unheard) {
                self.answer(pending, Outcome::Unavailable, leading.now);
            }
        }
        let buckets = self.plan_sweep(leading.leader);
        leading.leader.tick(leading.context.state, leading.now, buckets);
    }

    /// Serves requests whose turn has come, and fails those that have timed out.
    pub(super) fn wake(&mut self, leading: &mut Leading<'_>) {
        let (now, timeouts) = (leading.now, self.timeouts(leading.now));
        for DeferredReply { waiter, deferred, .. } in self.deferred.take_overdue(timeouts) {
            if !Planted::OverdueChargeKept.is_made() {
                self.undo(leading, &deferred);
            }
            self.reply(waiter, deferred.failed(Answer::OVERDUE));
        }

        for pending in self.waiting.take_overdue(timeouts) {
            self.answer(pending, Outcome::Overdue, now);
        }

        self.serve_queues(leading);
        for ended in self.waiting.for_holds.take_if(|pending| pending.hold_until <= Some(now)) {
            self.serve_last(leading, ended);
        }
    }

    pub(super) fn timeouts(&self, now: ShardTime) -> Timeouts {
        let (deadline_ns, commit_timeout_ns) = (self.options.deadline_ns, self.commit_timeout_ns);
        Timeouts { now, deadline_ns, commit_timeout_ns, proposed: self.proposed }
    }

    /// Sets the timer for the next deadline or turn, unless it already fires by then.
    pub(super) fn set_timer(&mut self, now: ShardTime) {
        let handover = self.handover_until.filter(|until| *until > now);

        // Skip proposals that are already due: a timer would not unblock them.
        let early = match &self.phase {
            Phase::Leading(leader) if self.proposed.is_none() => {
                leader.next_early_proposal().filter(|next| *next > now)
            }
            _ => None,
        };

        // A new response times out no sooner than a deadline from now, so an earlier timer covers all of them.
        let timeouts = self.timeouts(now);
        let is_covered = self.wake_at.is_some_and(|set| set <= now.plus(timeouts.deadline_ns));
        let first = (if is_covered { None } else { self.deferred.next_check(timeouts) })
            .into_iter()
            .chain(self.waiting.next_wake(timeouts))
            .chain(self.holds.next_end())
            .chain(handover)
            .chain(early)
            .min();

        // An earlier timer suffices, because the next one is set when it fires.
        if let Some(first) = first.filter(|first| self.wake_at.is_none_or(|set| *first < set)) {
            self.wake_at = Some(first);
            self.effects.push(Effect::WakeAfter(first.since(now).max(0)));
        }
    }
}
