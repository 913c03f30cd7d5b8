//! Tests that the current binary restores both kinds of recorded backup, and opens the data of a restored cluster.

use futures::future::join_all;
use serde_json::json;
use tempfile::TempDir;
use tollgate_test_support::binary::tollgate;
use tollgate_test_support::cluster::Cluster;
use tollgate_test_support::programs::libfaketime;

use super::{
    ONE_NODE, PAUSED, RESUMED, RecordedProviders, Recording, THREE_NODES, check_batch, check_provider_key,
    check_tokens, check_usage, differences, patterns, read,
};
use crate::fixture::{Fixture, output_of};
use crate::surface::assert_compatible;

#[tokio::test]
async fn a_backup_of_definitions_restores() {
    let Some(faketime) = libfaketime() else { return };
    let restore = async |fixture: Fixture| {
        let (mut recording, empty) =
            (Recording::read(fixture, ONE_NODE), TempDir::new().expect("a folder can be created"));
        let _providers = recording.start_providers().await;

        // Without the file, its limits can only come from the backup.
        recording.configuration = None;
        let cluster = Cluster::of(&recording.places(&faketime, &empty)).await;
        output_of(tollgate().args(["restore", "--url", &cluster.urls()[0]]).arg(fixture.path("backup.json")));

        // A restored token has a new id and a new secret.
        let mut expected = std::mem::take(&mut recording.responses);
        let tokens = expected.get_mut("/v1/tokens").and_then(|list| list["tokens"].as_array_mut());
        for token in tokens.expect("tokens are recorded") {
            *token = json!({"scopes": token["scopes"], "prefixes": token["prefixes"]});
        }
        let limits = expected.get_mut("/v1/limits").and_then(|list| list["limits"].as_array_mut());
        for limit in limits.expect("limits are recorded") {
            if limit["name"].as_str().is_some_and(|name| name.starts_with("file-")) {
                (limit["source"], limit["on_unavailable"]) = (json!("api"), json!("local"));
            }
        }

        let mut found = Vec::new();
        for path in ["/v1/limits", "/v1/providers", "/v1/routes", "/v1/tokens", "/v1/sizing/bounds"] {
            let Some(recorded) = expected.get(path) else { continue };
            let recorded = &Recording::with_default_algorithms(path, recorded.clone());
            differences(&format!("GET {path} $"), recorded, &read(&cluster, 1, path).await, &mut found);
        }
        found.extend(recording.matching_differences(&cluster).await);
        assert_compatible("the restored cluster", fixture.0, &found);
        check_provider_key(&cluster).await;
        if fixture == Fixture::SHARED {
            patterns::check_meaning(&cluster).await;
        }
    };
    join_all(Fixture::ALL.map(restore)).await;
}

/// Restores the full backup of a recorded cluster into one node.
async fn restores_whole(fixture: Fixture, name: &str) {
    let Some(faketime) = libfaketime() else { return };
    let (mut recording, folder) = (Recording::read(fixture, name), TempDir::new().expect("a folder can be created"));
    let providers = recording.start_providers().await;
    let place = recording.places(&faketime, &folder).remove(0);
    let mut restore = tollgate();
    restore.arg("restore").arg(fixture.path(&format!("{name}.backup"))).arg("--data").arg(folder.path().join("1"));
    output_of(restore.args(["--node", "1"]).envs(place.environment.clone()));
    let (resp, cluster) = (place.resp(), Cluster::of(&[place]).await);
    resume(&recording, &cluster, &providers).await;

    // The successor has other members, and a backup cannot contain the audit entry of its own completion.
    recording
        .responses
        .retain(|path, response| path != "/v1/cluster" && response["entries"][0]["action"] != "full_backup_stored");
    recording.responses.append(&mut recording.restored_buckets);
    assert_compatible("the restored cluster", fixture.0, &recording.differences_at(&cluster, 1).await);
    check_successor(fixture, &recording, &cluster, &resp, &providers).await;
}

/// Checks that the cluster is paused, and ends the pause.
async fn resume(recording: &Recording, cluster: &Cluster, providers: &RecordedProviders) {
    let (batch, account) = recording.provider_batch.as_ref().zip(providers.account.as_ref()).expect("it is recorded");
    batch.check_untouched(cluster, account).await;
    assert_eq!(cluster.post(1, "/v1/cluster/resume", json!({})).await.status, 202);
}

/// Checks that a restored cluster enforces what its original did, and finishes its batches.
async fn check_successor(
    fixture: Fixture,
    recording: &Recording,
    cluster: &Cluster,
    resp: &str,
    providers: &RecordedProviders,
) {
    assert_compatible("the restored cluster", fixture.0, &recording.behavior_differences(cluster, resp).await);

    // A successor settles no old reservation, so it refunds nothing for the provider batch either.
    for round in &recording.rounds {
        check_usage(cluster, round).await;
        check_tokens(cluster, round).await;
    }
    if fixture == Fixture::SHARED {
        patterns::check_meaning(cluster).await;
        patterns::check_usage(cluster).await;
    }
    check_batch(cluster, &recording.batch, &providers.example).await;
    check_provider_key(cluster).await;
    let (batch, account) = recording.provider_batch.as_ref().zip(providers.account.as_ref()).expect("it is recorded");
    batch.check_collection(cluster, account).await;
}

#[tokio::test]
async fn a_full_backup_of_one_node_restores_whole() {
    join_all([Fixture::SHARED, Fixture::BASELINE].map(|fixture| restores_whole(fixture, ONE_NODE))).await;
}

#[tokio::test]
async fn a_full_backup_of_three_nodes_restores_whole() {
    join_all([Fixture::SHARED, Fixture::BASELINE].map(|fixture| restores_whole(fixture, THREE_NODES))).await;
}

#[tokio::test]
async fn a_full_backup_of_a_paused_cluster_restores_whole() {
    restores_whole(Fixture::BASELINE, PAUSED).await;
}

/// Opens the data directory of a restored cluster.
async fn successor_opens_whole(name: &str) {
    let Some(faketime) = libfaketime() else { return };
    let fixture = Fixture::BASELINE;
    let (recording, data) = (Recording::read(fixture, name), fixture.unpack(&format!("{name}.tar.xz")));
    let providers = recording.start_providers().await;
    let places = recording.places(&faketime, &data);
    let cluster = Cluster::of(&places).await;

    let mut found = recording.differences_at(&cluster, 1).await;
    found.extend(recording.backup_time_difference(&cluster).await);
    assert_compatible("the restored cluster", fixture.0, &found);
    if name == PAUSED {
        resume(&recording, &cluster, &providers).await;
    }
    check_successor(fixture, &recording, &cluster, &places[0].resp(), &providers).await;
}

#[tokio::test]
async fn a_paused_cluster_opens_whole_and_stays_paused() {
    successor_opens_whole(PAUSED).await;
}

#[tokio::test]
async fn a_resumed_cluster_opens_whole_and_runs_its_batches() {
    successor_opens_whole(RESUMED).await;
}
