//! Tests changes to limits that are in use.

use std::collections::BTreeMap;

use futures::future::{join_all, poll_immediate};
use tollgate_limiter::{Algorithm, LimitName};
use tollgate_node::ChangeError;

use crate::harness::{Fixture, SECOND, limit, quota, token_bucket};

const HOUR: i64 = 3_600 * SECOND;

#[tokio::test]
async fn raising_or_lowering_a_limit_applies_to_the_next_decision() {
    // (before, units spent, after, units left at once)
    let cases = [
        (token_bucket(1, HOUR, 10), 10, token_bucket(1, HOUR, 15), 5),
        (token_bucket(1, HOUR, 10), 4, token_bucket(1, HOUR, 5), 1),
        (token_bucket(1, HOUR, 10), 10, token_bucket(10, HOUR, 10), 0),
        (token_bucket(10, SECOND, 10), 10, token_bucket(1, HOUR, 12), 2),
        (Algorithm::SlidingWindow(quota(10, HOUR)), 10, Algorithm::SlidingWindow(quota(12, HOUR)), 2),
        (Algorithm::SlidingWindow(quota(10, HOUR)), 4, Algorithm::SlidingWindow(quota(3, HOUR)), 0),
        (Algorithm::FixedWindow(quota(10, HOUR), None), 10, Algorithm::FixedWindow(quota(12, HOUR), None), 2),
        (
            Algorithm::Concurrency { permits: 3, ttl_ns: HOUR },
            3,
            Algorithm::Concurrency { permits: 5, ttl_ns: HOUR },
            2,
        ),
    ];
    for (before, spent, after, left) in cases {
        let fixture = Fixture::start(vec![limit("only", before)]).await;
        for _ in 0..spent {
            assert!(fixture.acquire("a", 1).await.allowed);
        }
        fixture.node.limit_admin().put(limit("only", after)).await.expect("committed");
        assert_eq!(fixture.admitted("a").await, left, "{before:?}, {spent} spent, then {after:?}");
    }
}

#[tokio::test]
async fn a_higher_rate_applies_immediately() {
    let fixture = Fixture::start(vec![limit("only", token_bucket(1, HOUR, 10))]).await;
    assert_eq!(fixture.admitted("a").await, 10);
    fixture.node.limit_admin().put(limit("only", token_bucket(10, SECOND, 10))).await.expect("committed");
    fixture.clock.pass(SECOND / 2);
    assert_eq!(fixture.admitted("a").await, 5);
}

#[tokio::test]
async fn a_deleted_limit_stops_matching_and_a_recreated_one_starts_full() {
    let fixture = Fixture::start(vec![limit("only", token_bucket(1, HOUR, 2))]).await;
    assert_eq!(fixture.admitted("a").await, 2);
    let name = LimitName::new("only").expect("a valid name");
    fixture.node.limit_admin().delete(name.clone()).await.expect("committed");
    let verdict = fixture.acquire("a", 1).await;
    assert!(verdict.allowed && verdict.limits.is_empty());
    assert_eq!(fixture.node.limit_admin().delete(name).await, Err(ChangeError::UnknownLimit));
    fixture.node.limit_admin().put(limit("only", token_bucket(1, HOUR, 2))).await.expect("committed");
    assert_eq!(fixture.admitted("a").await, 2);
}

#[tokio::test]
async fn a_reset_bucket_is_full_even_after_a_crash() {
    let fixture = Fixture::start(vec![limit("only", token_bucket(1, HOUR, 5))]).await;
    assert_eq!(fixture.admitted("a").await, 5);
    let labels = BTreeMap::from([("user".to_owned(), "a".to_owned())]);
    assert_eq!(fixture.node.buckets().reset("only", "app", &labels).await, Ok(true));
    let status =
        fixture.node.buckets().status("only", "app", &labels).await.expect("it is read").expect("the limit is there");
    assert_eq!(status.remaining, 5);
    let fixture = fixture.crash_and_restart(|_| {}).await;
    fixture.clock.pass(3 * SECOND);
    assert_eq!(fixture.admitted("a").await, 5);
}

#[tokio::test]
async fn a_peek_is_not_denied_while_requests_wait_for_a_limit_change() {
    let fixture = Fixture::start(vec![limit("only", token_bucket(1_000, SECOND, 100))]).await;
    let mut peeks = 0;
    for change in 1..=20 {
        let algorithm = token_bucket(1_000, SECOND, 100 + change);
        let changing = fixture.node.limit_admin().put(limit("only", algorithm));
        let mut changing = std::pin::pin!(changing);
        let mut done = None;
        while done.is_none() {
            let user = peeks.to_string();
            let requests = join_all([1, 1, 1, 0].map(|cost| fixture.acquire(&user, cost)));
            let changed = async { done = poll_immediate(&mut changing).await };
            let (verdicts, ()) = tokio::join!(requests, changed);
            let peek = &verdicts[3];
            assert!(peek.allowed, "change {change}: {peek:?}");
            peeks += 1;
            tokio::task::yield_now().await;
        }
        done.expect("it is done").expect("committed");
    }
}
