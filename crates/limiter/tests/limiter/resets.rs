//! Tests bucket resets, including their interaction with deposed leaders and permits.

use tollgate_limiter::{
    AcquireInput, Algorithm, BucketId, Consistency, DEPOSED_SPENDS_NS, Decision, LimitId, Pace, Quota,
};

use crate::cluster::{Cluster, key};
use crate::shard::{Shard, at, is_reportable, one_unit};

const SECOND: i64 = 1_000_000_000;

/// A leader that was cut off spends by its horizon until that passes; before that its successor resets nothing.
#[test]
fn a_reset_after_a_takeover_frees_no_units_that_a_deposed_leader_may_spend() {
    let (burst, rate) = (1_000_u64, 100_u64);
    let pace = Algorithm::TokenBucket(Pace::new(rate, SECOND, burst).expect("a legal pace"));
    let mut cluster = Cluster::new(&[0, 0], &[(LimitId(0), pace)], SECOND);
    // The horizon of node 0 reaches two seconds ahead.
    cluster.acquire(0, LimitId(0), 1, 1);
    cluster.run_until_idle(0);
    cluster.take_over(1);
    cluster.reset(1, LimitId(0), 0);
    cluster.run_until_idle(1);
    let before = cluster.admitted.len();

    for _request in 0..burst {
        cluster.acquire(0, LimitId(0), 0, 1);
        cluster.acquire(1, LimitId(0), 0, 1);
        cluster.run_until_idle(1);
    }
    let admitted: u64 = cluster.admitted[before..].iter().map(|taken| taken.used().units).sum();
    assert!(admitted >= burst - 3 * rate, "{admitted} were admitted by both");
    assert!(admitted <= burst, "{admitted} of a burst of {burst} were admitted by both");
}

/// Ceilings and slices of a deposed leader, beyond the horizon.
fn algorithms_beyond_horizon() -> [Algorithm; 3] {
    let quota = Quota::new(100, 3_600 * SECOND).expect("a legal quota");
    let pace = Algorithm::TokenBucket(Pace::new(1, 3_600 * SECOND, 100).expect("a legal pace"));
    [Algorithm::FixedWindow(quota, None), Algorithm::SlidingWindow(quota), pace]
}

/// Units that a leader with all its grants left and its successor admit, if that resets the bucket so long after it took over and that
/// many times.
fn admitted_by_both(algorithm: Algorithm, after_ns: i64, resets: usize) -> u64 {
    let mut cluster = Cluster::new(&[0, 0], &[(LimitId(0), algorithm)], SECOND);
    cluster.acquire(0, LimitId(0), 0, 90);
    cluster.propose(0);
    cluster.commit(0);
    // Node 0 gives all of it back, and its successor takes over before any of that is committed.
    cluster.catch_up(0, usize::MAX);
    cluster.refund(0, 0, 90);
    cluster.take_over(1);
    cluster.now = cluster.now.plus(after_ns);
    if after_ns >= DEPOSED_SPENDS_NS {
        cluster.crash(0);
    }
    for _ in 0..resets {
        cluster.reset(1, LimitId(0), 0);
        cluster.run_until_idle(1);
    }
    for _request in 0..100 {
        cluster.acquire(1, LimitId(0), 0, 1);
        cluster.run_until_idle(1);
    }
    // The interval of the last of them would by now end behind the ceiling.
    cluster.acquire(0, LimitId(0), 0, 89);
    // Node 0 also spends what it was granted in advance. It cannot commit, so it reports nothing beyond that.
    (0..11).for_each(|_| cluster.acquire(0, LimitId(0), 0, 1));
    cluster.admissions().iter().map(|admission| admission.units).sum()
}

/// A ceiling or a slice that was granted to a leader is its own until its lease has run out, and a reset waits for that.
#[test]
fn a_reset_soon_after_a_takeover_waits_until_the_deposed_leader_cannot_spend() {
    for algorithm in algorithms_beyond_horizon() {
        for resets in [1, 2] {
            let admitted = admitted_by_both(algorithm, DEPOSED_SPENDS_NS - 1, resets);
            assert!((98..=100).contains(&admitted), "{admitted} of 100, {resets} resets: {algorithm:?}");
        }
        assert_eq!(admitted_by_both(algorithm, DEPOSED_SPENDS_NS, 1), 100, "the bucket is whole: {algorithm:?}");
    }
}

/// Nobody spends by a leadership that was handed over, or that the same node has begun anew.
#[test]
fn a_reset_after_a_handover_or_a_restart_fills_the_bucket_immediately() {
    for algorithm in algorithms_beyond_horizon() {
        for change_leaders in [Shard::restart, Shard::hand_over] {
            let mut shard = Shard::of(algorithm, at(SECOND));
            assert!(shard.acquire(key(0), 90).is_ok());
            change_leaders(&mut shard);
            // What the horizon covers counts as spent, wherever it was spent.
            shard.now = shard.now.plus(2 * SECOND);
            shard.leader.reset(&shard.state, BucketId::new(LimitId(0), key(0)), shard.now);
            while shard.commit() {}
            assert!(shard.acquire(key(0), 100).is_ok(), "{algorithm:?}");
        }
    }
}

#[test]
fn a_reset_frees_all_permits_including_uncommitted_ones() {
    for consistency in [Consistency::Exact, Consistency::Eventual] {
        let mut shard = Shard::of(Algorithm::Concurrency { permits: 10, ttl_ns: 600 * SECOND }, at(SECOND));
        let one = AcquireInput { consistency, ..one_unit(key(0)) };
        // One permit is committed, one is in flight, and one is only asked for.
        shard.decide(one);
        while shard.commit() {}
        shard.charge(&one);
        let in_flight = shard.leader.proposal(&shard.state, shard.stamp()).expect("a permit is due");
        shard.charge(&one);
        shard.leader.reset(&shard.state, BucketId::new(LimitId(0), key(0)), shard.now);
        shard.state.apply(&in_flight);
        shard.leader.grants_committed(&shard.state);
        while shard.commit() {}
        assert_eq!(shard.peek(key(0)).remaining, 10, "{consistency:?}");
        shard.crash();
        assert_eq!(shard.peek(key(0)).remaining, 10, "{consistency:?}, by the next leader");
    }
}

/// Whatever the state has applied and the leader has not been told yet.
#[test]
fn a_permit_counts_once_while_its_commit_is_in_flight() {
    let mut shard = Shard::of(Algorithm::Concurrency { permits: 2, ttl_ns: 600 * SECOND }, at(SECOND));
    let one = AcquireInput { consistency: Consistency::Eventual, ..one_unit(key(0)) };
    assert!(is_reportable(shard.charge(&one)));
    let command = shard.leader.proposal(&shard.state, shard.stamp()).expect("a permit is due");
    shard.state.apply(&command);
    let second = shard.charge(&one);
    assert!(is_reportable(second), "{second:?}");
    let third = shard.charge(&one);
    assert!(matches!(third.decision, Decision::Denied(_)), "{third:?}");
}
