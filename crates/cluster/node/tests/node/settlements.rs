//! Tests that a reservation settles once, before expiry, within bounds, and consistently across its limits.

use std::collections::BTreeMap;
use std::time::Duration;

use tollgate_limiter::{Algorithm, Costs, Limit};
use tollgate_node::{Request, ReserveOptions, SettleReservationError, Verdict};

use crate::harness::{Fixture, SECOND, limit, quota, settled, token_bucket};

const HOUR: i64 = 3_600 * SECOND;

fn wide(name: &str) -> Limit {
    limit(name, token_bucket(1, HOUR, 100))
}

async fn reserve(fixture: &Fixture, user: &str, cost: u64, ttl: Option<Duration>) -> Verdict {
    let labels = [("user".into(), user.into())];
    let reserve = Some(ReserveOptions { ttl, ..ReserveOptions::default() });
    let request = Request {
        prefix: "app",
        endpoint: "test",
        labels: &labels,
        costs: Costs::of_requests(cost),
        inline: &[],
        keyed: &[],
        alias: None,
        tenant: None,
        max_wait: Duration::ZERO,
        reserve,
    };
    let verdict = fixture.node.acquire(&request).await.expect("it is decided");
    assert!(verdict.allowed);
    verdict
}

async fn left(fixture: &Fixture, user: &str) -> Vec<u64> {
    fixture.acquire(user, 0).await.limits.iter().map(|limit| limit.status.remaining).collect()
}

/// Result of something while the test's clock runs.
async fn while_time_passes<T>(fixture: &Fixture, what: impl Future<Output = T>) -> T {
    let passes = async {
        loop {
            fixture.clock.pass(SECOND / 1_000);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        result = what => result,
        () = passes => unreachable!("the clock runs forever"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_concurrent_settlements_wins_in_all_parts() {
    let fixture = Fixture::start(vec![wide("a"), wide("b"), wide("c")]).await;
    for user in 0..40 {
        let user = format!("user{user}");
        let token = fixture.reservation(&reserve(&fixture, &user, 10, None).await, 10);
        let actuals = [2, 5, 9, 14];
        let settled = futures::future::join_all(actuals.map(|actual| fixture.settle(&token, actual))).await;
        let winners: Vec<_> = actuals.iter().zip(&settled).filter(|(_, settled)| settled.is_ok()).collect();
        let [(actual, _)] = winners.as_slice() else { panic!("not one has won: {settled:?}") };
        let lost = settled.iter().filter(|settled| **settled == Err(SettleReservationError::AlreadySettled)).count();
        assert_eq!(lost, 3, "{settled:?}");
        assert_eq!(left(&fixture, &user).await, [100 - **actual; 3], "{user} is charged by the winner");
    }
}

#[tokio::test]
async fn an_interrupted_settlement_completes_with_one_amount_in_all_parts() {
    let fixture = Fixture::start(vec![wide("a"), wide("b"), wide("c")]).await;
    let token = fixture.reservation(&reserve(&fixture, "u", 10, None).await, 10);
    fixture.storage.set_stuck(true);
    let cut_short = while_time_passes(&fixture, fixture.settle(&token, 2)).await;
    assert_eq!(cut_short, Err(SettleReservationError::Unavailable));
    fixture.storage.set_stuck(false);
    let again = fixture.settle(&token, 7).await;
    let spent = if again.is_ok() { 7 } else { 2 };
    assert!(matches!(again, Ok(_) | Err(SettleReservationError::AlreadySettled)), "{again:?}");
    assert_eq!(left(&fixture, "u").await, [100 - spent; 3]);
    assert_eq!(fixture.settle(&token, 7).await, Err(SettleReservationError::AlreadySettled));
}

/// The node times out once while it waits for the commit, and retries. That is not a second settlement.
#[tokio::test]
async fn an_internal_retry_does_not_report_a_settlement_as_a_duplicate() {
    let fixture = Fixture::start(vec![wide("a")]).await;
    for user in 0..5 {
        let user = format!("user{user}");
        let token = fixture.reservation(&reserve(&fixture, &user, 10, None).await, 10);
        fixture.storage.set_stuck(true);
        let slow_disk = async {
            tokio::time::sleep(Duration::from_millis(20)).await;
            fixture.clock.pass(SECOND / 5);
            tokio::time::sleep(Duration::from_millis(110)).await;
            fixture.storage.set_stuck(false);
        };
        let (reported, ()) = tokio::join!(fixture.settle(&token, 4), slow_disk);
        let done = settled(10, 4, 6, 0);
        assert!(reported == Ok(done) || reported == Err(SettleReservationError::Unavailable), "{reported:?}");
        assert_eq!(fixture.settle(&token, 4).await, Err(SettleReservationError::AlreadySettled));
        assert_eq!(left(&fixture, &user).await, [96]);
    }
}

#[tokio::test]
async fn a_settlement_charges_at_most_ten_bursts_unless_the_limit_says_otherwise() {
    let window = Algorithm::FixedWindow(quota(20, HOUR), None);
    let strict = Limit { max_debt: Some(3), ..wide("strict") };
    let none = Limit { max_debt: Some(0), ..limit("none", window) };
    let cases = [(wide("a"), 1_000), (limit("window", window), 200), (strict, 3), (none, 0)];
    for (limit, max_debt) in cases {
        let name = limit.name.clone();
        let fixture = Fixture::start(vec![limit]).await;
        for actual in [10 + max_debt, 10 + max_debt + 1, u64::MAX] {
            let token = fixture.reservation(&reserve(&fixture, &actual.to_string(), 10, None).await, 10);
            assert_eq!(fixture.settle(&token, actual).await, Ok(settled(10, actual, 0, max_debt)), "{name}");
        }
    }
}

#[tokio::test]
async fn usage_beyond_an_expired_reservation_is_charged_once() {
    let fixture = Fixture::start(vec![wide("a"), wide("z")]).await;
    let token = fixture.reservation(&reserve(&fixture, "u", 10, Some(Duration::from_secs(5))).await, 10);
    fixture.clock.pass(5 * SECOND);
    assert_eq!(fixture.settle(&token, 10).await, Err(SettleReservationError::Expired));
    assert_eq!(fixture.settle(&token, 40).await, Ok(settled(10, 40, 0, 30)));
    assert_eq!(fixture.settle(&token, 40).await, Err(SettleReservationError::AlreadySettled));
    assert_eq!(left(&fixture, "u").await, [60, 60]);
}

#[tokio::test]
async fn a_shadow_limit_rejects_no_settlement() {
    let shadow = Limit { shadow: true, ..limit("shadow", token_bucket(1, HOUR, 10)) };
    let fixture = Fixture::start(vec![wide("a"), shadow]).await;
    let token = fixture.reservation(&reserve(&fixture, "u", 5, None).await, 5);
    assert_eq!(fixture.settle(&token, 500).await, Ok(settled(5, 500, 0, 495)));
    let labels = BTreeMap::from([("user".to_owned(), "u".to_owned())]);
    let status =
        fixture.node.buckets().status("shadow", "app", &labels).await.expect("decided").expect("there is such a limit");
    assert_eq!(status.reset_after_ns, (5 + 10 * 10) * HOUR, "its own bucket is charged ten bursts at most");
}

#[tokio::test]
async fn a_reservation_lasts_at_least_as_long_as_its_permits() {
    let permits = |ttl_ns| limit("permits", Algorithm::Concurrency { permits: 2, ttl_ns });
    let named = |limit: Limit, ttl_ns| Limit { reservation_ttl_ns: ttl_ns, ..limit };
    let (second, hour) = (Duration::from_secs(1), Duration::from_secs(3_600));
    let default = 600 * SECOND;
    let cases = [
        ("a limit without a ttl", vec![named(wide("a"), default)], None, Duration::from_secs(600)),
        (
            "the shortest that is named",
            vec![named(wide("a"), 5 * SECOND), named(wide("b"), 9 * SECOND)],
            None,
            5 * second,
        ),
        ("the permit outlives the default", vec![named(permits(HOUR), HOUR), named(wide("b"), default)], None, hour),
        (
            "as long as the permit, whatever other limits name",
            vec![named(permits(HOUR), HOUR), named(wide("b"), 30 * SECOND)],
            None,
            hour,
        ),
        ("as requested", vec![named(wide("a"), 5 * SECOND)], Some(hour), hour),
        ("longer than the permit", vec![named(permits(SECOND), SECOND), named(wide("b"), HOUR)], Some(hour), hour),
    ];
    for (claim, limits, requested, expected) in cases {
        let fixture = Fixture::start(limits).await;
        assert_eq!(Duration::from_nanos(reserve(&fixture, "u", 1, requested).await.ttl_ns as u64), expected, "{claim}");
    }
}

#[tokio::test]
async fn a_permit_keeps_its_ttl_whatever_the_request_asks_for() {
    let permits = limit("permits", Algorithm::Concurrency { permits: 10, ttl_ns: HOUR });
    let fixture = Fixture::start(vec![permits]).await;
    reserve(&fixture, "u", 10, Some(Duration::from_secs(2))).await;
    fixture.clock.pass(HOUR - SECOND);
    assert_eq!(left(&fixture, "u").await, [0]);
    fixture.clock.pass(SECOND);
    assert_eq!(left(&fixture, "u").await, [10]);
}

#[tokio::test]
async fn permits_are_charged_nothing_whatever_was_spent() {
    let permits = limit("permits", Algorithm::Concurrency { permits: 20, ttl_ns: HOUR });
    let fixture = Fixture::start(vec![permits]).await;
    for actual in [12, 1_000_000] {
        let token = fixture.reservation(&reserve(&fixture, "u", 10, None).await, 10);
        assert_eq!(fixture.settle(&token, actual).await, Ok(settled(10, actual, 10, 0)));
        assert_eq!(left(&fixture, "u").await, [20]);
    }
}

#[tokio::test]
async fn a_reservation_that_took_nothing_is_settled_once_and_in_time() {
    let shadow = Limit { shadow: true, ..limit("shadow", token_bucket(1, HOUR, 2)) };
    for limits in [vec![], vec![shadow]] {
        let fixture = Fixture::start(limits).await;
        let ttl = Some(Duration::from_secs(5));
        let token = fixture.reservation(&reserve(&fixture, "u", 5, ttl).await, 5);
        assert_eq!(fixture.settle(&token, 7).await, Ok(settled(5, 7, 0, 0)));
        for actual in [7, 0] {
            let again = fixture.settle(&token, actual).await;
            assert_eq!(again, Err(SettleReservationError::AlreadySettled));
        }
        let late = fixture.reservation(&reserve(&fixture, "u", 5, ttl).await, 5);
        fixture.clock.pass(5 * SECOND);
        assert_eq!(fixture.settle(&late, 7).await, Err(SettleReservationError::Expired));
    }
}

#[tokio::test]
async fn a_reservation_expires_at_one_time_in_all_its_limits() {
    let short = Limit { reservation_ttl_ns: 3 * SECOND, ..wide("short") };
    let fixture = Fixture::start(vec![wide("a"), short, wide("z")]).await;
    let requested = Some(Duration::from_secs(30));
    for (ttl, ttl_ns) in [(None, 3 * SECOND), (requested, 30 * SECOND)] {
        let verdict = reserve(&fixture, "u", 10, ttl).await;
        assert_eq!(verdict.ttl_ns, ttl_ns);
        let late = fixture.reservation(&verdict, 5);
        let in_time = fixture.reservation(&reserve(&fixture, "u", 10, ttl).await, 10);
        fixture.clock.pass(ttl_ns - 1);
        assert!(fixture.settle(&in_time, 10).await.is_ok());
        fixture.clock.pass(1);
        let before = left(&fixture, "u").await;
        for _ in 0..3 {
            assert_eq!(fixture.settle(&late, 0).await, Err(SettleReservationError::Expired));
        }
        assert_eq!(left(&fixture, "u").await, before, "nothing comes back");
    }
}

#[tokio::test]
async fn a_shadow_limit_is_listed_even_if_its_shard_is_unavailable() {
    let shadow = Limit { shadow: true, ..limit("shadow", Algorithm::FixedWindow(quota(7, HOUR), None)) };
    let fixture = Fixture::start(vec![shadow]).await;
    fixture.storage.set_stuck(true);
    let verdict = while_time_passes(&fixture, fixture.acquire("u", 1)).await;
    let [reported] = verdict.limits.as_slice() else { panic!("it is listed: {verdict:?}") };
    assert!(verdict.allowed && reported.allowed && reported.limit.shadow);
    assert_eq!(reported.status.limit, 7);
    assert_eq!(
        reported.is_undecided,
        verdict.limits[0].status.remaining == 0,
        "its status is known, or marked as undecided"
    );
}
