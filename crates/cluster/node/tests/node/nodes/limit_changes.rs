//! Tests limit changes during membership changes and partitions.

use std::time::Duration;

use tollgate_limiter::{Costs, Limit, OnUnavailable};
use tollgate_node::Request;

use super::cluster::Cluster;
use crate::harness::{SECOND, limit, token_bucket};

const HOUR: i64 = 3_600 * SECOND;

fn of_burst(burst: u64) -> Limit {
    Limit { on_unavailable: OnUnavailable::Deny, ..limit("slow", token_bucket(10, HOUR, burst)) }
}

#[tokio::test(start_paused = true)]
async fn a_change_applies_to_the_next_decision_on_every_node() {
    let cluster = Cluster::start(3, vec![of_burst(10)]).await;
    for (round, burst) in [3, 30, 7, 100, 1].into_iter().enumerate() {
        let node = 1 + round as u64 % 3;
        cluster.nodes[&node].limit_admin().put(of_burst(burst)).await.expect("the change is made");
        for user in 0..8 {
            let user = format!("{round}-{user}");
            assert_eq!(cluster.admitted(&user).await, burst, "put on node {node}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_limit_change_or_reset_invalidates_cached_denials() {
    let cluster = Cluster::start(3, vec![of_burst(2)]).await;
    for user in 0..8 {
        let user = format!("user{user}");
        assert_eq!(cluster.admitted(&user).await, 2);
        for node in 1..=3 {
            assert!(!cluster.acquire(node, &user, 1).await.allowed, "every node has cached the denial");
        }
        let labels = [("user".to_owned(), user.clone())].into();
        cluster.nodes[&3].buckets().reset("slow", "app", &labels).await.expect("it is reset");
        assert_eq!(cluster.admitted(&user).await, 2, "{user} after a reset");
    }
    cluster.nodes[&2].limit_admin().put(of_burst(5)).await.expect("the change is made");
    for user in 0..8 {
        assert_eq!(cluster.admitted(&format!("user{user}")).await, 3, "user {user} after a change");
    }
}

#[tokio::test(start_paused = true)]
async fn a_partitioned_node_does_not_enforce_outdated_limits() {
    let cluster = Cluster::start(3, vec![of_burst(1_000)]).await;
    cluster.until_led().await;
    cluster.cut_off(3);
    let change = cluster.nodes[&1].limit_admin().put(of_burst(1));
    assert_eq!(cluster.while_time_passes(change).await, Ok(false));
    cluster.until_all_degraded(3).await;
    for user in 0..8 {
        let verdict = cluster.acquire(3, &format!("user{user}"), 1).await;
        assert!(verdict.degraded && !verdict.allowed, "{verdict:?}");
    }
}

#[tokio::test]
async fn a_refund_invalidates_cached_denials() {
    let cluster = Cluster::start(3, vec![of_burst(4)]).await;
    for user in 0..8 {
        let user = format!("user{user}");
        let reserved = cluster.acquire(1, &user, 4).await;
        assert!(reserved.allowed);
        let token = cluster.nodes[&1].reservation(&reserved, Costs::of_requests(4));
        for node in 1..=3 {
            assert!(!cluster.acquire(node, &user, 1).await.allowed, "every node has cached the denial");
        }
        let settled = cluster.nodes[&2].settle(&token, Costs::of_requests(1)).await.expect("it is settled");
        assert_eq!(settled[0].returned, 3, "{user}");
        // Cached denials are invalidated shortly afterwards.
        let late = tokio::time::Instant::now() + Duration::from_secs(5);
        let mut admitted = 0;
        while admitted < 3 && tokio::time::Instant::now() < late {
            for node in 1..=3 {
                admitted += u64::from(cluster.acquire(node, &user, 1).await.allowed);
            }
        }
        assert_eq!(admitted, 3, "{user}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cached_denial_expires_although_every_batch_uses_it() {
    let cluster = Cluster::start(3, vec![limit("each_second", token_bucket(1, SECOND, 1))]).await;
    cluster.until_exact(1).await;
    let mut admitted = [0; 8];
    for round in 0..25 {
        // The new user keeps the batch waiting while a tenth of a second passes.
        let users = (0..8).map(|user| format!("user{user}")).chain([format!("new{round}")]);
        let labels: Vec<_> = users.map(|user| [("user".into(), user.into())]).collect();
        let requests = labels.iter().map(|labels| Request {
            prefix: "app",
            endpoint: "test",
            labels,
            costs: Costs::of_requests(1),
            inline: &[],
            keyed: &[],
            alias: None,
            tenant: None,
            max_wait: Duration::ZERO,
            reserve: None,
        });
        let requests: Vec<_> = requests.collect();
        let passing = async { cluster.pass(SECOND / 10) };
        let (verdicts, ()) = futures::future::join(cluster.nodes[&1].acquire_many(&requests), passing).await;
        for (admitted, verdict) in admitted.iter_mut().zip(verdicts) {
            *admitted += u32::from(verdict.expect("it is decided").allowed);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(admitted, [3; 8], "one at once, and one each second");
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_waits_for_the_lease_of_a_node_that_has_just_left() {
    let cluster = Cluster::start(4, vec![of_burst(10)]).await;
    let leader = cluster.nodes[&1].leader().expect("the cluster is ready");
    let (leaving, target) = (leader % 4 + 1, (leader + 1) % 4 + 1);
    cluster.nodes[&leader].membership().remove_node(leaving).await.expect("it may leave");
    cluster.until("it has left", |cluster| cluster.nodes[&leader].cluster_status().nodes.len() == 3).await;
    cluster.cut_off(leaving);

    // All nodes that stay renew their leases at the next leader, which gets no request from the removed one.
    let change = async {
        cluster.nodes[&leader].drain().await;
        cluster.nodes[&target].limit_admin().put(of_burst(1)).await
    };
    let left = tokio::time::Instant::now();
    assert_eq!(cluster.while_time_passes(change).await, Ok(false));
    assert!(left.elapsed() >= Duration::from_millis(1_500), "returned after {:?}", left.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_change_during_a_failover_waits_and_leaves_unused_buckets_full() {
    let mut cluster = Cluster::start(3, vec![limit("slow", token_bucket(100, SECOND, 1_000))]).await;
    cluster.until_led().await;
    for user in 0..8 {
        assert!(cluster.acquire(1, &format!("before{user}"), 1).await.allowed);
    }
    let leader = cluster.nodes[&1].leader().expect("the cluster is ready");
    cluster.kill(leader).await;

    // By the slower pace, what the dead node may have spent would count for days.
    let target = leader % 3 + 1;
    assert_eq!(cluster.while_time_passes(cluster.nodes[&target].limit_admin().put(of_burst(1_000))).await, Ok(false));
    cluster.until_exact(target).await;
    for user in 0..8 {
        let verdict = cluster.acquire(target, &format!("user{user}"), 1_000).await;
        assert!(verdict.allowed, "user {user}: {verdict:?}");
    }
}
