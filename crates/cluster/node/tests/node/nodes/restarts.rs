//! Tests readiness after a restart, and stopping all nodes together.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::cluster::Cluster;
use crate::harness::{SECOND, limit, token_bucket};

const HOUR: i64 = 3_600 * SECOND;

#[tokio::test(start_paused = true)]
async fn a_restarted_node_is_ready_only_with_what_was_committed_in_its_absence() {
    let mut cluster = Cluster::start(3, vec![limit("slow", token_bucket(1, HOUR, 2))]).await;
    cluster.stop(3).await;
    cluster.until_led().await;
    for user in 0..2_000 {
        assert!(cluster.acquire(1, &format!("user{user}"), 2).await.allowed);
    }

    // Appends that were sent earlier time out. An empty group has only its first entries, and is not awaited.
    cluster.run(3_000).await;
    let mut committed = cluster.nodes[&1].applied_indexes();
    committed.retain(|group, index| *group > 0 && *index > 100);
    assert_eq!(committed.len(), 3);

    cluster.set_delay(3, Duration::from_millis(80));
    cluster.start_nodes(&[3]).await;
    let applied = cluster.nodes[&3].applied_indexes();
    assert!(committed.iter().all(|(group, index)| applied[group] >= *index), "{applied:?}, {committed:?}");
}

#[tokio::test(start_paused = true)]
async fn nodes_that_stop_together_lose_no_units_although_one_is_slower() {
    let mut cluster = Cluster::start(3, vec![limit("slow", token_bucket(1, HOUR, 200))]).await;
    join_all(cluster.nodes.values().map(|node| node.drain())).await;
    cluster.until_led().await;
    for turn in 0..12 * 30 {
        assert!(cluster.acquire(1, &format!("user{}", turn % 12), 1).await.allowed);
    }

    let slower = cluster.nodes[&1].cluster_status().shards[0].leader;
    let stops = cluster.nodes.values().map(async |node| {
        sleep(Duration::from_secs(u64::from(Some(node.number()) == slower))).await;
        node.stop().await;
    });
    join_all(stops).await;

    (1..=3).for_each(|node| cluster.cut_off(node));
    cluster.nodes.clear();
    cluster.start_nodes(&[1, 2, 3]).await;
    for user in 0..12 {
        assert!(cluster.acquire(1, &format!("user{user}"), 170).await.allowed, "user {user}");
    }
}
