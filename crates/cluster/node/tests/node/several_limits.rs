//! Tests that a request that matches several limits charges all of them or none.

use std::time::Duration;

use futures::FutureExt;
use tollgate_limiter::{Algorithm, Consistency, Costs, Limit};
use tollgate_node::{AcquireError, Decisions, Request};

use crate::harness::{Fixture, SECOND, limit, quota, token_bucket};

const HOUR: i64 = 3_600 * SECOND;

fn remaining(verdict: &tollgate_node::Verdict) -> Vec<(String, u64)> {
    verdict.limits.iter().map(|limit| (limit.limit.name.to_string(), limit.status.remaining)).collect()
}

fn shared(name: &str, algorithm: Algorithm) -> Limit {
    Limit { by: Vec::new(), ..limit(name, algorithm) }
}

#[tokio::test]
async fn a_denied_request_consumes_none_of_its_limits() {
    let limits = vec![
        limit("user", token_bucket(1, HOUR, 3)),
        shared("global", token_bucket(1, HOUR, 100)),
        shared("jobs", Algorithm::Concurrency { permits: 50, ttl_ns: HOUR }),
    ];
    let fixture = Fixture::start(limits).await;
    assert_eq!(fixture.admitted("a").await, 3);
    for _ in 0..20 {
        assert!(!fixture.acquire("a", 1).await.allowed);
    }
    let verdict = fixture.acquire("b", 0).await;
    let expected = [("global".to_owned(), 97), ("jobs".to_owned(), 47), ("user".to_owned(), 3)];
    assert_eq!(remaining(&verdict), expected);
}

#[tokio::test]
async fn a_denial_reports_the_true_status_of_the_other_limits() {
    let hour = Algorithm::FixedWindow(quota(60, HOUR), None);
    let permits = Algorithm::Concurrency { permits: 60, ttl_ns: HOUR };
    for wide in [token_bucket(60, HOUR, 60), hour, Algorithm::SlidingWindow(quota(60, HOUR)), permits] {
        let fixture = Fixture::start(vec![limit("narrow", token_bucket(1, HOUR, 45)), limit("wide", wide)]).await;
        for (cost, passes, left) in [(40, true, 20), (20, false, 20), (5, true, 15), (15, false, 15)] {
            let verdict = fixture.acquire("a", cost).await;
            assert_eq!(verdict.allowed, passes, "{cost} of {wide:?}");
            let decided = &verdict.limits[1];
            let labels = std::collections::BTreeMap::from([("user".to_owned(), "a".to_owned())]);
            let bucket =
                fixture.node.buckets().status("wide", "app", &labels).await.expect("decided").expect("there is one");
            assert!(decided.allowed && decided.status.retry_after_ns == 0, "{decided:?}");
            assert_eq!(decided.status.remaining, left, "{cost} of {wide:?}");
            assert_eq!(decided.status.remaining, bucket.remaining, "{cost} of {wide:?}");
            assert_eq!(decided.status.reset_after_ns, bucket.reset_after_ns, "{cost} of {wide:?}");
        }
    }
}

#[tokio::test]
async fn a_shadow_limit_counts_and_reports_but_never_denies() {
    let shadow = Limit { shadow: true, ..limit("shadow", token_bucket(1, HOUR, 2)) };
    let fixture = Fixture::start(vec![shadow, limit("real", token_bucket(1, HOUR, 5))]).await;
    let mut verdicts = Vec::new();
    for _ in 0..6 {
        verdicts.push(fixture.acquire("a", 1).await);
    }
    let allowed: Vec<_> = verdicts.iter().map(|verdict| verdict.allowed).collect();
    assert_eq!(allowed, [true, true, true, true, true, false]);
    let in_shadow: Vec<_> = verdicts.iter().map(|verdict| verdict.limits[1].allowed).collect();
    assert_eq!(in_shadow[..5], [true, true, false, false, false]);
}

#[tokio::test]
async fn a_cost_beyond_the_capacity_of_a_shadow_limit_is_admitted() {
    let shadow = Limit { shadow: true, ..limit("shadow", token_bucket(1, HOUR, 2)) };
    let fixture = Fixture::start(vec![shadow, limit("real", token_bucket(1, HOUR, 5))]).await;
    let verdict = fixture.acquire("a", 4).await;
    assert!(verdict.allowed);
    assert_eq!(remaining(&verdict), [("real".to_owned(), 1), ("shadow".to_owned(), 2)]);
    assert!(!verdict.limits[1].allowed, "it reports that it would have denied");
}

#[tokio::test]
async fn a_reservation_over_several_limits_is_settled_in_all() {
    let limits = vec![
        limit("user", token_bucket(1, HOUR, 10)),
        shared("global", token_bucket(1, HOUR, 100)),
        shared("jobs", Algorithm::Concurrency { permits: 50, ttl_ns: HOUR }),
    ];
    let fixture = Fixture::start(limits).await;
    let verdict = fixture.acquire("a", 8).await;
    let token = fixture.reservation(&verdict, 8);
    fixture.settle(&token, 9).await.expect("settled");
    let verdict = fixture.acquire("a", 0).await;
    let expected = [("global".to_owned(), 91), ("jobs".to_owned(), 50), ("user".to_owned(), 1)];
    assert_eq!(remaining(&verdict), expected, "one unit more is charged, and the permits are back");
}

#[tokio::test]
async fn a_warm_decision_neither_waits_nor_allocates() {
    for (burst, is_allowed) in [(100_000, true), (1, false)] {
        let limits = vec![
            limit("user", token_bucket(burst, SECOND, burst)),
            shared("global", token_bucket(100_000, SECOND, 100_000)),
        ];
        let fixture = Fixture::start(limits).await;
        for _ in 0..100 {
            fixture.acquire("a", 1).await;
        }

        let (limits, labels) = (fixture.node.limits(), [("user".into(), "a".into())]);
        let requests = [Request {
            prefix: "app",
            endpoint: "test",
            labels: &labels,
            costs: Costs::of_requests(1),
            inline: &[],
            keyed: &[],
            alias: None,
            tenant: None,
            max_wait: Duration::ZERO,
            reserve: None,
        }];
        let allocations = allocation_counter::measure(|| {
            let mut decisions = Decisions::new(&limits, &requests);
            fixture
                .node
                .router()
                .decide_directly(&mut decisions, &mut |_| false)
                .now_or_never()
                .expect("it does not wait");
            let verdict = decisions.iter().find_map(|(_, verdict)| verdict).expect("it is not deferred");
            assert_eq!((verdict.allowed, verdict.limits.len()), (is_allowed, 2));
        });
        assert_eq!(allocations.count_total, 0);
    }
}

#[tokio::test]
async fn a_request_cannot_create_more_buckets_than_the_node_may_hold() {
    // Eventual limits need no commit, so the request could be decided directly.
    let eventual = |number| Limit {
        consistency: Consistency::Eventual,
        ..limit(&format!("limit-{number}"), token_bucket(1, HOUR, 5))
    };
    let full = Err(AcquireError::NoRoom);
    for (limits, earlier_users, expected) in [(3, 2, Ok(true)), (10, 0, Ok(true)), (6, 1, full.clone()), (20, 0, full)]
    {
        let fixture = Fixture::start_with_max_buckets(10, (0..limits).map(eventual).collect()).await;
        assert!(fixture.acquire("a", 0).await.allowed, "the shards are ready");
        for user in 0..earlier_users {
            assert!(fixture.acquire(&user.to_string(), 1).await.allowed);
        }
        let verdict = fixture.try_acquire("a", 1, Duration::ZERO).await;
        assert_eq!(verdict.map(|verdict| verdict.allowed), expected, "{limits} limits");
    }
}
