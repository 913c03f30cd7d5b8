//! Tests refunds without a receipt.

use tollgate_limiter::{AcquireInput, Algorithm, BucketId, Credit, Decision, LimitId, Pace, Quota, Receipt};

use crate::cluster::key;
use crate::shard::{Shard, at, is_reportable, one_unit};

const SECOND: i64 = 1_000_000_000;
const HOUR: i64 = 3_600 * SECOND;

const LIMITS: [fn(u64) -> Algorithm; 3] = [bucket, fixed, sliding];

fn bucket(burst: u64) -> Algorithm {
    Algorithm::TokenBucket(Pace::new(1, HOUR, burst).expect("a valid pace"))
}

fn fixed(units: u64) -> Algorithm {
    Algorithm::FixedWindow(Quota::new(units, HOUR).expect("a valid quota"), None)
}

fn sliding(units: u64) -> Algorithm {
    Algorithm::SlidingWindow(Quota::new(units, HOUR).expect("a valid quota"))
}

fn shard() -> Shard {
    Shard::of(bucket(1), at(SECOND))
}

fn take(shard: &mut Shard, algorithm: Algorithm, cost: u64) -> Option<Receipt> {
    let bucket = BucketId::new(LimitId::inline(&algorithm), key(1));
    let (decision, _) = shard.decide(AcquireInput { bucket, cost, inline: Some(algorithm), ..one_unit(key(1)) });
    if let Decision::Admitted(_, receipt) = decision { Some(receipt) } else { None }
}

/// Takes all remaining units, and returns their number.
fn drain(shard: &mut Shard, algorithm: Algorithm) -> usize {
    std::iter::from_fn(|| take(shard, algorithm, 1)).count()
}

/// Returns the units that remain after the credit.
fn credit(shard: &mut Shard, algorithm: Algorithm, units: u64) -> u64 {
    let credit = Credit { key: key(1), algorithm, units };
    let status = shard.leader.credit(&shard.state, shard.now, &credit).or_else(|| {
        shard.commit();
        shard.leader.credit(&shard.state, shard.now, &credit)
    });
    status.expect("the limit is committed").remaining
}

#[test]
fn credit_frees_its_units_up_to_the_capacity() {
    for limit in LIMITS.map(|limit| limit(10)) {
        let mut shard = shard();
        assert_eq!(drain(&mut shard, limit), 10);
        for (units, freed) in [(0, 0), (3, 3), (10, 10), (11, 10), (u64::MAX, 10)] {
            assert_eq!(credit(&mut shard, limit, units), freed, "{limit:?}");
            assert_eq!(drain(&mut shard, limit) as u64, freed, "{limit:?}");
        }
    }
}

#[test]
fn credit_to_an_unused_key_stores_nothing() {
    for limit in LIMITS.map(|limit| limit(10)) {
        let mut shard = shard();
        assert_eq!(credit(&mut shard, limit, 5), 10);
        shard.leader.report(&shard.state);
        assert_eq!((shard.leader.buckets(), shard.commit()), (0, false), "{limit:?}");
        assert_eq!(drain(&mut shard, limit), 10, "{limit:?}");
    }
}

#[test]
fn credit_with_other_parameters_reaches_the_usage_once() {
    for limit in LIMITS {
        let mut shard = shard();
        drain(&mut shard, limit(10));
        assert_eq!(credit(&mut shard, limit(20), 3), 13);
        assert_eq!(drain(&mut shard, limit(10)), 3);
    }
}

#[test]
fn credit_survives_a_handover_and_mostly_survives_a_crash() {
    for limit in LIMITS.map(|limit| limit(100)) {
        let mut shard = shard();
        drain(&mut shard, limit);
        credit(&mut shard, limit, 3);
        shard.hand_over();
        assert_eq!(drain(&mut shard, limit), 3, "{limit:?}");

        credit(&mut shard, limit, 50);
        while shard.commit() {}
        shard.crash();
        let left = drain(&mut shard, limit);
        assert!((40..=50).contains(&left), "{left} units of {limit:?}");

        shard.crash();
        assert_eq!(credit(&mut shard, limit, 7), 7, "usage under an earlier leader is refundable");
    }
}

#[test]
fn credit_spent_while_its_grant_is_lowered_stays_spent_after_a_crash() {
    for limit in LIMITS.map(|limit| limit(100)) {
        let mut shard = shard();
        let bucket = take(&mut shard, limit, 100).expect("the bucket is full").bucket;
        credit(&mut shard, limit, 50);
        shard.leader.beat();
        let lowering = shard.leader.proposal(&shard.state, shard.stamp()).expect("the grant is excessive");
        let one = AcquireInput { bucket, inline: Some(limit), ..one_unit(key(1)) };
        let spent = (0..50).filter(|_| is_reportable(shard.charge(&one))).count();
        shard.state.apply(&lowering);
        shard.crash();
        assert!(spent + drain(&mut shard, limit) <= 50, "{limit:?}");
    }
}

#[test]
fn credit_does_not_carry_into_the_next_window() {
    let mut shard = shard();
    drain(&mut shard, fixed(10));
    shard.now = shard.now.plus(HOUR);
    assert_eq!(credit(&mut shard, fixed(10), 5), 10);
    assert_eq!(drain(&mut shard, fixed(10)), 10);
}

#[test]
fn sliding_window_refunds_its_latest_units_first() {
    let mut shard = shard();
    for _ in 0..2 {
        shard.now = shard.now.plus(HOUR / 2);
        assert!(take(&mut shard, sliding(10), 5).is_some());
    }
    assert_eq!(credit(&mut shard, sliding(10), 7), 7);
    shard.now = shard.now.plus(HOUR / 2);
    assert_eq!(drain(&mut shard, sliding(10)), 10);
}

#[test]
fn receipt_does_not_refund_units_that_a_credit_has_returned() {
    let mut shard = shard();
    let receipt = take(&mut shard, bucket(10), 10).expect("the bucket is full");
    credit(&mut shard, bucket(10), 6);
    assert_eq!(drain(&mut shard, bucket(10)), 6);
    assert_eq!(shard.leader.give_back(&shard.state, shard.now, &receipt, 10), 4);
}
