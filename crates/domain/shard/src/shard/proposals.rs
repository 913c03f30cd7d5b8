//! Proposes the commands of a leadership, and handles their commits.

use tollgate_limiter::{Applied, ClockReading, Command, Planted, Stamp};

use super::{Calendars, Phase, Shard};
use crate::context::{Context, Leading};
use crate::deferred_replies::DeferredReply;
use crate::requester::Waiter;
use crate::step::{Effect, Milestone};

/// Number of commits in the exponentially weighted average of the commit latency.
const COMMITS_AVERAGED: i64 = 8;

impl<W: Waiter> Shard<W> {
    pub(super) fn propose(&mut self, command: Command, clocks: ClockReading) {
        debug_assert!(self.proposed.is_none(), "one command is in flight at a time");
        self.proposed = Some(self.clock.now(clocks.mono_ns));
        self.effects.push(Effect::Propose(command));
    }

    /// Returns the next command to propose, unless one is in flight or a handover is pending.
    pub(super) fn due_unless_busy(&mut self, leading: &mut Leading<'_>, stamp: Stamp) -> Option<Command> {
        if self.proposed.is_some() || self.handover_until.is_some() && !self.is_draining_holds(stamp.at) {
            return None;
        }
        let command = self.due(leading, stamp);
        if command.is_some() || !self.waiting.is_any_changing() {
            return command;
        }

        // No commit will wake the requests that wait for a change, which may have become unnecessary.
        self.serve_changed(leading);
        self.due(leading, stamp)
    }

    /// The command that is due.
    fn due(&mut self, leading: &mut Leading<'_>, stamp: Stamp) -> Option<Command> {
        let Context { state, limits, agreement, .. } = *leading.context;
        leading.leader.permit_allowances(limits, agreement.has_allowances);
        if limits.version() > state.limits_version() && !leading.leader.close_allowances() {
            return leading.follow_limits(stamp, self.options.leader.horizon_lead_ns);
        }

        if self.calendars == Calendars::Due {
            let shapes = leading.corrected_calendars();
            if shapes.is_empty() {
                self.calendars = Calendars::Checked;
            } else if !leading.leader.close_allowances() {
                self.calendars = Calendars::Correcting;
                return Some(leading.leader.amend(state, stamp, state.limits_version(), shapes, Vec::new()));
            }
        }

        let command = leading.leader.proposal(state, stamp)?;
        self.deferred.propose();
        Some(command)
    }

    pub(super) fn committed(&mut self, context: &Context<'_>, applied: Applied) {
        let now = self.clock.now(context.clocks.mono_ns);
        if let Some(took_ns) = self.proposed.take().map(|proposed| now.since(proposed).max(0)) {
            self.commit_ns += (took_ns - self.commit_ns) / COMMITS_AVERAGED;
            self.effects.push(Effect::Report(Milestone::Committed(took_ns)));
        }

        let timeouts = self.timeouts(now);
        self.waiting.restart_waits(timeouts);
        self.deferred.restart_waits(timeouts);

        match applied {
            Applied::TookOver(leadership) => self.took_over(context, leadership),
            Applied::Granted if self.is_leading() => self.with_leader(context, Self::grants_committed),

            // One of the last grants before the handover.
            Applied::Granted => self.go_on_handing_over(context.clocks),
            Applied::Reshaped(_) => self.with_leader(context, |this, leading| {
                if this.calendars == Calendars::Correcting {
                    this.calendars = Calendars::Checked;
                    if !Planted::DenialsOutliveCorrection.is_made() {
                        this.effects.push(Effect::Report(Milestone::CalendarsCorrected));
                    }
                }
                this.waiting.wake_all(leading.now);
                this.serve_changed(leading);
            }),
            Applied::HandedOver => self.handed_over(),
            Applied::Stale => {
                self.phase = Phase::Ended;
                self.effects.push(Effect::Stop("another leadership has begun"));
            }
        }
    }

    fn grants_committed(&mut self, leading: &mut Leading<'_>) {
        leading.leader.grants_committed(leading.context.state);
        leading.leader.set_commit_ns(self.commit_ns);
        for DeferredReply { waiter, deferred, .. } in self.deferred.take_committed(leading.state()) {
            self.report(waiter, deferred, leading.now);
        }
        self.serve_changed(leading);
    }
}
