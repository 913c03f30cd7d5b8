//! Tests the cancellation of local and forwarded requests that are queued.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tollgate_limiter::{Algorithm, Costs};
use tollgate_node::{AcquireError, Node, Request, Verdict};

use super::cluster::Cluster;
use crate::harness::{SECOND, leaky_bucket, limit, token_bucket};

const HOUR: i64 = 3_600 * SECOND;

/// Longer than any request waits in these tests.
const MAX_WAIT: Duration = Duration::from_secs(100 * 3_600);

async fn acquire(node: Arc<Node>, user: String, max_wait: Duration) -> Result<Verdict, AcquireError> {
    let labels = [("user".into(), user.into())];
    let request = Request {
        prefix: "app",
        endpoint: "test",
        labels: &labels,
        costs: Costs::of_requests(1),
        inline: &[],
        keyed: &[],
        alias: None,
        tenant: None,
        max_wait,
        reserve: None,
    };
    node.acquire(&request).await
}

/// A client that waits at a node.
fn client(cluster: &Cluster, node: u64, user: &str) -> JoinHandle<Result<Verdict, AcquireError>> {
    tokio::spawn(acquire(Arc::clone(&cluster.nodes[&node]), user.to_owned(), MAX_WAIT))
}

/// Polls until an immediate request's retry delay is this many hours, because a cancellation takes time to arrive.
async fn until_retry_after(cluster: &Cluster, user: &str, hours: i64) {
    let mut retry_after_hours = 0;
    for node in (1..=3).cycle().take(600) {
        retry_after_hours = cluster.acquire(node, user, 1).await.limits[0].status.retry_after_ns / HOUR;
        if retry_after_hours == hours {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("{user}: retry after {retry_after_hours} hours instead of {hours}");
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_request_leaves_the_queue_immediately() {
    let cluster = Cluster::start(3, vec![limit("every", token_bucket(1, HOUR, 1))]).await;
    cluster.until_led().await;
    for user in ["a", "b", "c", "d"] {
        assert!(cluster.acquire(1, user, 1).await.allowed);
        let cancelled: Vec<_> = (0..8).map(|number| client(&cluster, 1 + number % 3, user)).collect();
        // One at a node of its own, which forgets no denial of before.
        until_retry_after(&cluster, user, 9).await;
        cancelled.iter().for_each(JoinHandle::abort);
        until_retry_after(&cluster, user, 1).await;
    }
    cluster.pass(HOUR);
    for user in ["a", "b", "c", "d"] {
        assert_eq!(cluster.admitted(user).await, 1, "a cancelled request is not charged");
    }
}

/// Polls nodes 1 and 2 until the retry delay has dropped to an hour.
async fn until_free(cluster: &Cluster, user: &str) {
    let mut retry_after_hours = 0;
    for node in (1..=2).cycle().take(1_000) {
        // The request fails while its shard has no leader.
        if let Ok(verdict) = cluster.try_acquire(node, user, 1).await {
            retry_after_hours = verdict.limits[0].status.retry_after_ns / HOUR;
            if retry_after_hours == 1 {
                return;
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("{user}: retry after {retry_after_hours} hours");
}

#[tokio::test(start_paused = true)]
async fn requests_of_a_dead_node_leave_the_queue() {
    let mut cluster = Cluster::start(3, vec![limit("every", token_bucket(1, HOUR, 1))]).await;
    cluster.until_led().await;
    let users = ["a", "b", "c", "d"];
    for user in users {
        assert!(cluster.acquire(1, user, 1).await.allowed);
        (0..8).for_each(|_| drop(client(&cluster, 3, user)));
        until_retry_after(&cluster, user, 9).await;
    }
    cluster.kill(3).await;
    for user in users {
        until_free(&cluster, user).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_stays_queued_beyond_the_keepalive_timeout() {
    let cluster = Cluster::start(3, vec![limit("every", token_bucket(1, HOUR, 1))]).await;
    cluster.until_led().await;
    for user in ["a", "b"] {
        assert!(cluster.acquire(1, user, 1).await.allowed);
        let waiting: Vec<_> = (1..=3).map(|node| client(&cluster, node, user)).collect();
        until_retry_after(&cluster, user, 4).await;
        tokio::time::sleep(Duration::from_secs(6)).await;
        until_retry_after(&cluster, user, 4).await;
        waiting.iter().for_each(JoinHandle::abort);
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_stays_queued_if_the_deadline_exceeds_the_keepalive_timeout() {
    let limits = vec![limit("every", token_bucket(1, 8 * SECOND, 1))];
    let cluster = Cluster::start_with_deadline(3, limits, Duration::from_secs(10)).await;
    cluster.until_led().await;
    let shard = cluster.acquire(1, "a", 1).await.limits[0].shard;
    let leads = |node: &Node| node.shard_status().iter().any(|status| status.id == shard && status.leads);
    let leader = *cluster.nodes.iter().find(|(_, node)| leads(node)).expect("the shard is led").0;

    // The first waits at another node than the leader, the second at the leader.
    let first = client(&cluster, 1 + leader % 3, "a");
    tokio::time::sleep(Duration::from_millis(200)).await;
    let second = client(&cluster, leader, "a");
    while !first.is_finished() {
        assert!(!second.is_finished(), "the second passed before the first");
        tokio::time::sleep(Duration::from_millis(10)).await;
        cluster.pass(SECOND / 100);
    }

    assert!(first.await.expect("it does not panic").expect("decided").allowed);
    second.abort();
}

#[tokio::test(start_paused = true)]
async fn cancelled_requests_do_not_fill_a_leaky_bucket() {
    let cluster = Cluster::start(3, vec![limit("queue", leaky_bucket(1, HOUR, 5))]).await;
    cluster.until_led().await;
    for user in ["a", "b", "c"] {
        assert!(cluster.acquire(1, user, 1).await.allowed);
        let cancelled: Vec<_> = (0..5).map(|number| client(&cluster, 1 + number % 3, user)).collect();
        until_retry_after(&cluster, user, 6).await;
        let denied = acquire(Arc::clone(&cluster.nodes[&1]), user.to_owned(), MAX_WAIT).await.expect("decided");
        assert!(!denied.allowed, "five wait already");
        cancelled.iter().for_each(JoinHandle::abort);
        until_retry_after(&cluster, user, 1).await;
        let waits = client(&cluster, 2, user);
        until_retry_after(&cluster, user, 2).await;
        waits.abort();
        until_retry_after(&cluster, user, 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_request_gets_no_permit() {
    let cluster = Cluster::start(3, vec![limit("permits", Algorithm::Concurrency { permits: 1, ttl_ns: HOUR })]).await;
    cluster.until_led().await;
    for user in ["a", "b", "c", "d"] {
        let held = cluster.acquire(1, user, 1).await;
        let cancelled = [1, 2, 3].map(|node| client(&cluster, node, user));
        // Let the requests reach the queue.
        tokio::time::sleep(Duration::from_millis(50)).await;
        cancelled.iter().for_each(JoinHandle::abort);
        let token = cluster.nodes[&1].reservation(&held, Costs::of_requests(1));
        cluster.nodes[&1].settle(&token, Costs::of_requests(1)).await.expect("settled");
        let next = acquire(Arc::clone(&cluster.nodes[&2]), user.to_owned(), Duration::from_secs(5)).await;
        assert!(next.expect("decided").allowed, "{user}: the permit is out");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_response_to_a_retried_request_does_not_release_its_permit() {
    let permit = limit("permits", Algorithm::Concurrency { permits: 1, ttl_ns: HOUR });
    let cluster = Cluster::start(3, vec![permit]).await;
    cluster.until_led().await;
    let late = Duration::from_secs(3);

    // A queued request learns that its response is lost, and is retried.
    for (node, user) in (1..=3).flat_map(|node| ["a", "b", "c"].map(|user| (node, format!("{user}{node}")))) {
        cluster.set_delay(node, late);
        let request = client(&cluster, node, &user);
        tokio::time::sleep(Duration::from_millis(50)).await;
        cluster.set_delay(node, Duration::ZERO);
        assert!(request.await.expect("it ends").expect("it is decided").allowed, "{user} is denied by its own permit");

        tokio::time::sleep(2 * late).await;
        assert!(!cluster.acquire(node, &user, 1).await.allowed, "{user} has two permits of one");
    }
}

/// Whenever a client cancels, it is charged only for the admissions that it received.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undelivered_admission_is_refunded() {
    let (wide, permits) = (token_bucket(1, HOUR, 1_000), Algorithm::Concurrency { permits: 1_000, ttl_ns: HOUR });
    for limits in [vec![("a", wide)], vec![("a", permits)], vec![("a", wide), ("b", wide), ("c", permits)]] {
        let names = limits.iter().map(|(name, _)| *name).collect::<Vec<_>>();
        let limits = limits.iter().map(|(name, algorithm)| limit(name, *algorithm)).collect();
        let cluster = Cluster::start(3, limits).await;
        cluster.until_led().await;
        for user in ["u", "v", "w"] {
            let mut admitted = 0;
            for number in 0_u64..150 {
                let request = tokio::spawn(acquire(
                    Arc::clone(&cluster.nodes[&(1 + number % 3)]),
                    user.to_owned(),
                    Duration::ZERO,
                ));
                tokio::time::sleep(Duration::from_micros(number % 50 * 20)).await;
                request.abort();
                admitted += u64::from(request.await.is_ok_and(|verdict| verdict.expect("decided").allowed));
            }
            until_left(&cluster, user, 1_000 - admitted, &names).await;
        }
    }
}

async fn until_left(cluster: &Cluster, user: &str, expected: u64, names: &[&str]) {
    let mut left = Vec::new();
    for _ in 0..600 {
        let verdict = cluster.acquire(1, user, 0).await;
        left = verdict.limits.iter().map(|limit| limit.status.remaining).collect();
        if left.iter().all(|left| *left == expected) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("{user}: left of {names:?} is {left:?} instead of {expected} each");
}
