//! Proposes the commands of a leadership, and handles their commits.
//!
//! # Invariants
//!
//! - One command is in flight at a time.
//! - The commit of a grant releases the responses that were delayed before its proposal. Later admissions keep waiting.
//! - A command that the replicated state rejects as stale ends the leadership.

use tollgate_limiter::{Applied, ClockReading, Command, Planted, Stamp};

use super::{CalendarCheck, Phase, Shard};
use crate::context::{Context, LeaderStep};
use crate::delayed_replies::DelayedReply;
use crate::requester::Waiter;
use crate::step::{Effect, Milestone};

/// Number of commits in the exponentially weighted average of the commit latency.
const COMMITS_AVERAGED: i64 = 8;

impl<W: Waiter> Shard<W> {
    pub(super) fn propose(&mut self, command: Command, clocks: ClockReading) {
        assert!(self.proposed_at.is_none(), "a command was proposed while another is in flight");
        self.proposed_at = Some(self.clock.now(clocks.mono_ns));
        self.effects.push(Effect::Propose(command));
    }

    /// Returns the next command to propose, unless one is in flight or a handover is pending.
    pub(super) fn next_command(&mut self, step: &mut LeaderStep<'_>, stamp: Stamp) -> Option<Command> {
        if self.proposed_at.is_some() || self.handover_until.is_some() && !self.is_draining_holds(stamp.at) {
            return None;
        }
        let command = self.due_command(step, stamp);
        if command.is_some() || !self.waiting.is_any_changing() {
            return command;
        }

        // No commit will wake the requests that wait for a change, which may have become unnecessary.
        self.serve_after_change(step);
        self.due_command(step, stamp)
    }

    /// The command that is due.
    fn due_command(&mut self, step: &mut LeaderStep<'_>, stamp: Stamp) -> Option<Command> {
        let Context { state, limits, .. } = *step.context;
        step.leader.permit_allowances();
        if limits.version() > state.limits_version() && !step.leader.close_allowances() {
            // Counters do not wait for a change that is postponed.
            let change = step.limit_change_command(stamp, self.options.leader.horizon_lead_ns);
            if change.is_some() || !step.leader.has_counter_waiting() {
                return change;
            }
        }

        if self.calendar_check == CalendarCheck::Due {
            let specs = step.corrected_calendars();
            if specs.is_empty() {
                self.calendar_check = CalendarCheck::Checked;
            } else if !step.leader.close_allowances() {
                self.calendar_check = CalendarCheck::Correcting;
                return Some(step.leader.amend(state, stamp, state.limits_version(), specs, Vec::new()));
            }
        }

        let command = step.leader.proposal(state, stamp)?;
        self.delayed.propose();
        Some(command)
    }

    pub(super) fn committed(&mut self, context: &Context<'_>, applied: Applied) {
        let now = self.clock.now(context.clocks.mono_ns);
        if let Some(took_ns) = self.proposed_at.take().map(|proposed_at| now.since(proposed_at).max(0)) {
            self.commit_ns += (took_ns - self.commit_ns) / COMMITS_AVERAGED;
            self.effects.push(Effect::Report(Milestone::Committed(took_ns)));
        }

        let timeouts = self.timeouts(now);
        self.waiting.restart_waits(timeouts);
        self.delayed.restart_waits(timeouts);

        match applied {
            Applied::TookOver(leadership) => self.took_over(context, leadership),
            Applied::Granted if self.is_leading() => self.with_leader(context, Self::grants_committed),

            // One of the last grants before the handover.
            Applied::Granted => self.handover_part_committed(context.clocks),
            Applied::Reshaped(_) => self.with_leader(context, |this, step| {
                if this.calendar_check == CalendarCheck::Correcting {
                    this.calendar_check = CalendarCheck::Checked;
                    if !Planted::DenialsOutliveCorrection.is_made() {
                        this.effects.push(Effect::Report(Milestone::CalendarsCorrected));
                    }
                }
                this.waiting.wake_all(step.now);
                this.serve_after_change(step);
            }),
            Applied::HandedOver => self.handed_over(),
            Applied::Stale => {
                self.phase = Phase::Ended;
                self.effects.push(Effect::Stop("another leadership has begun"));
            }
        }
    }

    fn grants_committed(&mut self, step: &mut LeaderStep<'_>) {
        step.leader.grants_committed(step.context.state);
        step.leader.set_commit_ns(self.commit_ns);
        for DelayedReply { waiter, content, .. } in self.delayed.take_committed(step.state()) {
            self.reply_committed(waiter, content, step.now);
        }
        self.serve_after_change(step);
    }
}
