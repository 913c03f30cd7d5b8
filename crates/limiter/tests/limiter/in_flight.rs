//! Tests bucket operations between a proposal and its commit.

use tollgate_limiter::{
    AcquireInput, Algorithm, Applied, BucketId, Consistency, Decision, Key, Leader, LimitId, LimitSpec, Pace, Quota,
    Refusal, Settlement, SettlementId,
};

use crate::cluster::{Cluster, key};
use crate::shard::{Shard, at, charge, is_reportable, one_unit, unreported};
use crate::takeover::limits;

const SECOND: i64 = 1_000_000_000;

fn hourly() -> Algorithm {
    Algorithm::TokenBucket(Pace::new(1, 3_600 * SECOND, 10).expect("a legal pace"))
}

/// Proposes what is due, lets `meanwhile` happen, then commits it.
fn commit_after(shard: &mut Shard, meanwhile: impl FnOnce(&mut Leader, &Shard)) {
    shard.leader.beat();
    let command = shard.leader.proposal(&shard.state, shard.stamp()).expect("something is due");
    let mut leader = std::mem::replace(&mut shard.leader, Leader::new(0, shard.options.clone()));
    meanwhile(&mut leader, shard);
    shard.leader = leader;
    assert_eq!(shard.state.apply(&command), Applied::Granted);
    shard.leader.grants_committed(&shard.state);
}

#[test]
fn a_bucket_is_not_evicted_while_its_grant_is_in_flight() {
    let window = Algorithm::FixedWindow(Quota::new(5, 3_600 * SECOND).expect("a legal quota"), None);
    for algorithm in [hourly(), window] {
        let mut shard = Shard::of(algorithm, at(SECOND));
        let cancelled = unreported(shard.charge(&one_unit(key(0))));
        commit_after(&mut shard, |leader, shard| {
            assert_eq!(leader.give_back(&shard.state, shard.now, &cancelled, 1), 1);
            leader.forget(&shard.state, shard.now, usize::MAX);
        });
        let remaining = shard.peek(key(0)).remaining;
        assert_eq!(remaining, algorithm.capacity(), "{algorithm:?}: the unused grant counts as spent");
    }
}

#[test]
fn a_grant_in_flight_pins_its_bucket_despite_earlier_unneeded_requests() {
    let mut shard = Shard::of(hourly(), at(SECOND));
    let fast = Algorithm::TokenBucket(Pace::new(1_000, SECOND, 10_000).expect("a legal pace"));
    shard.set_limit(LimitId(1), fast);
    for bucket in 0..3 {
        let (limit, cost) = (LimitId(1), 1_995);
        let (Decision::Admitted(_, receipt), _) =
            shard.decide(AcquireInput { bucket: BucketId::new(limit, key(bucket)), cost, ..one_unit(key(bucket)) })
        else {
            panic!("the horizon reaches as far")
        };
        shard.leader.give_back(&shard.state, shard.now, &receipt, cost);
    }
    assert_eq!(shard.leader.proposal(&shard.state, shard.stamp()), None, "what was given back needs no grant");
    let cancelled = unreported(shard.charge(&one_unit(key(0))));
    commit_after(&mut shard, |leader, shard| {
        assert_eq!(leader.give_back(&shard.state, shard.now, &cancelled, 1), 1);
        for _limit in 0..2 {
            leader.forget(&shard.state, shard.now, usize::MAX);
        }
    });
    assert_eq!(shard.peek(key(0)).remaining, 10);
}

#[test]
fn a_permit_counts_from_its_charge_and_awaits_its_own_entry() {
    let mut shard = Shard::of(Algorithm::Concurrency { permits: 2, ttl_ns: SECOND }, at(SECOND));
    let one = one_unit(key(0));
    unreported(shard.charge(&one));
    commit_after(&mut shard, |leader, shard| {
        unreported(charge(leader, &shard.state, shard.now, &one));
        assert!(matches!(charge(leader, &shard.state, shard.now, &one).decision, Decision::Denied(_)));
    });
    assert_eq!(shard.peek(key(0)).remaining, 0);
    shard.crash();
    assert_eq!(shard.peek(key(0)).remaining, 1, "only the first permit has committed");
}

/// The units of a denied request must not be granted, because a crash would count them as spent.
#[test]
fn denied_requests_reserve_nothing_that_a_crash_could_lose() {
    let quota = Quota::new(30, 3_600 * SECOND).expect("a legal quota");
    let pace = Pace::new(30, 3_600 * SECOND, 30).expect("a legal pace");
    for algorithm in
        [Algorithm::FixedWindow(quota, None), Algorithm::SlidingWindow(quota), Algorithm::TokenBucket(pace)]
    {
        let mut shard = Shard::of(algorithm, at(SECOND));
        let admitted = [2, 29, 29, 30, 1].map(|cost| {
            matches!(shard.charge(&AcquireInput { cost, ..one_unit(key(0)) }).decision, Decision::Admitted(..))
        });
        assert_eq!(admitted, [true, false, false, false, true], "{algorithm:?}");
        assert!(shard.commit());
        shard.crash();
        let remaining = shard.peek(key(0)).remaining;
        assert!((27 - 3..=27).contains(&remaining), "{remaining} remain of 27, a tenth may be lost: {algorithm:?}");
    }
}

/// A grant in flight for a request that has departed is lowered afterwards.
#[test]
fn the_next_entry_lowers_the_grant_of_a_cancelled_request() {
    let quota = Quota::new(30, 3_600 * SECOND).expect("a legal quota");
    let pace = Pace::new(30, 3_600 * SECOND, 30).expect("a legal pace");
    for algorithm in
        [Algorithm::FixedWindow(quota, None), Algorithm::SlidingWindow(quota), Algorithm::TokenBucket(pace)]
    {
        let mut shard = Shard::of(algorithm, at(SECOND));
        let large = AcquireInput { cost: 20, ..one_unit(key(0)) };
        let cancelled = unreported(shard.charge(&large));
        commit_after(&mut shard, |leader, shard| {
            assert_eq!(leader.give_back(&shard.state, shard.now, &cancelled, 20), 20);
        });
        let mut left = 30;
        commit_after(&mut shard, |leader, shard| {
            // Only the units that the bucket keeps may be reported while its grant is being lowered.
            left -= u64::from(is_reportable(charge(leader, &shard.state, shard.now, &one_unit(key(0)))));
            unreported(charge(leader, &shard.state, shard.now, &large));
        });
        shard.crash();
        let remaining = shard.peek(key(0)).remaining;
        assert!((left - 3..=left).contains(&remaining), "{remaining} remain of {left}: {algorithm:?}");
    }
}

/// A grant is lost in a crash, so one slow commit must not have the next grants reach minutes ahead.
#[test]
fn a_grant_is_sized_for_a_tenth_of_a_second_of_commit_at_most() {
    let pace = Pace::new(10, 60 * SECOND, 1_000).expect("a legal pace");
    let mut shard = Shard::of(Algorithm::TokenBucket(pace), at(SECOND));
    shard.leader.set_commit_ns(600 * SECOND);
    assert!(shard.acquire(key(0), 1).is_ok());
    shard.crash();
    let lost_ns = shard.peek(key(0)).reset_after_ns - 9 * 6 * SECOND;
    assert!((0..=2 * SECOND).contains(&lost_ns), "{lost_ns} ns beyond the request and its advance");
}

#[test]
fn a_bucket_that_is_being_reset_spends_nothing_until_that_is_committed() {
    let mut shard = Shard::of(hourly(), at(SECOND));
    assert!(shard.acquire(key(0), 10).is_ok());
    shard.leader.reset(&shard.state, BucketId::new(LimitId(0), key(0)), shard.now);
    assert_eq!(shard.charge(&one_unit(key(0))).decision, Decision::Wait);
    let eventual = AcquireInput { consistency: Consistency::Eventual, ..one_unit(key(1)) };
    assert!(is_reportable(shard.charge(&eventual)));
    commit_after(&mut shard, |leader, shard| {
        assert_eq!(charge(leader, &shard.state, shard.now, &one_unit(key(0))).decision, Decision::Wait);
    });
    assert!(shard.acquire(key(0), 10).is_ok());
    shard.crash();
    assert!(shard.acquire(key(0), 1).is_err(), "what was spent after the reset is known to all");
}

#[test]
fn nothing_is_spent_by_an_old_pace_while_a_new_one_is_in_flight() {
    let mut cluster = Cluster::new(&[0], &limits(), SECOND);
    let mut faster = limits();
    faster[0].1 = Algorithm::TokenBucket(Pace::new(100, SECOND, 10).expect("a legal pace"));
    cluster.acquire(0, LimitId(0), 0, 1);
    cluster.run_until_idle(0);
    cluster.reshape(0, &faster);
    cluster.now = cluster.now.plus(SECOND);
    cluster.acquire(0, LimitId(0), 0, 10);
    cluster.run_until_idle(0);
    cluster.acquire(0, LimitId(0), 0, 9);
    cluster.run_until_idle(0);
    let admitted: u64 = cluster.admissions().iter().map(|admission| admission.units).sum();
    assert_eq!(admitted, 1 + 10);
}

#[test]
fn nothing_is_proposed_while_a_change_is_in_flight() {
    let mut shard = Shard::of(hourly(), at(SECOND));
    unreported(shard.charge(&one_unit(key(0))));
    let command = shard.leader.reshape(&shard.state, shard.stamp(), shard.state.limits_version() + 1, Vec::new());
    assert_eq!(shard.leader.proposal(&shard.state, shard.stamp()), None);
    shard.state.apply(&command);
    assert!(shard.leader.sync_with(&shard.state));
    assert_eq!(shard.charge(&one_unit(key(0))).decision, Decision::Refused(Refusal::UnknownLimit));
    assert!(shard.commit(), "the earlier charge still gets its entry");
}

/// A thousand units that could have refilled by the old pace are a quarter of an hour of the new one.
#[test]
fn a_settlement_during_a_change_to_a_slower_pace_counts_from_the_proposal() {
    let pace = |rate, per_ns| Algorithm::TokenBucket(Pace::new(rate, per_ns, 1_000).expect("a legal pace"));
    for (actual, spent_ns) in [(12, 12 * SECOND), (7, 7 * SECOND)] {
        let mut shard = Shard::of(pace(1_000, SECOND), at(SECOND));
        let (Decision::Admitted(_, receipt), _) = shard.decide(AcquireInput { cost: 10, ..one_unit(key(0)) }) else {
            panic!("the bucket is whole")
        };
        let shapes = vec![LimitSpec::new(LimitId(0), pace(60, 60 * SECOND))];
        let command = shard.leader.reshape(&shard.state, shard.stamp(), shard.state.limits_version() + 1, shapes);
        shard.now = shard.now.plus(SECOND / 20);
        let id = SettlementId::new(7, receipt.bucket.key);
        let settlement = Settlement {
            id,
            receipt,
            actual,
            expires: None,
            request: 1,
            follows: false,
            max_debt: u64::MAX,
            inline: None,
        };
        assert!(shard.leader.settle(&shard.state, shard.now, &settlement).is_ok());
        shard.state.apply(&command);
        assert!(shard.leader.sync_with(&shard.state));
        assert_eq!(shard.peek(key(0)).reset_after_ns, spent_ns - SECOND / 20, "{actual} of 10");
    }
}

#[test]
fn a_bucket_whose_ceiling_is_being_trimmed_spends_nothing_by_the_old_one() {
    let mut shard = Shard::of(hourly(), at(SECOND));
    shard.commit_takes_ns = 1_000_000;
    let (Decision::Admitted(_, receipt), 1) = shard.decide(one_unit(key(0))) else { panic!("one commit lets it pass") };
    shard.leader.forget(&shard.state, shard.now, usize::MAX);
    // The entry of this charge carries the trim.
    unreported(shard.charge(&one_unit(key(1))));
    commit_after(&mut shard, |leader, shard| {
        let later = shard.now.plus(5_000_000);
        assert_eq!(leader.give_back(&shard.state, shard.now, &receipt, 1), 1);
        unreported(charge(leader, &shard.state, later, &one_unit(key(0))));
    });
}

#[test]
fn an_entry_has_charges_of_4096_buckets_and_the_others_wait_uncharged() {
    let mut shard = Shard::of(hourly(), at(SECOND));
    let keys = (1..=10_000).map(Key::from_bits);
    let mut waiting: Vec<_> = keys.clone().collect();
    for left in [5_904, 1_808, 0] {
        waiting.retain(|key| shard.charge(&one_unit(*key)).decision == Decision::Wait);
        assert_eq!(waiting.len(), left);
        assert!(shard.commit());
    }
    assert!(keys.into_iter().all(|key| shard.peek(key).remaining == 9));
}

/// Grants that no response waits for can overfill an entry. They must not displace a charge, which is reported when
/// that entry commits.
#[test]
fn a_full_entry_carries_every_charge() {
    let quota = Quota::new(10, 3_600 * SECOND).expect("a legal quota");
    for algorithm in [hourly(), Algorithm::FixedWindow(quota, None), Algorithm::SlidingWindow(quota)] {
        let mut shard = Shard::of(algorithm, at(SECOND));
        let (charged, others): (Vec<_>, Vec<_>) = (1..=10_000).partition(|bits| bits % 100 == 0);
        for bits in &charged {
            unreported(shard.charge(&AcquireInput { cost: 10, ..one_unit(Key::from_bits(*bits)) }));
        }
        for bits in others {
            let eventual = AcquireInput { consistency: Consistency::Eventual, ..one_unit(Key::from_bits(bits)) };
            assert!(is_reportable(shard.charge(&eventual)));
        }
        assert!(shard.commit());

        shard.crash();
        for bits in charged {
            assert_eq!(shard.peek(Key::from_bits(bits)).remaining, 0, "bucket {bits} of {algorithm:?}");
        }
    }
}

#[test]
fn repeated_charges_and_refunds_leave_a_bucket_unchanged() {
    let day = Pace::new(1, 86_400 * SECOND, 30_000).expect("a legal pace");
    let mut shard = Shard::of(Algorithm::TokenBucket(day), at(SECOND));
    assert!(shard.acquire(key(0), 100).is_ok());
    for round in 0..2_000 {
        let (Decision::Admitted(status, receipt), _) = shard.decide(AcquireInput { cost: 500, ..one_unit(key(0)) })
        else {
            panic!("round {round}: there are units enough")
        };
        assert_eq!(status.remaining, 29_400, "round {round}");
        shard.leader.give_back(&shard.state, shard.now, &receipt, 500);
    }
    assert_eq!(shard.peek(key(0)).remaining, 29_900);
}

#[test]
fn usage_after_a_refund_refills_although_its_bucket_was_evicted() {
    let tenth = SECOND / 10;
    let pace = Pace::new(10, SECOND, 2).expect("a legal pace");
    let mut shard = Shard::of(Algorithm::TokenBucket(pace), at(100 * SECOND));
    let take = |shard: &mut Shard| match shard.decide(one_unit(key(0))).0 {
        Decision::Admitted(_, receipt) => receipt,
        other => panic!("there is a unit: {other:?}"),
    };
    let pass = |shard: &mut Shard, ns| {
        shard.now = shard.now.plus(ns);
        shard.leader.forget(&shard.state, shard.now, usize::MAX);
    };
    pass(&mut shard, 100 * SECOND);
    let first = take(&mut shard);
    take(&mut shard);
    shard.leader.give_back(&shard.state, shard.now, &first, 1);
    let behind = take(&mut shard);
    pass(&mut shard, 2 * tenth);
    take(&mut shard);
    let refunded = shard.leader.give_back(&shard.state, shard.now, &behind, 1);
    let status = shard.peek(key(0));
    assert_eq!((refunded, status.remaining), (0, 1), "what was spent two tenths ago has refilled");
}

/// Units come back, which lowers what is granted, and as many are charged before that has committed: the bucket has spent all that was
/// granted again, and is not to be forgotten for it.
#[test]
fn a_bucket_is_not_evicted_while_its_grant_is_being_lowered() {
    let slow = Algorithm::TokenBucket(Pace::new(1, 100 * SECOND, 10).expect("a legal pace"));
    let window = Algorithm::FixedWindow(Quota::new(10, 3_600 * SECOND).expect("a legal quota"), None);
    for algorithm in [slow, window] {
        let mut shard = Shard::of(algorithm, at(SECOND));
        let taken = [3, 7].map(|cost| match shard.decide(AcquireInput { cost, ..one_unit(key(0)) }).0 {
            Decision::Admitted(_, receipt) => receipt,
            decision => panic!("{decision:?} of a whole bucket"),
        });
        assert_eq!(shard.leader.give_back(&shard.state, shard.now, &taken[0], 3), 3);
        shard.leader.beat();
        let lowered = shard.leader.proposal(&shard.state, shard.stamp()).expect("less is to be granted");

        let id = SettlementId::new(7, taken[1].bucket.key);
        let (expires, max_debt) = (None, u64::MAX);
        let debt = Settlement {
            id,
            receipt: taken[1],
            actual: 10,
            expires,
            request: 1,
            follows: false,
            max_debt,
            inline: None,
        };
        assert!(shard.leader.settle(&shard.state, shard.now, &debt).is_ok());
        shard.leader.forget(&shard.state, shard.now, usize::MAX);
        shard.state.apply(&lowered);
        shard.leader.grants_committed(&shard.state);
        while shard.commit() {}
        assert_eq!(shard.peek(key(0)).remaining, 0, "{algorithm:?}");
    }
}

/// One that asked for each unit would cost an entry a request; and one that was granted all of it at once would lose it in a crash.
#[test]
fn a_burst_needs_few_grants_and_loses_at_most_a_tenth_in_a_crash() {
    let pace = Pace::new(1, SECOND, 1_000).expect("a legal pace");
    let quota = Quota::new(1_000, 3_600 * SECOND).expect("a legal quota");
    for algorithm in
        [Algorithm::TokenBucket(pace), Algorithm::FixedWindow(quota, None), Algorithm::SlidingWindow(quota)]
    {
        // Late in a slice, so that a sliding window is granted some of the next one, too.
        let mut shard = Shard::of(algorithm, at(3_599 * SECOND));
        let (before, spent) = (shard.log.len(), 900);
        for _request in 0..spent {
            assert!(shard.acquire(key(0), 1).is_ok());
        }
        let entries = shard.log.len() - before;
        assert!(entries < 100, "{entries} entries for {spent} units: {algorithm:?}");

        shard.crash();
        let lost = 1_000 - spent - shard.peek(key(0)).remaining;
        assert!(lost <= 100, "{lost} units are lost: {algorithm:?}");
    }
}

#[test]
fn a_sliding_window_loses_a_tenth_at_most_whenever_its_leader_crashes() {
    for (units, window_ns) in [(10, 64 * SECOND), (25, 64 * SECOND), (100, 64 * SECOND), (100, SECOND / 4)] {
        let algorithm = Algorithm::SlidingWindow(Quota::new(units, window_ns).expect("a legal quota"));
        for (spent, steps) in (1..units).flat_map(|spent| [110, 170, 1_000].map(|steps| (spent, steps))) {
            let mut shard = Shard::of(algorithm, at(641 * SECOND));
            for _request in 0..spent {
                assert!(shard.acquire(key(0), 1).is_ok());
                shard.now = shard.now.plus(window_ns / steps);
                shard.commit();
            }
            shard.crash();
            let lost = (units - spent).saturating_sub(shard.peek(key(0)).remaining);
            assert!(lost <= units / 10, "{lost} units are lost after {spent} of {steps} steps: {algorithm:?}");
        }
    }
}

#[test]
fn a_short_sliding_window_under_steady_load_takes_one_entry_for_each_slice() {
    let window_ns = SECOND / 5;
    for requests in [100, 500, 900] {
        let quota = Quota::new(1_000, window_ns).expect("a legal quota");
        let mut shard = Shard::of(Algorithm::SlidingWindow(quota), at(SECOND));
        let (before, mut waits) = (shard.log.len(), 0);
        for _request in 0..requests {
            waits += shard.decide(one_unit(key(0))).1;
            shard.now = shard.now.plus(window_ns / requests);
            shard.commit();
        }
        let entries = shard.log.len() - before;
        assert!(entries <= 36 && waits <= 4, "{entries} entries and {waits} waits for {requests} requests");
    }
}

#[test]
fn advance_grants_wait_for_the_beat_unless_a_request_waits() {
    let quota = Quota::new(1_000, 3_600 * SECOND).expect("a legal quota");
    for somebody_waits in [false, true] {
        let mut shard = Shard::of(Algorithm::FixedWindow(quota, None), at(SECOND));

        // The tenth request finds the bucket hot, and doubles its advance.
        for _request in 0..10 + 9 {
            assert!(shard.acquire(key(0), 1).is_ok());
        }

        assert!(shard.leader.awaits_beat(&shard.state, shard.now), "less than half of a grant is left");
        assert!(!shard.commit_urgent(), "nobody waits");
        if somebody_waits {
            unreported(shard.charge(&one_unit(key(1))));
        } else {
            shard.leader.beat();
        }

        assert!(shard.commit_urgent());
        assert!(!shard.leader.awaits_beat(&shard.state, shard.now), "one entry has granted all");
    }
}
