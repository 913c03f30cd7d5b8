//! Tests that concurrent leaders of one log together never exceed a limit, however stale their state is.

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use tollgate_limiter::{Algorithm, BucketId, LimitId, Pace, Quota};

use crate::cluster::{Cluster, PERMIT_TTL_NS, key};
use crate::history::first_violation;

const MS: i64 = 1_000_000;
const SECOND: i64 = 1_000 * MS;

/// An event.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Pass {
        ns: i64,
    },
    Acquire {
        node: usize,
        limit: usize,
        bucket: u8,
        cost: u64,
        times: u8,
    },
    /// A proposal that goes through at once.
    Round {
        node: usize,
    },
    Propose {
        node: usize,
    },
    Commit {
        node: usize,
    },
    CatchUp {
        node: usize,
        most: usize,
    },
    TakeOver {
        node: usize,
    },
    Crash {
        node: usize,
    },
    Lose {
        node: usize,
    },
    HandOver {
        node: usize,
        most: usize,
    },
    Refund {
        node: usize,
        which: usize,
        units: u64,
    },
    Settle {
        node: usize,
        which: usize,
        actual: u64,
    },
    /// The caller of an unreported admission leaves.
    Cancel {
        node: usize,
    },
    Tick {
        node: usize,
        keys: usize,
    },
    Reset {
        node: usize,
        limit: usize,
        bucket: u8,
    },
    Change {
        node: usize,
        limit: usize,
        to: usize,
    },
}

/// Every algorithm, fast and slow, so that horizon, ceilings and chunks all matter within some seconds.
pub(crate) fn limits() -> Vec<(LimitId, Algorithm)> {
    let pace = |rate, per_ns, burst| Pace::new(rate, per_ns, burst).expect("a legal pace");
    let quota = |units, window_ns| Quota::new(units, window_ns).expect("a legal quota");
    let algorithms = [
        Algorithm::TokenBucket(pace(10, SECOND, 10)),
        Algorithm::TokenBucket(pace(1, 3 * SECOND, 5)),
        Algorithm::TokenBucket(pace(1, 700 * MS, 1)),
        Algorithm::TokenBucket(pace(2_000, SECOND, 4_000)),
        Algorithm::LeakyBucket(pace(5, SECOND, 4)),
        Algorithm::SlidingWindow(quota(7, 2 * SECOND)),
        Algorithm::SlidingWindow(quota(300, 500 * MS)),
        Algorithm::FixedWindow(quota(6, SECOND), None),
        Algorithm::Concurrency { permits: 3, ttl_ns: PERMIT_TTL_NS },
        Algorithm::TokenBucket(pace(3, SECOND, 3)),
        Algorithm::LeakyBucket(pace(7, 3_600 * SECOND, 7)),
        Algorithm::TokenBucket(pace(7, 3_600 * SECOND, 30)),
        Algorithm::TokenBucket(pace(999_983, SECOND, 3_000)),
        Algorithm::FixedWindow(quota(30, 60 * SECOND), None),
    ];
    algorithms.into_iter().enumerate().map(|(id, algorithm)| (LimitId(id as u64), algorithm)).collect()
}

/// Limits that one of [`limits`] may change to, each of the algorithm at this place.
pub(crate) fn changes(limit: usize) -> Vec<Algorithm> {
    let legal = |rate, per_ns, burst| Pace::new(rate, per_ns, burst).expect("a legal pace");
    let pace = |rate, per_ns, burst| Algorithm::TokenBucket(legal(rate, per_ns, burst));
    let quota = |units, window_ns| Quota::new(units, window_ns).expect("a legal quota");
    match limits()[limit].1 {
        Algorithm::TokenBucket(_) | Algorithm::LeakyBucket(_) => vec![
            pace(10, SECOND, 10),
            pace(1, SECOND, 10),
            pace(100, SECOND, 10),
            pace(20, SECOND, 3),
            pace(5, SECOND, 40),
            pace(1, 2 * SECOND, 1),
            pace(10, SECOND, 1),
            pace(3, SECOND, 4),
            pace(999_983, SECOND, 40),
            Algorithm::LeakyBucket(legal(5, SECOND, 4)),
        ],
        Algorithm::SlidingWindow(_) | Algorithm::FixedWindow(..) => vec![
            Algorithm::SlidingWindow(quota(7, 2 * SECOND)),
            Algorithm::SlidingWindow(quota(3, 2 * SECOND)),
            Algorithm::SlidingWindow(quota(20, 2 * SECOND)),
            Algorithm::SlidingWindow(quota(5, 500 * MS)),
            Algorithm::FixedWindow(quota(6, SECOND), None),
            Algorithm::FixedWindow(quota(4, 3 * SECOND), None),
        ],
        same @ Algorithm::Concurrency { .. } => vec![same],
    }
}

/// A step of a history in which only the limits of `focus` are used.
fn step(nodes: usize, focus: Vec<usize>) -> impl Strategy<Value = Step> {
    let node = 0..nodes;
    let cost = prop_oneof![4 => Just(1_u64), 2 => 1_u64..5, 1 => 1_u64..3_000];
    let (acquired, reset) = (focus.clone(), focus.clone());
    let pass = prop_oneof![2 => 0..3 * MS, 3 => 0..400 * MS, 1 => 0..4 * SECOND];
    prop_oneof![
        8 => pass.prop_map(|ns| Step::Pass { ns }),
        16 => (node.clone(), any::<prop::sample::Index>(), 0..2_u8, cost, 1..12_u8)
            .prop_map(move |(node, limit, bucket, cost, times)| Step::Acquire { node, limit: *limit.get(&acquired), bucket, cost, times }),
        12 => node.clone().prop_map(|node| Step::Round { node }),
        6 => node.clone().prop_map(|node| Step::Propose { node }),
        3 => node.clone().prop_map(|node| Step::Commit { node }),
        3 => (node.clone(), prop_oneof![Just(usize::MAX), 1..4_usize]).prop_map(|(node, most)| Step::CatchUp { node, most }),
        2 => node.clone().prop_map(|node| Step::TakeOver { node }),
        1 => node.clone().prop_map(|node| Step::Crash { node }),
        1 => node.clone().prop_map(|node| Step::Lose { node }),
        1 => (node.clone(), prop_oneof![3 => Just(usize::MAX), 1 => 0..4_usize])
            .prop_map(|(node, most)| Step::HandOver { node, most }),
        4 => (node.clone(), 0..20_usize, 1..6_u64).prop_map(|(node, which, units)| Step::Refund { node, which, units }),
        1 => (node.clone(), 0..20_usize, 0..6_u64).prop_map(|(node, which, actual)| Step::Settle { node, which, actual }),
        2 => node.clone().prop_map(|node| Step::Cancel { node }),
        3 => (node.clone(), prop_oneof![Just(4), Just(1_000)]).prop_map(|(node, keys)| Step::Tick { node, keys }),
        1 => (node.clone(), any::<prop::sample::Index>(), 0..2_u8)
            .prop_map(move |(node, limit, bucket)| Step::Reset { node, limit: *limit.get(&reset), bucket }),
        2 => (node, any::<prop::sample::Index>(), 0..12_usize)
            .prop_map(move |(node, limit, to)| Step::Change { node, limit: *limit.get(&focus), to }),
    ]
}

/// Histories of at most so many steps on so many nodes, each with one or two limits in use.
pub(crate) fn histories(nodes: usize, steps: usize) -> impl Strategy<Value = Vec<Step>> {
    let focus = prop::sample::subsequence((0..limits().len()).collect::<Vec<_>>(), 1..3);
    focus.prop_flat_map(move |focus| prop::collection::vec(step(nodes, focus), 1..steps))
}

/// Histories of two nodes and one limit: a leader takes much and gives it back, the other one takes over and resets the bucket, and both
/// spend; with other steps in between, some of these left out, and the limit changed.
pub(crate) fn histories_of_resets() -> impl Strategy<Value = Vec<Step>> {
    (0..limits().len(), 0..12_usize).prop_flat_map(|(limit, to)| {
        let most = limits()[limit].1.capacity();
        let acquire = |node, cost, times| Step::Acquire { node, limit, bucket: 0, cost, times };
        let story = vec![
            acquire(0, most.div_ceil(2), 2),
            Step::Round { node: 0 },
            Step::Refund { node: 0, which: 0, units: most },
            Step::Change { node: 0, limit, to },
            Step::Refund { node: 0, which: 0, units: most },
            Step::TakeOver { node: 1 },
            Step::Reset { node: 1, limit, bucket: 0 },
            Step::Round { node: 1 },
            acquire(1, 1, 20),
            acquire(1, most, 1),
            Step::Round { node: 1 },
            acquire(0, most.div_ceil(2).saturating_sub(1).max(1), 1),
            Step::Pass { ns: 1_000 * MS },
            Step::Tick { node: 1, keys: 4 },
            Step::Refund { node: 1, which: 1, units: most },
            acquire(1, 1, 20),
            Step::Round { node: 1 },
            acquire(0, most.div_ceil(2), 1),
        ];
        let others = prop::collection::vec(step(2, vec![limit]), 0..3);
        let part = (prop::bool::weighted(0.8), prop_oneof![2 => Just(Vec::new()), 1 => others]);
        prop::collection::vec(part, story.len()).prop_map(move |parts| {
            let parts = story.iter().zip(parts);
            parts
                .flat_map(|(told, (is_told, others))| is_told.then(|| told.clone()).into_iter().chain(others))
                .collect()
        })
    })
}

/// Runs a history; `changed` does what a change of a limit means in it.
pub(crate) fn run(cluster: &mut Cluster, steps: &[Step], mut changed: impl FnMut(&mut Cluster, usize, usize, usize)) {
    for step in steps {
        match *step {
            Step::Pass { ns } => cluster.now = cluster.now.plus(ns),
            Step::Acquire { node, limit, bucket, cost, times } => {
                (0..times).for_each(|_| cluster.acquire(node, LimitId(limit as u64), bucket, cost));
            }
            Step::Round { node } => {
                cluster.propose(node);
                cluster.commit(node);
                cluster.catch_up(node, usize::MAX);
            }
            Step::Propose { node } => cluster.propose(node),
            Step::Commit { node } => cluster.commit(node),
            Step::CatchUp { node, most } => cluster.catch_up(node, most),
            Step::TakeOver { node } => cluster.take_over(node),
            Step::Crash { node } => cluster.crash(node),
            Step::Lose { node } => cluster.lose(node),
            Step::HandOver { node, most } => cluster.hand_over(node, most),
            Step::Refund { node, which, units } => cluster.refund(node, which, units),
            Step::Settle { node, which, actual } => cluster.settle(node, which, actual),
            Step::Cancel { node } => cluster.cancel(node),
            Step::Tick { node, keys } => cluster.tick(node, keys),
            Step::Reset { node, limit, bucket } => cluster.reset(node, LimitId(limit as u64), bucket),
            Step::Change { node, limit, to } => changed(cluster, node, limit, to),
        }
    }
}

fn unchanged(_: &mut Cluster, _: usize, _: usize, _: usize) {}

/// Returns whether a node resets the bucket and later hands over.
fn hands_over_reset(steps: &[Step], id: BucketId) -> bool {
    steps.iter().enumerate().any(|(position, step)| {
        let Step::Reset { node: leader, limit, bucket } = *step else { return false };
        let is_handover = |later: &Step| matches!(later, Step::HandOver { node, .. } if *node == leader);
        BucketId::new(LimitId(limit as u64), key(bucket)) == id && steps[position..].iter().any(is_handover)
    })
}

fn violation_in(cluster: &Cluster) -> Option<String> {
    first_violation(&limits(), &cluster.admissions(), &cluster.resets())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 800, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_history_of_leaders_admits_more_than_the_limits_allow(
        steps in histories(3, 160),
        ahead_ns in prop::array::uniform3(0..300 * MS),
        start_ns in 0..10 * SECOND,
    ) {
        // Where clocks differ, what was taken before a reset may seem to be taken after it.
        let steps: Vec<_> = steps.into_iter().filter(|step| !matches!(step, Step::Reset { .. })).collect();
        let mut cluster = Cluster::new(&ahead_ns, &limits(), start_ns);
        run(&mut cluster, &steps, unchanged);
        prop_assert_eq!(violation_in(&cluster), None);
    }

    #[test]
    fn no_history_with_resets_admits_more_than_one_more_burst_for_each(
        steps in prop_oneof![histories(3, 160), histories_of_resets()],
        start_ns in 0..10 * SECOND,
    ) {
        let mut cluster = Cluster::new(&[0, 0, 0], &limits(), start_ns);
        run(&mut cluster, &steps, unchanged);
        prop_assert_eq!(violation_in(&cluster), None);
    }

    #[test]
    fn an_undisturbed_leader_decides_every_request(steps in histories(2, 80), start_ns in 0..10 * SECOND) {
        let mut cluster = Cluster::new(&[0, 0], &limits(), start_ns);
        run(&mut cluster, &steps, unchanged);
        cluster.take_over(1);
        for limit in 0..limits().len() as u64 {
            (0..3).for_each(|bucket| cluster.acquire(1, LimitId(limit), bucket, 1));
        }
        cluster.run_until_idle(1);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, failure_persistence: None, ..ProptestConfig::default() })]

    /// The units that a node may admit alone are those that a new leader finds, which knows committed state only.
    #[test]
    fn a_new_leader_starts_from_the_replicated_state(steps in histories(2, 120), later_ns in 0..3 * SECOND) {
        let mut cluster = Cluster::new(&[0, 0], &limits(), SECOND);
        run(&mut cluster, &steps, unchanged);
        cluster.take_over(1);
        cluster.now = cluster.now.plus(later_ns);
        let now = cluster.clock(1);
        for limit in (0..limits().len() as u64).map(LimitId) {
            for bucket in 0..3 {
                let id = BucketId::new(limit, key(bucket));
                let (stored, found) = (cluster.nodes[1].state.remaining(id, now), Some(cluster.peek(1, limit, bucket).remaining));
                // A reset that was handed over also removes a lost allowance, which the state counts in every bucket.
                let may_differ = stored < found && hands_over_reset(&steps, id);
                prop_assert!(stored == found || may_differ, "{id:?}: {stored:?} stored, {found:?} found");
            }
        }
    }
}

/// A token bucket and a window of [`limits`] that no horizon covers, so their admissions often await a commit.
const SLOW_LIMITS: [usize; 2] = [11, 13];

/// True if the checker finds the bug that `plant` plants, with only one limit in use, where it shows soonest.
fn finds(limit: usize, plant: impl Fn(&mut Cluster)) -> bool {
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let histories = prop::collection::vec(step(3, vec![limit]), 100..200);
    (0..200).any(|_| {
        let steps = histories.new_tree(&mut runner).expect("a history can be made").current();
        let mut cluster = Cluster::new(&[0, 0, 0], &limits(), SECOND);
        plant(&mut cluster);
        run(&mut cluster, &steps, unchanged);
        violation_in(&cluster).is_some()
    })
}

#[test]
fn the_checker_finds_a_takeover_that_is_skipped() {
    assert!(finds(0, |cluster| cluster.skips_takeovers = true));
}

#[test]
fn the_checker_finds_units_that_are_refunded_twice() {
    assert!(finds(0, |cluster| cluster.refunds_twice = true));
}

#[test]
fn the_checker_finds_a_leader_that_spends_after_its_handover() {
    assert!(finds(0, |cluster| cluster.spends_after_handover = true));
}

#[test]
fn the_checker_finds_an_admission_that_is_reported_before_its_commit() {
    for limit in SLOW_LIMITS {
        assert!(finds(limit, |cluster| cluster.reports_before_commit = true), "limit {limit}");
    }
}

#[test]
fn the_checker_finds_an_admission_that_is_reported_with_an_earlier_entry() {
    for limit in SLOW_LIMITS {
        assert!(finds(limit, |cluster| cluster.reports_with_earlier_entry = true), "limit {limit}");
    }
}

#[test]
fn the_checker_finds_nothing_where_nothing_is_planted() {
    for limit in [0].into_iter().chain(SLOW_LIMITS) {
        assert!(!finds(limit, |_| {}), "limit {limit}");
    }
}
