//! Tests limit changes interleaved with leader changes.

use proptest::prelude::*;
use tollgate_limiter::{Algorithm, Command, Key, LimitId, LimitSpec, Pace, Quota, ShardTime};

use crate::cluster::{Cluster, key};
use crate::history::{Admission, first_violation};
use crate::shard::{Shard, at};
use crate::takeover::{changes, histories, histories_of_resets, limits, run};

/// So many parts of a unit are told apart.
const UNIT: i128 = 42_000_000_000;

/// The node's leader changes one limit.
pub(crate) fn change(cluster: &mut Cluster, node: usize, limit: usize, to: usize) {
    let versions = cluster.versions();
    let version = cluster.nodes[node].state.limits_version();
    let Some((_, mut limits)) = versions.get(&version).cloned() else { return };
    let choices = changes(limit);
    limits[limit].1 = choices[to % choices.len()];
    cluster.reshape(node, &limits);
}

/// The same, when nobody is left who was cut off before.
fn change_known_to_all(cluster: &mut Cluster, node: usize, limit: usize, to: usize) {
    if cluster.leads(node) {
        (0..cluster.nodes.len()).filter(|other| *other != node).for_each(|other| cluster.crash(other));
        change(cluster, node, limit, to);
    }
}

/// The first limit under one shape of which more was admitted than it allows.
fn violation_of_a_shape(cluster: &Cluster) -> Option<String> {
    let versions = cluster.versions();
    (0..limits().len()).find_map(|limit| {
        let shape = |version: u64| versions[&version].1[limit].1;
        let of_limit = cluster.admitted.iter().filter(|taken| taken.used().bucket.limit.0 as usize == limit);
        let shaped: Vec<_> = of_limit.map(|taken| (generation(&versions, limit, taken.version), *taken)).collect();
        shaped.iter().find_map(|(generation, first)| {
            let same = shaped.iter().filter(|(other, _)| other == generation);
            let admissions: Vec<_> = same.map(|(_, taken)| taken.used()).collect();
            first_violation(&[(LimitId(limit as u64), shape(first.version))], &admissions, &cluster.resets())
        })
    })
}

type Versions = std::collections::BTreeMap<u64, (ShardTime, Vec<(LimitId, Algorithm)>)>;

/// Number of changes of the limit up to `version`.
fn generation(versions: &Versions, limit: usize, version: u64) -> usize {
    let shapes: Vec<_> = versions.range(..=version).map(|(_, (_, limits))| limits[limit].1).collect();
    shapes.windows(2).filter(|pair| pair[0] != pair[1]).count()
}

/// Input of a meter.
enum Event {
    /// Units, decided by this version of the limits.
    Admitted(u64, Admission),
    Reset(ShardTime),
}

impl Event {
    fn at(&self) -> ShardTime {
        match self {
            Self::Admitted(_, admission) => admission.at,
            Self::Reset(at) => *at,
        }
    }
}

/// A meter that drains at the pace of the day: what it holds after an admission must be within that day's burst.
fn overflow(versions: &Versions, limit: usize, events: &[Event]) -> Option<String> {
    let pace = |version: u64| match versions[&version].1[limit].1 {
        Algorithm::TokenBucket(pace) | Algorithm::LeakyBucket(pace) => pace,
        other => panic!("{other:?} has no pace"),
    };
    let paces: Vec<(ShardTime, Pace)> = versions.iter().map(|(version, (at, _))| (*at, pace(*version))).collect();
    let mut level = 0_i128;
    let mut before = ShardTime::from_nanos(0);
    for event in events {
        let Event::Admitted(version, admission) = event else {
            level = 0;
            continue;
        };
        level = (level - drained(&paces, before, admission.at)).max(0);
        level += i128::from(admission.units) * UNIT;
        before = admission.at;
        // Less than a part is lost with each admission where the pace is no whole number of them.
        if level > i128::from(pace(*version).burst()) * UNIT + events.len() as i128 * paces.len() as i128 {
            return Some(format!("{admission:?} overflows {:?}", pace(*version)));
        }
    }
    None
}

/// Units that drain from one instant to another.
fn drained(paces: &[(ShardTime, Pace)], from: ShardTime, to: ShardTime) -> i128 {
    let ends = paces.iter().skip(1).map(|(at, _)| *at).chain([ShardTime::MAX]);
    let parts = paces.iter().zip(ends).map(|((start, pace), end)| {
        let span = to.min(end).since(from.max(*start)).max(0);
        i128::from(span) * i128::from(pace.rate()) * UNIT / i128::from(pace.per_ns())
    });
    parts.sum()
}

/// The first token bucket that overflows, all changes taken together.
fn overflow_of_a_bucket(cluster: &Cluster) -> Option<String> {
    let versions = cluster.versions();
    let is_paced = |limit: &usize| matches!(limits()[*limit].1, Algorithm::TokenBucket(_) | Algorithm::LeakyBucket(_));
    (0..limits().len()).filter(is_paced).flat_map(|limit| (0..2).map(move |bucket| (limit, bucket))).find_map(
        |(limit, bucket)| {
            let key = key(bucket);
            let admitted = cluster.admitted.iter().map(|taken| (taken.serial, taken.version, taken.used()));
            let admitted = admitted
                .filter(|(_, _, used)| used.bucket.limit.0 as usize == limit && used.bucket.key == key)
                .map(|(place, version, used)| (place, Event::Admitted(version, used)));
            let resets = cluster
                .resets
                .iter()
                .filter(|(_, reset)| reset.bucket.limit.0 as usize == limit && reset.bucket.key == key);
            // A reset sorts before the admissions that were charged after it.
            let mut events: Vec<_> =
                resets.map(|(place, reset)| (*place, Event::Reset(reset.at))).chain(admitted).collect();
            events.sort_by_key(|(place, event)| (event.at(), *place));
            let events: Vec<_> = events.into_iter().map(|(_, event)| event).collect();
            overflow(&versions, limit, &events)
        },
    )
}

#[test]
fn ceilings_that_exceed_one_change_commit_before_it_and_survive_a_crash() {
    const BUCKETS: u128 = 70_000;
    let pace = |rate, per_ns| Algorithm::TokenBucket(Pace::new(rate, per_ns, 10).expect("a legal pace"));
    let mut shard = Shard::of(pace(10, 1_000_000_000), at(1_000_000_000));
    let keys =
        (1..=BUCKETS).map(|number| Key::from_bits(number.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)));
    assert!(keys.clone().all(|key| shard.acquire(key, 4).is_ok()));
    while shard.commit() {}

    let mut entries = Vec::new();
    while shard.state.limits_version() < 2 {
        let shapes = vec![LimitSpec::new(LimitId(0), pace(1, 3_600_000_000_000))];
        let command = shard.leader.reshape(&shard.state, shard.stamp(), 2, shapes);
        shard.state.apply(&command);
        shard.leader.sync_with(&shard.state);
        entries.push(matches!(command, Command::Reshape { .. }));
        assert!(entries.len() <= 2, "the change is never made");
    }
    assert_eq!(entries, [false, true]);
    shard.crash();
    assert!(keys.into_iter().all(|key| shard.peek(key).remaining == 6));
}

/// A bucket that is whole by the old pace need not be so by the new one, which counts from when the change was proposed.
#[test]
fn nothing_is_evicted_while_a_change_is_in_flight() {
    let fast = 3;
    let mut cluster = Cluster::new(&[0], &limits(), 1_000_000_000);
    cluster.acquire(0, LimitId(fast), 0, 2);
    cluster.run_until_idle(0);
    change(&mut cluster, 0, fast as usize, 0);
    cluster.now = cluster.now.plus(1_000_000);
    limits().iter().for_each(|_| cluster.tick(0, 4));
    cluster.run_until_idle(0);
    assert_eq!(cluster.peek(0, LimitId(fast), 0).remaining, 8);
}

#[test]
fn usage_above_a_reduced_burst_survives_a_takeover() {
    use crate::takeover::Step;
    let mut cluster = Cluster::new(&[0, 0, 0], &limits(), 1_000_000_000);
    let steps = [
        Step::TakeOver { node: 2 },
        Step::Acquire { node: 2, limit: 3, bucket: 1, cost: 1, times: 3 },
        Step::Round { node: 2 },
        Step::Change { node: 2, limit: 3, to: 6 },
        Step::TakeOver { node: 2 },
        Step::Pass { ns: 100_000_000 },
        Step::Acquire { node: 2, limit: 3, bucket: 1, cost: 1, times: 1 },
    ];
    run(&mut cluster, &steps, change_known_to_all);
    assert_eq!(overflow_of_a_bucket(&cluster), None);
}

/// A leader that restarts between a change and its own part of it: buckets count as spent for at most a burst by the old pace, a second,
/// which counted by the new one would be sixteen hours.
#[test]
fn a_change_waits_while_it_would_prolong_a_recovery() {
    const SECOND: i64 = 1_000_000_000;
    let pace = |rate, per_ns| Algorithm::TokenBucket(Pace::new(rate, per_ns, 1_000).expect("a legal pace"));
    let window = Algorithm::SlidingWindow(Quota::new(1_000, SECOND).expect("a legal quota"));
    let (fast, slow) = (pace(1_000, SECOND), pace(60, 3_600 * SECOND));
    let cases = [
        ("to a slower pace", slow, 999, true),
        ("to a faster pace", pace(2_000, SECOND), 999, true),
        ("once the recovery is over", slow, 1_000, false),
        ("no change", fast, 0, false),
        ("to a window", window, 0, true),
        ("to permits, which begin afresh", Algorithm::Concurrency { permits: 1, ttl_ns: 1 }, 0, false),
    ];
    for (claim, new, ms, expected) in cases {
        let mut shard = Shard::of(fast, at(0));
        shard.acquire(key(1), 1).expect("it is whole");
        shard.restart();
        let now = at(ms * 1_000_000);
        let (shapes, lead_ns) = ([LimitSpec::new(LimitId(0), new)], shard.options.horizon_lead_ns);
        assert_eq!(shard.state.would_prolong_recovery(&shapes, now, lead_ns), expected, "{claim}");
        shard.hand_over();
        assert_eq!(shard.state.would_prolong_recovery(&shapes, now, lead_ns), expected, "{claim}, after a handover");
        assert_eq!(shard.state.is_recovering(now, lead_ns), ms < 1_000, "{claim}, after a handover");
    }

    // A change that does not wait makes a bucket that was never used count as spent for hours.
    let remaining_after = |wait: i64| {
        let mut shard = Shard::of(fast, at(0));
        shard.acquire(key(1), 1).expect("it is whole");
        shard.restart();
        shard.now = at(wait);
        shard.set_limit(LimitId(0), slow);
        shard.now = at(2 * SECOND);
        shard.peek(key(2)).remaining
    };
    assert_eq!([remaining_after(0), remaining_after(SECOND)], [0, 1_000]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, failure_persistence: None, ..ProptestConfig::default() })]

    /// A leader that is cut off while a limit changes may still spend what it was granted under the old one.
    #[test]
    fn no_version_of_a_limit_is_exceeded(steps in histories(3, 200)) {
        let mut cluster = Cluster::new(&[0, 0, 0], &limits(), 1_000_000_000);
        run(&mut cluster, &steps, change);
        prop_assert_eq!(violation_of_a_shape(&cluster), None);
    }

    #[test]
    fn usage_survives_a_limit_change(
        steps in prop_oneof![histories(3, 200), histories_of_resets()],
    ) {
        let mut cluster = Cluster::new(&[0, 0, 0], &limits(), 1_000_000_000);
        run(&mut cluster, &steps, change_known_to_all);
        prop_assert_eq!(overflow_of_a_bucket(&cluster), None);
    }
}
