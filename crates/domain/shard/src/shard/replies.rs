//! Sends responses, immediately or after a commit.

use tollgate_limiter::{ClockReading, ShardTime};

use super::{Phase, Shard};
use crate::commit_wait::CommitWait;
use crate::delayed_replies::{DelayedReply, ReplyContent};
use crate::pending_acquire::PendingAcquire;
use crate::requester::Waiter;
use crate::response::{BucketResult, CountFailure, Outcome, ShardResponse};
use crate::step::Effect;

impl<W: Waiter> Shard<W> {
    pub(super) fn reply(&mut self, waiter: W, response: impl Into<ShardResponse>) {
        self.effects.push(Effect::Reply(waiter, response.into()));
    }

    /// Reports a change that is committed, or needs no commit.
    pub(super) fn reply_committed(&mut self, waiter: W, change: ReplyContent, now: ShardTime) {
        change.results().iter().filter_map(|result| result.held).for_each(|held| self.holds.start_expiry(held.id, now));
        self.reply(waiter, change.committed());
    }

    /// Responds with an outcome that carries no units.
    pub(super) fn reply_outcome(&mut self, pending: PendingAcquire<W>, outcome: Outcome, at: ShardTime) {
        assert!(!matches!(outcome, Outcome::Admitted(_, Some(_))), "an admission bypassed the wait for its commit");
        self.reply(pending.waiter, BucketResult::decided(outcome, at));
    }

    pub(super) fn reply_on_commit(&mut self, now: ShardTime, waiter: W, content: ReplyContent) {
        self.delayed.delay(waiter, content, CommitWait::new(now, now));
    }

    /// Ends the leadership immediately and fails all waiting requests.
    pub fn fail_waiters(&mut self, clocks: ClockReading) -> Vec<Effect<W>> {
        let now = self.clock.now(clocks.mono_ns);
        self.phase = Phase::Ended;
        self.waiting.take_all().into_iter().for_each(|pending| self.reply_outcome(pending, Outcome::Unavailable, now));

        // Writes that were never proposed end with this leader, so their steps can run again. A handover proposes them.
        if self.handover_until.is_none() {
            for DelayedReply { waiter, .. } in self.delayed.take_counted() {
                self.reply(waiter, CountFailure::Unavailable);
            }
        }
        for DelayedReply { waiter, content, .. } in self.delayed.take_all() {
            self.reply(waiter, content.failed(BucketResult::UNAVAILABLE));
        }
        std::mem::take(&mut self.effects)
    }
}
