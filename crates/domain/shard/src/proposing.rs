//! Proposes the entries of a leadership, and handles their commits and its timers.

use tollgate_limiter::{Applied, Command, Leader, Planted, ShardTime, Stamp};

use crate::commit_wait::Timeouts;
use crate::deferred::DeferredReply;
use crate::leading::Leading;
use crate::pending::Pending;
use crate::{Answer, Calendars, Context, Effect, Milestone, Outcome, Phase, Shard, Waiter};

/// Number of commits in the exponentially weighted average of the commit latency.
const COMMITS_AVERAGED: i64 = 8;

impl<W: Waiter> Shard<W> {
    /// Runs `then` with the leader, and handles the resulting decisions, proposals and timers. Does nothing unless
    /// leading.
    pub(crate) fn with_leader(&mut self, context: &Context<'_>, then: impl FnOnce(&mut Self, &mut Leading<'_>)) {
        let Some(mut leader) = self.take_leader() else { return };
        let stamp = self.stamp(context.clocks);

        // The replicated state names another leadership: this one must not spend any more.
        if !leader.sync_with(context.state) {
            return self.effects.push(Effect::Stop("another leader has taken over"));
        }

        leader.follow_budgets(context.limits, context.agreement.has_llm_extensions);
        let mut leading = Leading { leader: &mut leader, context, now: stamp.at };
        for receipt in self.holds.take_expired(stamp.at) {
            self.give_back(&mut leading, &receipt);
        }

        then(self, &mut leading);
        self.serve_hold_waiters(&mut leading);

        let command = self.due_unless_busy(&mut leading, stamp);
        leader.report(context.state);
        self.phase = Phase::Leading(leader);
        command.into_iter().for_each(|command| self.propose(command, context.clocks));
        self.set_timer(stamp.at);
        self.hand_over_if_ready(context);
    }

    /// Takes the leader, leaving the phase `Ended` until it is put back. Returns `None` unless leading.
    pub(crate) fn take_leader(&mut self) -> Option<Box<Leader>> {
        match std::mem::replace(&mut self.phase, Phase::Ended) {
            Phase::Leading(leader) => Some(leader),
            other => {
                self.phase = other;
                None
            }
        }
    }

    /// Returns the next command to propose, unless one is in flight or a handover is pending.
    fn due_unless_busy(&mut self, leading: &mut Leading<'_>, stamp: Stamp) -> Option<Command> {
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

    pub(crate) fn committed(&mut self, context: &Context<'_>, applied: Applied) {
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

    pub(crate) fn tick(&mut self, leading: &mut Leading<'_>) {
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
    pub(crate) fn wake(&mut self, leading: &mut Leading<'_>) {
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

    fn timeouts(&self, now: ShardTime) -> Timeouts {
        let (deadline_ns, commit_timeout_ns) = (self.options.deadline_ns, self.commit_timeout_ns);
        Timeouts { now, deadline_ns, commit_timeout_ns, proposed: self.proposed }
    }

    /// Sets the timer for the next deadline or turn, unless it already fires by then.
    pub(crate) fn set_timer(&mut self, now: ShardTime) {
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
