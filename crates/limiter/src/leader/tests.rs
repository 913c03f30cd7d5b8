//! Tests that need the leader's private state.

use super::limit_usage::LimitUsage;
use super::withheld_refunds::Freed;
use crate::{
    AcquireInput, AcquireOrigin, Algorithm, Applied, BucketId, Budget, Charge, ClockReading, Command, Consistency,
    Counter, CounterValue, Database, Decision, DecisionMode, FieldName, Key, Leader, LeaderOptions, LimitId, LimitName,
    LimitSpec, Number, Pace, Quota, Settlement, SettlementId, ShardTime, Stamp, State,
};

const SECOND: i64 = 1_000_000_000;
const BUCKETS: usize = 62_500;

fn key(number: usize) -> Key {
    let name = LimitName::new("cold").expect("a valid name");
    Key::of_bucket("app", &name, [Some(number.to_string().as_str())])
}

fn exact(bucket: BucketId, cost: u64) -> AcquireInput {
    AcquireInput {
        bucket,
        cost,
        consistency: Consistency::Exact,
        ahead: 0,
        ttl_ns: None,
        claim: 0,
        inline: None,
        usable_ns: 0,
    }
}

fn charge(leader: &mut Leader, state: &State, now: ShardTime, input: &AcquireInput) -> Charge {
    leader.charge(DecisionMode::Take, state, now, input, AcquireOrigin::default())
}

/// Commits the proposal that is due at `at`.
fn commit(state: &mut State, leader: &mut Leader, at: i64) {
    state.apply(&leader.proposal(state, stamp(at)).expect("an entry is due"));
    leader.grants_committed(state);
}

fn stamp(at: i64) -> Stamp {
    Stamp { at: ShardTime::from_nanos(at), reading: ClockReading::default() }
}

/// Returns a shard with one limit, and its leader.
fn shard_with_leader(pace: Pace) -> (State, Leader) {
    let mut state = State::default();
    let Applied::TookOver(leadership) = state.apply(&Command::TakeOver { stamp: stamp(SECOND), node: 1 }) else {
        unreachable!("a takeover never fails")
    };
    let options = LeaderOptions { horizon_lead_ns: 2 * SECOND, commit_ns: 1_000_000, budget: Budget::new(u64::MAX) };
    let mut leader = Leader::new(leadership, options);
    reshape(&mut state, &mut leader, &[pace]);
    (state, leader)
}

/// Replaces the limits, numbering them from 0.
fn reshape(state: &mut State, leader: &mut Leader, paces: &[Pace]) {
    let shapes = (0..).map(LimitId).zip(paces).map(|(id, pace)| LimitSpec::new(id, Algorithm::TokenBucket(*pace)));
    let command = leader.reshape(state, stamp(SECOND), state.limits_version() + 1, shapes.collect());
    state.apply(&command);
    leader.sync_with(state);
}

#[test]
fn a_change_in_flight_delays_only_requests_for_the_changed_limits() {
    let pace = |rate| Pace::new(rate, SECOND, 10).expect("a legal pace");
    let (mut state, mut leader) = shard_with_leader(pace(1));
    let four = [pace(1); 4];
    reshape(&mut state, &mut leader, &four);
    let input = |limit, cost| exact(BucketId::new(LimitId(limit), key(1)), cost);

    let now = ShardTime::from_nanos(SECOND);

    (0..4).for_each(|limit| assert!(charge(&mut leader, &state, now, &input(limit, 5)).awaits_commit));
    commit(&mut state, &mut leader, SECOND);
    let (unchanged, paced, windowed) = (pace(1), pace(2), Quota::new(10, SECOND).expect("a legal quota"));
    let shapes = vec![
        LimitSpec::new(LimitId(0), Algorithm::TokenBucket(unchanged)),
        LimitSpec::new(LimitId(1), Algorithm::TokenBucket(paced)),
        LimitSpec::new(LimitId(2), Algorithm::SlidingWindow(windowed)),
    ];
    let change = leader.reshape(&state, stamp(SECOND), state.limits_version() + 1, shapes);
    let waits = |leader: &mut Leader, state: &State, limit| {
        matches!(charge(leader, state, now, &input(limit, 1)).decision, Decision::Wait)
    };

    let waiting = [0, 1, 2, 3].map(|limit| waits(&mut leader, &state, limit));
    assert_eq!(waiting, [false, true, true, true], "unchanged, of another pace, of another algorithm, gone");
    state.apply(&change);
    leader.sync_with(&state);
    assert!(!waits(&mut leader, &state, 0));
}

#[test]
fn steps_and_ticks_visit_only_the_used_ones_of_9000_limits() {
    let pace = Pace::new(1, 60 * SECOND, 10).expect("a legal pace");
    let (mut state, mut leader) = shard_with_leader(pace);
    reshape(&mut state, &mut leader, &vec![pace; 9_000]);
    let visited = |state: &State, leader: &Leader| (state.limits().used().count(), leader.limits.len());
    assert_eq!(visited(&state, &leader), (0, 0));

    for limit in [7, 8_999] {
        let input = exact(BucketId::new(LimitId(limit), key(1)), 1);
        assert!(charge(&mut leader, &state, ShardTime::from_nanos(SECOND), &input).awaits_commit);
    }
    commit(&mut state, &mut leader, SECOND);
    leader.report(&state);
    assert_eq!((visited(&state, &leader), leader.buckets()), ((2, 2), 2));
    assert!(leader.may_forget_gradually());

    // Once their buckets have refilled, these limits cost nothing either.
    for at in (3_600..3_605).map(|seconds| seconds * SECOND) {
        leader.tick(&state, ShardTime::from_nanos(at), 1_000);
        leader.beat();
        if let Some(command) = leader.proposal(&state, stamp(at)) {
            state.apply(&command);
            leader.grants_committed(&state);
        }
    }
    assert_eq!((visited(&state, &leader), leader.buckets()), ((0, 0), 0));
}

#[test]
fn a_new_bucket_counts_once_before_its_grant_commits_and_after() {
    let pace = Pace::new(1, 3_600 * SECOND, 10).expect("a legal pace");
    let quota = Quota::new(10, 3_600 * SECOND).expect("a legal quota");
    let concurrency = Algorithm::Concurrency { permits: 10, ttl_ns: SECOND };
    for algorithm in [Algorithm::TokenBucket(pace), Algorithm::FixedWindow(quota, None), concurrency] {
        let (mut state, mut leader) = shard_with_leader(pace);
        let shapes = vec![LimitSpec::new(LimitId(7), algorithm)];
        let change = leader.reshape(&state, stamp(SECOND), state.limits_version() + 1, shapes);
        state.apply(&change);
        leader.sync_with(&state);
        let input = exact(BucketId::new(LimitId(7), key(1)), 1);

        assert!(charge(&mut leader, &state, ShardTime::from_nanos(SECOND), &input).awaits_commit);
        let mut held = Vec::new();
        let mut count = |leader: &mut Leader, state: &State| {
            leader.report(state);
            held.push(leader.options.budget.held());
        };

        count(&mut leader, &state);
        let grants = leader.proposal(&state, stamp(SECOND)).expect("it is due");
        count(&mut leader, &state);
        state.apply(&grants);
        leader.grants_committed(&state);
        count(&mut leader, &state);
        assert_eq!(held, [1, 1, 1], "{algorithm:?}: queued, in flight, granted");
    }
}

/// A shard in which every bucket of a limit was used once, and has been idle since.
fn used_once(algorithm: Algorithm) -> (State, Leader) {
    let (mut state, mut leader) = shard_with_leader(Pace::new(1, SECOND, 10).expect("a legal pace"));
    state.apply(&leader.reshape(&state, stamp(SECOND), 2, vec![LimitSpec::new(LimitId(0), algorithm)]));
    leader.sync_with(&state);
    for (batch, first) in (0..BUCKETS).step_by(500).enumerate() {
        let now = SECOND + batch as i64 * 2_000_000;
        for number in first..first + 500 {
            let input = exact(BucketId::new(LimitId(0), key(number)), 1);
            let charge = charge(&mut leader, &state, ShardTime::from_nanos(now), &input);
            assert!(matches!(charge.decision, Decision::Admitted(..)) && charge.awaits_commit, "{charge:?}");
        }
        commit(&mut state, &mut leader, now);
        leader.forget(&state, ShardTime::from_nanos(now + 30_000_000), 2_000);
    }

    for second in 2..=5 {
        leader.tick(&state, ShardTime::from_nanos(second * SECOND), BUCKETS);
        while leader.awaits_beat(&state, ShardTime::from_nanos(second * SECOND)) {
            leader.beat();
            commit(&mut state, &mut leader, second * SECOND);
        }
    }
    (state, leader)
}

#[test]
fn a_reset_is_retained_while_earlier_usage_counts_despite_other_changes() {
    let pace = |rate, burst| Pace::new(rate, SECOND, burst).expect("a legal pace");
    let (mut state, mut leader) = shard_with_leader(pace(1_000, 1_000));
    // A thousand units that were taken a moment ago, at the slower pace.
    reshape(&mut state, &mut leader, &[pace(1, 1_000), pace(1, 1)]);
    let now = ShardTime::from_nanos(SECOND);
    leader.reset(&state, BucketId::new(LimitId(0), key(1)), now);
    (2..5).for_each(|rate| reshape(&mut state, &mut leader, &[pace(1, 1_000), pace(rate, 1)]));
    let until: Vec<_> = leader.resets.handover_data().resets.iter().map(|(_, reset)| reset.until).collect();
    assert_eq!(until, [now.plus(1_000 * SECOND)]);
}

#[test]
fn a_rarely_used_window_costs_at_most_96_bytes_and_the_memory_cap_counts_them() {
    let day = Quota::new(1_000, 86_400 * SECOND).expect("a legal quota");
    for (algorithm, max_bytes) in [(Algorithm::FixedWindow(day, None), 64), (Algorithm::SlidingWindow(day), 96)] {
        let (state, mut leader) = used_once(algorithm);
        leader.tick(&state, ShardTime::from_nanos(6 * SECOND), 2 * BUCKETS);
        let bytes = state.bytes() + leader.limits.values().map(LimitUsage::bytes).sum::<usize>();
        assert!(leader.heap_bytes == 0 && bytes <= max_bytes * BUCKETS, "{algorithm:?}: {}", bytes / BUCKETS);
        assert!(leader.options.budget.bytes() as usize >= bytes * 99 / 100, "{algorithm:?}");
    }
}

#[test]
fn a_counter_takes_no_more_memory_than_a_fixed_window_a_hash_twice_as_much_and_the_memory_cap_counts_them() {
    let day = Quota::new(1_000, 86_400 * SECOND).expect("a legal quota");
    let window_bytes = used_once(Algorithm::FixedWindow(day, None)).0.bytes();
    let (integer_bytes, layout_bytes) = (window_bytes * 2 / 3, 2_048);
    let number = |text: &str| Number::parse(text.as_bytes()).expect("a number");
    for (text, max_bytes) in [
        ("1", integer_bytes),
        ("-1.2345678901234567e+308", window_bytes),
        ("start=1 end=2 count=3 last_refill_timestamp=4", 2 * integer_bytes + layout_bytes),
        ("last=1.7e+15 tokens=4.999999990000001", 2 * integer_bytes + layout_bytes),
        ("a=0.5 b=0.5 c=0.5 d=0.5", 2 * window_bytes + layout_bytes),
    ] {
        let (mut state, mut leader) = shard_with_any_limit();
        let fields = text.split(' ').filter_map(|field| field.split_once('='));
        let fields: Box<[_]> = fields.map(|(name, value)| (FieldName::from(name.as_bytes()), number(value))).collect();
        let value = if fields.is_empty() { CounterValue::Number(number(text)) } else { CounterValue::Hash(fields) };
        let counter = Some(Counter { value, expires_ms: Some(i64::MAX) });
        let (writes, now) = (Vec::from_iter((0..BUCKETS).map(|number| (key(number), counter.clone()))), stamp(SECOND));
        leader.write_counters(&state, now.at, None, Database(1), &writes).expect("they fit");
        state.apply(&leader.proposal(&state, now).expect("the writes are due"));
        leader.grants_committed(&state);
        leader.tick(&state, now.at, 0);

        let bytes = state.bytes() + leader.counters.bytes();
        assert!(bytes <= max_bytes, "{text}: {} bytes, a window has {}", bytes / BUCKETS, window_bytes / BUCKETS);
        assert_eq!(leader.options.budget.held(), BUCKETS as u64);
        assert!(leader.options.budget.bytes() as usize >= bytes * 99 / 100, "{text}");
    }
}

#[test]
fn a_rarely_used_bucket_costs_at_most_40_bytes() {
    for per in [3, 60, 3_600] {
        let (state, leader) = used_once(Algorithm::TokenBucket(Pace::new(1, per * SECOND, 10).expect("a legal pace")));
        assert_eq!(state.granted_buckets(), BUCKETS, "every bucket has a ceiling");
        let of_leader: usize = leader.limits.values().map(LimitUsage::bytes).sum();
        let bytes = state.bytes() + of_leader;
        assert!(bytes <= 40 * BUCKETS, "{} bytes a bucket, {of_leader} in all of the leader", bytes / BUCKETS);
    }
}

#[test]
fn a_variant_inherits_the_usage_and_the_later_debts_of_its_base() {
    let pace = Pace::new(100, 86_400 * SECOND, 100).expect("a legal pace");
    let (algorithm, now) = (Algorithm::TokenBucket(pace), ShardTime::from_nanos(SECOND));
    let (mut state, mut leader) = shard_with_leader(pace);
    let take = |state: &mut State, leader: &mut Leader, key, base| loop {
        let input =
            AcquireInput { inline: Some(algorithm), ..exact(BucketId::new(LimitId::inline(&algorithm), key), 1) };
        let charge =
            leader.charge(DecisionMode::Take, state, now, &input, AcquireOrigin { base, ..AcquireOrigin::default() });
        let Decision::Admitted(status, receipt) = charge.decision else {
            commit(state, leader, SECOND);
            continue;
        };
        if charge.awaits_commit {
            commit(state, leader, SECOND);
        }
        return (status.remaining, receipt);
    };
    let (_, receipt) = take(&mut state, &mut leader, key(1), None);
    assert_eq!(take(&mut state, &mut leader, key(2), Some(key(1))).0, 98);

    let settlement = Settlement {
        id: SettlementId::new(1, key(1)),
        receipt,
        actual: 51,
        expires: Some(now.plus(SECOND)),
        request: 1,
        follows: false,
        max_debt: u64::MAX,
        inline: None,
    };
    assert_eq!(leader.settle(&state, now, &settlement).map(|settled| settled.charged), Ok(50));
    assert_eq!(take(&mut state, &mut leader, key(2), Some(key(1))).0, 47);
}

fn shard_with_any_limit() -> (State, Leader) {
    shard_with_leader(Pace::new(1, SECOND, 10).expect("a legal pace"))
}

#[test]
#[should_panic(expected = "cannot propose for a leadership that has ended")]
fn a_proposal_of_a_deposed_leader_panics() {
    let (mut state, mut leader) = shard_with_any_limit();
    state.apply(&Command::TakeOver { stamp: stamp(SECOND), node: 2 });
    leader.proposal(&state, stamp(SECOND));
}

#[test]
#[should_panic(expected = "cannot hand over a leadership that has ended")]
fn a_handover_of_a_deposed_leader_panics() {
    let (mut state, leader) = shard_with_any_limit();
    state.apply(&Command::TakeOver { stamp: stamp(SECOND), node: 2 });
    leader.hand_over(&state, stamp(SECOND), 100);
}

#[test]
#[should_panic(expected = "an entry is proposed while another is in flight")]
fn a_proposal_panics_while_withheld_refunds_are_in_flight() {
    let (state, mut leader) = shard_with_any_limit();
    leader.pending.withheld.add(BucketId::new(LimitId(0), key(1)), Freed { generation: 0, slice: None, amount: 1 });
    leader.pending.withheld.propose();
    leader.beat();
    leader.proposal(&state, stamp(SECOND));
}

#[test]
#[should_panic(expected = "the proposed horizon is in the past")]
fn a_horizon_in_the_past_panics() {
    let (state, mut leader) = shard_with_any_limit();
    (leader.active, leader.options.horizon_lead_ns) = (true, -1);
    leader.beat();
    leader.proposal(&state, stamp(SECOND));
}
