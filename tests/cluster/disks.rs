//! Tests a full or failed disk on one node. The other nodes keep serving, no unit is admitted twice, and the node
//! recovers when space is freed.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::cluster::{Cluster, HEALED, READY, patient_places};
use tollgate_test_support::small_disk::SmallDisk;
use tollgate_test_support::wait::until;

use crate::load::Load;

/// Room for a node's files, and a little more.
const ENOUGH_BYTES: u64 = 64 << 20;

/// Duration of the disk stays full: longer than elections, leases and horizons, and than the queue of writes does, which takes 2,048
/// requests before they wait: those of about 12 seconds of this load.
const FULL: Duration = Duration::from_secs(30);

/// The values of a limit whose document takes some 400 kB, so that some dozens of changes use up what a log has left.
const VALUES: usize = 1_500;
const VALUE_CHARACTERS: usize = 250;

/// More changes than any log has room for beyond its disk.
const MOST_CHANGES: u64 = 200;

async fn store(cluster: &Cluster, node: usize) -> Value {
    cluster.get(node, "/health").await.body["components"]["store"]["status"].clone()
}

/// Fills the disk of a node, and then its log and its reserve by large changes of a limit, until a write waits.
pub(crate) async fn fill(cluster: &Cluster, node: usize, disk: &SmallDisk) {
    disk.fill();
    let values: Vec<String> = (0..VALUES).map(|number| format!("{number:0>VALUE_CHARACTERS$}")).collect();
    for rate in 1..MOST_CHANGES {
        let limit = json!({"match": {"other": values}, "rate": rate, "per": "1h"});
        let answer = cluster.call(node % 3 + 1, Method::PUT, "/v1/limits/large", limit).await;
        assert!(matches!(answer.status, 200 | 201), "two of three have space: {answer:?}");
        let store = cluster.get(node, "/health").await.body["components"]["store"].clone();
        if store["detail"].as_str().is_some_and(|detail| !detail.contains("reserve")) {
            return;
        }
    }
    panic!("the disk does not fill up");
}

/// Waits until the disk of a node takes writes again.
pub(crate) async fn freed(cluster: &Cluster, node: usize, disk: &SmallDisk) {
    disk.free();
    until("the node stores again", HEALED, async || store(cluster, node).await == json!("ok")).await;
}

#[tokio::test]
async fn a_disk_that_fills_up_at_one_node_stops_nobody_and_admits_nothing_twice() {
    let Some(disk) = SmallDisk::mount(ENOUGH_BYTES) else { return };
    let mut places = patient_places(3);
    places[0].data = Some(disk.path().join("data"));
    let mut cluster = Cluster::at(&places);
    cluster.start_all().await;
    let load = Load::start(&cluster).await;
    fill(&cluster, 1, &disk).await;
    eprintln!("with a full disk, answers resume after {:?}", load.answers_resume(&[2, 3]).await);
    tokio::time::sleep(FULL).await;
    cluster.exact().await;
    freed(&cluster, 1, &disk).await;
    eprintln!("exact {:?} after there is space", cluster.exact().await);
    load.answers_resume(&[1, 2, 3]).await;
    cluster.ready().await;
    let leads_again = async || cluster.leads(1).await > 0;
    until("the node leads again, without a restart", HEALED, leads_again).await;
    load.checked().await;
}

#[tokio::test]
async fn the_others_take_over_the_idle_shards_of_a_node_whose_disk_has_failed() {
    let folder = tempfile::TempDir::new().expect("a temporary folder can be made");
    let mut places = patient_places(3);
    places[2].data = Some(folder.path().join("data"));
    let cluster = Cluster::of(&places).await;
    until("the node leads", HEALED, async || cluster.leads(3).await > 0).await;
    std::fs::rename(folder.path().join("data"), folder.path().join("removed")).expect("it is there");
    until("it notices", HEALED, async || store(&cluster, 3).await != json!("ok")).await;

    // This stops group 0 there. Without its lease the node decides nothing, so its shards never try to write.
    let limit = json!({"by": ["user"], "rate": 1, "per": "1h", "on_unavailable": "deny"});
    cluster.call(1, Method::PUT, "/v1/limits/l", limit).await;
    let all_are_decided = async || {
        for user in 0..64 {
            let answer = cluster.acquire(1, "e", &user.to_string()).await;
            if answer.status == 503 || answer.body["degraded"] == true {
                return false;
            }
        }
        true
    };
    until("every shard answers", READY, all_are_decided).await;
}
