//! Tests actor failures and stalled disk writes.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;
use tollgate_limiter::{Algorithm, Limit, OnUnavailable};
use tollgate_node::{AcquireError, SettleReservationError, Settled};

use crate::harness::{Fixture, QUORUM_TIMEOUT, SECOND, limit, token_bucket};

const HOUR: i64 = 3_600 * SECOND;

#[tokio::test]
async fn a_failed_bucket_actor_restarts_from_committed_state() {
    let fixture = Fixture::start(vec![limit("slow", token_bucket(1, HOUR, 10))]).await;
    for _ in 0..4 {
        assert!(fixture.acquire("a", 1).await.allowed);
    }
    fixture.recorder.panic_next.store(true, Ordering::SeqCst);
    // The request that hit the failure is retried at the new actor.
    let admitted = fixture.admitted("a").await;
    assert!(admitted <= 6, "{admitted} after 4 of 10");
    assert!(admitted >= 4, "{admitted}: no more is lost than what might have been spent");
    assert_eq!(fixture.recorder.restarted.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_node_reports_the_failure_of_its_supervisor() {
    let fixture = Fixture::start(vec![limit("slow", token_bucket(1, HOUR, 10))]).await;
    let failed = async |within| tokio::time::timeout(within, fixture.node.failed()).await.is_ok();
    assert!(!failed(Duration::from_millis(50)).await);
    fixture.recorder.panic_at_restart.store(true, Ordering::SeqCst);
    fixture.recorder.panic_next.store(true, Ordering::SeqCst);
    let error = fixture.try_acquire("a", 1, Duration::ZERO).await.expect_err("no actor is left to decide");
    assert_eq!(error, AcquireError::Overdue);
    assert!(failed(Duration::from_secs(5)).await);
}

#[tokio::test]
async fn a_standalone_node_with_a_stalled_disk_rejects_requests_and_never_degrades() {
    let policies = [OnUnavailable::Local, OnUnavailable::Deny, OnUnavailable::Allow];
    let algorithms = [token_bucket(1, HOUR, 10), Algorithm::Concurrency { permits: 10, ttl_ns: HOUR }];
    for (on_unavailable, algorithm) in policies.into_iter().flat_map(|policy| algorithms.map(|kind| (policy, kind))) {
        let slow = Limit { on_unavailable, ..limit("slow", algorithm) };
        let fixture = Fixture::start(vec![slow]).await;
        assert!(fixture.acquire("a", 1).await.allowed);
        fixture.storage.set_stuck(true);
        fixture.clock.pass(10 * SECOND);
        let keep_requesting = async {
            let until = Instant::now() + QUORUM_TIMEOUT + Duration::from_millis(500);
            while Instant::now() < until {
                // More than the leader may have been granted in advance.
                match fixture.try_acquire("a", 3, Duration::ZERO).await {
                    Err(error) => assert_eq!(error, AcquireError::Overdue, "{on_unavailable:?}"),
                    // Permits that await their commit count as held, even after their request has timed out.
                    Ok(denied) => {
                        assert!(algorithm.is_of_permits() && !denied.allowed && !denied.degraded, "{denied:?}");
                    }
                }
            }
        };
        tokio::select! {
            () = keep_requesting => {}
            () = tick(&fixture) => unreachable!("the clock runs forever"),
        }
        fixture.storage.set_stuck(false);
        let late = Instant::now() + Duration::from_secs(10);
        while !fixture.acquire("a", 9).await.allowed {
            assert!(algorithm.is_of_permits() && Instant::now() < late, "{on_unavailable:?}: something was taken");
        }
    }
}

#[tokio::test]
async fn a_settlement_that_cannot_commit_fails_and_applies_at_most_once() {
    let fixture = Fixture::start(vec![limit("slow", token_bucket(1, HOUR, 10))]).await;
    let token = fixture.reservation(&fixture.acquire("a", 8).await, 8);
    fixture.storage.set_stuck(true);
    let settle_twice = async {
        let first = fixture.settle(&token, 3).await;
        (first, fixture.settle(&token, 3).await)
    };
    let results = tokio::select! {
        results = settle_twice => results,
        () = tick(&fixture) => unreachable!("the clock runs forever"),
    };
    let unavailable = Err(SettleReservationError::Unavailable);
    assert_eq!(results, (unavailable.clone(), unavailable), "it is not settled before it is committed");
    fixture.storage.set_stuck(false);
    let settled = fixture.settle(&token, 3).await;
    assert!(!matches!(settled, Ok(Settled { returned: 6.., .. })), "{settled:?}");
    assert_eq!(fixture.acquire("a", 0).await.limits[0].status.remaining, 7, "once, and only once");
}

/// Turns the test's clock as real time passes.
async fn tick(fixture: &Fixture) {
    loop {
        tokio::time::sleep(Duration::from_millis(1)).await;
        fixture.clock.pass(1_000_000);
    }
}
