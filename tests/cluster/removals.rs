//! Tests the confirmation and cancellation of a removal, and what `cluster wait` and `/health` report.

use serde_json::json;
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::{Cluster, HEALED, patient_places};
use tollgate_test_support::wait::until;

#[tokio::test]
async fn a_costly_removal_needs_a_confirmation_and_can_be_cancelled() {
    let mut cluster = Cluster::of(&patient_places(3)).await;
    let url = cluster.urls().remove(0);
    run(&url, "cluster wait --timeout 1m", 0);
    assert!(run(&url, "cluster remove 2", 2).contains("no longer survive"));
    assert!(run(&url, "cluster prune --keep 2", 2).contains("confirm with --force"));

    cluster.kill(3);
    until("node 3 is down", HEALED, async || cluster.get(1, "/v1/cluster").await.body["nodes"][2]["alive"] == false)
        .await;
    cluster.exact().await;
    assert!(run(&url, "cluster wait --timeout 1s", 1).contains("cannot reach node 3"));
    assert!(run(&url, "cluster remove 2", 2).contains("to form a quorum"));
    run(&url, "cluster remove 2 --force", 0);
    assert_eq!(cluster.get(1, "/v1/cluster").await.body["nodes"][1]["duty"], "leaving");
    run(&url, "cluster undrain 2", 0);

    cluster.start(3);
    run(&url, "cluster wait --timeout 1m", 0);
    assert_eq!(cluster.get(2, "/v1/cluster").await.body["nodes"][1]["duty"], "serving");
}

#[tokio::test]
async fn health_covers_the_job_groups_of_other_nodes() {
    let places: Vec<_> = patient_places(3)
        .into_iter()
        .map(|place| place.with("TOLLGATE_CLUSTER__REPLICATION", "1").with("TOLLGATE_JOBS__GROUPS", "16"))
        .collect();
    let mut cluster = Cluster::of(&places).await;
    let jobs = async |cluster: &Cluster| cluster.get(1, "/health").await.body["components"]["jobs"]["status"].clone();
    until("all job groups are led", HEALED, async || jobs(&cluster).await == json!("ok")).await;
    assert!(run(&cluster.urls()[0], "cluster wait --timeout 1s", 1).contains("must stay up"));
    cluster.kill(2);
    until("the job groups of node 2 are missed", HEALED, async || jobs(&cluster).await == json!("unavailable")).await;
}
