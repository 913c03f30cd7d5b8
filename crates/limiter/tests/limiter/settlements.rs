//! Tests settlements across crashes, handovers and retries.

use tollgate_limiter::{
    AcquireInput, Algorithm, Decision, LimitId, Pace, Quota, Receipt, SettleError, Settled, Settlement, SettlementId,
    State,
};

use crate::cluster::key;
use crate::shard::{Shard, at, one_unit};

const SECOND: i64 = 1_000_000_000;

fn settlement(shard: &mut Shard, cost: u64, actual: u64) -> Settlement {
    let (Decision::Admitted(_, receipt), _) = shard.decide(AcquireInput { cost, ..one_unit(key(0)) }) else {
        panic!("the bucket is whole")
    };
    Settlement {
        id: SettlementId::new(7, receipt.bucket.key),
        receipt,
        actual,
        expires: Some(at(i64::MAX)),
        request: 1,
        follows: false,
        max_debt: u64::MAX,
        inline: None,
    }
}

/// A crash between the entries of a handover must not keep a settlement and lose its debt.
#[test]
fn an_interrupted_handover_never_commits_a_settlement_without_its_debt() {
    let slow = Algorithm::TokenBucket(Pace::new(1, 100 * SECOND, 10).expect("a legal pace"));
    let window = Algorithm::FixedWindow(Quota::new(10_000, 10 * SECOND).expect("a legal quota"), None);
    for algorithm in [slow, window] {
        let mut shard = Shard::of(algorithm, at(SECOND));
        let settlement = settlement(&mut shard, 2, 9);
        for bucket in 1..20 {
            // The refund leaves a grant for the handover to lower.
            let (Decision::Admitted(_, receipt), _) = shard.decide(AcquireInput { cost: 2, ..one_unit(key(bucket)) })
            else {
                panic!("the bucket is whole")
            };
            assert_eq!(shard.leader.give_back(&shard.state, shard.now, &receipt, 1), 1);
        }
        let settled = shard.leader.settle(&shard.state, shard.now, &settlement);
        assert_eq!(settled, Ok(Settled { returned: 0, charged: 7 }));

        let leader = std::mem::replace(&mut shard.leader, tollgate_limiter::Leader::new(0, shard.options.clone()));
        let commands = leader.hand_over(&shard.state, shard.stamp(), 3);
        assert!(commands.len() > 3, "the handover takes several entries");
        for committed in 0..=commands.len() {
            let mut state: State = shard.state.clone();
            for command in &commands[..committed] {
                state.apply(command);
            }
            let is_settled = state.is_settled(settlement.id);
            let mut next = Shard::of(algorithm, shard.now);
            next.state = state;
            next.crash();
            let remaining = next.peek(key(0)).remaining;
            assert!(
                !is_settled || remaining <= algorithm.capacity() - 9,
                "after {committed} entries {remaining} remain: {algorithm:?}"
            );
        }
    }
}

/// A debt within the horizon needs a ceiling of its own: the next leader may know that no horizon counts.
#[test]
fn a_debt_outlives_a_restart_wherever_the_horizon_is() {
    let mut shard = Shard::of(Algorithm::TokenBucket(Pace::new(100, SECOND, 10).expect("a legal pace")), at(SECOND));
    let settlement = settlement(&mut shard, 1, 101);
    assert_eq!(shard.leader.settle(&shard.state, shard.now, &settlement), Ok(Settled { returned: 0, charged: 100 }));
    assert!(shard.commit());
    shard.restart();
    assert_eq!(shard.peek(key(0)).reset_after_ns, 1_020_000_000, "101 units and an advance of one");
}

#[test]
fn a_permit_is_released_in_full_and_incurs_no_debt() {
    for (consistency, is_committed) in
        [(tollgate_limiter::Consistency::Exact, true), (tollgate_limiter::Consistency::Eventual, false)]
    {
        let mut shard = Shard::of(Algorithm::Concurrency { permits: 5, ttl_ns: 60 * SECOND }, at(SECOND));
        let (Decision::Admitted(_, receipt), commits) =
            shard.decide(AcquireInput { cost: 3, consistency, ..one_unit(key(0)) })
        else {
            panic!("five are free")
        };
        assert_eq!(commits > 0, is_committed);
        let settlement = Settlement {
            id: SettlementId::new(7, receipt.bucket.key),
            receipt,
            actual: 9,
            expires: Some(at(i64::MAX)),
            request: 1,
            follows: false,
            max_debt: u64::MAX,
            inline: None,
        };
        let settled = shard.leader.settle(&shard.state, shard.now, &settlement);
        assert_eq!(settled, Ok(Settled { returned: 3, charged: 0 }), "{consistency:?}");
        while shard.commit() {}
        assert_eq!(shard.peek(key(0)).remaining, 5, "{consistency:?}");
    }
}

#[test]
fn a_debt_of_a_deleted_limit_is_not_charged() {
    let mut shard = Shard::of(Algorithm::TokenBucket(Pace::new(1, SECOND, 10).expect("a legal pace")), at(SECOND));
    let settlement = settlement(&mut shard, 1, 5);
    let command = shard.leader.reshape(&shard.state, shard.stamp(), 9, Vec::new());
    shard.state.apply(&command);
    assert!(shard.leader.sync_with(&shard.state));
    assert_eq!(shard.state.algorithm(LimitId(0)), None);
    assert_eq!(shard.leader.settle(&shard.state, shard.now, &settlement), Ok(Settled::default()));
}

/// Result of a settlement, with its request, after what it is settled by.
fn settle_by(shard: &mut Shard, settlement: &Settlement, request: u128) -> Result<Settled, SettleError> {
    shard.leader.settle(&shard.state, shard.now, &Settlement { request, ..*settlement })
}

#[test]
fn a_retried_settlement_gets_its_result_and_another_request_gets_already_settled() {
    let mut shard =
        Shard::of(Algorithm::TokenBucket(Pace::new(1, 100 * SECOND, 10).expect("a legal pace")), at(SECOND));
    let settlement = settlement(&mut shard, 6, 2);
    let done = Settled { returned: 4, charged: 0 };
    assert_eq!(settle_by(&mut shard, &settlement, 1), Ok(done));
    for request in [1, 2] {
        let Err(SettleError::UnderWay(record)) = settle_by(&mut shard, &settlement, request) else {
            panic!("it is not committed yet")
        };
        assert_eq!((record.request, record.actual, record.settled), (1, 2, done));
    }
    shard.commit();
    shard.restart();
    for request in [1, 2] {
        let Err(SettleError::AlreadySettled(record)) = settle_by(&mut shard, &settlement, request) else {
            panic!("it is committed, and every later leader knows it")
        };
        assert_eq!((record.request, record.actual, record.settled), (1, 2, done));
    }
}

#[test]
fn an_expired_reservation_settles_only_if_another_part_has_accepted() {
    let mut shard =
        Shard::of(Algorithm::TokenBucket(Pace::new(1, 100 * SECOND, 10).expect("a legal pace")), at(SECOND));
    let settlement = Settlement { expires: Some(at(5 * SECOND)), ..settlement(&mut shard, 6, 2) };
    shard.now = at(5 * SECOND);
    assert_eq!(settle_by(&mut shard, &settlement, 1), Err(SettleError::Expired));
    let follows = Settlement { follows: true, ..settlement };
    assert_eq!(settle_by(&mut shard, &follows, 1), Ok(Settled { returned: 4, charged: 0 }));
    shard.commit();
    assert!(matches!(settle_by(&mut shard, &follows, 1), Err(SettleError::AlreadySettled(_))), "it is remembered");
    assert_eq!(settle_by(&mut shard, &settlement, 2), Err(SettleError::Expired), "whatever was done before its end");
}

#[test]
fn a_reservation_of_nothing_is_settled_once_and_changes_nothing() {
    let mut shard =
        Shard::of(Algorithm::TokenBucket(Pace::new(1, 100 * SECOND, 10).expect("a legal pace")), at(SECOND));
    let receipt = Receipt::of_nothing(key(0));
    let id = SettlementId::new(7, receipt.bucket.key);
    let settlement = Settlement {
        id,
        receipt,
        actual: 9,
        expires: None,
        request: 1,
        follows: false,
        max_debt: u64::MAX,
        inline: None,
    };
    assert_eq!(settle_by(&mut shard, &settlement, 1), Ok(Settled::default()));
    shard.commit();
    assert!(matches!(settle_by(&mut shard, &settlement, 2), Err(SettleError::AlreadySettled(_))));
    assert_eq!(shard.peek(key(0)).remaining, 10, "of a bucket that happens to have its key");
}

/// A request whose answer got lost with its leader: its permit is told to nobody else, and comes back by its name.
#[test]
fn a_permit_is_found_by_its_claim() {
    let permits = Algorithm::Concurrency { permits: 5, ttl_ns: 60 * SECOND };
    for change_leaders in [Shard::restart, Shard::hand_over] {
        let mut shard = Shard::of(permits, at(SECOND));
        let claimed = |claim| AcquireInput { cost: 3, claim, ..one_unit(key(0)) };
        assert!(matches!(shard.decide(claimed(7)).0, Decision::Admitted(..)));
        change_leaders(&mut shard);
        assert!(matches!(shard.decide(claimed(7)).0, Decision::Denied(_)), "a permit is told once");
        assert_eq!(shard.peek(key(0)).remaining, 2);
        assert!(matches!(shard.decide(claimed(8)).0, Decision::Denied(_)), "it is another one");

        for (claim, returned) in [(8, 0), (7, 3), (7, 0)] {
            let receipt = Receipt::of_claim(one_unit(key(0)).bucket, claim);
            assert_eq!(shard.leader.give_back(&shard.state, shard.now, &receipt, 0), returned, "by the name {claim}");
            assert_eq!(shard.leader.may_have_permit(&shard.state, &receipt), returned > 0, "until that is committed");
            while shard.commit() {}
        }
        assert_eq!(shard.peek(key(0)).remaining, 5);
    }
}
