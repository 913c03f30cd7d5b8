//! Tests that a leader crash neither loses nor duplicates the usage that a cluster mirrors to Redis.

use serde_json::json;
use tollgate_test_support::cluster::{Cluster, HEALED, patient_places};
use tollgate_test_support::redis_server::Redis;
use tollgate_test_support::wait::until;

/// Asks these nodes in turns, and returns how many requests were admitted.
async fn admitted(cluster: &Cluster, nodes: &[usize], times: usize) -> u64 {
    let mut admitted = 0;
    for node in nodes.iter().cycle().take(times) {
        let answer = cluster.post(*node, "/v1/acquire", json!({"endpoint": "search"})).await;
        admitted += u64::from(answer.status == 200);
    }
    admitted
}

#[tokio::test]
async fn a_leader_that_is_killed_loses_and_doubles_nothing_in_redis() {
    let redis = Redis::start().await;
    let url = format!("redis://127.0.0.1:{}", redis.port);
    let places: Vec<_> = patient_places(3).into_iter().map(|place| place.with("TOLLGATE_REDIS__URL", &url)).collect();
    let mut cluster = Cluster::of(&places).await;
    cluster.put_limit(1, "search", json!({"match": {"endpoint": "search"}, "rate": 5_000, "per": "1h"})).await;
    let requests = || redis.number("ZCARD app:search:requests");
    let begun = tokio::time::Instant::now();
    let mut all = admitted(&cluster, &[1, 2, 3], 99).await;
    until("Redis has all", HEALED, async || requests() == all).await;

    // Each node is killed once, so the one that leads the bucket is.
    for killed in 1..=3 {
        cluster.kill(killed);
        let others: Vec<usize> = (1..=3).filter(|node| *node != killed).collect();
        all += admitted(&cluster, &others, 100).await;
        cluster.start(killed);
        cluster.ready().await;
    }
    assert!(all > 300, "{all} were admitted");
    until("Redis has all", HEALED, async || requests() == all).await;
    let remaining = cluster.get(1, "/v1/buckets/search").await.body["remaining"].as_u64().expect("a number");
    let refilled = (begun.elapsed() * 5_000 / 3_600).as_secs();
    assert!(remaining <= 5_000 - all + refilled, "{remaining} are left after {all}");
}

#[tokio::test]
async fn all_nodes_together_charge_legacy_usage_to_an_inline_limit_once() {
    let redis = Redis::start().await;
    let url = format!("redis://127.0.0.1:{}", redis.port);
    let places: Vec<_> = patient_places(3).into_iter().map(|place| place.with("TOLLGATE_REDIS__URL", &url)).collect();
    let mut cluster = Cluster::of(&places).await;
    let remaining = async |cluster: &Cluster, node| {
        let peek = json!({"endpoint": "users", "cost": 0, "limit": {"rate": 10, "per": "1d"}});
        cluster.post(node, "/v1/acquire", peek).await.body["remaining"].clone()
    };

    (0..3).for_each(|_| redis.admit("users"));
    let first = tokio::join!(remaining(&cluster, 1), remaining(&cluster, 2));
    assert_eq!(first, (json!(7), json!(7)));

    cluster.kill(1);
    until("the bucket has a leader", HEALED, async || remaining(&cluster, 2).await == 7).await;
    redis.admit("users");
    until("another node continues", HEALED, async || remaining(&cluster, 3).await == 6).await;
}
