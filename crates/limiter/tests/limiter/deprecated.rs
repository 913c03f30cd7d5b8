//! Tests the wrappers that only older programs call. Their requests wait uncharged, and are decided again.
#![expect(deprecated, reason = "tests deprecated functions")]

use tollgate_limiter::{AcquireInput, AcquireOrigin, Algorithm, Decision, DecisionMode, Key, Pace, Quota};

use crate::cluster::key;
use crate::fast_path::token_bucket;
use crate::shard::{Shard, at, one_unit};

const SECOND: i64 = 1_000_000_000;
const HOUR: i64 = 3_600 * SECOND;

/// Limits of 30 units that no horizon covers.
fn algorithms() -> [Algorithm; 4] {
    let quota = Quota::new(30, HOUR).expect("a legal quota");
    [
        Algorithm::TokenBucket(Pace::new(1, HOUR, 30).expect("a legal pace")),
        Algorithm::FixedWindow(quota, None),
        Algorithm::SlidingWindow(quota),
        Algorithm::Concurrency { permits: 30, ttl_ns: HOUR },
    ]
}

fn decide(shard: &mut Shard, input: &AcquireInput) -> Decision {
    shard.leader.decide(&shard.state, shard.now, input)
}

/// Decides a request again after each commit, and returns whether it is admitted.
fn is_admitted(shard: &mut Shard, cost: u64) -> bool {
    let mut input = AcquireInput { cost, ..one_unit(key(0)) };
    for _ in 0..10 {
        match decide(shard, &input) {
            Decision::Wait(permit) => input.permit = permit,
            decision => return matches!(decision, Decision::Admitted(..)),
        }
        shard.commit();
    }
    panic!("{input:?} still waits after ten commits");
}

#[test]
fn decide_admits_exactly_the_limit() {
    for algorithm in algorithms() {
        let mut shard = Shard::of(algorithm, at(SECOND));
        let admitted = [1, 20, 10, 9, 1].map(|cost| is_admitted(&mut shard, cost));
        assert_eq!(admitted, [true, true, false, true, false], "{algorithm:?}");
    }
}

#[test]
fn an_admission_of_decide_survives_a_crash_without_another_commit() {
    for algorithm in algorithms() {
        let mut shard = Shard::of(algorithm, at(SECOND));
        assert!(is_admitted(&mut shard, 20));
        shard.crash();
        assert!(shard.peek(key(0)).remaining <= 10, "{algorithm:?}");
    }
}

#[test]
fn an_immediate_request_beyond_the_grants_takes_nothing() {
    for algorithm in algorithms() {
        let mut shard = Shard::of(algorithm, at(SECOND));
        let Shard { leader, state, now, .. } = &mut shard;
        let decision =
            leader.decide_in(DecisionMode::Immediate, state, *now, &one_unit(key(0)), AcquireOrigin::default());
        assert_eq!((decision, shard.peek(key(0)).remaining), (Decision::Wait(None), 30), "{algorithm:?}");
    }
}

#[test]
fn expected_units_are_not_charged() {
    for algorithm in algorithms() {
        let mut shard = Shard::of(algorithm, at(SECOND));
        assert!(is_admitted(&mut shard, 1));
        shard.leader.expect(one_unit(key(0)).bucket, 5);
        shard.commit();
        assert_eq!(shard.peek(key(0)).remaining, 29, "{algorithm:?}");
    }
}

#[test]
fn a_waiting_request_keeps_its_permit_until_it_is_released() {
    let mut shard = Shard::of(Algorithm::Concurrency { permits: 3, ttl_ns: HOUR }, at(SECOND));
    let Decision::Wait(Some(permit)) = decide(&mut shard, &one_unit(key(0))) else {
        panic!("a permit is committed first")
    };
    let waiting = AcquireInput { permit: Some(permit), ..one_unit(key(0)) };
    assert_eq!(decide(&mut shard, &waiting), Decision::Wait(Some(permit)));
    assert!(shard.commit());
    assert_eq!(shard.peek(key(0)).remaining, 2);

    shard.leader.release(waiting.bucket, permit);
    assert!(shard.commit());
    assert_eq!(shard.peek(key(0)).remaining, 3);
}

#[test]
fn a_warm_receipt_accounts_for_earlier_refunds() {
    let [mut short, mut general] = [(); 2].map(|()| Shard::of(token_bucket(100_000, 1_000), at(0)));
    let input = AcquireInput { cost: 3, ..one_unit(Key::from_bits(1)) };
    for shard in [&mut short, &mut general] {
        shard.decide(input);
        let [first, _] = [(); 2].map(|()| shard.decide(input).0);
        let Decision::Admitted(_, receipt) = first else { panic!("{first:?}") };
        assert_eq!(shard.leader.give_back(&shard.state, shard.now, &receipt, 3), 3);
    }

    for other in [AcquireInput { usable_ns: 1, ..input }, AcquireInput { ahead: 1, ..input }] {
        assert_eq!(short.leader.charge_warm(&short.state, short.now, &other), None);
    }
    let (status, receipt) = short.leader.charge_warm(&short.state, short.now, &input).expect("the bucket is warm");
    assert_eq!(general.charge(&input), Decision::Admitted(status, receipt).into());
}

#[test]
fn a_warm_receipt_follows_a_change_of_the_limit() {
    let [mut short, mut general] = [(); 2].map(|()| Shard::of(token_bucket(100_000, 1_000), at(0)));
    let input = AcquireInput { cost: 3, ..one_unit(Key::from_bits(1)) };
    for shard in [&mut short, &mut general] {
        shard.decide(input);
        shard.set_limit(input.bucket.limit, token_bucket(50_000, 500));
        shard.decide(input);
    }

    let (status, receipt) = short.leader.charge_warm(&short.state, short.now, &input).expect("the bucket is warm");
    assert_eq!(status.limit, 500);
    assert_eq!(general.charge(&input), Decision::Admitted(status, receipt).into());
}
