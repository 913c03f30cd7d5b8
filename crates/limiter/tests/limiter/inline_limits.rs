//! Tests that inline limits keep their usage across parameter changes and crashes.

use tollgate_limiter::{
    AcquireInput, Algorithm, BucketId, Decision, Key, LimitId, Pace, Quota, Receipt, Settlement, SettlementId,
};

use crate::cluster::key;
use crate::shard::{Shard, at, one_unit};

const SECOND: i64 = 1_000_000_000;

fn per_hour(burst: u64) -> Algorithm {
    Algorithm::TokenBucket(Pace::new(burst, 3_600 * SECOND, burst).expect("a legal pace"))
}

fn window(units: u64) -> Algorithm {
    Algorithm::SlidingWindow(Quota::new(units, 3_600 * SECOND).expect("a legal quota"))
}

/// Asks for units by these figures. Returns whether they are given, and how many are left.
fn take(shard: &mut Shard, key: Key, algorithm: Algorithm, cost: u64) -> (bool, u64) {
    let bucket = BucketId::new(LimitId::inline(&algorithm), key);
    match shard.decide(AcquireInput { bucket, cost, inline: Some(algorithm), ..one_unit(key) }).0 {
        Decision::Admitted(status, _) => (true, status.remaining),
        Decision::Denied(status) => (false, status.remaining),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_bucket_keeps_its_usage_when_its_parameters_change() {
    for limit in [per_hour, window] {
        for crashes in [false, true] {
            let mut shard = Shard::of(per_hour(1), at(SECOND));
            assert_eq!(take(&mut shard, key(1), limit(10), 0), (true, 10), "a look is answered, too");
            assert_eq!(take(&mut shard, key(1), limit(10), 4), (true, 6));
            let turn = |shard: &mut Shard, limit: Algorithm, cost, expected| {
                if crashes {
                    // What was granted and not spent is lost, which one unit at a time is little.
                    shard.hand_over();
                }
                assert_eq!(take(shard, key(1), limit, cost), expected, "{limit:?}, {crashes}");
            };
            turn(&mut shard, limit(20), 1, (true, 15));
            turn(&mut shard, limit(10), 6, (false, 5));
            turn(&mut shard, limit(10), 5, (true, 0));
            turn(&mut shard, limit(5), 1, (false, 0));
            turn(&mut shard, limit(11), 1, (true, 0));
            assert_eq!(take(&mut shard, key(2), limit(10), 10), (true, 0), "others have buckets of their own");
        }
    }
}

#[test]
fn a_crash_refunds_nothing_for_any_parameters_of_the_next_request() {
    for limit in [per_hour, window] {
        for restarts in [false, true] {
            let mut shard = Shard::of(per_hour(1), at(SECOND));
            let mut taken = 0;
            for round in 0..20 {
                let burst = if round % 2 == 0 { 10 } else { 11 };
                taken += u64::from(take(&mut shard, key(1), limit(burst), 1).0);
                if restarts {
                    shard.restart()
                } else {
                    shard.crash()
                }
                // The horizon of the earlier leadership passes.
                shard.now = shard.now.plus(3 * SECOND);
            }
            assert!((5..=11).contains(&taken), "{taken} units of 11, {limit:?}", limit = limit(1));
        }
    }
}

#[test]
fn concurrent_requests_with_different_parameters_need_at_most_one_commit_each() {
    for limit in [per_hour, window] {
        let mut shard = Shard::of(per_hour(1), at(SECOND));
        let inputs = [10, 11, 12, 11, 10, 12].map(limit).map(|algorithm| {
            let bucket = BucketId::new(LimitId::inline(&algorithm), key(1));
            AcquireInput { bucket, inline: Some(algorithm), ..one_unit(key(1)) }
        });
        let mut waiting = inputs.to_vec();
        // One more entry creates the limits.
        for _ in 0..=inputs.len() {
            waiting.retain(|input| matches!(shard.charge(input).decision, Decision::Wait));
            shard.commit();
        }
        assert_eq!(waiting, [], "{:?}", limit(1));
        assert_eq!(take(&mut shard, key(1), limit(10), 0), (true, 4));
        shard.crash();
        assert!(take(&mut shard, key(1), limit(10), 0).1 <= 4, "the charges have moved with their bucket");
    }
}

#[test]
fn a_bucket_refills_while_its_parameters_alternate() {
    let second = |units| Algorithm::TokenBucket(Pace::new(units, 60 * SECOND, 10).expect("a legal pace"));
    let mut shard = Shard::of(per_hour(1), at(SECOND));
    assert_eq!(take(&mut shard, key(1), second(10), 10), (true, 0));
    let mut admitted = 0;
    for round in 0..300 {
        shard.now = shard.now.plus(2 * SECOND);
        let limit = second(if round % 2 == 0 { 10 } else { 12 });
        admitted += u64::from(take(&mut shard, key(1), limit, 1).0);
    }
    // Ten minutes of 10 to 12 a minute.
    assert!((99..=120).contains(&admitted), "{admitted} in ten minutes");
}

#[test]
fn units_expire_while_sliding_windows_of_different_lengths_alternate() {
    let window = |seconds| Algorithm::SlidingWindow(Quota::new(10, seconds * SECOND).expect("a legal quota"));
    let mut shard = Shard::of(per_hour(1), at(SECOND));
    assert_eq!(take(&mut shard, key(1), window(60), 10), (true, 0));
    let mut denied = 0;
    for round in 0..30 {
        shard.now = shard.now.plus(5 * SECOND);
        let length = if round % 2 == 0 { 30 } else { 60 };
        match take(&mut shard, key(1), window(length), 10) {
            (true, _) => break,
            (false, _) => denied += 1,
        }
    }
    assert!((5..=12).contains(&denied), "denied for {} s", denied * 5);
}

#[test]
fn usage_without_a_quorum_is_charged_to_an_unknown_inline_limit() {
    let limit = per_hour(10);
    let mut shard = Shard::of(per_hour(1), at(SECOND));
    let mut receipt = Receipt::of_nothing(key(1));
    receipt.bucket = BucketId::new(LimitId::inline(&limit), key(1));
    let charge = Settlement {
        id: SettlementId::new(1, key(1)),
        receipt,
        actual: 3,
        expires: None,
        request: 1,
        follows: false,
        max_debt: u64::MAX,
        inline: Some(limit),
    };
    assert!(shard.leader.awaits_inline(&shard.state, shard.now, &charge), "the limit is committed first");
    shard.commit();
    assert!(!shard.leader.awaits_inline(&shard.state, shard.now, &charge));
    let settled = shard.leader.settle(&shard.state, shard.now, &charge).expect("it is settled");
    assert_eq!(settled.charged, 3);
    shard.commit();
    assert_eq!(take(&mut shard, key(1), limit, 0), (true, 7));
}

#[test]
fn a_faster_rate_admits_no_more_while_a_deposed_leader_may_spend() {
    let slow = Algorithm::TokenBucket(Pace::new(1, SECOND, 1_000).expect("a legal pace"));
    let fast = Algorithm::TokenBucket(Pace::new(1_000, SECOND, 1_000).expect("a legal pace"));
    let mut shard = Shard::of(per_hour(1), at(SECOND));
    assert_eq!(take(&mut shard, key(1), slow, 500), (true, 500));
    shard.crash();
    assert!(!take(&mut shard, key(1), fast, 1).0);
    shard.now = shard.now.plus(3 * SECOND);
    assert!(take(&mut shard, key(1), fast, 1).0);
}

#[test]
fn usage_survives_a_crash_although_the_next_request_has_a_slower_rate() {
    let fast = Algorithm::TokenBucket(Pace::new(100, SECOND, 150).expect("a legal pace"));
    let slow = Algorithm::TokenBucket(Pace::new(1, 3_600 * SECOND, 150).expect("a legal pace"));
    for restarts in [false, true] {
        let mut shard = Shard::of(per_hour(1), at(SECOND));
        assert_eq!(take(&mut shard, key(1), fast, 150), (true, 0));
        if restarts {
            shard.restart();
        } else {
            shard.crash();
        }
        shard.now = shard.now.plus(SECOND / 2);
        let (_, remaining) = take(&mut shard, key(1), slow, 0);
        assert!(remaining <= 50, "{remaining} of 150 after half a second");
    }
}

#[test]
fn a_peek_moves_no_bucket() {
    let mut shard = Shard::of(per_hour(1), at(SECOND));
    assert_eq!(take(&mut shard, key(1), per_hour(10), 4), (true, 6));
    assert_eq!(take(&mut shard, key(1), per_hour(20), 0), (true, 16));
    let entries = shard.log.len();
    assert_eq!(take(&mut shard, key(1), per_hour(20), 0), (true, 16));
    assert_eq!(take(&mut shard, key(1), per_hour(10), 0), (true, 6));
    assert_eq!(shard.log.len(), entries);
}

#[test]
fn outstanding_permits_count_for_any_parameters_of_the_next_request() {
    let permits = |permits| Algorithm::Concurrency { permits, ttl_ns: 60 * SECOND };
    let mut shard = Shard::of(per_hour(1), at(SECOND));
    assert_eq!(take(&mut shard, key(1), permits(3), 2), (true, 1));
    assert_eq!(take(&mut shard, key(1), permits(4), 3), (false, 2));
    assert_eq!(take(&mut shard, key(1), permits(4), 2), (true, 0));
    assert_eq!(take(&mut shard, key(1), permits(2), 1), (false, 0));
    assert_eq!(take(&mut shard, key(1), permits(5), 1), (true, 0));
}

#[test]
fn an_inline_limit_without_requests_is_removed() {
    let mut shard = Shard::of(per_hour(1), at(SECOND));
    assert_eq!(take(&mut shard, key(1), per_hour(10), 4), (true, 6));
    let id = LimitId::inline(&per_hour(10));
    assert!(shard.state.algorithm(id).is_some());
    for _ in 0..3 {
        shard.now = shard.now.plus(25 * 3_600 * SECOND);
        for _ in 0..3 {
            shard.leader.tick(&shard.state, shard.now, 1_000);
            shard.commit();
        }
    }
    assert_eq!(shard.state.algorithm(id), None);
    assert_eq!(take(&mut shard, key(1), per_hour(10), 4), (true, 6));
}

#[test]
fn only_the_receipts_from_before_a_move_are_void() {
    for limit in [per_hour, window] {
        for (bursts, expected) in [(&[20, 30][..], &[0, 4][..]), (&[20, 30, 20], &[0, 0, 0])] {
            let mut shard = Shard::of(per_hour(1), at(SECOND));
            let mut reserve = |burst: &u64| {
                let (bucket, inline) = (BucketId::new(LimitId::inline(&limit(*burst)), key(1)), Some(limit(*burst)));
                match shard.decide(AcquireInput { bucket, cost: 4, inline, ..one_unit(key(1)) }).0 {
                    Decision::Admitted(_, receipt) => receipt,
                    other => panic!("{other:?}"),
                }
            };
            let receipts: Vec<_> = bursts.iter().map(&mut reserve).collect();
            let refunds = receipts.iter().map(|receipt| shard.leader.give_back(&shard.state, at(SECOND), receipt, 4));
            assert_eq!(Vec::from_iter(refunds), expected, "{:?} at one instant", limit(1));
        }
    }
}
