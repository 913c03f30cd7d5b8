//! The state of a leadership, and the step that advances it.
//!
//! # Invariants
//!
//! - The limiter's `Leader` exists only in the phase `Leading`, so no other phase can spend.
//! - `with_leader` compares the leadership with the replicated state before it lets a step use the leader.
//! - `Ended` is final once a step has returned. A new leadership needs a new [`Shard`].

mod acquires;
mod counting;
mod decisions;
mod direct_decisions;
mod dispatch;
mod handover;
mod proposals;
mod refunds;
mod replies;
mod settlements;
mod sweeps;
mod takeover;
mod timers;

use std::sync::Arc;

use tollgate_counters::ScriptRunner;
use tollgate_limiter::{ClockReading, Command, GroupLoad, Leader, ShardClock, ShardTime, Stamp, State};

use crate::cached_denials::RemotelyCachedDenials;
use crate::clock_recovery::ClockRecovery;
use crate::context::{Context, LeaderStep};
use crate::delayed_replies::DelayedReplies;
use crate::holds::Holds;
use crate::requester::Waiter;
use crate::seniority::Regrouping;
use crate::step::{Effect, Input, ShardOptions, ShardTiming};
use crate::waiting_acquires::WaitingAcquires;

/// Assumed commit latency before the first measurement, in nanoseconds.
const INITIAL_COMMIT_NS: i64 = 1_000_000;

/// The state machine of a shard's elected leader, for one leadership.
#[derive(Debug)]
pub struct Shard<W> {
    options: ShardOptions,
    /// Runs the scripts in steps on counters; `None` if they get an error.
    scripts: Option<Arc<dyn ScriptRunner>>,
    group_load: GroupLoad,
    pub(crate) clock: ShardClock,
    phase: Phase,
    pub(crate) waiting: WaitingAcquires<W>,
    /// Units that were taken and are not confirmed yet.
    holds: Holds,
    cached_denials: RemotelyCachedDenials,
    pub(crate) delayed: DelayedReplies<W>,
    /// When the command in flight was proposed; `None` if there is none.
    proposed_at: Option<ShardTime>,
    /// Moving average of the commit latency.
    pub(crate) commit_ns: i64,
    /// See [`ShardTiming::commit_timeout_ns`].
    pub(crate) commit_timeout_ns: i64,
    /// See [`ShardTiming::write_timeout_ns`].
    pub(crate) write_timeout_ns: i64,
    /// See [`ShardTiming::round_trip_ns`].
    round_trip_ns: i64,
    /// Set once a handover is requested: the deadline for open holds, which the next leader could not release.
    handover_until: Option<ShardTime>,
    regrouping: Regrouping,
    /// Target time of the last [`Effect::WakeAfter`]; `None` once it has fired.
    wake_at: Option<ShardTime>,
    /// True from an [`Effect::AwaitBeat`] until its beat.
    is_beat_requested: bool,
    /// See [`Leader::set_finalized`].
    is_finalized: bool,
    /// The longest queue that a waiting request has encountered since this was last read.
    longest_queue: usize,
    /// Buckets that decisions have created since the last sweep.
    unswept_buckets: u64,
    /// True if the node was close to `max_buckets` when one of them was created.
    is_near_capacity: bool,
    /// Buckets that the last tick has left to [`Input::Sweep`].
    sweep_backlog: usize,
    calendar_check: CalendarCheck,
    effects: Vec<Effect<W>>,
}

/// The comparison of calendars with the wall clock, once a tick.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum CalendarCheck {
    /// No check is needed before the next tick.
    Checked,
    /// They are compared before the next proposal.
    Due,
    /// A correction is in flight.
    Correcting,
}

/// The phases of a leadership.
#[derive(Debug)]
enum Phase {
    /// Waits until all entries committed by earlier leaders are applied, including their last stamp.
    CatchingUp,
    /// Waits for the other replicas to report the time elapsed since the last stamp.
    RecoveringClock(ClockRecovery),
    /// The takeover is proposed. Once it commits, all grants of earlier leaders count as spent.
    TakingOver,
    /// Decides requests.
    Leading(Box<Leader>),
    /// Has stopped spending, and commits the exact usage.
    HandingOver(std::vec::IntoIter<Command>),
    /// This leadership is over, and another may have begun.
    Ended,
}

impl<W: Waiter> Shard<W> {
    /// A shard whose group has just elected this node.
    pub fn new(options: ShardOptions, state: &State, clocks: ClockReading) -> Self {
        let start = || ShardClock::start(clocks);
        Self {
            commit_timeout_ns: options.deadline_ns,
            write_timeout_ns: options.deadline_ns,
            options,
            scripts: None,
            group_load: GroupLoad::default(),
            clock: state.stamp().map_or_else(start, |stamp| ShardClock::seen(stamp, clocks.mono_ns)),
            phase: Phase::CatchingUp,
            waiting: WaitingAcquires::default(),
            holds: Holds::default(),
            cached_denials: RemotelyCachedDenials::default(),
            delayed: DelayedReplies::default(),
            proposed_at: None,
            commit_ns: INITIAL_COMMIT_NS,
            round_trip_ns: 0,
            handover_until: None,
            regrouping: Regrouping::Until(ShardTime::MIN),
            wake_at: None,
            is_beat_requested: false,
            is_finalized: true,
            longest_queue: 0,
            unswept_buckets: 0,
            is_near_capacity: false,
            sweep_backlog: 0,
            calendar_check: CalendarCheck::Checked,
            effects: Vec::new(),
        }
    }

    /// Sets the interpreter for the scripts in steps on counters.
    #[must_use]
    pub fn with_scripts(self, scripts: Option<Arc<dyn ScriptRunner>>) -> Self {
        Self { scripts, ..self }
    }

    /// Sets the load that this shard shares with the others of its group, which determines when a limit is busy.
    #[must_use]
    pub fn with_group_load(self, group_load: GroupLoad) -> Self {
        Self { group_load, ..self }
    }

    /// Sets the timeouts of later requests and holds.
    pub fn set_timing(&mut self, timing: ShardTiming) {
        self.round_trip_ns = timing.round_trip_ns;
        self.options.deadline_ns = timing.deadline_ns;
        self.commit_timeout_ns = timing.commit_timeout_ns;
        self.write_timeout_ns = timing.write_timeout_ns;
        self.holds.extension_ns = timing.hold_extension_ns;
    }

    /// See [`Leader::set_finalized`].
    pub fn set_finalized(&mut self, is_finalized: bool) {
        self.is_finalized = is_finalized;
    }

    /// True while the shard decides requests. In other phases, the driver should buffer them.
    pub fn is_leading(&self) -> bool {
        matches!(self.phase, Phase::Leading(_))
    }

    /// Returns the longest queue at any bucket since the last call.
    pub fn take_longest_queue(&mut self) -> usize {
        std::mem::take(&mut self.longest_queue)
    }

    /// Length of the longest queue now.
    pub fn current_longest_queue(&self) -> usize {
        self.waiting.queues.longest()
    }

    /// Processes an input at the time in `context`, and returns the resulting effects.
    pub fn step(&mut self, context: &Context<'_>, input: Input<W>) -> Vec<Effect<W>> {
        match input {
            Input::CaughtUp(arrival) => self.recover_clock(context, arrival),
            Input::Recovered(time) => self.recovered(context, time),
            Input::Requests(calls) => self.dispatch_all(context, calls),
            Input::Decided => self.with_leader(context, Self::sweep_after_decisions),
            Input::Committed(applied) => self.committed(context, applied),
            Input::Wake => {
                self.wake_at = None;
                self.with_leader(context, Self::wake);
            }
            Input::Beat => {
                self.is_beat_requested = false;
                self.with_leader(context, Self::beat);
            }
            Input::Tick => self.with_leader(context, Self::tick),
            Input::Sweep => self.with_leader(context, Self::sweep_part),
            Input::LimitsChanged => self.with_leader(context, |_, _| {}),
            Input::Stamp => self.with_leader(context, |_, step| step.leader.request_stamp()),
            Input::HandOver => self.hand_over(context),
        }

        // Every transition must preserve the invariants.
        self.assert_consistent();
        std::mem::take(&mut self.effects)
    }

    /// Runs `then` with the leader, and handles the resulting decisions, proposals and timers. Does nothing unless
    /// leading.
    fn with_leader(&mut self, context: &Context<'_>, then: impl FnOnce(&mut Self, &mut LeaderStep<'_>)) {
        let Some(mut leader) = self.take_leader() else { return };
        let stamp = self.stamp(context.clocks);

        // The replicated state names another leadership: this one must not spend any more.
        if !leader.sync_with(context.state) {
            return self.effects.push(Effect::Stop("another leader has taken over"));
        }

        // The clock has followed the stamps up to the takeover, and has produced all later ones.
        assert!(
            context.state.stamp().is_none_or(|committed| committed.at <= stamp.at),
            "the shard's clock is behind its last committed stamp"
        );

        leader.set_finalized(self.is_finalized);
        leader.follow_limits(context.limits);
        let mut step = LeaderStep { leader: &mut leader, context, now: stamp.at };
        for receipt in self.holds.take_expired(stamp.at) {
            self.refund(&mut step, &receipt);
        }

        then(self, &mut step);
        self.serve_hold_waiters(&mut step);

        let command = self.next_command(&mut step, stamp);
        leader.report(context.state);
        self.phase = Phase::Leading(leader);
        command.into_iter().for_each(|command| self.propose(command, context.clocks));
        self.request_beat(context.state, stamp.at);
        self.set_timer(stamp.at);
        self.hand_over_if_ready(context);
    }

    /// Takes the leader, leaving the phase `Ended` until it is put back. Returns `None` unless leading.
    fn take_leader(&mut self) -> Option<Box<Leader>> {
        match std::mem::replace(&mut self.phase, Phase::Ended) {
            Phase::Leading(leader) => Some(leader),
            other => {
                self.phase = other;
                None
            }
        }
    }

    fn stamp(&mut self, clocks: ClockReading) -> Stamp {
        Stamp { at: self.clock.now(clocks.mono_ns), reading: clocks }
    }

    /// Checks the state that a step leaves. The checks that guard exactness also run in releases.
    fn assert_consistent(&self) {
        assert!(
            !self.delayed.is_any_in_flight() || self.proposed_at.is_some() || !self.is_leading(),
            "responses wait for a proposal that is not in flight"
        );
        debug_assert!(
            !matches!(self.phase, Phase::TakingOver | Phase::HandingOver(_)) || self.proposed_at.is_some(),
            "a leadership begins and ends with a command in flight"
        );
        debug_assert!(
            !matches!(self.phase, Phase::HandingOver(_)) || self.handover_until.is_some(),
            "a handover started without being requested"
        );
        assert!(
            !matches!(self.phase, Phase::CatchingUp | Phase::RecoveringClock(_)) || self.proposed_at.is_none(),
            "a command was proposed before the clock was recovered"
        );
    }
}

#[cfg(test)]
mod tests;
