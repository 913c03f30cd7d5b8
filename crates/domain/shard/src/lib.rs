//! The leader of one shard as a pure state machine: requests and commits in, responses and proposals out.
//!
//! ```text
//! CatchingUp ─► RecoveringClock ─► TakingOver ─► Leading ─► HandingOver ─► Ended
//! ```
//!
//! [`Shard::step`] takes an [`Input`] and returns the [`Effect`]s for a driver to execute: a node's bucket actor, or a
//! [`SoloShard`], which commits each proposal immediately. A step reads external state, such as the clocks and the
//! replicated [`State`], only from its [`Context`].

#![deny(clippy::float_arithmetic, missing_docs)]

mod acquiring;
mod awaited_grants;
mod clock_recovery;
mod deferred;
mod direct;
mod hold_waiters;
mod holds;
mod leading;
mod linger;
mod pending;
mod queues;
mod remotely_cached;
mod request;
mod shapes;
mod solo;
mod step;
mod sweeping;
mod waiter;
mod waiting;

use std::collections::BTreeSet;

pub use holds::{HOLD_NS, HoldId};
pub use leading::{Agreement, Context};
pub use queues::MAX_QUEUED;
pub use request::{
    Acquire, Answer, Held, Outcome, Requester, SettleFailure, ShardCall, ShardRequest, ShardResponse, Unavailable,
};
pub use solo::{SoloAcquire, SoloShard};
pub use step::{Effect, Input, Milestone, RecoveredTime, ShardOptions, ShardTiming};
pub use waiter::Waiter;

use clock_recovery::ClockRecovery;
use deferred::{Deferred, DeferredReplies};
use holds::{HoldKind, Holds};
use leading::Leading;
use linger::Linger;
use pending::Pending;
use remotely_cached::RemotelyCachedDenials;
use request::settled_by;
use sweeping::SWEEP_BUCKETS_PER_REQUEST;
use tollgate_limiter::{
    Applied, ArrivalWitness, BucketId, ClockReading, Command, Credit, DecisionMode, Leader, Planted, Receipt,
    SettleError, Settled, Settlement, ShardClock, ShardTime, SpentAt, Stamp, State,
};
use waiting::WaitingRequests;

/// Assumed commit latency before the first measurement, in nanoseconds.
const FIRST_COMMIT_NS: i64 = 1_000_000;

/// Number of commits in the exponentially weighted average of the commit latency.
const COMMITS_AVERAGED: i64 = 8;

/// Maximum number of buckets whose exact state goes into one handover entry.
const HANDOVER_CHUNK: usize = 4_096;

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
    /// Monotonic time of the proposal in flight, in nanoseconds; one at a time.
    proposed_mono_ns: Option<i64>,
    /// True once the timer has fired, which ends the delay that batches settlements.
    have_settlements_waited: bool,
    linger: Linger,
    commit_ns: i64,
    /// See [`ShardTiming::round_trip_ns`].
    round_trip_ns: i64,
    /// Set once a handover is requested: the deadline for open holds, which the next leader could not release. Remote
    /// holds expire by then.
    handover_until: Option<ShardTime>,
    /// Target time of the last [`Effect::WakeAfter`]; `None` once it has fired.
    wake_at: Option<ShardTime>,
    /// The longest queue that a waiting request has encountered since this was last read.
    longest_queue: usize,
    /// Buckets that direct decisions have created since the last sweep.
    unswept: u64,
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
            options,
            clock: state.stamp().map_or_else(start, |stamp| ShardClock::seen(stamp, clocks.mono_ns)),
            phase: Phase::CatchingUp,
            waiting: WaitingRequests::default(),
            holds: Holds::default(),
            remotely_cached: RemotelyCachedDenials::default(),
            deferred: DeferredReplies::default(),
            proposed_mono_ns: None,
            have_settlements_waited: false,
            linger: Linger::default(),
            commit_ns: FIRST_COMMIT_NS,
            round_trip_ns: 0,
            handover_until: None,
            wake_at: None,
            longest_queue: 0,
            unswept: 0,
            sweep_backlog: 0,
            calendars: Calendars::Checked,
            effects: Vec::new(),
        }
    }

    /// Sets the timeouts of later requests and holds.
    pub fn set_timing(&mut self, timing: ShardTiming) {
        self.round_trip_ns = timing.round_trip_ns;
        self.options.deadline_ns = timing.deadline_ns;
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
                (self.wake_at, self.have_settlements_waited) = (None, true);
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
        for (waiter, response) in self.deferred.take_lost() {
            self.reply(waiter, response);
        }
        std::mem::take(&mut self.effects)
    }

    fn reply(&mut self, waiter: W, response: impl Into<ShardResponse>) {
        self.effects.push(Effect::Reply(waiter, response.into()));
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
        debug_assert!(self.proposed_mono_ns.is_none(), "one command is in flight at a time");
        self.proposed_mono_ns = Some(clocks.mono_ns);
        self.effects.push(Effect::Propose(command));
    }

    fn assert_consistent(&self) {
        self.waiting.assert_consistent();
        debug_assert!(
            !self.deferred.is_any_in_flight() || self.proposed_mono_ns.is_some() || !self.is_leading(),
            "responses wait for a proposal that is not in flight"
        );
        debug_assert!(
            !matches!(self.phase, Phase::TakingOver | Phase::HandingOver(_)) || self.proposed_mono_ns.is_some(),
            "a leadership begins and ends with a command in flight"
        );
        debug_assert!(
            !matches!(self.phase, Phase::HandingOver(_)) || self.handover_until.is_some(),
            "a handover started without being requested"
        );
        debug_assert!(
            !matches!(self.phase, Phase::CatchingUp | Phase::RecoveringClock(_)) || self.proposed_mono_ns.is_none(),
            "nothing is proposed before the clock is known"
        );
    }
}

/// Takeover.
impl<W: Waiter> Shard<W> {
    /// Resumes the shard's clock from its last stamp plus the time observed since.
    fn recover_clock(&mut self, context: &Context<'_>, seen: Option<ArrivalWitness>) {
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

        let recovery = ClockRecovery::begin(stamp, seen, clocks);
        self.effects.push(Effect::AskReplicas { stamp, is_witnessed: recovery.is_witnessed() });
        self.phase = Phase::RecoveringClock(recovery);
    }

    /// The other replicas have reported how much time has passed.
    fn recovered(&mut self, context: &Context<'_>, time: RecoveredTime) {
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

    fn took_over(&mut self, context: &Context<'_>, leadership: u64) {
        debug_assert!(context.state.leadership() >= leadership, "leadership {leadership} begins before it is applied");
        let mut leader = Box::new(Leader::new(leadership, self.options.leader.clone()));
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
        self.with_leader(context, |_, _| {});
    }
}

/// Proposals, commits and timers.
impl<W: Waiter> Shard<W> {
    /// Runs `then` with the leader, and handles the resulting decisions, proposals and timers. Does nothing unless
    /// leading.
    fn with_leader(&mut self, context: &Context<'_>, then: impl FnOnce(&mut Self, &mut Leading<'_>)) {
        let Some(mut leader) = self.take_leader() else { return };
        let stamp = self.stamp(context.clocks);

        // The replicated state names another leadership: this one must not spend any more.
        if !leader.sync_with(context.state) {
            return self.effects.push(Effect::Stop("another leader has taken over"));
        }

        leader.follow_budgets(context.limits, context.agreement.has_llm_extensions);
        let mut leading = Leading { leader: &mut leader, context, now: stamp.at };
        for (kind, receipt) in self.holds.take_expired(stamp.at) {
            if kind == HoldKind::Lasting {
                self.waiting.for_holds.wake(receipt.bucket);
            } else {
                self.give_back(&mut leading, &receipt);
            }
        }

        then(self, &mut leading);
        self.decide_after_holds(&mut leading);

        let command = self.due_unless_busy(&mut leading, stamp);
        leader.report(context.state);
        self.phase = Phase::Leading(leader);
        command.into_iter().for_each(|command| self.propose(command, context.clocks));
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

    /// Returns the next command to propose, unless one is in flight, the shard lingers, or a handover is pending.
    fn due_unless_busy(&mut self, leading: &mut Leading<'_>, stamp: Stamp) -> Option<Command> {
        if !self.may_propose(stamp.at) || self.handover_until.is_some() && !self.is_draining_holds(stamp.at) {
            return None;
        }
        let command = self.due(leading, stamp);
        if command.is_some() || !self.waiting.awaits_grants() {
            return command;
        }

        // A refund has made the awaited grant unnecessary. Decide the waiters again, so that they pass or request a new
        // grant.
        self.decide_granted(leading);
        self.decide_after_holds(leading);
        self.due(leading, stamp)
    }

    fn may_propose(&self, now: ShardTime) -> bool {
        self.proposed_mono_ns.is_none() && self.linger.until(now).is_none()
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

        // Each entry costs a write on every replica, so settlements are batched under load.
        let have_waited = std::mem::take(&mut self.have_settlements_waited);
        if !have_waited && leading.leader.next_settlements().is_some_and(|next| stamp.at < next) {
            return None;
        }

        let command = leading.leader.proposal(state, stamp)?;
        self.deferred.propose();
        self.holds.propose_permits();
        Some(command)
    }

    fn committed(&mut self, context: &Context<'_>, applied: Applied) {
        let took_ns = self.proposed_mono_ns.take().map(|then_ns| context.clocks.mono_ns.saturating_sub(then_ns).max(0));
        if let Some(took_ns) = took_ns {
            self.commit_ns += (took_ns - self.commit_ns) / COMMITS_AVERAGED;
            self.effects.push(Effect::Report(Milestone::Committed(took_ns)));
        }

        if self.waiting.awaits_grants() {
            self.waiting.extend_grant_waits(self.clock.now(context.clocks.mono_ns).plus(self.options.deadline_ns));
        }

        match applied {
            Applied::TookOver(leadership) => self.took_over(context, leadership),
            Applied::Granted if self.is_leading() => self.with_leader(context, |this, leading| {
                this.grants_committed(leading);
                let has_waiters = this.waiting.awaits_grants();
                this.linger.committed(leading.now, took_ns.unwrap_or(0), this.options.deadline_ns, has_waiters);
            }),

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
                this.decide_granted(leading);
            }),
            Applied::HandedOver => self.handed_over(),
            Applied::Stale => {
                self.phase = Phase::Ended;
                self.effects.push(Effect::Stop("another leadership has begun"));
            }
        }
    }

    fn grants_committed(&mut self, leading: &mut Leading<'_>) {
        for bucket in leading.leader.grants_committed(leading.context.state) {
            self.waiting.queues.wake(bucket, leading.now);
        }

        for bucket in self.holds.take_returned() {
            self.waiting.for_holds.wake(bucket);
        }

        leading.leader.set_commit_ns(self.commit_ns);

        // Take the committed entry's responses before new decisions add to the next entry.
        let committed = self.deferred.take_in_flight();
        self.decide_granted(leading);
        for (waiter, response) in self.deferred.committed(committed, leading.state()) {
            self.reply(waiter, response);
        }
    }

    fn tick(&mut self, leading: &mut Leading<'_>) {
        self.remotely_cached.forget(leading.now);
        if self.calendars == Calendars::Checked {
            self.calendars = Calendars::Due;
        }

        // Drop remote requests whose heartbeats have stopped: their node has died or lost them.
        for bucket in self.waiting.tick() {
            for pending in self.take_departed(leading, bucket, Pending::is_unheard) {
                self.answer(pending, Outcome::Unavailable, leading.now);
            }
        }
        let buckets = self.plan_sweep(leading.leader);
        leading.leader.tick(leading.context.state, leading.now, buckets);
    }

    /// Decides requests whose turn has come, and responds to those past their deadline without charging them.
    fn wake(&mut self, leading: &mut Leading<'_>) {
        let now = leading.now;
        for ended in self.waiting.for_holds.take_ended(now) {
            self.decide(leading, ended);
        }

        for (waiter, response) in self.deferred.take_overdue(now) {
            self.reply(waiter, response);
        }

        for pending in self.waiting.take_overdue(now) {
            pending.release_permit(leading);

            // Other requests' `retry_after` included the units of this request.
            self.came_back(pending.acquire.bucket, now);
            self.answer(pending, Outcome::Overdue, now);
        }

        self.decide_queued(leading);
    }

    /// Sets the timer for the next deadline or turn, unless it already fires by then.
    fn set_timer(&mut self, now: ShardTime) {
        let handover = self.handover_until.filter(|until| *until > now);

        // Skip proposals that are already due: a timer would not unblock them.
        let early = match &self.phase {
            Phase::Leading(leader) if self.may_propose(now) => {
                [leader.next_early_proposal(), leader.next_settlements()]
            }
            _ => [self.linger.until(now), None],
        };
        let early = early.into_iter().flatten().filter(|next| *next > now);
        let first = self
            .deferred
            .next_end()
            .into_iter()
            .chain(self.waiting.next_wake())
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

/// Requests.
impl<W: Waiter> Shard<W> {
    fn process_all(&mut self, context: &Context<'_>, calls: Vec<ShardCall<W>>) {
        if !self.is_leading() {
            let unprocessed = calls.into_iter().filter_map(|call| call.unprocessed(Answer::UNAVAILABLE));
            return unprocessed.for_each(|(waiter, response)| self.reply(waiter, response));
        }
        self.effects.reserve(calls.len());
        self.with_leader(context, |this, leading| {
            let buckets = SWEEP_BUCKETS_PER_REQUEST * calls.len();
            calls.into_iter().for_each(|call| this.process(leading, call));
            leading.leader.forget(leading.context.state, leading.now, buckets);
        });
    }

    fn process(&mut self, leading: &mut Leading<'_>, call: ShardCall<W>) {
        let now = leading.now;
        match (call.request, call.waiter) {
            (ShardRequest::Acquire(acquire), Some(waiter)) => {
                self.decide_new(leading, Pending::new(acquire, waiter, now))
            }
            (
                ShardRequest::AcquireFrom(acquire, origin) | ShardRequest::AcquirePart(acquire, origin, _),
                Some(waiter),
            ) => {
                self.decide_new(leading, Pending { origin, ..Pending::new(acquire, waiter, now) });
            }
            (ShardRequest::Probe(acquire, origin), Some(waiter)) => {
                self.decide_new(
                    leading,
                    Pending { origin, mode: DecisionMode::Probe, ..Pending::new(acquire, waiter, now) },
                );
            }
            (ShardRequest::Departed(bucket, requester), _) => {
                drop(self.take_departed(leading, bucket, |pending| pending.is_of_departed(requester)));
            }
            (ShardRequest::StillWaits(bucket), Some(waiter)) => {
                // If the request is not waiting here, it or its response was lost, and the requester must retry.
                match self.waiting.find(bucket, waiter.requester()) {
                    Some(pending) if waiter.is_remote() => pending.heard(),
                    Some(_) | None => self.reply(waiter, Answer::UNAVAILABLE),
                }
            }
            (ShardRequest::GiveBack(receipt), _) => self.give_back(leading, &receipt),
            (ShardRequest::Release(hold), _) => {
                if let Some(receipt) = self.holds.release(hold) {
                    self.give_back(leading, &receipt);
                }
            }
            (ShardRequest::Cancel(hold, receipt), _) => {
                self.holds.release(hold);
                if !Planted::HoldNeverReleased.is_made() {
                    self.give_back(leading, &receipt);
                }
            }
            (ShardRequest::Confirm(hold) | ShardRequest::Keep(hold), waiter) => {
                let confirmed = self.holds.confirm(hold, now);
                confirmed.iter().for_each(|receipt| self.waiting.for_holds.wake(receipt.bucket));
                waiter.into_iter().for_each(|waiter| self.reply(waiter, confirmed.is_some()));
            }
            (ShardRequest::Settle(settlement), Some(waiter)) => self.settle(leading, &settlement, waiter),
            (ShardRequest::Renew(receipt, ttl_ns), Some(waiter)) => self.renew(leading, &receipt, ttl_ns, waiter),
            (ShardRequest::Return(receipt, hold), Some(waiter)) => {
                hold.and_then(|hold| self.holds.release(hold));
                self.take_back(leading, &receipt, waiter);
            }
            (ShardRequest::Reset(bucket, request), Some(waiter)) => self.reset(leading, bucket, request, waiter),
            (ShardRequest::Credit(credit), Some(waiter)) => self.credit(leading, &credit, waiter),
            (
                request @ (ShardRequest::Acquire(_)
                | ShardRequest::AcquireFrom(..)
                | ShardRequest::AcquirePart(..)
                | ShardRequest::Probe(..)
                | ShardRequest::Renew(..)
                | ShardRequest::StillWaits(_)
                | ShardRequest::Settle(_)
                | ShardRequest::Return(..)
                | ShardRequest::Credit(_)
                | ShardRequest::Reset(..)),
                None,
            ) => debug_assert!(false, "{request:?} needs a response but has no waiter"),
        }
    }

    /// Refunds a receipt. Responds once its permit is free and cannot be issued later.
    fn take_back(&mut self, leading: &mut Leading<'_>, receipt: &Receipt, waiter: W) {
        if let SpentAt::Claim(claim) = receipt.spent {
            // Cancel the waiting request. Its node forgets the claim after the response, so a later permit would leak.
            drop(self.take_departed(leading, receipt.bucket, |pending| pending.acquire.claim == claim));
        }

        let may_be_out = leading.leader.may_have_permit(leading.context.state, receipt);
        self.give_back(leading, receipt);
        if may_be_out {
            // The permit stays taken if this leadership ends before the release commits.
            self.reply_on_commit(leading.now, waiter, Deferred::Done);
        } else {
            self.reply(waiter, Ok::<(), Unavailable>(()));
        }
    }

    /// Settles one part of a reservation, and responds after the commit.
    fn settle(&mut self, leading: &mut Leading<'_>, settlement: &Settlement, waiter: W) {
        let Settlement { id, request, receipt, .. } = settlement;
        if is_not_counted_yet(leading.context, receipt.bucket) {
            // Otherwise a local fallback charge would be acknowledged without being counted.
            return self.reply(waiter, Err::<Settled, SettleFailure>(Unavailable.into()));
        }
        if leading.leader.awaits_inline(leading.context.state, leading.now, settlement) {
            // The caller retries, which succeeds once the inline limit has committed.
            return self.reply(waiter, Err::<Settled, SettleFailure>(Unavailable.into()));
        }

        match leading.leader.settle(leading.context.state, leading.now, settlement) {
            Ok(settled) => {
                self.came_back(receipt.bucket, leading.now);
                self.reply_on_commit(leading.now, waiter, Deferred::Settled(settled));
            }
            Err(SettleError::UnderWay(record)) => {
                self.reply_on_commit(leading.now, waiter, Deferred::UnderWay(*id, *request, record));
            }
            Err(SettleError::AlreadySettled(record)) => self.reply(waiter, settled_by(*request, record)),
            Err(error @ SettleError::Expired) => self.reply(waiter, Err::<Settled, SettleFailure>(error.into())),
        }
    }

    /// Extends a permit, and responds when that is committed.
    fn renew(&mut self, leading: &mut Leading<'_>, receipt: &Receipt, ttl_ns: i64, waiter: W) {
        if leading.leader.renew(leading.context.state, leading.now, receipt, ttl_ns) {
            if Planted::RenewedBeforeCommit.is_made() {
                return self.reply(waiter, Ok::<_, SettleFailure>(Settled::default()));
            }
            self.reply_on_commit(leading.now, waiter, Deferred::Settled(Settled::default()));
        } else {
            self.reply(waiter, Err::<Settled, SettleFailure>(SettleError::Expired.into()));
        }
    }

    /// Refills a bucket completely, and responds after the commit.
    fn reset(&mut self, leading: &mut Leading<'_>, bucket: BucketId, request: u128, waiter: W) {
        if leading.state().has_deposed(leading.now) {
            // A reset would hand out the units that a deposed leader may still spend a second time.
            return self.reply(waiter, Err::<(), _>(Unavailable));
        }
        let bucket = leading.leader.location(bucket);
        if leading.leader.reset_once(leading.context.state, bucket, request, leading.now) {
            self.came_back(bucket, leading.now);
        } else if !leading.leader.is_resetting(bucket) {
            return self.reply(waiter, Ok::<(), Unavailable>(()));
        }
        self.reply_on_commit(leading.now, waiter, Deferred::Done);
    }

    /// Refunds units without a receipt. The response never waits, because a waiting request can fail as `Unavailable`,
    /// and its retry would refund the units again.
    fn credit(&mut self, leading: &mut Leading<'_>, credit: &Credit, waiter: W) {
        let (Context { state, has_lease, .. }, now) = (*leading.context, leading.now);
        let Some(status) = has_lease.then(|| leading.leader.credit(state, now, credit)).flatten() else {
            return self.reply(waiter, Answer::UNAVAILABLE);
        };

        // Requests with other parameters share the usage, but are queued and cached under their own limit ids.
        let mut buckets = BTreeSet::from([credit.bucket(), leading.leader.location(credit.bucket())]);
        buckets.extend(self.remotely_cached.with_key(credit.key));
        let mut has_stale_denials = false;
        for bucket in buckets.into_iter().filter(|_| !Planted::DenialsOutliveCredit.is_made()) {
            has_stale_denials |= self.remotely_cached.contains(bucket, now);
            self.came_back(bucket, now);
        }
        self.reply(waiter, ShardResponse::Credited { status, has_stale_denials });
    }

    /// Refunds the units of a receipt.
    fn give_back(&mut self, leading: &mut Leading<'_>, receipt: &Receipt) {
        leading.leader.give_back(leading.context.state, leading.now, receipt, receipt.units);
        if matches!(receipt.spent, SpentAt::Permit(_)) {
            self.holds.give_back_permit(*receipt);
        }
        self.came_back(receipt.bucket, leading.now);
    }

    /// Wakes a bucket's waiters and invalidates its remotely cached denials, because it may have regained units.
    fn came_back(&mut self, bucket: BucketId, now: ShardTime) {
        self.waiting.wake(bucket, now);
        if self.remotely_cached.came_back(bucket, now) {
            self.effects.push(Effect::InvalidateDenials(bucket));
        }
    }

    fn reply_on_commit(&mut self, now: ShardTime, waiter: W, deferred: Deferred) {
        self.deferred.defer(waiter, deferred, now.plus(self.options.deadline_ns));
    }
}

/// Handover.
impl<W: Waiter> Shard<W> {
    /// Stops proposing, and starts the handover once the entry in flight has committed.
    fn hand_over(&mut self, context: &Context<'_>) {
        if self.handover_until.is_some() {
            return;
        }

        let now = self.clock.now(context.clocks.mono_ns);
        self.handover_until = Some(now.plus(HOLD_NS + self.holds.extension_ns));
        if self.proposed_mono_ns.is_some() {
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

    /// True while a handover between regions waits for open holds. The shard keeps committing meanwhile, because a
    /// hold may belong to a request that waits for a commit, and the deadline is too long to wait out.
    fn is_draining_holds(&self, now: ShardTime) -> bool {
        self.round_trip_ns > 0 && !self.holds.is_empty() && self.handover_until.is_some_and(|until| until > now)
    }

    /// Starts a requested handover once no entry is in flight and all holds have ended or timed out. Stops spending,
    /// commits grants equal to the exact usage, and then ends the leadership.
    fn hand_over_if_ready(&mut self, context: &Context<'_>) {
        let Some(holds_until) = self.handover_until.filter(|_| self.proposed_mono_ns.is_none()) else { return };
        let stamp = self.stamp(context.clocks);
        if !self.holds.is_empty() && holds_until > stamp.at {
            return;
        }

        let Some(mut leader) = self.take_leader() else { return };

        // Routers retry these requests at the next leader.
        let undecided = self.waiting.take_undecided();
        let mut leading = Leading { leader: &mut leader, context, now: stamp.at };
        for pending in undecided {
            pending.release_permit(&mut leading);
            self.answer(pending, Outcome::Unavailable, stamp.at);
        }

        if !leader.sync_with(context.state) {
            // Stop without a handover: the pending changes have not committed.
            return self.effects.push(Effect::Stop("another leader has taken over"));
        }

        let commands = leader.hand_over(context.state, stamp, HANDOVER_CHUNK);
        self.phase = Phase::HandingOver(commands.into_iter());
        self.effects.push(Effect::Report(Milestone::HandingOver));
        self.go_on_handing_over(context.clocks);
    }

    fn go_on_handing_over(&mut self, clocks: ClockReading) {
        let Phase::HandingOver(commands) = &mut self.phase else { return };
        match commands.next() {
            Some(command) => self.propose(command, clocks),
            None => self.handed_over(),
        }
    }

    fn handed_over(&mut self) {
        self.phase = Phase::Ended;
        self.effects.push(Effect::Report(Milestone::HandedOver));
        for (waiter, response) in self.deferred.take_committed() {
            self.reply(waiter, response);
        }
        self.effects.push(Effect::HandedOver);
    }
}

/// True if a bucket's limit is among the latest limits but the shard has not applied it yet.
fn is_not_counted_yet(context: &Context<'_>, bucket: BucketId) -> bool {
    context.state.algorithm(bucket.limit).is_none() && context.limits.with_id(bucket.limit).is_some()
}

#[cfg(test)]
mod tests;
