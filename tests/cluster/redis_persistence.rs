//! Tests that a wiped, recovered or restored cluster counts the last minute's requests in Redis exactly once.

use std::path::Path;

use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::{Cluster, Place, READY};
use tollgate_test_support::redis_server::Redis;
use tollgate_test_support::wait::until;

use crate::durable_state::{offline, output};
use crate::rejoining::{lose_all_but, small_places, wipe};

/// Three founders that share a configured limit of 10 a day through Redis, and write audit files.
pub(crate) fn sharing_places(folder: &Path, redis: &Redis) -> Vec<Place> {
    let (config, url) = (folder.join("tollgate.yaml"), format!("redis://127.0.0.1:{}", redis.port));
    let limit = "{name: search, match: {endpoint: search}, rate: 10, per: 1d, max_loss: 0}";
    std::fs::write(&config, format!("redis: {{url: '{url}'}}\nlimits: [{limit}]\n")).unwrap();
    let configured = |(node, place): (usize, Place)| {
        let audit = folder.join(format!("audit-{node}"));
        place.with("TOLLGATE_CONFIG", config.to_str().unwrap()).with("TOLLGATE_AUDIT__FILE", audit.to_str().unwrap())
    };
    (1..).zip(small_places(folder, 3)).map(configured).collect()
}

/// A request for the configured limit, and one with an equal inline limit.
fn requests(cost: u64) -> [Value; 2] {
    let inline = json!({"endpoint": "users", "cost": cost, "limit": {"rate": 10, "per": "1d"}});
    [json!({"endpoint": "search", "cost": cost}), inline]
}

/// Spends `units` of both limits, checks what remains, and waits until Redis has all usage.
pub(crate) async fn spend(cluster: &Cluster, redis: &Redis, units: u64, remaining: u64) {
    let nodes = cluster.started();
    for (left, node) in (remaining..remaining + units).rev().zip(nodes.iter().cycle()) {
        for request in requests(1) {
            let response = cluster.post(*node, "/v1/acquire", request.clone()).await;
            assert_eq!((response.status, &response.body["remaining"]), (200, &json!(left)), "{request}: {response:?}");
        }
    }
    let is_mirrored = async || [redis.requests("search"), redis.requests("users")] == [10 - remaining; 2];
    until("Redis has all requests", READY, is_mirrored).await;
}

#[tokio::test]
async fn each_wiped_cluster_takes_over_the_usage_of_its_predecessors() {
    let (temporary, redis) = (tempfile::tempdir().unwrap(), Redis::start().await);
    let folder = temporary.path();
    let mut cluster = Cluster::at(&sharing_places(folder, &redis));
    for (founding, (units, remaining)) in (1..).zip([(4, 6), (3, 3), (3, 0)]) {
        cluster.start_all().await;
        spend(&cluster, &redis, units, remaining).await;
        let first_entries = || {
            let lines = std::fs::read_to_string(folder.join("audit-1")).unwrap();
            lines
                .lines()
                .filter(|line| serde_json::from_str::<Value>(line).is_ok_and(|line| line["number"] == 1))
                .count()
        };
        until("the audit file has each cluster's first entry", READY, async || first_entries() == founding).await;
        cluster.numbers().for_each(|node| cluster.kill(node));
        wipe(folder, &[1, 2, 3]);
    }
}

#[tokio::test]
async fn a_recovery_doubles_no_usage_and_a_restore_forgets_none() {
    let (temporary, redis) = (tempfile::tempdir().unwrap(), Redis::start().await);
    let folder = temporary.path();
    let mut cluster = Cluster::of(&sharing_places(folder, &redis)).await;
    spend(&cluster, &redis, 3, 7).await;
    run(&cluster.urls()[0], &format!("backup --full {}", folder.join("full").display()), 0);

    lose_all_but(1, &mut cluster, folder).await;
    cluster.start(1);
    cluster.ready().await;
    spend(&cluster, &redis, 4, 3).await;

    cluster.kill(1);
    wipe(folder, &[1]);
    output(&mut offline(folder, "restore full --data node-2 --node 2"), 0);
    cluster.start_all().await;
    cluster.balanced().await;
    for peek in requests(0) {
        assert_eq!(cluster.post(1, "/v1/acquire", peek).await.body["remaining"], 3, "even while it is paused");
    }
    run(&cluster.urls()[0], "cluster resume", 0);
    spend(&cluster, &redis, 3, 0).await;
}
