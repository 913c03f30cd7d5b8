//! Tests that a shard without requests drops expired entries, and then stops proposing.

use tollgate_limiter::{
    AcquireInput, Algorithm, BucketId, Decision, Expiry, Key, LimitId, LimitName, Pace, Quota, Settlement,
    SettlementId, State,
};

use crate::counters::counter;
use crate::shard::{Shard, at, one_unit};

const SECOND: i64 = 1_000_000_000;
const DAY: i64 = 86_400 * SECOND;

pub(crate) fn bucket(number: u64) -> Key {
    Key::of_bucket("app", &LimitName::new("pro").expect("a valid name"), [Some(number.to_string().as_str())])
}

fn pace(per_ns: i64) -> Pace {
    Pace::new(1, per_ns, 1).expect("a valid pace")
}

fn spend(shard: &mut Shard, limit: LimitId, inline: Option<Algorithm>, numbers: std::ops::Range<u64>) {
    for key in numbers.map(bucket) {
        let (decision, _) = shard.decide(AcquireInput { bucket: BucketId::new(limit, key), inline, ..one_unit(key) });
        assert!(matches!(decision, Decision::Admitted(..)), "{decision:?}");
    }
    while shard.commit() {}
}

/// Ticks once a second without requests, and returns the number of commits.
pub(crate) fn idle(shard: &mut Shard, seconds: u32) -> usize {
    let tick = |_: &u32| {
        shard.now = shard.now.plus(SECOND);
        shard.leader.tick(&shard.state, shard.now, 8_192);
        shard.commit()
    };
    (0..seconds).filter(tick).count()
}

#[test]
fn expired_buckets_leave_every_replica_and_live_ones_cause_no_commits() {
    let quota = Quota::new(2, 5 * SECOND).expect("a valid quota");
    let configured = [
        Algorithm::TokenBucket(pace(5 * SECOND)),
        Algorithm::LeakyBucket(pace(5 * SECOND)),
        Algorithm::SlidingWindow(quota),
        Algorithm::FixedWindow(quota, None),
        Algorithm::Concurrency { permits: 2, ttl_ns: 5 * SECOND },
    ];
    let inline = [configured[0], configured[2], counter(2, 5, Expiry::FromFirstHit)];
    for (algorithm, is_inline) in configured.map(|one| (one, false)).into_iter().chain(inline.map(|one| (one, true))) {
        let mut shard = Shard::of(Algorithm::TokenBucket(pace(DAY)), at(SECOND));
        (1..20).for_each(|id| shard.set_limit(LimitId(id), configured[0]));
        let limit = if is_inline { LimitId::inline(&algorithm) } else { LimitId(20) };
        shard.set_limit(LimitId(20), configured.into_iter().find(|one| *one == algorithm).unwrap_or(configured[0]));
        spend(&mut shard, LimitId(0), None, 0..2_000);
        spend(&mut shard, limit, is_inline.then_some(algorithm), 2_000..2_700);
        assert_eq!(shard.state.granted_buckets(), 2_700, "{algorithm:?}");

        assert!((1..=4).contains(&idle(&mut shard, 15)), "{algorithm:?}");
        assert_eq!(shard.options.budget.held(), 2_000, "{algorithm:?}");
        let mut follower = State::default();
        for command in &shard.log {
            follower.apply_shared(command);
        }
        assert_eq!(follower.granted_buckets(), 2_000, "{algorithm:?}");

        // An empty inline limit is removed by one more entry.
        assert!(idle(&mut shard, 600) <= usize::from(is_inline), "{algorithm:?}");
    }
}

#[test]
fn a_long_lived_inline_bucket_causes_no_commits() {
    let daily = Algorithm::TokenBucket(pace(DAY));
    let mut shard = Shard::of(daily, at(SECOND));
    spend(&mut shard, LimitId::inline(&daily), Some(daily), 0..10);
    assert_eq!(idle(&mut shard, 3_600), 0);
}

#[test]
fn buckets_that_expire_one_at_a_time_are_swept_in_batches() {
    let mut shard = Shard::of(Algorithm::TokenBucket(pace(1_000 * SECOND)), at(SECOND));
    for number in 0..1_000 {
        spend(&mut shard, LimitId(0), None, number..number + 1);
        shard.now = shard.now.plus(SECOND);
    }
    let commits = idle(&mut shard, 1_010);
    assert!(commits < 60, "{commits} commits");
    assert_eq!(shard.options.budget.held(), 0);
}

#[test]
fn expired_settlements_are_swept() {
    let mut shard = Shard::of(Algorithm::TokenBucket(Pace::new(9, SECOND, 9).expect("a valid pace")), at(SECOND));
    let (Decision::Admitted(_, receipt), _) = shard.decide(one_unit(bucket(0))) else { panic!("the bucket is full") };
    let (id, expires) = (SettlementId::new(7, receipt.bucket.key), Some(shard.now.plus(SECOND)));
    let settlement =
        Settlement { id, receipt, actual: 1, expires, request: 1, follows: false, max_debt: u64::MAX, inline: None };
    shard.leader.settle(&shard.state, shard.now, &settlement).expect("the receipt is valid");
    while shard.commit() {}
    assert!(shard.state.is_settled(id));

    assert_eq!(idle(&mut shard, 3_600), 1);
    assert_eq!((shard.state.is_settled(id), shard.options.budget.bytes()), (false, 0));
}
