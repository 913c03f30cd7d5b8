//! The leader of one shard as a pure state machine: requests and commits in, responses and proposals out.
//!
//! ```text
//! CatchingUp ─► RecoveringClock ─► TakingOver ─► Leading ─► HandingOver ─► Ended
//! ```
//!
//! [`Shard::step`] takes an [`Input`] and returns the [`Effect`]s for a driver to execute: a node's bucket actor, or a
//! [`SoloShard`], which commits each proposal immediately. A step reads external state, such as the clocks and the
//! replicated [`State`], only from its [`Context`].
//!
//! Invariants:
//!
//! - An admission is reported only once this leadership has committed its units.
//! - One entry is in flight at a time, and it carries all usage that a response waits for.
//! - No request overtakes one that is queued at its bucket.

#![deny(clippy::float_arithmetic, missing_docs)]

mod acquiring;
mod clock_recovery;
mod commit_wait;
mod deciding;
mod deferred;
mod direct;
mod handover;
mod hold_waiters;
mod holds;
mod leading;
mod pending;
mod proposing;
mod queues;
mod remotely_cached;
mod request;
mod serving;
mod shapes;
mod solo;
mod step;
mod sweeping;
mod takeover;
mod waiter;
mod waiting;

pub use clock_recovery::ClockRecovery;
pub use deciding::charge_all_or_none;
pub use holds::{HOLD_NS, HoldId};
pub use leading::{Agreement, Context};
pub use queues::MAX_QUEUED;
pub use request::{
    Acquire, Answer, Held, Outcome, RequestPart, Requester, SettleFailure, ShardCall, ShardRequest, ShardResponse,
    Unavailable,
};
pub use solo::{SoloAcquire, SoloShard};
pub use step::{Effect, Input, Milestone, RecoveredTime, ShardOptions, ShardTiming};
pub use waiter::Waiter;

use deferred::{Deferred, DeferredReplies, DeferredReply};
use holds::Holds;
use pending::Pending;
use remotely_cached::RemotelyCachedDenials;
use tollgate_limiter::{ClockReading, Command, Leader, ShardClock, ShardTime, Stamp, State};
use waiting::WaitingRequests;

/// Assumed commit latency before the first measurement, in nanoseconds.
const FIRST_COMMIT_NS: i64 = 1_000_000;

/// The state machine of a shard's elected leader, for one leadership.
#[derive(Debug)]
pub struct Shard<W> {
    options: ShardOptions,
    clock: ShardClock,
    phase: Phase,
    waiting: WaitingRequests<W>,
    /// Units that were taken and are not confirmed yet.
    holds: Holds,
    remotely_cached: RemotelyCachedDenials,
    deferred: DeferredReplies<W>,
    /// When the entry in flight was proposed; one at a time.
    proposed: Option<ShardTime>,
    commit_ns: i64,
    /// See [`ShardTiming::commit_timeout_ns`].
    commit_timeout_ns: i64,
    /// See [`ShardTiming::round_trip_ns`].
    round_trip_ns: i64,
    /// Set once a handover is requested: the deadline for open holds, which the next leader could not release.
    handover_until: Option<ShardTime>,
    /// Target time of the last [`Effect::WakeAfter`]; `None` once it has fired.
    wake_at: Option<ShardTime>,
    /// The longest queue that a waiting request has encountered since this was last read.
    longest_queue: usize,
    /// Buckets that decisions have created since the last sweep.
    unswept: u64,
    /// True if the budget was nearly full when one of them was created.
    is_short_of_room: bool,
    /// Buckets that the last tick has left to [`Input::Sweep`].
    sweep_backlog: usize,
    calendars: Calendars,
    effects: Vec<Effect<W>>,
}

/// The comparison of calendars with the wall clock, once a tick.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Calendars {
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
            options,
            clock: state.stamp().map_or_else(start, |stamp| ShardClock::seen(stamp, clocks.mono_ns)),
            phase: Phase::CatchingUp,
            waiting: WaitingRequests::default(),
            holds: Holds::default(),
            remotely_cached: RemotelyCachedDenials::default(),
            deferred: DeferredReplies::default(),
            proposed: None,
            commit_ns: FIRST_COMMIT_NS,
            round_trip_ns: 0,
            handover_until: None,
            wake_at: None,
            longest_queue: 0,
            unswept: 0,
            is_short_of_room: false,
            sweep_backlog: 0,
            calendars: Calendars::Checked,
            effects: Vec::new(),
        }
    }

    /// Sets the timeouts of later requests and holds.
    pub fn set_timing(&mut self, timing: ShardTiming) {
        self.round_trip_ns = timing.round_trip_ns;
        self.options.deadline_ns = timing.deadline_ns;
        self.commit_timeout_ns = timing.commit_timeout_ns;
        self.holds.extension_ns = timing.hold_extension_ns;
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
    pub fn standing_queue(&self) -> usize {
        self.waiting.queues.longest()
    }

    /// Processes an input at the time in `context`, and returns the resulting effects.
    pub fn step(&mut self, context: &Context<'_>, input: Input<W>) -> Vec<Effect<W>> {
        match input {
            Input::CaughtUp(seen) => self.recover_clock(context, seen),
            Input::Recovered(time) => self.recovered(context, time),
            Input::Requests(calls) => self.process_all(context, calls),
            Input::Decided => self.with_leader(context, Self::sweep_after_decisions),
            Input::Committed(applied) => self.committed(context, applied),
            Input::Wake => {
                self.wake_at = None;
                self.with_leader(context, Self::wake);
            }
            Input::Tick => self.with_leader(context, Self::tick),
            Input::Sweep => self.with_leader(context, Self::sweep_part),
            Input::LimitsChanged => self.with_leader(context, |_, _| {}),
            Input::HandOver => self.hand_over(context),
        }

        // Every transition must preserve the invariants.
        self.assert_consistent();
        std::mem::take(&mut self.effects)
    }

    /// Ends the leadership immediately and fails all waiting requests.
    pub fn fail_waiters(&mut self, clocks: ClockReading) -> Vec<Effect<W>> {
        let now = self.clock.now(clocks.mono_ns);
        self.phase = Phase::Ended;
        self.waiting.take_all().into_iter().for_each(|pending| self.answer(pending, Outcome::Unavailable, now));
        for DeferredReply { waiter, deferred, .. } in self.deferred.take_all() {
            self.reply(waiter, deferred.failed(Answer::UNAVAILABLE));
        }
        std::mem::take(&mut self.effects)
    }

    fn reply(&mut self, waiter: W, response: impl Into<ShardResponse>) {
        self.effects.push(Effect::Reply(waiter, response.into()));
    }

    /// Reports a change that is committed, or needs no commit.
    fn report(&mut self, waiter: W, change: Deferred, now: ShardTime) {
        change.answers().iter().filter_map(|answer| answer.held).for_each(|held| self.holds.report(held.id, now));
        self.reply(waiter, change.committed());
    }

    /// Responds with an outcome that carries no units.
    fn answer(&mut self, pending: Pending<W>, outcome: Outcome, at: ShardTime) {
        debug_assert!(!matches!(outcome, Outcome::Admitted(_, Some(_))), "units would be lost with their requester");
        self.reply(pending.waiter, Answer::decided(outcome, at));
    }

    fn stamp(&mut self, clocks: ClockReading) -> Stamp {
        Stamp { at: self.clock.now(clocks.mono_ns), reading: clocks }
    }

    fn propose(&mut self, command: Command, clocks: ClockReading) {
        debug_assert!(self.proposed.is_none(), "one command is in flight at a time");
        self.proposed = Some(self.clock.now(clocks.mono_ns));
        self.effects.push(Effect::Propose(command));
    }

    fn assert_consistent(&self) {
        debug_assert!(
            !self.deferred.is_any_in_flight() || self.proposed.is_some() || !self.is_leading(),
            "responses wait for a proposal that is not in flight"
        );
        debug_assert!(
            !matches!(self.phase, Phase::TakingOver | Phase::HandingOver(_)) || self.proposed.is_some(),
            "a leadership begins and ends with a command in flight"
        );
        debug_assert!(
            !matches!(self.phase, Phase::HandingOver(_)) || self.handover_until.is_some(),
            "a handover started without being requested"
        );
        debug_assert!(
            !matches!(self.phase, Phase::CatchingUp | Phase::RecoveringClock(_)) || self.proposed.is_none(),
            "nothing is proposed before the clock is known"
        );
    }
}

#[cfg(test)]
mod tests;
