//! Tests that any node can decide a request, including during failovers and handovers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tollgate_limiter::Algorithm;

use super::cluster::Cluster;
use crate::harness::{SECOND, limit, quota, token_bucket};

const HOUR: i64 = 3_600 * SECOND;

#[tokio::test(start_paused = true)]
async fn all_nodes_together_admit_exactly_the_burst() {
    let cluster = Cluster::start(3, vec![limit("slow", token_bucket(10, HOUR, 12))]).await;
    for user in 0..20 {
        assert_eq!(cluster.admitted(&format!("user{user}")).await, 12, "user {user}");
    }
    cluster.pass(HOUR / 10);
    assert_eq!(cluster.admitted("user0").await, 1, "what has refilled");
}

#[tokio::test(start_paused = true)]
async fn leaders_are_spread_over_the_nodes() {
    let cluster = Cluster::start(3, vec![]).await;
    cluster.until_led().await;
    cluster
        .until("every node leads", |cluster| {
            let status = cluster.nodes[&1].cluster_status();
            let leaders: BTreeSet<_> = status.shards.iter().filter_map(|shard| shard.leader).collect();
            leaders.len() == 3
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn several_limits_are_charged_all_or_none_wherever_their_shards_are() {
    let wide = limit("wide", token_bucket(10, HOUR, 100));
    let narrow = limit("narrow", token_bucket(10, HOUR, 5));
    let cluster = Cluster::start(3, vec![wide, narrow]).await;
    for user in 0..12 {
        let user = format!("user{user}");
        assert_eq!(cluster.admitted(&user).await, 5, "{user}");
        for node in 1..=3 {
            assert!(!cluster.acquire(node, &user, 1).await.allowed);
        }
        // A hold on another node is released shortly after the response.
        until_left(&cluster, &user, [0, 95]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_denied_requests_charge_no_limit() {
    let wide = limit("wide", token_bucket(10, HOUR, 1_000));
    let narrow = limit("narrow", token_bucket(10, HOUR, 5));
    let cluster = Cluster::start(3, vec![wide, narrow]).await;
    cluster.until_led().await;
    for user in 0..6 {
        let user = format!("user{user}");
        let requests = (0..60).map(|number| cluster.acquire(1 + number % 3, &user, 1));
        let verdicts = futures::future::join_all(requests).await;
        assert!(verdicts.iter().all(|verdict| !verdict.degraded), "{user}: all nodes are there");
        let allowed = verdicts.iter().filter(|verdict| verdict.allowed).count() as u64;
        assert_eq!(allowed, 5, "{user}");
        until_left(&cluster, &user, [5 - allowed, 1_000 - allowed]).await;
    }
}

#[tokio::test]
async fn denied_requests_charge_no_limit_during_handovers() {
    let wide = limit("wide", token_bucket(10, HOUR, 1_000));
    let narrow = limit("narrow", token_bucket(10, HOUR, 20));
    let slots = limit("slots", Algorithm::Concurrency { permits: 1_000, ttl_ns: HOUR });
    let cluster = Cluster::start(3, vec![wide, narrow, slots]).await;
    cluster.until_led().await;
    let done = AtomicBool::new(false);
    let send_requests = async |user: &str| {
        let mut allowed = 0;
        let mut node = 0;
        while !done.load(Ordering::Relaxed) {
            node = node % 3 + 1;
            // On a busy machine, a request may time out during a handover. It is not charged either.
            let Ok(verdict) = cluster.try_acquire(node, user, 1).await else { continue };
            assert!(!verdict.degraded, "{user}: all nodes are there");
            allowed += u64::from(verdict.allowed);
        }
        allowed
    };
    let (finished, has_finished) = tokio::sync::oneshot::channel::<()>();
    let hand_over = async {
        for node in [1, 2, 3] {
            for draining in [true, false] {
                cluster.nodes[&1].membership().set_draining(node, draining).await.expect("the change commits");
                for _millisecond in 0..400 {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                    cluster.pass(SECOND / 1_000);
                }
            }
        }
        done.store(true, Ordering::Relaxed);

        // The last requests may wait for a deadline of the shards' clocks.
        drop(cluster.while_time_passes(has_finished).await);
    };
    let users: Vec<String> = (0..16).map(|user| format!("user{user}")).collect();
    let request_all = async {
        let allowed = futures::future::join_all(users.iter().map(|user| send_requests(user))).await;
        drop(finished);
        allowed
    };
    let (allowed, ()) = tokio::join!(request_all, hand_over);
    cluster.until_led().await;
    for (user, allowed) in users.iter().zip(allowed) {
        assert_eq!(allowed, 20, "{user}");
        until_left(&cluster, user, [0, 980, 980]).await;
    }
}

async fn until_left<const N: usize>(cluster: &Cluster, user: &str, expected: [u64; N]) {
    let mut left = Vec::new();
    for _ in 0..500 {
        let verdict = cluster.acquire(1, user, 0).await;
        left = verdict.limits.iter().map(|limit| limit.status.remaining).collect();
        if left == expected {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("{user}: left is {left:?} instead of {expected:?}");
}

#[tokio::test(start_paused = true)]
async fn a_killed_leader_costs_refill_and_never_causes_overadmission() {
    let mut cluster = Cluster::start(3, vec![limit("slow", token_bucket(10, HOUR, 12))]).await;
    for user in 0..12 {
        for node in 1..=3 {
            assert!(cluster.acquire(node, &format!("user{user}"), 2).await.allowed);
        }
    }
    cluster.kill(2).await;
    cluster.until_led().await;
    for user in 0..12 {
        let admitted = cluster.admitted(&format!("user{user}")).await;
        assert!((3..=6).contains(&admitted), "user {user}: {admitted} after 6 of 12");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_stalled_disk_still_forwards_to_the_new_leaders() {
    let cluster = Cluster::start(3, vec![limit("slow", token_bucket(10, HOUR, 100))]).await;
    cluster.until_led().await;
    cluster.set_stuck(1, true);
    cluster.nodes[&1].drain().await;
    // Longer than a node waits for the successor of what it has handed over.
    for _ in 0..10 {
        cluster.while_time_passes(tokio::time::sleep(Duration::from_millis(100))).await;
        for user in 0..12 {
            assert!(cluster.acquire(1, &format!("user{user}"), 1).await.allowed, "user {user}");
        }
    }
    cluster.set_stuck(1, false);
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_loses_no_units() {
    let mut cluster = Cluster::start(3, vec![limit("slow", token_bucket(10, HOUR, 12))]).await;
    for id in [1, 2, 3] {
        for user in 0..12 {
            assert!(cluster.acquire(id, &format!("user{user}"), 3).await.allowed);
        }
        cluster.stop(id).await;
        cluster.until_led().await;
        cluster.start_nodes(&[id]).await;
    }
    for user in 0..12 {
        assert_eq!(cluster.admitted(&format!("user{user}")).await, 3, "user {user}, after 9 of 12");
    }
}

/// A deposed leader may still spend what was granted to it, so a reset waits before it returns.
#[tokio::test(start_paused = true)]
async fn a_bucket_is_full_when_its_reset_returns_even_just_after_a_failover() {
    let window = Algorithm::FixedWindow(quota(100, 24 * HOUR), None);
    let mut cluster = Cluster::start(3, vec![limit("day", window)]).await;
    cluster.until_led().await;
    cluster.kill(3).await;
    cluster.until_led().await;
    for user in ["a", "b", "c", "d"] {
        assert!(cluster.acquire(1, user, 50).await.allowed);
        let labels = BTreeMap::from([("user".to_owned(), user.to_owned())]);
        let reset = cluster.nodes[&1].buckets().reset("day", "app", &labels);
        assert_eq!(cluster.while_time_passes(reset).await, Ok(true));
        assert_eq!(cluster.acquire(1, user, 0).await.limits[0].status.remaining, 100, "{user}");
    }
}
