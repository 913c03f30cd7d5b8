//! Ends a leadership without losing units.
//!
//! # Invariants
//!
//! - The handover starts only with no command in flight, and once all holds have ended or their wait has timed out.
//! - Holds that are still open then are refunded.
//! - It consumes the leader, so nothing is spent after the exact usage has been read.
//! - Responses that are still delayed are released only after its last command has committed. Those of counters need
//!   only the first.

use std::collections::BTreeMap;

use tollgate_limiter::{ClockReading, Receipt, ShardTime};

use super::{Phase, Shard};
use crate::context::Context;
use crate::delayed_replies::DelayedReply;
use crate::holds::{HOLD_NS, HoldId};
use crate::requester::Waiter;
use crate::response::Outcome;
use crate::seniority::Regrouping;
use crate::step::{Effect, Milestone};

/// Maximum number of buckets whose exact state goes into one handover entry.
const HANDOVER_CHUNK: usize = 4_096;

impl<W: Waiter> Shard<W> {
    /// Stops proposing, and starts the handover once the entry in flight has committed.
    pub(super) fn hand_over(&mut self, context: &Context<'_>) {
        // The delayed responses of an ended leadership have not committed, and never will.
        if self.handover_until.is_some() || matches!(self.phase, Phase::Ended) {
            return;
        }

        let now = self.clock.now(context.clocks.mono_ns);
        self.handover_until = Some(now.plus(HOLD_NS + self.holds.extension_ns));
        if self.proposed_at.is_some() {
            return;
        }

        if self.is_leading() {
            self.set_timer(now);
            self.hand_over_if_ready(context);
        } else {
            // It has not even taken over, so there is nothing to lose.
            self.handed_over();
        }
    }

    /// Stops serving the queues if a handover is due. Other nodes then withdraw their waiting requests to send them to the
    /// next leader, and those that stay must not take their turns.
    pub(super) fn regroup_at_next_leader(&mut self) {
        if let Some(until) = self.handover_until {
            self.regrouping = Regrouping::Until(until);
        }
    }

    /// True while a handover waits for open holds. The shard keeps committing meanwhile, because their responses may
    /// wait for a commit.
    pub(super) fn is_draining_holds(&self, now: ShardTime) -> bool {
        !self.holds.is_empty() && self.handover_until.is_some_and(|until| until > now)
    }

    /// Starts a requested handover once no entry is in flight and all holds have ended or timed out. Stops spending,
    /// commits grants equal to the exact usage, and then ends the leadership.
    pub(super) fn hand_over_if_ready(&mut self, context: &Context<'_>) {
        let Some(holds_until) = self.handover_until.filter(|_| self.proposed_at.is_none()) else { return };
        let stamp = self.stamp(context.clocks);
        if !self.holds.is_empty() && holds_until > stamp.at {
            return;
        }

        let Some(mut leader) = self.take_leader() else { return };

        // Routers retry these requests at the next leader.
        for pending in self.waiting.take_unqueued() {
            self.reply_outcome(pending, Outcome::Unavailable, stamp.at);
        }

        if !leader.sync_with(context.state) {
            // Stop without a handover: the pending changes have not committed.
            return self.effects.push(Effect::Stop("another leader has taken over"));
        }

        // No later leader can confirm or release these holds.
        for receipt in self.holds.take_open() {
            leader.give_back(context.state, stamp.at, &receipt, receipt.units);
        }

        let commands = leader.hand_over(context.state, stamp, HANDOVER_CHUNK);
        self.phase = Phase::HandingOver(commands.into_iter());
        self.effects.push(Effect::Report(Milestone::HandingOver));
        self.continue_handover(context.clocks);
    }

    /// Takes the confirmed holds once the handover has begun. If a router releases one of them, the driver must pass its
    /// receipt to the next leader.
    pub fn take_confirmed_holds(&mut self) -> BTreeMap<HoldId, Receipt> {
        debug_assert!(!self.is_leading(), "a leader releases its holds itself");
        self.holds.take_confirmed()
    }

    /// Releases the replies of counters, whose writes are in the first command, and proposes the next command.
    pub(super) fn handover_part_committed(&mut self, clocks: ClockReading) {
        if matches!(self.phase, Phase::HandingOver(_)) {
            for DelayedReply { waiter, content, .. } in self.delayed.take_counted() {
                self.reply(waiter, content.committed());
            }
        }
        self.continue_handover(clocks);
    }

    fn continue_handover(&mut self, clocks: ClockReading) {
        let Phase::HandingOver(commands) = &mut self.phase else { return };
        match commands.next() {
            Some(command) => self.propose(command, clocks),
            None => self.handed_over(),
        }
    }

    pub(super) fn handed_over(&mut self) {
        self.phase = Phase::Ended;
        self.effects.push(Effect::Report(Milestone::HandedOver));
        for DelayedReply { waiter, content, .. } in self.delayed.take_all() {
            self.reply(waiter, content.committed());
        }
        self.effects.push(Effect::HandedOver);
    }
}
