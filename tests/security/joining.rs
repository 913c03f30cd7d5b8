//! Tests joining a cluster with a join token.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};

use serde_json::json;
use tollgate_test_support::binary::tollgate;
use tollgate_test_support::cluster::{Cluster, Place, READY, patient_places};

/// A node that is alone, and two others that are not started yet; none has a key.
async fn alone() -> (Cluster, Vec<Place>) {
    let places: Vec<_> =
        patient_places(3).into_iter().map(|place| place.with("TOLLGATE_CLUSTER__KEY_FILE", "")).collect();
    let mut cluster = Cluster::at(&[]);
    let first = cluster.add(&places[0], &[]);
    cluster.start(first);
    cluster.ready().await;
    (cluster, places)
}

fn make_token(place: &Place) -> Output {
    let url = format!("http://{}", place.http);
    tollgate().args(["cluster", "token", "--url", &url]).output().expect("the binary starts")
}

/// Ports on which a node listens.
fn listening(place: &Place) -> usize {
    let (host, _) = place.http.rsplit_once(':').expect("it has a port");
    let listed = Command::new("ss").args(["-Hltn", "src", host]).output().expect("ss runs");
    String::from_utf8(listed.stdout).expect("it is text").lines().count()
}

#[tokio::test]
async fn a_node_that_is_alone_opens_its_port_with_the_first_token() {
    let (mut cluster, places) = alone().await;

    // Only the process that founds a cluster listens for the calls of an earlier one.
    cluster.kill(1);
    cluster.start(1);
    cluster.ready().await;
    assert_eq!(listening(&places[0]), 1, "HTTP only");
    cluster.put_limit(1, "only", json!({"match": {"endpoint": "only"}, "rate": 3, "per": "1h"})).await;
    assert_eq!(cluster.acquire(1, "only", "a").await.status, 200);

    let made = make_token(&places[0]);
    let folder = tempfile::tempdir().expect("a folder can be made");
    let token = folder.path().join("token");
    fs::write(&token, &made.stdout).expect("it can be written");
    assert_eq!(listening(&places[0]), 2, "{made:?}");
    let file = token.to_str().expect("it is text").to_owned();
    let join = |number: &'static str| ["--node", number, "--join", &places[0].peer, "--join-token-file", &file];
    let second = cluster.add(&places[1], &join("2"));

    // Whoever can read the token could join with it.
    fs::set_permissions(&token, Permissions::from_mode(0o644)).expect("it is ours");
    cluster.start(second);
    assert_eq!(cluster.ended(second, READY).await, Some(2));
    let log = cluster.log(second);
    assert!(log.contains("token is accessible to all users"), "{log}");
    fs::set_permissions(&token, Permissions::from_mode(0o600)).expect("it is ours");
    cluster.start(second);
    cluster.ready().await;
    assert_eq!(cluster.acquire(2, "only", "a").await.status, 200);

    // Both know each other from then on, whoever is started first, and with the token that is spent.
    for node in [1, 2] {
        cluster.kill(node);
    }
    cluster.start(2);
    cluster.start(1);
    cluster.ready().await;

    // Another node has to have a token of its own.
    let third = cluster.add(&places[2], &join("3"));
    cluster.start(third);
    assert_eq!(cluster.ended(third, READY).await, Some(2));
    let log = cluster.log(third);
    assert!(log.contains("was already used") && log.contains("tollgate cluster token"), "{log}");
}
