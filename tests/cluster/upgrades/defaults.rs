//! Tests that a file's limits get the new default algorithm with their usage, and that other limits keep theirs.

use serde_json::json;
use tollgate_test_support::cluster::{Cluster, READY, patient_places};
use tollgate_test_support::node::Home;
use tollgate_test_support::wait::until;

use super::rolling::install;
use super::{baseline, running};

const USERS: usize = 12;

#[tokio::test]
#[ignore = "needs an older binary: cargo xtask upgrade"]
async fn a_daily_rate_in_the_file_becomes_a_window_and_keeps_its_usage() {
    let home = Home::with_config("limits: [{name: file, match: {endpoint: e}, by: user, rate: 5/day}]\n");
    let link = |node: usize| home.path().join(node.to_string());
    (1..=3).for_each(|node| install(&baseline(), &link(node)));
    let config = home.config();
    let configured =
        patient_places(3).into_iter().map(|place| place.with("TOLLGATE_CONFIG", &config.to_string_lossy()));
    let places: Vec<_> = (1..).zip(configured).map(|(node, place)| running(&link(node), place)).collect();
    let mut cluster = Cluster::of(&places).await;
    cluster.put_limit(1, "api", json!({"match": {"endpoint": "e"}, "by": "user", "rate": "5/day"})).await;

    for node in cluster.numbers() {
        for user in 0..USERS {
            assert_eq!(cluster.acquire(node, "e", &user.to_string()).await.status, 200);
        }
        cluster.stop(node, READY).await;
        install(&tollgate_test_support::binary::path(), &link(node));
        cluster.start(node);
        cluster.ready().await;
    }

    let algorithm = async |name: &str| cluster.get(1, &format!("/v1/limits/{name}")).await.body["algorithm"].take();
    until("the file's limit is a window", READY, async || algorithm("file").await == "sliding_window").await;
    assert_eq!(algorithm("api").await, "token_bucket");
    for (limit, user) in ["file", "api"].into_iter().flat_map(|limit| (0..USERS).map(move |user| (limit, user))) {
        assert_eq!(cluster.remaining(1, limit, &user.to_string()).await, 2, "{limit} of user {user}");
    }
}
