//! Tests that units held temporarily by one request do not cause another to be denied.

use futures::future::join_all;
use tollgate_limiter::{Algorithm, Limit};
use tollgate_node::{AcquireError, Verdict};

use crate::harness::{Fixture, SECOND, leaky_bucket, limit, quota, request, token_bucket};

const HOUR: i64 = 3_600 * SECOND;

/// Two limits that count alike: one by user, one by organisation.
fn user_and_org(algorithm: Algorithm) -> Vec<Limit> {
    let org = Limit { by: vec!["org".into()], ..limit("org", algorithm) };
    vec![limit("user", algorithm), org]
}

async fn acquire(fixture: &Fixture, org: &str, user: &str, cost: u64) -> Result<Verdict, AcquireError> {
    let labels = [("org".into(), org.into()), ("user".into(), user.into())];
    fixture.node.acquire(&request(&labels, cost)).await
}

fn allowed(verdicts: Vec<Result<Verdict, AcquireError>>) -> Vec<bool> {
    verdicts.into_iter().map(|verdict| verdict.expect("decided").allowed).collect()
}

fn equivalent_algorithms() -> [Algorithm; 4] {
    [
        token_bucket(10, HOUR, 10),
        Algorithm::FixedWindow(quota(10, HOUR), None),
        Algorithm::SlidingWindow(quota(10, HOUR)),
        Algorithm::Concurrency { permits: 10, ttl_ns: HOUR },
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_is_not_denied_by_one_that_is_itself_denied() {
    for algorithm in equivalent_algorithms() {
        let fixture = Fixture::start(user_and_org(algorithm)).await;
        for number in 0..40 {
            let (org, a, b) = (format!("org{number}"), format!("a{number}"), format!("b{number}"));
            assert!(acquire(&fixture, &format!("other{number}"), &a, 8).await.expect("decided").allowed);
            let requests = [(&a, 9), (&b, 5)].map(|(user, cost)| acquire(&fixture, &org, user, cost));
            assert_eq!(allowed(join_all(requests).await), [false, true], "{org}, {algorithm:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denied_request_causes_no_denial_at_a_leaky_bucket() {
    let org = Limit { by: vec!["org".into()], ..limit("org", leaky_bucket(1, HOUR, 10)) };
    let fixture = Fixture::start(vec![limit("user", token_bucket(10, HOUR, 10)), org]).await;
    for number in 0..40 {
        let (org, a, b) = (format!("org{number}"), format!("a{number}"), format!("b{number}"));
        assert!(acquire(&fixture, &format!("other{number}"), &a, 8).await.expect("decided").allowed);
        let requests = [(&a, 3), (&b, 5)].map(|(user, cost)| acquire(&fixture, &org, user, cost));
        assert_eq!(allowed(join_all(requests).await), [false, true], "{org}");
    }
}

/// A request that matches one limit queues separately from those that match several.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_limit_request_waits_for_the_outcome_of_a_hold() {
    for algorithm in equivalent_algorithms() {
        let org = Limit { by: vec!["org".into()], ..limit("org", algorithm) };
        let user = tollgate_limiter::Selector {
            label: "user".into(),
            any_of: vec![tollgate_limiter::Pattern::new("a*")].into(),
        };
        let mut of_user = limit("user", algorithm);
        of_user.selectors.push(user);
        let fixture = Fixture::start(vec![of_user, org]).await;
        for number in 0..40 {
            let (org, a, b) = (format!("org{number}"), format!("a{number}"), format!("b{number}"));
            assert!(acquire(&fixture, &format!("other{number}"), &a, 8).await.expect("decided").allowed);
            let requests = [(&a, 9), (&b, 5)].map(|(user, cost)| acquire(&fixture, &org, user, cost));
            assert_eq!(allowed(join_all(requests).await), [false, true], "{org}, {algorithm:?}");
        }
    }
}

/// A request is denied only if it does not fit beside the admitted ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_requests_are_admitted_up_to_the_capacity() {
    let fixture = Fixture::start(user_and_org(token_bucket(10, HOUR, 10))).await;
    for number in 0..20 {
        let org = format!("org{number}");
        let users: Vec<_> = (0..24).map(|user| format!("u{number}-{user}")).collect();
        // Every second user has 2 left, and is denied.
        for user in users.iter().step_by(2) {
            assert!(acquire(&fixture, &format!("other-{user}"), user, 8).await.expect("decided").allowed);
        }
        let verdicts = allowed(join_all(users.iter().map(|user| acquire(&fixture, &org, user, 3))).await);
        let admitted = verdicts.iter().filter(|allowed| **allowed).count();
        assert_eq!(admitted, 3, "{org}: {verdicts:?}");
    }
}

/// The retry delay counts only admitted requests.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denial_reports_the_bucket_without_released_holds() {
    let fixture = Fixture::start(user_and_org(token_bucket(10, 10 * SECOND, 10))).await;
    for number in 0..40 {
        let (org, a, b) = (format!("org{number}"), format!("a{number}"), format!("b{number}"));
        assert!(acquire(&fixture, &format!("other{number}"), &a, 8).await.expect("decided").allowed);
        assert!(acquire(&fixture, &org, &format!("c{number}"), 2).await.expect("decided").allowed);
        let (of_a, of_b) = tokio::join!(acquire(&fixture, &org, &a, 8), acquire(&fixture, &org, &b, 9));
        assert!(!of_a.expect("decided").allowed, "{a} has 2 left");
        let org_standing = of_b.expect("decided").limits[0].status;
        assert_eq!((org_standing.remaining, org_standing.retry_after_ns), (8, SECOND), "{org}");
    }
}
