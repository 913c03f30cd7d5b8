//! Breaks each condition that a release checks, and expects the panic.

use tollgate_limiter::{
    AcquireOrigin, Applied, BucketId, BucketStatus, Budget, Consistency, Key, LeaderOptions, LimitId, Limits, Receipt,
};

use super::*;
use crate::pending_acquire::PendingAcquire;
use crate::request::Acquire;
use crate::requester::Requester;
use crate::response::Outcome;

const CLOCKS: ClockReading = ClockReading { mono_ns: 0, wall_ns: 1_000, boot: 1 };

struct Caller;

impl Waiter for Caller {
    fn requester(&self) -> Requester {
        Requester::Local
    }

    fn is_gone(&self) -> bool {
        false
    }
}

fn new_shard(state: &State) -> Shard<Caller> {
    let leader = LeaderOptions { horizon_lead_ns: 1_000_000_000, commit_ns: 1_000_000, budget: Budget::new(10) };
    Shard::new(ShardOptions { node: 1, leader, deadline_ns: 100_000_000 }, state, CLOCKS)
}

fn step_at(
    shard: &mut Shard<Caller>,
    state: &State,
    clocks: ClockReading,
    input: Input<Caller>,
) -> Vec<Effect<Caller>> {
    let limits = &Limits::default();
    shard.step(&Context { state, clocks, limits, has_lease: true, wall_lead_ns: None }, input)
}

fn step(shard: &mut Shard<Caller>, state: &State, input: Input<Caller>) -> Vec<Effect<Caller>> {
    step_at(shard, state, CLOCKS, input)
}

/// Returns a shard whose takeover is in flight, and that command.
fn taking_over(state: &State) -> (Shard<Caller>, Command) {
    let mut shard = new_shard(state);
    let Some(Effect::Propose(takeover)) = step(&mut shard, state, Input::CaughtUp(None)).pop() else {
        panic!("no takeover was proposed");
    };
    (shard, takeover)
}

/// Returns a shard that leads with no command in flight, and its state.
fn leading() -> (Shard<Caller>, State) {
    let mut state = State::default();
    let (mut shard, takeover) = taking_over(&state);
    let applied = state.apply(&takeover);
    step(&mut shard, &state, Input::Committed(applied));
    assert!(shard.is_leading() && shard.proposed_at.is_none());
    (shard, state)
}

/// Delays a response, and marks its entry as in flight without proposing one.
fn delay_without_proposal(shard: &mut Shard<Caller>) {
    shard.await_commit(ShardTime::from_nanos(CLOCKS.wall_ns), Caller);
    shard.delayed.propose();
}

#[test]
#[should_panic(expected = "responses wait for a proposal that is not in flight")]
fn a_response_cannot_wait_for_an_entry_that_was_never_proposed() {
    let (mut shard, state) = leading();
    delay_without_proposal(&mut shard);
    step(&mut shard, &state, Input::Decided);
}

#[test]
#[should_panic(expected = "an entry was proposed while responses wait for the previous one")]
fn responses_cannot_wait_for_two_entries_in_flight() {
    let (mut shard, _) = leading();
    delay_without_proposal(&mut shard);
    shard.delayed.propose();
}

#[test]
#[should_panic(expected = "an admission bypassed the wait for its commit")]
fn an_admission_cannot_be_sent_as_a_plain_outcome() {
    let (key, now) = (Key::from_bits(1), ShardTime::from_nanos(CLOCKS.wall_ns));
    let acquire = Acquire {
        bucket: BucketId::new(LimitId(1), key),
        cost: 1,
        consistency: Consistency::Exact,
        max_wait_ns: 0,
        version: 0,
        is_part: false,
        hold: None,
        hold_wait_ns: 0,
        ttl_ns: None,
        claim: 0,
        inline: None,
        usable_ns: 0,
    };
    let pending = PendingAcquire::new(acquire, AcquireOrigin::default(), Caller, now);
    let status = BucketStatus { limit: 0, remaining: 0, retry_after_ns: 0, reset_after_ns: 0 };
    leading().0.reply_outcome(pending, Outcome::Admitted(status, Some(Receipt::of_nothing(key))), now);
}

#[test]
#[should_panic(expected = "a command was proposed while another is in flight")]
fn a_second_command_cannot_be_in_flight() {
    let (mut shard, takeover) = taking_over(&State::default());
    shard.propose(takeover, CLOCKS);
}

#[test]
#[should_panic(expected = "leadership 2 began before its takeover was applied")]
fn a_leadership_cannot_begin_before_its_takeover_is_applied() {
    let (_, state) = leading();
    let (mut successor, _) = taking_over(&state);
    step(&mut successor, &state, Input::Committed(Applied::TookOver(2)));
}

#[test]
fn a_shard_that_has_left_its_group_since_the_takeover_stops_without_a_panic() {
    let (_, mut state) = leading();
    let (mut successor, takeover) = taking_over(&state);
    let effects = step(&mut successor, &State::default(), Input::Committed(state.apply(&takeover)));
    assert!(matches!(effects.last(), Some(Effect::Stop(_))) && !successor.is_leading());
}

#[test]
#[should_panic(expected = "a command was proposed before the clock was recovered")]
fn a_command_cannot_precede_the_clock_recovery() {
    let state = State::default();
    let mut shard = new_shard(&state);
    shard.propose(Command::TakeOver { stamp: Stamp::default(), node: 1 }, CLOCKS);
    step(&mut shard, &state, Input::Tick);
}

#[test]
#[should_panic(expected = "the shard's clock is behind its last committed stamp")]
fn the_clock_cannot_fall_behind_the_last_stamp() {
    let (mut shard, state) = leading();
    shard.clock = ShardClock::start(ClockReading { wall_ns: CLOCKS.wall_ns - 1, ..CLOCKS });
    step(&mut shard, &state, Input::Tick);
}

#[test]
fn node_clocks_that_jump_back_fail_no_check() {
    let (mut shard, state) = leading();
    for (ns, boot) in [(-1, 1), (i64::MIN, 1), (0, 2)] {
        step_at(&mut shard, &state, ClockReading { mono_ns: ns, wall_ns: ns, boot }, Input::Tick);
        assert!(shard.is_leading());
    }
}
