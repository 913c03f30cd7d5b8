//! Tests nodes that start from a copied or moved data directory.

use std::io::Write;
use std::time::Duration;

use serde_json::json;
use tollgate_test_support::binary::tollgate;
use tollgate_test_support::cluster::{Cluster, READY, places};

/// Twice the age from which a copy is detected.
const AGE: Duration = Duration::from_secs(4);

/// Starts a node on its copy, which has to end with the reason.
async fn expect_refusal(cluster: &mut Cluster, node: usize) {
    let before = cluster.log(node).len();
    cluster.start(node);
    assert_eq!(cluster.ended(node, READY).await, Some(2));
    let log = &cluster.log(node)[before..];
    assert!(log.contains("is an old copy") && log.contains("empty directory"), "{log}");
    assert!(!log.contains("applied configured limits"), "it has answered: {log}");
}

#[tokio::test]
async fn a_snapshot_of_a_running_voter_is_refused_although_all_have_restarted_since() {
    let mut cluster = Cluster::of_three().await;
    cluster.pause(1);
    cluster.copy_data(1);
    cluster.resume(1);
    tokio::time::sleep(AGE).await;
    cluster.numbers().for_each(|node| cluster.kill(node));

    cluster.swap_data(1);
    cluster.start(2);
    expect_refusal(&mut cluster, 1).await;
    cluster.kill(2);
    expect_refusal(&mut cluster, 1).await;

    // The original is none the worse for it.
    cluster.swap_data(1);
    cluster.start_all().await;
}

#[tokio::test]
async fn a_directory_that_is_moved_while_its_node_is_down_is_taken() {
    for nodes in [1, 3] {
        let mut cluster = Cluster::of(&places(nodes)).await;
        cluster.kill(1);
        cluster.copy_data(1);
        cluster.swap_data(1);
        cluster.start(1);
        cluster.ready().await;
    }
}

#[tokio::test]
async fn a_copy_from_when_the_node_was_alone_does_not_answer_beside_the_cluster() {
    for has_key in [true, false] {
        let mut places = places(2);
        if !has_key {
            places = places.into_iter().map(|place| place.with("TOLLGATE_CLUSTER__KEY_FILE", "")).collect();
        }
        let mut cluster = Cluster::at(&[]);
        cluster.add(&places[0], &[]);
        cluster.start_all().await;
        cluster.kill(1);
        cluster.copy_data(1);
        cluster.start_all().await;

        let made = tollgate().args(["cluster", "token", "--url", &cluster.urls()[0]]).output().expect("it starts");
        let mut token = tempfile::NamedTempFile::new().expect("a file can be made");
        token.write_all(&made.stdout).expect("it can be written");
        let join =
            ["--node", "2", "--join", &places[0].peer, "--join-token-file", token.path().to_str().expect("text")];
        cluster.add(&places[1], if has_key { &join[..4] } else { &join });
        cluster.start(2);
        cluster.ready().await;
        cluster.put_limit(1, "later", json!({"rate": 1, "per": "1h"})).await;
        tokio::time::sleep(AGE).await;

        cluster.kill(1);
        cluster.swap_data(1);
        expect_refusal(&mut cluster, 1).await;
    }
}
