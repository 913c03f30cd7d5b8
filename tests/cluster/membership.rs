//! Adds, drains and removes nodes under load. Decisions must stay correct, and no token may be lost.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::cluster::{Cluster, Place, patient_places};
use tollgate_test_support::wait::until;

use crate::load::Load;

/// Deadline of all shards to move.
const MOVED: Duration = Duration::from_secs(30);

#[tokio::test]
async fn a_node_joins_another_drains_and_leaves_and_no_token_is_lost() {
    let places = patient_places(4);
    let (three, fourth) = places.split_at(3);
    let mut cluster = Cluster::of(three).await;
    let saved = json!({"match": {"endpoint": "saved"}, "by": ["user"], "rate": 1, "per": "24h", "burst_limit": 100});
    cluster.put_limit(1, "saved", saved).await;
    let load = Load::start(&cluster).await;
    for user in 0..32 {
        let answer = cluster.acquire(user % 3 + 1, "saved", &user.to_string()).await;
        assert_eq!((answer.status, &answer.body["degraded"]), (200, &json!(false)), "{answer:?}");
    }
    let joining = cluster.add(&fourth[0], &["--node", "4", "--join", &three[1].peer]);
    cluster.start(joining);
    cluster.ready().await;
    until("the new node leads some shards", MOVED, async || cluster.leads(4).await > 0).await;

    let drained = cluster.post(1, "/v1/cluster/nodes/2/drain", json!({})).await;
    assert_eq!(drained.status, 200, "{drained:?}");
    until("the drained node leads nothing", MOVED, async || cluster.leads(2).await == 0).await;

    load.keep_away(2);
    let removed = cluster.call(3, Method::DELETE, "/v1/cluster/nodes/2", Value::Null).await;
    assert_eq!(removed.status, 202, "{removed:?}");
    assert_eq!(cluster.ended(2, MOVED).await, Some(0), "{}", cluster.log(2));
    cluster.start(2);
    assert!(cluster.ended(2, MOVED).await.is_some_and(|code| code != 0), "its data is of no more use");
    assert!(cluster.log(2).contains("node 2 was removed from its cluster"), "{}", cluster.log(2));
    let status = cluster.get(1, "/v1/cluster").await.body;
    let numbers: Vec<_> = status["nodes"].as_array().expect("a list").iter().map(|node| node["id"].clone()).collect();
    assert_eq!(numbers, [1, 3, 4], "{status}");
    cluster.exact().await;
    for user in 0..32 {
        assert_eq!(cluster.remaining(3, "saved", &user.to_string()).await, json!(99), "user {user}");
    }
    load.checked().await;
}

#[tokio::test]
async fn a_node_that_was_removed_while_down_serves_at_neither_a_new_nor_its_old_address() {
    let (places, folder) = (patient_places(4), tempfile::tempdir().expect("a folder"));
    let mut cluster = Cluster::of(&places[..2]).await;
    let [original, moved] = [&places[2], &places[3]].map(|place| {
        let place = Place { data: Some(folder.path().join("data")), ..place.clone() };
        cluster.add(&place, &["--node", "3", "--join", &places[0].peer])
    });
    cluster.start(original);
    cluster.ready().await;
    cluster.kill(original);

    let members = async |cluster: &Cluster| cluster.get(1, "/v1/cluster").await.body["nodes"].as_array().map(Vec::len);
    let removed = cluster.call(1, Method::DELETE, "/v1/cluster/nodes/3", Value::Null).await;
    assert_eq!(removed.status, 202, "{removed:?}");
    until("the node is no member", MOVED, async || members(&cluster).await == Some(2)).await;

    cluster.start(moved);
    until("the node reports its removal", MOVED, async || {
        assert_eq!(members(&cluster).await, Some(2), "{}", cluster.log(moved));
        let log = cluster.log(moved);
        log.contains("does not list this node") || log.contains("node 3 was removed")
    })
    .await;
    cluster.kill(moved);

    cluster.start(original);
    assert!(cluster.ended(original, MOVED).await.is_some(), "{}", cluster.log(original));
    assert!(cluster.log(original).contains("was removed from its cluster"), "{}", cluster.log(original));
    assert_eq!(members(&cluster).await, Some(2));
}

#[tokio::test]
async fn the_configuration_of_a_joiner_changes_nothing_until_it_is_edited() {
    let (places, folder) = (patient_places(2), tempfile::tempdir().expect("a folder"));
    let mut cluster = Cluster::of(&places[..1]).await;
    let file = folder.path().join("joiner.yaml");
    let configure =
        |limits: Value| std::fs::write(&file, json!({"limits": limits}).to_string()).expect("it is written");
    let ban = json!({"name": "ban", "rate": 0});
    configure(json!([ban]));
    cluster.add(&places[1], &["--node", "2", "--join", &places[0].peer, "--config", file.to_str().expect("UTF-8")]);

    for status_of_added in [404, 200] {
        cluster.start(2);
        cluster.ready().await;
        assert_eq!(cluster.get(1, "/v1/limits/ban").await.status, 404);
        assert_eq!(cluster.get(1, "/v1/limits/added").await.status, status_of_added);
        cluster.kill(2);
        configure(json!([ban, {"name": "added", "rate": 1, "per": "1s"}]));
    }
}
