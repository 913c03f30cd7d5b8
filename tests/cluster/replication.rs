//! Tests changes of the replication factor under load.

use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::{Cluster, Place, READY, patient_places};
use tollgate_test_support::wait::until;

use crate::load::Load;

async fn until_replicas(cluster: &Cluster, count: usize) {
    cluster.ready().await;
    until("every shard has its replicas", 4 * READY, async || {
        let shards = cluster.get(1, "/v1/cluster").await.body["shards"].take();
        let is_balanced = cluster.get(1, "/v1/cluster/replication").await.body["is_balanced"] == true;
        is_balanced
            && shards.as_array().unwrap().iter().all(|shard| shard["replicas"].as_array().unwrap().len() == count)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_factor_changes_to_five_and_back_although_nodes_crash() {
    let settings =
        [("TOLLGATE_CLUSTER__REPLICATION", "3"), ("TOLLGATE_CLUSTER__SHARDS", "5"), ("TOLLGATE_JOBS__GROUPS", "1")];
    let configured = |place| settings.iter().fold(place, |place: Place, (name, value)| place.with(name, value));
    let mut cluster = Cluster::of(&Vec::from_iter(patient_places(5).into_iter().map(configured))).await;
    let (url, load) = (cluster.urls().remove(0), Load::start(&cluster).await);
    assert!(run(&url, "cluster replication 1", 2).contains("force"));

    run(&url, "cluster replication 5", 0);
    cluster.kill(2);
    cluster.start(2);
    until_replicas(&cluster, 5).await;
    let advice = "run `tollgate cluster replication 3`";
    assert!(cluster.log(2).contains(advice), "a setting that differs names the command");
    assert!(cluster.get(1, "/v1/doctor").await.body.to_string().contains(advice));

    cluster.kill(4);
    cluster.kill(5);
    cluster.exact().await;
    cluster.start(4);
    cluster.start(5);
    cluster.ready().await;

    run(&url, "cluster replication 3", 0);
    cluster.kill(3);
    cluster.start(3);
    until_replicas(&cluster, 3).await;
    load.answers_resume(&[1, 2, 3, 4, 5]).await;
    load.checked().await;
    assert_eq!(cluster.get(1, "/v1/audit").await.body.to_string().matches("replication_changed").count(), 2);
}
