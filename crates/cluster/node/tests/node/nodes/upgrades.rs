//! Tests the rise of the cluster version, and the rejection of nodes that are too old.

use tollgate_metadata::version::PREVIOUS_VERSION;
use tollgate_node::{Bootstrap, CLUSTER_VERSION, NodeOptions, Obstacle, TooOld};
use tollgate_storage::StorageHealth;

use super::cluster::{Cluster, slow};

fn previous_release(options: &mut NodeOptions) {
    options.startup.supported_version = Some(PREVIOUS_VERSION);
}

fn this_release(_: &mut NodeOptions) {}

async fn restart(cluster: &mut Cluster, node: u64, release: fn(&mut NodeOptions)) {
    cluster.stop(node).await;
    cluster.configure = release;
    cluster.start_nodes(&[node]).await;
}

/// Returns a cluster of the previous release in which nodes 1 and 2 are upgraded. A user has spent one of ten units.
async fn partly_upgraded() -> Cluster {
    let mut cluster = Cluster::settled(3, vec![slow("a")], previous_release).await;
    assert!(cluster.acquire(1, "ann", 1).await.allowed);
    for node in [1, 2] {
        restart(&mut cluster, node, this_release).await;
    }
    cluster
}

async fn assert_blocked(cluster: &Cluster, obstacle: Obstacle) {
    cluster.run(5_000).await;
    assert_eq!(cluster.timed(cluster.nodes[&1].await_finalization()).await.0, Err(obstacle));
    assert!(cluster.nodes.values().all(|node| node.cluster_version() == PREVIOUS_VERSION));
}

async fn assert_rises(cluster: &Cluster) {
    let has_risen = |cluster: &Cluster| cluster.nodes.values().all(|node| node.cluster_version() == CLUSTER_VERSION);
    cluster.timed(cluster.until("the version has risen", has_risen)).await;
    assert_eq!(cluster.nodes[&1].await_finalization().await, Ok(false));
    assert_eq!(cluster.timed(cluster.admitted("ann")).await.0, 9);
}

#[tokio::test(start_paused = true)]
async fn the_version_rises_by_itself_once_the_last_member_is_upgraded() {
    let mut cluster = partly_upgraded().await;
    assert_blocked(&cluster, Obstacle::NotUpgraded(3)).await;
    restart(&mut cluster, 3, this_release).await;
    assert_rises(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_down_may_return_with_the_previous_release() {
    let mut cluster = partly_upgraded().await;
    cluster.stop(2).await;
    restart(&mut cluster, 3, this_release).await;
    assert_blocked(&cluster, Obstacle::Down(2)).await;
    restart(&mut cluster, 2, previous_release).await;
    assert_blocked(&cluster, Obstacle::NotUpgraded(2)).await;
    restart(&mut cluster, 2, this_release).await;
    assert_rises(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn the_version_waits_for_a_full_disk() {
    let mut cluster = partly_upgraded().await;
    cluster.storage(2).set_health(Some(StorageHealth::Full { reason: "test".into() }));
    restart(&mut cluster, 3, this_release).await;
    assert_blocked(&cluster, Obstacle::FaultyDisk(2)).await;
    cluster.storage(2).set_health(None);
    assert_rises(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn the_removal_of_a_lost_member_lets_the_version_rise() {
    let mut cluster = partly_upgraded().await;
    cluster.kill(3).await;
    assert_blocked(&cluster, Obstacle::Down(3)).await;
    assert_eq!(cluster.timed(cluster.nodes[&1].membership().remove_node(3)).await.0, Ok(()));
    assert_rises(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_of_the_previous_release_cannot_join_after_the_rise() {
    let mut cluster = Cluster::settled(3, vec![slow("a")], this_release).await;
    cluster.replace_machine(4);
    cluster.configure = previous_release;
    let joining = cluster.try_start(4, Bootstrap::Join { contact: 1, address: "memory:1".to_owned() });
    let error = cluster.timed(joining).await.0.err().expect("the node is rejected");
    assert!(error.to_string().contains("too old"), "{error}");
    assert_eq!(cluster.nodes[&1].cluster_status().nodes.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_node_gives_up_among_members_that_are_older_than_the_previous_release() {
    let cluster = Cluster::settled(3, vec![slow("a")], previous_release).await;
    cluster.wires.state().versions.extend([(2, PREVIOUS_VERSION - 1), (3, PREVIOUS_VERSION - 1)]);
    let verdict = cluster.timed(cluster.nodes[&1].outnumbered()).await.0;
    assert_eq!(verdict, TooOld(2));
    assert!(verdict.to_string().contains("stop all nodes"));
}
