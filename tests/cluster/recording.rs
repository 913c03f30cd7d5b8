//! Every node reports the recorded decisions of the whole cluster.

use std::time::Duration;

use serde_json::json;
use tollgate_test_support::cluster::{Cluster, patient_places};
use tollgate_test_support::wait::until;

const DEADLINE: Duration = Duration::from_secs(60);

#[tokio::test]
async fn recordings_are_merged_and_a_lost_node_is_named() {
    let mut cluster = Cluster::of(&patient_places(3)).await;
    cluster
        .put_limit(1, "api", json!({"match": {"endpoint": "recorded"}, "by": ["user"], "rate": 900, "per": "1d"}))
        .await;
    for node in [1, 2, 3] {
        until("a request is allowed", DEADLINE, async || cluster.acquire(node, "recorded", "ann").await.status == 200)
            .await;
    }

    until("the reports include all nodes", DEADLINE, async || {
        let activity = cluster.get(1, "/v1/activity?limit=api").await.body;
        let list = cluster.get(2, "/v1/decisions?limit=api&outcome=allowed").await.body;
        let replay =
            cluster.post(3, "/v1/replay", json!({"limit": {"name": "api", "rate": 1, "per": "1d"}})).await.body;
        activity["limits"][0]["keys"][0]["total"]["allowed"] == 3
            && (0..3).all(|index| list["decisions"][index]["node"] == 3 - index)
            && replay["newly_denied"].as_u64() >= Some(2)
    })
    .await;

    cluster.kill(3);
    until("the lost node is named", DEADLINE, async || {
        let activity = cluster.get(1, "/v1/activity?limit=api").await.body;
        activity["coverage"]["missing_nodes"] == json!([3]) && activity["limits"][0]["total"]["allowed"] == 2
    })
    .await;
}
