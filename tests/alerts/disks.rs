//! Deletes the data directory of a running node. The other nodes must send one alert. If they have no quorum, the
//! affected node must send it.

use reqwest::Method;
use serde_json::json;
use tokio::time::sleep;
use tollgate_test_support::capture::Answering;
use tollgate_test_support::cluster::places;
use tollgate_test_support::wait::until;

use crate::scene::{CALM, SOON, Scene};

const RULE: &str = "disk";

/// Nodes of which only a failed disk is told.
async fn scene(nodes: usize) -> Scene {
    let rules = json!({RULE: {"metric": "disk_failed", "fire": 0, "receivers": ["slack", "webhook"]}});
    Scene::at(places(nodes), |_| "127.0.0.1".to_owned(), json!({"rules": rules})).await
}

fn delete_data(scene: &Scene, node: usize) {
    std::fs::rename(scene.data(node), scene.data(node).with_extension("removed")).expect("it is there");
}

async fn check_told_once(nodes: usize, evaluates: bool) {
    let scene = scene(nodes).await;
    scene.capture.answers("slack", &[Answering::Says(503, "", ""), Answering::Fine]);
    let evaluator = scene.evaluator().await;
    let failed = if evaluates { evaluator } else { evaluator % nodes + 1 };
    delete_data(&scene, failed);

    // A write stops group 0 there at once, before it hears of another leader.
    let limit = json!({"rate": 1, "per": "1s"});
    let is_refused = async || {
        let put = scene.cluster.ask(failed, Method::PUT, "/v1/limits/l", limit.clone()).await;
        put.is_ok_and(|put| put.status == 503)
    };
    until("the node takes no changes", SOON, is_refused).await;
    let is_told = async || scene.told_of("slack", RULE).iter().any(|told| told.is_taken);
    until("Slack is told at the second attempt", SOON, is_told).await;
    sleep(CALM).await;

    for (receiver, attempts) in [("slack", &[false, true][..]), ("webhook", &[true])] {
        let told = scene.told_of(receiver, RULE);
        assert_eq!(told.iter().map(|told| told.is_taken).collect::<Vec<_>>(), attempts, "{told:?}");
        assert!(told.iter().all(|told| told.status == "firing" && (told.node == failed) == (nodes < 3)), "{told:?}");
    }
}

#[tokio::test]
async fn of_three_nodes_another_tells_of_a_failed_disk() {
    check_told_once(3, true).await;
}

#[tokio::test]
async fn a_node_without_a_quorum_of_others_tells_of_its_failed_disk_itself() {
    for (nodes, evaluates) in [(1, true), (2, true), (2, false)] {
        check_told_once(nodes, evaluates).await;
    }
}

#[tokio::test]
async fn a_silence_holds_for_a_node_that_tells_of_its_failed_disk_itself_until_it_ends() {
    let scene = scene(1).await;
    let silence = json!({"matchers": {"rule": RULE}, "duration_ms": 6_000, "author": "eve"});
    let silence = scene.cluster.ask(1, Method::POST, "/v1/silences", silence).await.expect("it answers");
    delete_data(&scene, 1);
    until("the webhook is told", SOON, async || !scene.told_of("webhook", RULE).is_empty()).await;

    let told_ms = scene.capture.seen_by("webhook")[0].body["at_ms"].as_i64().expect("it tells its time");
    assert!(told_ms >= silence.body["until_ms"].as_i64().expect("the silence is made"), "{told_ms}: {silence:?}");
}
