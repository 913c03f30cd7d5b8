//! Begins a leadership: recovers the shard's clock, and commits the takeover.
//!
//! # Invariants
//!
//! - Nothing is proposed before the clock is recovered.
//! - The leader is created only when its takeover has been applied, and takes its number from that result.

use tollgate_limiter::{ArrivalWitness, ClockReading, Command, Leader, Planted, ShardClock};

use super::{Phase, Shard};
use crate::clock_recovery::ClockRecovery;
use crate::context::Context;
use crate::requester::Waiter;
use crate::seniority::Regrouping;
use crate::step::{Effect, Milestone, RecoveredTime};

impl<W: Waiter> Shard<W> {
    /// Resumes the shard's clock from its last stamp plus the time observed since.
    pub(super) fn recover_clock(&mut self, context: &Context<'_>, arrival: Option<ArrivalWitness>) {
        if !matches!(self.phase, Phase::CatchingUp) {
            return;
        }

        let clocks = context.clocks;
        let Some(stamp) = context.state.stamp() else { return self.take_over(clocks) };

        // Within one boot, the monotonic clock measures all elapsed time.
        if stamp.reading.boot == clocks.boot {
            self.clock = ShardClock::resume(stamp, clocks);
            if Planted::LeadsOnAfterRestart.is_made() {
                return self.took_over(context, context.state.leadership());
            }

            return self.take_over(clocks);
        }

        let recovery = ClockRecovery::begin(stamp, arrival, clocks);
        self.effects.push(Effect::QueryReplicas { stamp, is_witnessed: recovery.is_witnessed() });
        self.phase = Phase::RecoveringClock(recovery);
    }

    /// The other replicas have reported how much time has passed.
    pub(super) fn recovered(&mut self, context: &Context<'_>, time: RecoveredTime) {
        let Phase::RecoveringClock(recovery) = self.phase else { return };
        if recovery.is_late(time, context.clocks) {
            self.effects.push(Effect::Report(Milestone::ClockLate));
        }
        self.clock = recovery.clock(time, context.clocks);
        self.take_over(context.clocks);
    }

    /// Proposes the takeover. Once it commits, all grants of earlier leaders count as spent.
    fn take_over(&mut self, clocks: ClockReading) {
        let stamp = self.stamp(clocks);
        self.phase = Phase::TakingOver;
        self.propose(Command::TakeOver { stamp, node: self.options.node }, clocks);
    }

    pub(super) fn took_over(&mut self, context: &Context<'_>, leadership: u64) {
        // The state is empty if the shard has left its group since the commit. `with_leader` then ends the leadership.
        let applied = context.state.leadership();
        assert!(applied >= leadership || applied == 0, "leadership {leadership} began before its takeover was applied");

        let leader = Leader::new(leadership, self.options.leader.clone());
        let mut leader = Box::new(leader.with_group_load(self.group_load.clone()));
        if self.round_trip_ns > 0 {
            // Grants that are sized for a local commit would be out of date when they arrive.
            self.commit_ns = self.commit_ns.max(self.round_trip_ns);
            leader.set_commit_ns(self.commit_ns);
        }
        self.phase = Phase::Leading(leader);
        self.effects.push(Effect::Report(Milestone::TookOver(leadership)));
        if let Some(stamp) = context.state.stamp() {
            // An entry of an earlier leader may have been applied since the clock was set.
            self.clock.follow(stamp, context.clocks.mono_ns);
        }
        if leadership > 1 && !Planted::FirstReturnerServed.is_made() {
            self.regrouping = Regrouping::new(self.clock.now(context.clocks.mono_ns), self.round_trip_ns);
        }
        self.with_leader(context, |_, _| {});
    }
}
