//! Tests the memory cap, eviction, and when requests wait for a commit.

use proptest::prelude::*;
use tollgate_limiter::{
    AcquireInput, Algorithm, BucketId, BucketStatus, Budget, Decision, Key, LeaderOptions, LimitId, LimitName, Pace,
    Quota, Refusal,
};

use crate::cluster::key;
use crate::shard::{Shard, at, one_unit};

const MS: i64 = 1_000_000;
const SECOND: i64 = 1_000 * MS;

fn capped(most: u64, algorithm: Algorithm) -> Shard {
    let options = LeaderOptions { horizon_lead_ns: 2 * SECOND, commit_ns: MS, budget: Budget::new(most) };
    let mut shard = Shard::new(options, at(SECOND));
    shard.set_limit(LimitId(0), algorithm);
    shard
}

fn algorithms() -> [Algorithm; 4] {
    [
        Algorithm::TokenBucket(Pace::new(2, SECOND, 2).expect("a legal pace")),
        Algorithm::SlidingWindow(Quota::new(2, SECOND).expect("a legal quota")),
        Algorithm::FixedWindow(Quota::new(2, SECOND).expect("a legal quota"), None),
        Algorithm::Concurrency { permits: 2, ttl_ns: SECOND },
    ]
}

fn bucket(number: u64) -> Key {
    Key::of_bucket("app", &LimitName::new("pro").expect("a valid name"), [Some(number.to_string().as_str())])
}

#[test]
fn a_full_node_rejects_new_buckets_and_serves_existing_ones() {
    for algorithm in algorithms() {
        let mut shard = capped(3, algorithm);
        for number in 1..=3 {
            assert!(shard.acquire(bucket(number), 1).is_ok(), "{algorithm:?}");
        }
        for number in 4..40 {
            let (decision, _) = shard.decide(one_unit(bucket(number)));
            assert_eq!(decision, Decision::Refused(Refusal::NoRoom), "{algorithm:?}");
        }
        while shard.commit() {}
        assert!(shard.state.granted_buckets() <= 3, "a refused bucket is granted nothing: {algorithm:?}");
        for number in 1..=3 {
            let spent_once = shard.acquire(bucket(number), 2);
            assert!(spent_once.is_err(), "a spent bucket was forgotten: {algorithm:?}");
            assert!(shard.acquire(bucket(number), 1).is_ok(), "{algorithm:?}");
        }
        let (peek, _) = shard.decide(AcquireInput { cost: 0, ..one_unit(bucket(4)) });
        assert!(matches!(peek, Decision::Admitted(..)), "a peek needs no room");
    }
}

#[test]
fn refilled_buckets_free_capacity() {
    for algorithm in algorithms() {
        let mut shard = capped(3, algorithm);
        for number in 1..=3 {
            assert!(shard.acquire(bucket(number), 1).is_ok());
        }
        shard.now = shard.now.plus(10 * SECOND);
        // Nobody asks for anything: the node's own tick has the group forget.
        shard.leader.tick(&shard.state, shard.now, 100);
        assert!(shard.commit(), "a sweep is due: {algorithm:?}");
        shard.leader.tick(&shard.state, shard.now, 100);
        shard.leader.report(&shard.state);
        assert_eq!(shard.options.budget.held(), 0, "{algorithm:?}");
        assert!(shard.acquire(bucket(7), 1).is_ok(), "{algorithm:?}");
    }
}

#[test]
fn rejected_buckets_cause_at_most_ten_sweeps_a_second() {
    for algorithm in algorithms() {
        let mut shard = capped(3, algorithm);
        for number in 1..=3 {
            assert!(shard.acquire(bucket(number), 1).is_ok());
        }
        while shard.commit() {}
        shard.now = shard.now.plus(10 * SECOND);
        let (mut admitted, mut sweeps) = (0, 0);
        for number in 4..=203 {
            shard.now = shard.now.plus(1_000_000);
            if shard.decide(one_unit(bucket(number))).0 == Decision::Refused(Refusal::NoRoom) {
                sweeps += usize::from(shard.commit());
                shard.leader.forget(&shard.state, shard.now, 100);
                shard.leader.report(&shard.state);
            } else {
                admitted += 1;
            }
        }
        assert_eq!(admitted, 3, "the first refusal made room: {algorithm:?}");
        assert!((2..=3).contains(&sweeps), "{sweeps} sweeps in 200 ms: {algorithm:?}");
    }
}

/// The largest limit fills the node, and a thousand small ones must not have it wait for its turn.
#[test]
fn the_limit_with_the_most_buckets_is_swept_with_every_entry() {
    let algorithm = Algorithm::TokenBucket(Pace::new(1, 3 * SECOND, 1).expect("a legal pace"));
    let mut shard = Shard::of(algorithm, at(SECOND));
    for id in 1..=100 {
        shard.set_limit(LimitId(id), algorithm);
    }
    for number in 1..=2_000 {
        assert!(shard.acquire(bucket(number), 1).is_ok());
    }
    let before = shard.state.granted_buckets();
    assert!(before > 1_000, "{before} ceilings");
    shard.now = shard.now.plus(60 * SECOND);
    for number in 1..=20 {
        assert!(
            shard
                .decide(AcquireInput { bucket: BucketId::new(LimitId(5), bucket(number)), ..one_unit(bucket(number)) })
                .1
                < 10
        );
        shard.leader.forget(&shard.state, shard.now, 200);
        shard.commit();
    }
    assert!(shard.state.granted_buckets() < 100, "{} of {before} are left", shard.state.granted_buckets());
    for _round in 0..20 {
        shard.leader.forget(&shard.state, shard.now, 400);
    }
    shard.leader.report(&shard.state);
    assert!(shard.options.budget.held() < 100, "{} are held", shard.options.budget.held());
}

/// The largest limit may hold nothing that could be forgotten.
#[test]
fn a_full_node_sweeps_every_limit() {
    let pace = |per_ns| Algorithm::TokenBucket(Pace::new(1, per_ns, 1).expect("a legal pace"));
    for second in [3 * SECOND, SECOND / 10] {
        let mut shard = capped(5_400, pace(86_400 * SECOND));
        (1..100).for_each(|id| shard.set_limit(LimitId(id), pace(second)));
        for number in 1..=5_400 {
            let limit = LimitId(if number <= 3_000 { 0 } else { 42 });
            let (decision, _) =
                shard.decide(AcquireInput { bucket: BucketId::new(limit, bucket(number)), ..one_unit(bucket(number)) });
            assert!(matches!(decision, Decision::Admitted(..)), "{decision:?}");
        }
        while shard.commit() {}
        shard.leader.report(&shard.state);
        shard.now = shard.now.plus(60 * SECOND);
        // Nobody asks for anything.
        for _second in 0..2 {
            shard.leader.tick(&shard.state, shard.now, 8_192);
            shard.commit();
            shard.leader.report(&shard.state);
            shard.now = shard.now.plus(SECOND);
        }
        let held = shard.options.budget.held();
        assert!((3_000..3_050).contains(&held), "{held} are held, 3,000 of which are spent; one unit in {second} ns");
    }
}

#[test]
fn a_dropped_leader_releases_its_capacity() {
    let mut shard = capped(3, algorithms()[0]);
    assert!(shard.acquire(bucket(1), 1).is_ok());
    assert_eq!(shard.options.budget.held(), 1);
    shard.crash();
    assert_eq!(shard.options.budget.held(), 0);
}

#[test]
fn full_buckets_are_evicted_gradually() {
    let mut shard = capped(u64::MAX, Algorithm::TokenBucket(Pace::new(100, SECOND, 100).expect("a legal pace")));
    for number in 1..=1_000 {
        assert!(shard.acquire(bucket(number), 1).is_ok());
    }
    shard.leader.report(&shard.state);
    let mut held = shard.options.budget.held();
    shard.now = shard.now.plus(10 * SECOND);
    let mut rounds = 0;
    while held > 0 {
        shard.leader.forget(&shard.state, shard.now, 50);
        shard.leader.report(&shard.state);
        let left = shard.options.budget.held();
        assert!(held.saturating_sub(left) <= 150, "{} buckets in one step", held - left);
        held = left;
        rounds += 1;
        assert!(rounds < 200, "{held} full buckets are never forgotten");
    }
    assert!(rounds > 5, "all in {rounds} steps");
}

#[test]
fn a_request_that_waits_is_decided_by_the_commit_it_waits_for_however_time_passes() {
    let pace = |rate, per_ns, burst| Algorithm::TokenBucket(Pace::new(rate, per_ns, burst).expect("a legal pace"));
    let sliding = |units, window_ns| Algorithm::SlidingWindow(Quota::new(units, window_ns).expect("a legal quota"));
    let fixed = |units, window_ns| Algorithm::FixedWindow(Quota::new(units, window_ns).expect("a legal quota"), None);
    let algorithms = [
        pace(1, 3_600 * SECOND, 10),
        pace(1, 3 * SECOND, 3),
        pace(10, SECOND, 100),
        sliding(5, SECOND),
        sliding(5, 100 * MS),
        fixed(5, 20 * MS),
    ];
    for algorithm in algorithms {
        let mut shard = Shard::of(algorithm, at(SECOND));
        shard.commit_takes_ns = 3 * MS;
        for round in 0..200 {
            let cost = if round % 7 == 0 { algorithm.capacity().min(3) } else { 1 };
            let (decision, commits) = shard.decide(AcquireInput { cost, ..one_unit(key(0)) });
            assert!(commits <= 1, "{algorithm:?}: {decision:?} after {commits} commits at {}", shard.now);
            shard.now = shard.now.plus(if round % 3 == 0 { 4_000 * SECOND } else { 333_333 });
        }
    }
}

#[test]
fn a_bucket_in_steady_use_waits_for_nothing() {
    let mut shard = Shard::of(Algorithm::TokenBucket(Pace::new(100, SECOND, 1_000).expect("a legal pace")), at(SECOND));
    let mut waits = 0;
    for _ in 0..5_000 {
        let (decision, commits) = shard.decide(one_unit(key(0)));
        assert!(!matches!(decision, Decision::Refused(_)));
        waits += commits;
        shard.commit();
        shard.now = shard.now.plus(5 * MS);
    }
    assert!(waits <= 1, "{waits} waits for a commit");
}

#[test]
fn a_trimmed_ceiling_preserves_the_remaining_units() {
    let mut shard = Shard::of(Algorithm::TokenBucket(Pace::new(1, 6 * SECOND, 5).expect("a legal pace")), at(SECOND));
    shard.commit_takes_ns = MS;
    for number in 1..=2_000 {
        assert!(shard.acquire(bucket(number), 1).is_ok());
        shard.leader.forget(&shard.state, shard.now, 4);
    }
    for number in 1..=2_000 {
        assert!(shard.acquire(bucket(number), 5).is_err(), "a unit came back");
        assert!(shard.acquire(bucket(number), 4).is_ok(), "a unit was lost");
    }
}

#[test]
fn the_memory_cap_counts_each_replica_and_each_slice_of_a_busy_window_until_its_leader_ends() {
    let mut shard = capped(9, Algorithm::SlidingWindow(Quota::new(8, 3_200 * SECOND).expect("a legal quota")));
    let budget = shard.options.budget.clone();
    budget.set_replicas(3);
    for (slice, heap_bytes) in [(0, 0), (1, 48), (2, 96), (3, 96)] {
        shard.now = at((1 + 100 * slice) * SECOND);
        assert!(shard.acquire(bucket(1), 1).is_ok());
        shard.leader.tick(&shard.state, shard.now, 1);
        assert_eq!(budget.bytes(), (3 + 1) * (61 + heap_bytes), "slice {slice}");
    }
    drop(shard);
    assert_eq!((budget.held(), budget.bytes()), (0, 0));
}

/// Something that happens to a window of 12 units.
#[derive(Clone, Copy, Debug)]
enum WindowStep {
    Acquire(u64),
    /// The last units that were taken come back.
    GiveBack,
    Reset,
    Pass {
        ms: i64,
    },
    Slide {
        seconds: i64,
    },
    Fix {
        seconds: i64,
    },
}

fn window_steps() -> impl Strategy<Value = Vec<WindowStep>> {
    let step = prop_oneof![
        6 => (0..5_u64).prop_map(WindowStep::Acquire),
        1 => Just(WindowStep::GiveBack),
        1 => Just(WindowStep::Reset),
        // Within a slice, to the end of a window, and anywhere.
        6 => prop_oneof![0..900_i64, 31_500..32_500_i64, 0..70_000_i64].prop_map(|ms| WindowStep::Pass { ms }),
        2 => prop_oneof![Just(32), Just(64)].prop_map(|seconds| WindowStep::Slide { seconds }),
    ];

    // A fixed window keeps no instant of use, so it comes last: one that slid again would count for up to a slice longer.
    let last = prop_oneof![Just(32), Just(64)].prop_map(|seconds| WindowStep::Fix { seconds });
    (prop::collection::vec(step, 1..30), last).prop_map(|(steps, last)| [steps, vec![last]].concat())
}

/// The standing of a bucket after each step, at a leader that looks at so many `keys` in between to forget them.
fn statuses(steps: &[WindowStep], keys: usize) -> Vec<BucketStatus> {
    let quota = |seconds| Quota::new(12, seconds * SECOND).expect("a legal quota");
    let mut shard = Shard::of(Algorithm::SlidingWindow(quota(32)), at(SECOND));
    let mut last_receipt = None;
    let mut standing_after = |step: &WindowStep| {
        match *step {
            WindowStep::Acquire(cost) => {
                if let (Decision::Admitted(_, receipt), _) = shard.decide(AcquireInput { cost, ..one_unit(key(0)) }) {
                    last_receipt = Some(receipt);
                }
            }
            WindowStep::GiveBack => {
                if let Some(receipt) = last_receipt.take() {
                    shard.leader.give_back(&shard.state, shard.now, &receipt, receipt.units);
                }
            }
            WindowStep::Reset if shard.state.has_deposed(shard.now) => {}
            WindowStep::Reset => shard.leader.reset(&shard.state, one_unit(key(0)).bucket, shard.now),
            WindowStep::Pass { ms } => shard.now = shard.now.plus(ms * MS),
            WindowStep::Slide { seconds } => shard.set_limit(LimitId(0), Algorithm::SlidingWindow(quota(seconds))),
            WindowStep::Fix { seconds } => shard.set_limit(LimitId(0), Algorithm::FixedWindow(quota(seconds), None)),
        }
        while shard.commit() {}
        shard.leader.forget(&shard.state, shard.now, keys);
        shard.peek(key(0))
    };
    steps.iter().map(&mut standing_after).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn evicting_window_usage_changes_no_decision(steps in window_steps()) {
        prop_assert_eq!(statuses(&steps, 100), statuses(&steps, 0));
    }
}

#[test]
fn units_that_have_left_a_sliding_window_stay_free_after_a_handover() {
    let once_in_32_s = Algorithm::SlidingWindow(Quota::new(1, 32 * SECOND).expect("a legal quota"));
    let mut shard = Shard::of(once_in_32_s, at(SECOND));
    shard.acquire(key(0), 1).expect("it is whole");

    // The grant is for a slice of a second, and counts for that much longer than its unit.
    for now_ns in [2 * SECOND, 33 * SECOND + MS] {
        shard.now = at(now_ns);
        while shard.commit() {}
        shard.leader.forget(&shard.state, shard.now, 100);
    }
    shard.hand_over();
    assert_eq!(shard.peek(key(0)).remaining, 1);
}
