//! Tests the upgrade of a cluster that has served anonymous clients on a network address.

use reqwest::Method;
use serde_json::Value;
use tollgate_test_support::cluster::{Cluster, Place, READY, places};
use tollgate_test_support::wait::until;

use crate::fixture::Fixture;

#[tokio::test]
async fn a_rolling_upgrade_halts_until_the_operator_decides_on_access() {
    let folder = Fixture::BASELINE.unpack("three-nodes.tar.xz");
    let recording: Value = Fixture::BASELINE.json("three-nodes.json");
    let recorded = |(number, mut place): (usize, Place)| {
        for (name, value) in recording["environment"].as_object().expect("a map") {
            place = place.with(name, value.as_str().expect("text"));
        }
        Place { data: Some(folder.path().join(number.to_string())), ..place }.with("TOLLGATE_RLS", "0.0.0.0:0")
    };
    let mut places: Vec<Place> = (1..).zip(places(3)).map(recorded).collect();
    places[1].environment.push(("TOLLGATE_AUTH".to_owned(), "{anonymous: [acquire, read]}".to_owned()));

    // Node 3 is not upgraded yet, so the cluster can still be rolled back.
    let mut cluster = Cluster::at(&places);
    (1..=2).for_each(|node| cluster.start(node));
    let responds = async |cluster: &Cluster, node, path, status, text| {
        let response = cluster.ask(node, Method::GET, path, Value::Null).await;
        response.is_ok_and(|response| response.status == status && response.body.to_string().contains(text))
    };
    until("node 1 names the decision", READY, async || {
        responds(&cluster, 1, "/ready", 503, "anonymous: [acquire, read]").await
    })
    .await;
    until("node 2 serves anonymous clients", READY, async || responds(&cluster, 2, "/v1/limits", 200, "limits").await)
        .await;
    assert!(!folder.path().join("1/admin.token").exists());

    cluster.start(3);
    until("node 1 requires a token", READY, async || responds(&cluster, 1, "/v1/limits", 401, "admin.token").await)
        .await;
    assert_eq!(cluster.get(2, "/v1/limits").await.status, 200);
    assert!(["1", "3"].iter().any(|node| folder.path().join(node).join("admin.token").exists()));
}
