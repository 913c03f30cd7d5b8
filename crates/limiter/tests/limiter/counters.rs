//! Compares counters with a model of Redis's `INCREX`, and tests them across leader changes.

use tollgate_limiter::{
    AcquireInput, Algorithm, BucketId, BucketStatus, Command, Decision, DecisionMode, Expiry, Leader, Limit, LimitId,
    LimitName, Quota, Receipt, Settlement, SettlementId,
};

use crate::cluster::key;
use crate::shard::{Shard, at, charge, decoded, encoded, is_reportable, one_unit};

const MS: i64 = 1_000_000;
const SECOND: i64 = 1_000 * MS;
const EXPIRIES: [Expiry; 2] = [Expiry::FromFirstHit, Expiry::FromLastHit];

pub(crate) fn counter(bound: u64, seconds: i64, expiry: Expiry) -> Algorithm {
    Algorithm::counter(Quota::new(bound, seconds * SECOND).expect("a valid quota"), expiry)
}

fn shard() -> Shard {
    Shard::of(Algorithm::Concurrency { permits: 1, ttl_ns: 1 }, at(1_234 * MS))
}

fn input(algorithm: Algorithm, cost: u64) -> AcquireInput {
    let key = Limit::new(LimitName::inline(), algorithm).toggle_variant(key(1));
    AcquireInput {
        bucket: BucketId::new(LimitId::inline(&algorithm), key),
        cost,
        inline: Some(algorithm),
        ..one_unit(key)
    }
}

/// Returns the count and the time to live.
fn value(status: BucketStatus) -> (u64, i64) {
    (status.limit - status.remaining, status.reset_after_ns)
}

/// Decides as the direct path does, and returns the admitted units with the counter's value.
fn hit(shard: &mut Shard, algorithm: Algorithm, cost: u64) -> (u64, (u64, i64)) {
    let input = input(algorithm, cost);
    if let Some(status) = shard.leader.admit_warm(DecisionMode::Take, &shard.state, shard.now, input.bucket, cost) {
        return (cost, value(status));
    }
    match shard.decide(input).0 {
        Decision::Admitted(status, _) => (cost, value(status)),
        Decision::Denied(status) => (0, value(status)),
        other => panic!("{other:?}"),
    }
}

/// Returns the value that a new leader would find if the leader crashed now.
fn after_crash(shard: &Shard, algorithm: Algorithm) -> (u64, i64) {
    let mut successor = Shard::new(shard.options.clone(), shard.now);
    successor.state = decoded(&encoded(&shard.state));
    successor.crash();
    hit(&mut successor, algorithm, 0).1
}

/// A seeded linear congruential generator.
struct Random(u64);

impl Random {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        choices[(self.0 >> 33) as usize % choices.len()]
    }
}

fn land(shard: &mut Shard, in_flight: &mut Option<Command>) {
    if let Some(command) = in_flight.take() {
        shard.state.apply(&command);
        shard.leader.grants_committed(&shard.state);
    }
}

#[test]
fn replies_match_redis_and_no_crash_lowers_the_count_or_the_ttl() {
    for seed in 0..60 {
        let (mut random, mut shard, mut in_flight) = (Random(seed), shard(), None);
        let (mut bound, mut seconds, mut expiry) = (100, 5, random.pick(&EXPIRIES));
        let (mut count, mut until) = (0, shard.now);
        for step in 0..200 {
            shard.now = shard.now.plus(random.pick(&[0, 0, 1, 10, 100, 500, 1_000, 2_500]) * MS);
            match random.pick(&[0, 1, 2, 2, 3, 3, 3, 4, 5, 5]) {
                0 => {
                    (bound, seconds, expiry) =
                        (random.pick(&[7, 100, 9_000]), random.pick(&[1, 5, 40]), random.pick(&EXPIRIES))
                }
                1 if in_flight.is_none() => shard.hand_over(),
                2 => land(&mut shard, &mut in_flight),
                3 if in_flight.is_none() => {
                    shard.leader.beat();
                    in_flight = shard.leader.proposal(&shard.state, shard.stamp());
                }
                4 => shard.leader.tick(&shard.state, shard.now, 100),
                _ => {}
            }

            let (algorithm, cost) = (counter(bound, seconds, expiry), random.pick(&[0, 1, 1, 1, 2, 7]));
            count = if shard.now < until { count } else { 0 };
            let applied = if count + cost <= bound { cost } else { 0 };
            if applied > 0 && (count == 0 || expiry == Expiry::FromLastHit) {
                until = shard.now.plus(seconds * SECOND);
            }
            count += applied;
            let ttl_ns = until.since(shard.now).max(0);

            // The entry stays in flight unless the request has to wait for it.
            let charged = in_flight.is_some().then(|| shard.charge(&input(algorithm, cost)));
            if charged.is_some_and(|charge| charge.awaits_commit) {
                land(&mut shard, &mut in_flight);
                assert!(shard.commit(), "seed {seed}, step {step}: no entry follows the charge");
            }
            let reply = match charged.map(|charge| charge.decision) {
                Some(Decision::Admitted(status, _)) => (cost, value(status)),
                Some(Decision::Denied(status)) => (0, value(status)),
                _ => {
                    land(&mut shard, &mut in_flight);
                    hit(&mut shard, algorithm, cost)
                }
            };
            assert_eq!(reply, (applied, (count, ttl_ns)), "seed {seed}, step {step}");
            let found = after_crash(&shard, algorithm);
            assert!(found.0 >= count && found.1 >= ttl_ns, "seed {seed}, step {step}: {found:?} after {reply:?}");
        }
    }
}

#[test]
fn a_crash_costs_at_most_a_tenth_of_the_bound_and_the_slack() {
    for (expiry, slack_ns) in EXPIRIES.into_iter().zip([2 * SECOND, 6 * SECOND]) {
        let (mut shard, algorithm) = (shard(), counter(200, 60, expiry));
        for _ in 0..210 {
            let (_, (count, ttl_ns)) = hit(&mut shard, algorithm, 1);
            shard.commit();
            let found = after_crash(&shard, algorithm);
            assert!(found.0 <= 200.min(count + 20) && found.1 <= ttl_ns + slack_ns, "{found:?} after {count}");
            shard.now = shard.now.plus(100 * MS);
        }
    }
}

#[test]
fn a_deposed_leader_and_its_successor_share_one_bound() {
    for expiry in EXPIRIES {
        // One window must span the whole test.
        let seconds = if expiry == Expiry::FromFirstHit { 3 } else { 1 };
        let (mut shard, algorithm) = (shard(), counter(100, seconds, expiry));
        let mut admitted: u64 = (0..40).map(|_| hit(&mut shard, algorithm, 1).0).sum();
        let mut deposed = std::mem::replace(&mut shard.leader, Leader::new(0, shard.options.clone()));
        let stale = shard.state.clone();
        shard.crash();

        // The deposed leader keeps a window open after the successor's last hit has expired.
        for _ in 0..4 {
            admitted += u64::from(is_reportable(charge(&mut deposed, &stale, shard.now, &input(algorithm, 1))));
            admitted += (0..100).map(|_| hit(&mut shard, algorithm, 1).0).sum::<u64>();
            shard.now = shard.now.plus(600 * MS);
        }
        assert!((90..=100).contains(&admitted), "{expiry:?}: {admitted}");
    }
}

#[test]
fn a_busy_counter_rarely_commits_and_stays_on_the_warm_path() {
    for expiry in EXPIRIES {
        let (mut shard, input) = (shard(), input(counter(1_000_000, 60, expiry), 1));
        let (mut cold, mut waits) = (0, 0);
        for _ in 0..20_000 {
            if shard.leader.admit_warm(DecisionMode::Take, &shard.state, shard.now, input.bucket, 1).is_none() {
                (cold, waits) = (cold + 1, waits + shard.decide(input).1);
            }
            shard.commit();
            shard.now = shard.now.plus(MS);
        }
        assert_eq!(waits, 2, "one commit creates the limit, and one the bucket");
        assert!(cold < 100 && shard.log.len() < 100, "{expiry:?}: {cold} cold hits, {} entries", shard.log.len());
    }
}

#[test]
fn a_window_shorter_than_a_commit_still_admits() {
    for expiry in EXPIRIES {
        let (mut shard, algorithm) = (shard(), Algorithm::counter(Quota::new(1, MS).expect("a valid quota"), expiry));
        shard.commit_takes_ns = SECOND;
        assert_eq!(hit(&mut shard, algorithm, 1), (1, (1, MS)));
    }
}

#[test]
fn a_receipt_refunds_only_its_own_window() {
    for (seconds, refunded) in [(9, 3), (10, 0)] {
        let (mut shard, algorithm) = (shard(), counter(10, 10, Expiry::FromFirstHit));
        let Decision::Admitted(_, receipt) = shard.decide(input(algorithm, 3)).0 else { panic!("not admitted") };
        shard.now = shard.now.plus(seconds * SECOND);
        hit(&mut shard, algorithm, 5);
        assert_eq!(shard.leader.give_back(&shard.state, shard.now, &receipt, 3), refunded);
    }
}

#[test]
fn a_fallback_charge_lasts_for_its_own_window() {
    let (mut shard, long) = (shard(), counter(10, 600, Expiry::FromLastHit));
    hit(&mut shard, counter(10, 2, Expiry::FromLastHit), 1);
    let mut receipt = Receipt::of_nothing(key(1));
    receipt.bucket = input(long, 0).bucket;
    let charge = Settlement {
        id: SettlementId::new(1, key(1)),
        receipt,
        actual: 4,
        expires: Some(shard.now.plus(SECOND)),
        request: 1,
        follows: false,
        max_debt: u64::MAX,
        inline: Some(long),
    };
    shard.leader.settle(&shard.state, shard.now, &charge).expect("it is the first settlement");
    assert_eq!(hit(&mut shard, long, 0).1, (5, 600 * SECOND));
    assert!(after_crash(&shard, long).1 >= 600 * SECOND);
}

/// The fixture holds one state for each expiry, after 7 units and a handover. It is never rewritten.
#[test]
fn stored_counters_keep_their_count_and_ttl() {
    let stored: [_; 2] = decoded(include_bytes!("../fixtures/extensions-5.bin"));
    for (state, expiry) in stored.into_iter().zip(EXPIRIES) {
        let (mut shard, algorithm) = (shard(), counter(10, 60, expiry));
        shard.state = state;
        shard.crash();
        assert_eq!(shard.state.algorithm(LimitId::inline(&algorithm)), Some(algorithm));
        assert_eq!(hit(&mut shard, algorithm, 4), (0, (7, 60 * SECOND)));
    }
}
