//! Tests restarts of a node with the maximum number of shards.

use serde_json::json;
use tollgate_test_support::node::Home;

#[tokio::test]
async fn a_node_with_as_many_shards_as_there_may_be_starts_again_and_again_on_its_data() {
    let node = Home::with_config("cluster: {shards: 256}").start();
    node.put_limit("mine", json!({"by": ["user"], "rate": 300, "per": "1h"})).await;
    // Something in most shards. So many groups keep a debug build busy: what it does not decide in time is of no matter here.
    for user in 0..300 {
        node.acquire(&user.to_string()).await;
    }
    let mut node = node;
    for restart in 1..=3 {
        let (code, log, home) = node.stop();
        assert_eq!(code, Some(0), "restart {restart}: {log}");
        node = home.start();
        assert_eq!(node.get("/v1/limits/mine").await.body["rate"], json!(300), "restart {restart}");
    }
}
