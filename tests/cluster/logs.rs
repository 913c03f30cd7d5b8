//! Tests that nodes keep running when they cannot write their log output.

use serde_json::json;
use tollgate_test_support::cluster::{Cluster, HEALED, Place, places};
use tollgate_test_support::wait::until;

/// A place of a node whose stderr is a disk without room.
fn without_room_for_a_log(place: Place) -> Place {
    let prefix = ["sh", "-c", "exec \"$@\" 2> /dev/full", "sh"].map(str::to_owned).to_vec();
    Place { prefix, ..place }
}

/// Waits until a node says which of the nodes are connected to it.
async fn until_connected(cluster: &Cluster, node: usize, expected: [bool; 3]) {
    let is_so = async || {
        let answer = cluster.get(node, "/v1/cluster").await;
        let alive = |index: usize| answer.body["nodes"][index]["alive"] == json!(true);
        [0, 1, 2].map(alive) == expected
    };
    until("the cluster is shown as it is", HEALED, is_so).await;
}

#[tokio::test]
async fn a_log_that_cannot_be_written_ends_no_node_and_a_peer_that_is_started_anew_is_connected_again() {
    let mut cluster = Cluster::of(&places(3).into_iter().map(without_room_for_a_log).collect::<Vec<_>>()).await;
    for _ in 0..2 {
        until_connected(&cluster, 1, [true; 3]).await;
        cluster.kill(3);
        until_connected(&cluster, 1, [true, true, false]).await;
        cluster.start(3);
        for node in 1..=3 {
            until_connected(&cluster, node, [true; 3]).await;
        }
    }
    cluster.ready().await;
}
