//! Tests that a handover loses no units, and that a failover loses a bounded number.

use proptest::prelude::*;
use tollgate_limiter::{AcquireInput, Algorithm, BucketStatus, Consistency, Decision, Key, LimitId, Pace, Quota};

use crate::cluster::{COMMIT_NS, Cluster, HORIZON_LEAD_NS};
use crate::shard::{Shard, at, encoded, one_unit};
use crate::takeover::{Step, histories, limits, run};

/// A grant covers this many commit latencies of refill beyond the usage.
const COMMITS_PER_GRANT: i64 = 20;

/// When the charges of a history commit.
#[derive(Clone, Copy, PartialEq)]
enum Waits {
    /// Each commits before the next step.
    Sequential,
    /// They commit when the history says so.
    Concurrent,
}

/// A cluster in which node 0 took over after one history, has led undisturbed through another and has nothing in flight.
fn led_for_a_while(before: &[Step], steps: &[Step], waits: Waits) -> Cluster {
    let mut cluster = Cluster::new(&[0, 0], &limits(), 1_000_000_000);
    run(&mut cluster, before, |_, _, _, _| {});
    cluster.take_over(0);
    let disturbs = |step: &&Step| {
        matches!(step, Step::TakeOver { .. } | Step::Crash { .. } | Step::Lose { .. } | Step::HandOver { .. })
    };
    for step in steps.iter().filter(|step| !disturbs(step)) {
        run(&mut cluster, std::slice::from_ref(step), |_, _, _, _| {});
        if waits == Waits::Sequential {
            cluster.run_until_idle(0);
        }
    }
    cluster.run_until_idle(0);
    cluster.run_until_idle(0);
    cluster
}

/// The longest slice of the sliding windows here, in nanoseconds.
const SLICE_NS: i64 = 2_000_000_000 / 32;

/// The same step with one request at a time.
fn sequential(step: Step) -> Step {
    match step {
        Step::Acquire { node, limit, bucket, cost, .. } => Step::Acquire { node, limit, bucket, cost, times: 1 },
        other => other,
    }
}

fn statuses(cluster: &mut Cluster, node: usize) -> Vec<(LimitId, u8, BucketStatus)> {
    let buckets = (0..limits().len() as u64).flat_map(|limit| (0..2).map(move |bucket| (LimitId(limit), bucket)));
    buckets.map(|(limit, bucket)| (limit, bucket, cluster.peek(node, limit, bucket))).collect()
}

/// Greatest cost of a takeover to a bucket, in units.
fn bound(algorithm: &Algorithm) -> Option<u64> {
    match algorithm {
        Algorithm::TokenBucket(pace) => {
            let ahead_ns = HORIZON_LEAD_NS + COMMITS_PER_GRANT * COMMIT_NS;
            Some(ahead_ns.unsigned_abs().div_ceil(pace.interval_ns().unsigned_abs()) + pace.burst().div_ceil(10))
        }
        Algorithm::SlidingWindow(quota) | Algorithm::FixedWindow(quota, _) => Some(2 * quota.units().div_ceil(10)),
        Algorithm::Concurrency { .. } => Some(0),
        Algorithm::LeakyBucket(_) => None,
    }
}

/// An entry above the largest frame between nodes can never be replicated.
#[test]
fn refunds_are_handed_over_in_entries_of_a_megabyte_and_all_of_them_count() {
    let burst = 62;
    let pace = Pace::new(1, 3_600_000_000_000, burst).expect("a legal pace");
    let mut shard = Shard::of(Algorithm::TokenBucket(pace), at(1_000_000_000));
    let buckets: Vec<_> = (1..=1_200).map(Key::from_bits).collect();
    let mut kept = Vec::new();
    for key in &buckets {
        let eventual = AcquireInput { consistency: Consistency::Eventual, ..one_unit(*key) };
        let receipts: Vec<_> = (0..burst)
            .map(|_| match shard.decide(eventual).0 {
                Decision::Admitted(_, receipt) => receipt,
                other => panic!("the bucket holds a unit: {other:?}"),
            })
            .collect();
        for receipt in receipts.iter().step_by(2) {
            assert_eq!(shard.leader.give_back(&shard.state, shard.now, receipt, 1), 1);
        }
        kept.push(receipts[1]);
    }
    while shard.commit() {}

    let first = shard.log.len();
    shard.hand_over_in_parts(4_096);
    let longest = shard.log[first..].iter().map(|command| encoded(command).len()).max();
    assert!(longest < Some(1_200_000), "an entry of {longest:?} bytes");
    for receipt in kept {
        assert_eq!(shard.leader.give_back(&shard.state, shard.now, &receipt, 1), 1);
        assert_eq!(shard.peek(receipt.bucket.key).remaining, burst / 2 + 1);
    }
}

#[test]
fn a_unit_that_has_just_left_a_sliding_window_stays_free_after_a_handover() {
    const WINDOW_NS: i64 = 32 * SLICE_NS;
    let key = Key::from_bits(1);
    for is_swept in [false, true] {
        for (passed_ns, remaining) in [(WINDOW_NS - 1, 6), (WINDOW_NS, 7)] {
            let mut shard = Shard::of(Algorithm::SlidingWindow(Quota::new(7, WINDOW_NS).unwrap()), at(0));
            shard.acquire(key, 1).unwrap();
            if is_swept {
                shard.leader.forget(&shard.state, shard.now, 1_000);
            }
            shard.now = at(passed_ns);
            shard.hand_over();
            assert_eq!(shard.peek(key).remaining, remaining, "after {passed_ns} ns, swept: {is_swept}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 250, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_handover_loses_nothing(before in histories(2, 60), steps in histories(1, 120)) {
        let mut cluster = led_for_a_while(&before, &steps, Waits::Concurrent);
        let before = statuses(&mut cluster, 0);
        // What is handed over is rounded up to whole nanoseconds.
        cluster.now = cluster.now.plus(1);
        let later = statuses(&mut cluster, 0);
        cluster.hand_over(0, usize::MAX);
        cluster.take_over(1);
        for (((limit, bucket, old), (_, _, later)), (_, _, new)) in
            before.into_iter().zip(later).zip(statuses(&mut cluster, 1))
        {
            let expected = old.remaining..=later.remaining;
            prop_assert!(expected.contains(&new.remaining), "limit {:?}, bucket {}: {:?}", limit, bucket, new);
        }
    }

    #[test]
    fn a_takeover_costs_at_most_the_advance_grants(before in histories(2, 60), steps in histories(1, 120)) {
        let sequential: Vec<_> = steps.into_iter().map(sequential).collect();
        let mut cluster = led_for_a_while(&before, &sequential, Waits::Sequential);
        let before = statuses(&mut cluster, 0);
        cluster.take_over(1);
        for ((limit, bucket, old), (_, _, new)) in before.iter().zip(statuses(&mut cluster, 1)) {
            prop_assert!(new.remaining <= old.remaining, "limit {:?}, bucket {} was refilled", limit, bucket);
        }
        // What was granted in a slice counts to the slice's end.
        cluster.now = cluster.now.plus(SLICE_NS);
        for ((limit, bucket, old), (_, _, new)) in before.into_iter().zip(statuses(&mut cluster, 1)) {
            let algorithm = limits()[limit.0 as usize].1;
            let Some(bound) = bound(&algorithm) else { continue };
            let lost = old.remaining.saturating_sub(new.remaining);
            prop_assert!(lost <= bound, "limit {:?}, bucket {}: {:?} then {:?}", limit, bucket, old, new);
        }
    }
}
