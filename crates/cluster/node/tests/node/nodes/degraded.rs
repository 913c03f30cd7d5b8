//! Tests decisions without a quorum, and how their usage is charged after recovery.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;
use tollgate_limiter::{Algorithm, Costs, Limit, OnUnavailable};
use tollgate_node::{AcquireError, Node, Request};

use super::cluster::Cluster;
use crate::harness::{QUORUM_TIMEOUT, SECOND, limit, local_limit, quota, token_bucket};

const HOUR: i64 = 3_600 * SECOND;

/// Kills all nodes but the first, and waits until its decisions are degraded.
async fn lose_quorum(cluster: &mut Cluster) {
    for node in [2, 3] {
        cluster.kill(node).await;
    }
    let began = Instant::now();
    cluster.until_all_degraded(1).await;
    // The last heartbeat was up to a status interval (250 ms) before the end of the others.
    assert!(began.elapsed() >= QUORUM_TIMEOUT - Duration::from_millis(500), "too soon: after {:?}", began.elapsed());
}

/// Number of requests of one unit that node 1 admits without a quorum.
async fn admitted_degraded(cluster: &Cluster, user: &str) -> u64 {
    let mut admitted = 0;
    loop {
        let verdict = cluster.while_time_passes(cluster.acquire(1, user, 1)).await;
        assert!(verdict.degraded, "{verdict:?}");
        if !verdict.allowed {
            return admitted;
        }
        admitted += 1;
    }
}

/// Number of requests of one unit that a node lets pass by its quorum, of several at once, as soon as that is back.
async fn admitted_after_recovery(node: &Node, user: &str) -> u64 {
    let labels = [("user".into(), user.into())];
    let send_requests = async |_| {
        let mut admitted = 0;
        loop {
            let request = Request {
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
            };
            match node.acquire(&request).await {
                Ok(verdict) if verdict.degraded => assert!(!verdict.allowed, "its share is spent: {verdict:?}"),
                Ok(verdict) if verdict.allowed => admitted += 1,
                Ok(_) => return admitted,
                Err(error) => assert!(matches!(error, AcquireError::Overdue), "{error}"),
            }
            tokio::task::yield_now().await;
        }
    };
    join_all((0..16).map(send_requests)).await.iter().sum()
}

#[tokio::test]
async fn the_local_fallback_admits_a_share_and_charges_it_after_recovery() {
    for algorithm in [token_bucket(1, HOUR, 30), Algorithm::SlidingWindow(quota(30, HOUR))] {
        let mut cluster = Cluster::start(3, vec![local_limit("slow", algorithm)]).await;
        cluster.until_led().await;
        for user in ["nearly spent", "spent"] {
            let taken = cluster.acquire(1, user, if user == "spent" { 30 } else { 26 }).await;
            assert!(taken.allowed && !taken.degraded, "{user}: {taken:?}");
        }
        cluster.until_replicated(1).await;
        lose_quorum(&mut cluster).await;

        assert_eq!(admitted_degraded(&cluster, "new").await, 10, "its share");
        assert_eq!(admitted_degraded(&cluster, "spent").await, 0, "it knew that nothing was left");
        let nearly_spent = admitted_degraded(&cluster, "nearly spent").await;
        assert!(nearly_spent <= 1, "{nearly_spent} of 4 that were left");

        // Send requests throughout: leaders exist before this node learns of their quorums.
        let node = Arc::clone(&cluster.nodes[&1]);
        let (new, ()) = tokio::join!(admitted_after_recovery(&node, "new"), cluster.start_nodes(&[2, 3]));
        assert_eq!(new, 20, "the fallback's usage is charged, first and once");
        cluster.until_exact(1).await;
        let rest = cluster.admitted_at(1, "nearly spent").await;
        assert!(rest + nearly_spent <= 4, "{rest} after {nearly_spent} of 4");
    }
}

#[tokio::test(start_paused = true)]
async fn three_nodes_with_one_partitioned_admit_four_thirds_of_a_local_limit() {
    let mut cluster = Cluster::start(3, vec![local_limit("slow", Algorithm::FixedWindow(quota(30, HOUR), None))]).await;
    cluster.until_led().await;

    // The two sides run one after the other: a node that is only cut off here can still send.
    lose_quorum(&mut cluster).await;
    let alone = admitted_degraded(&cluster, "new").await;
    cluster.kill(1).await;
    cluster.start_nodes(&[2, 3]).await;
    cluster.until_led().await;
    assert_eq!((alone, cluster.admitted("new").await), (10, 30));
}

#[tokio::test(start_paused = true)]
async fn a_limit_that_denies_or_allows_does_so_only_without_a_quorum() {
    for (on_unavailable, admitted) in [(OnUnavailable::Deny, false), (OnUnavailable::Allow, true)] {
        let policy = Limit { on_unavailable, ..limit("slow", token_bucket(1, HOUR, 30)) };
        let mut cluster = Cluster::start(3, vec![policy]).await;
        cluster.until_led().await;
        lose_quorum(&mut cluster).await;
        let verdict = cluster.while_time_passes(cluster.acquire(1, "new", 30)).await;
        assert_eq!((verdict.allowed, verdict.degraded), (admitted, true), "{on_unavailable:?}");
        cluster.start_nodes(&[2, 3]).await;
        cluster.until_exact(1).await;
        assert_eq!(cluster.admitted_at(1, "new").await, 30, "{on_unavailable:?} takes nothing of the bucket");
    }
}

/// A node without a replica of a bucket falls back on the bucket's last reported state.
#[tokio::test(start_paused = true)]
async fn a_node_without_a_replica_falls_back_on_the_last_reported_status() {
    let cluster = Cluster::start(5, vec![local_limit("slow", Algorithm::FixedWindow(quota(10, HOUR), None))]).await;
    cluster.until_led().await;
    let shards = cluster.nodes[&1].cluster_status().shards;
    let mut without_replica = Vec::new();
    for user in (0..32).map(|user| format!("user{user}")) {
        let shard = cluster.acquire(1, &user, 0).await.limits[0].shard;
        if !shards[shard as usize].replicas.contains(&1) {
            without_replica.push(user);
        }
    }
    let [denied, admitted, new] = without_replica.get(..3).expect("two of five nodes keep none") else {
        unreachable!()
    };
    assert_eq!(cluster.admitted_at(1, denied).await, 10);
    assert!(cluster.acquire(1, admitted, 4).await.allowed);

    cluster.cut_off(1);
    cluster.until_all_degraded(1).await;
    let verdict = cluster.while_time_passes(cluster.acquire(1, denied, 1)).await;
    assert!(!verdict.allowed, "it was denied, which holds for an hour: {verdict:?}");
    assert_eq!(admitted_degraded(&cluster, admitted).await, 1, "a fifth of the six that were left");
    assert_eq!(admitted_degraded(&cluster, new).await, 2, "its share");
}

/// They are out like all others, until they expire.
#[tokio::test(start_paused = true)]
async fn permits_from_the_local_fallback_are_charged_after_recovery() {
    let mut cluster =
        Cluster::start(3, vec![local_limit("slots", Algorithm::Concurrency { permits: 60, ttl_ns: HOUR })]).await;
    cluster.until_led().await;
    lose_quorum(&mut cluster).await;
    assert_eq!(admitted_degraded(&cluster, "new").await, 20, "its share");

    cluster.start_nodes(&[2, 3]).await;
    cluster.until_exact(1).await;
    assert_eq!(cluster.admitted_at(1, "new").await, 40);
    cluster.pass(HOUR);
    assert_eq!(cluster.admitted_at(1, "new").await, 60, "all have expired");
}
