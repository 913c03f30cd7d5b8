//! Tests joining, draining and removing nodes.

use tollgate_node::{ChangeError, NodeId};

use super::cluster::Cluster;
use crate::harness::{SECOND, limit, token_bucket};

const HOUR: i64 = 3_600 * SECOND;

/// Returns whether `holds` equals whether the node hosts a shard. Returns `false` while a shard has no leader.
fn replicas_hold(cluster: &Cluster, node: NodeId, holds: bool) -> bool {
    let target = cluster.nodes.values().next().expect("a node runs");
    let shards = target.cluster_status().shards;
    let is_known = shards.iter().all(|shard| shard.leader.is_some());
    is_known && shards.iter().any(|shard| shard.replicas.contains(&node)) == holds
}

#[tokio::test(start_paused = true)]
async fn joining_and_leaving_move_shards_without_losing_units() {
    let mut cluster = Cluster::start(3, vec![limit("slow", token_bucket(10, HOUR, 12))]).await;
    for user in 0..12 {
        assert!(cluster.acquire(1, &format!("user{user}"), 5).await.allowed);
    }
    cluster.join(4).await;
    cluster.until("node 4 hosts shards", |cluster| replicas_hold(cluster, 4, true)).await;
    cluster
        .until("node 4 leads", |cluster| {
            cluster.nodes[&4].cluster_status().shards.iter().any(|shard| shard.leader == Some(4))
        })
        .await;
    cluster.nodes[&2].membership().remove_node(1).await.expect("it may leave");
    let leaving = cluster.nodes[&1].clone();
    cluster
        .until("node 1 hosts nothing", |cluster| {
            !cluster.nodes[&2].cluster_status().shards.iter().any(|shard| shard.replicas.contains(&1))
        })
        .await;
    tokio::time::timeout(std::time::Duration::from_secs(20), leaving.left()).await.expect("it learns of its removal");
    cluster.kill(1).await;
    cluster.until_led().await;
    assert!(!cluster.nodes[&2].cluster_status().nodes.iter().any(|node| node.id == 1), "it is forgotten");
    for user in 0..12 {
        assert_eq!(cluster.admitted(&format!("user{user}")).await, 7, "user {user}, after 5 of 12");
    }
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_failed_to_open_is_opened_again_although_nothing_changes() {
    let cluster = Cluster::start(4, vec![]).await;
    cluster.until_led().await;
    let shards = cluster.nodes[&4].cluster_status().shards;
    let elsewhere = shards.iter().position(|shard| !shard.replicas.contains(&4)).expect("it hosts three of four");
    cluster.fail_next_open(4, elsewhere as u32);

    cluster.nodes[&2].membership().remove_node(1).await.expect("it may leave");
    let hosts_all = |cluster: &Cluster| cluster.nodes[&4].shard_status().len() == shards.len();
    cluster.until("node 4 has opened all shards", hosts_all).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_drains_leads_nothing_and_leads_again_when_that_ends() {
    let cluster = Cluster::start(3, vec![]).await;
    cluster.until_led().await;
    let leads = |cluster: &Cluster, id: NodeId| {
        let status = cluster.nodes[&3].cluster_status();
        status.shards.iter().filter(|shard| shard.leader == Some(id)).count()
    };
    cluster.nodes[&1].membership().set_draining(2, true).await.expect("it may drain");
    cluster.until("node 2 leads nothing", |cluster| leads(cluster, 2) == 0).await;
    cluster.until_led().await;
    cluster.nodes[&1].membership().set_draining(2, false).await.expect("it may lead again");
    cluster.until("node 2 leads again", |cluster| leads(cluster, 2) > 0).await;
}

#[tokio::test(start_paused = true)]
async fn shard_moves_complete_despite_node_failures() {
    let mut cluster = Cluster::start(3, vec![limit("slow", token_bucket(10, HOUR, 12))]).await;
    for user in 0..12 {
        assert!(cluster.acquire(1, &format!("user{user}"), 5).await.allowed);
    }
    cluster.join(4).await;
    // In the midst of its first shards.
    cluster.until("node 4 hosts a shard", |cluster| replicas_hold(cluster, 4, true)).await;
    cluster.stop(4).await;
    cluster.start_nodes(&[4]).await;
    cluster.nodes[&1].membership().remove_node(2).await.expect("it may leave");
    let is_empty = |cluster: &Cluster| replicas_hold(cluster, 2, false) && cluster.nodes[&1].survival().is_balanced;
    cluster.until("node 2 hosts nothing", is_empty).await;
    cluster.kill(2).await;
    cluster.kill(3).await;
    cluster.until_led().await;
    cluster.nodes[&1].membership().remove_node(3).await.expect("it may leave, though it is dead");
    cluster.until("node 3 hosts nothing", |cluster| replicas_hold(cluster, 3, false)).await;
    cluster.until_led().await;
    for user in 0..12 {
        let admitted = cluster.admitted(&format!("user{user}")).await;
        assert!((4..=7).contains(&admitted), "user {user}: {admitted} after 5 of 12, and a crash");
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_membership_changes_are_rejected() {
    let cluster = Cluster::start(1, vec![]).await;
    assert_eq!(cluster.nodes[&1].membership().remove_node(7).await, Err(ChangeError::UnknownNode));
    assert_eq!(cluster.nodes[&1].membership().remove_node(1).await, Err(ChangeError::LastNode));
    assert_eq!(cluster.nodes[&1].membership().set_draining(9, true).await, Err(ChangeError::UnknownNode));
}

#[tokio::test(start_paused = true)]
async fn a_derived_secret_is_the_same_at_all_nodes_and_serves_one_purpose() {
    let cluster = Cluster::start(3, Vec::new()).await;
    let secret = |node, purpose| cluster.nodes[&node].derive_secret(purpose);
    assert_eq!([secret(2, "a"), secret(3, "a")], [secret(1, "a"); 2]);
    assert_ne!(secret(1, "a"), secret(1, "b"));
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_gets_no_lease_although_it_is_connected() {
    let cluster = Cluster::start(4, Vec::new()).await;
    let leaving = cluster.nodes[&1].leader().expect("the cluster is ready") % 4 + 1;
    let node = &cluster.nodes[&leaving];
    node.membership().remove_node(leaving).await.expect("it may leave");
    cluster.while_time_passes(node.left()).await;

    // Longer than a lease, and shorter than the others go on talking to it.
    cluster.while_time_passes(tokio::time::sleep(std::time::Duration::from_secs(3))).await;
    assert!(!node.cluster_status().has_lease);
}
