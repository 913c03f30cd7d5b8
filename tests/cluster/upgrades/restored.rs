//! Tests that an older release, which knows no pause, cannot join a restored cluster.

use tollgate_test_support::cluster::{Cluster, READY};
use tollgate_test_support::llm::MASTER_KEY;
use tollgate_test_support::node::Home;
use tollgate_test_support::wait::until;

use super::rolling::supports;
use super::{baseline, running};
use crate::durable_state::{offline, output, places_in};

/// The encoding extension of the oldest release that can report the reason.
const EXTENSION: u64 = 10;

#[tokio::test]
#[ignore = "needs an older binary: cargo xtask upgrade"]
async fn an_older_node_does_not_become_a_member_of_a_restored_cluster() {
    if !supports(&baseline(), EXTENSION) {
        return;
    }
    let original = Home::with_config(&format!("secrets: {{master_key: '{MASTER_KEY}'}}")).start();
    let folder = original.home.path();
    output(&mut offline(folder, &format!("backup --full full --url {}", original.url)), 0);
    output(&mut offline(folder, "restore full --data new-1"), 0);

    let places = places_in(folder, "new", 2);
    let mut restored = Cluster::of(&places[..1]).await;
    let older = restored.add(&running(&baseline(), places[1].clone()), &["--node", "2", "--join", &places[0].peer]);
    restored.start(older);
    until("the older node is rejected", READY, async || restored.log(older).contains("a version that supports it"))
        .await;
    assert_eq!(restored.get(1, "/v1/cluster").await.body["nodes"].as_array().map(Vec::len), Some(1));
}
