//! A data directory of the baseline release.

use std::fs;
use std::path::Path;
use std::process::Command;

use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::contents::{assert_kept, configured, describe, fill, must};
use super::{baseline, fixture, running};
use crate::cluster::{Cluster, Place, READY, places};
use crate::example_provider::Provider;
use crate::wait::until;

const ARCHIVE: &str = "data.tar.xz";
const DESCRIPTION: &str = "data.json";

/// A single node with few groups.
fn place(data: &Path) -> Place {
    let place = Place { data: Some(data.to_owned()), ..configured(places(1).remove(0)) };
    place.with("TOLLGATE_CLUSTER__SHARDS", "1").with("TOLLGATE_JOBS__GROUPS", "1")
}

fn tar(folder: &Path, arguments: &[&str]) {
    let status = Command::new("tar").current_dir(folder).arg("-Jf").arg(fixture(ARCHIVE)).args(arguments).status();
    assert!(status.expect("there is tar").success());
}

fn unpacked() -> TempDir {
    let data = tempfile::tempdir().expect("a folder can be made");
    tar(data.path(), &["-x"]);
    data
}

#[tokio::test]
async fn a_node_starts_on_data_of_the_baseline_and_has_all_of_it() {
    let data = unpacked();
    let cluster = Cluster::of(&[place(data.path())]).await;
    let before: Value = serde_json::from_slice(&fs::read(fixture(DESCRIPTION)).expect("it is kept")).expect("JSON");
    assert_kept(&before, &describe(&cluster, 1).await, "state");
    assert!(!data.path().join("state.damaged-1").exists(), "the snapshots were not read");
    for status in [200, 429] {
        assert_eq!(cluster.acquire(1, "token_bucket", "1").await.status, status, "one unit was left");
    }
}

#[tokio::test]
async fn data_of_a_later_format_is_refused_with_the_way_out() {
    let data = unpacked();
    fs::write(data.path().join("format"), "tollgate-storage 999\n").expect("it is ours");
    let mut cluster = Cluster::at(&[place(data.path())]).await;
    cluster.start(1);
    assert_eq!(cluster.ended(1, READY).await, Some(2));
    let log = cluster.log(1);
    assert!(log.contains("has format 999") && log.contains("use a newer release"), "{log}");
}

#[tokio::test]
#[ignore = "writes a fixture: cargo xtask upgrade --record"]
async fn record() {
    let data = tempfile::tempdir().expect("a folder can be made");
    let mut cluster = Cluster::of(&[running(&baseline(), place(data.path()))]).await;
    fill(&cluster, &Provider::start(&[])).await;
    force_snapshots(&cluster).await;
    fs::write(fixture(DESCRIPTION), format!("{:#}\n", describe(&cluster, 1).await)).expect("it can be written");
    assert_eq!(cluster.stop(1, READY).await.0, Some(0));
    tar(data.path(), &["-c", "--numeric-owner", "--exclude=lock", "--exclude=*.reserved", "--exclude=admin.sock", "."]);
}

/// Grows the logs of the shard and of group 0 until each has a snapshot, with entries that compress well.
async fn force_snapshots(cluster: &Cluster) {
    let snapshots = async || cluster.metric(1, "tollgate_snapshots_total").await;

    // Each change of a limit puts the shapes of all limits into the shard's log.
    let mut fillers = 0;
    while snapshots().await < 1.0 {
        cluster.put_limit(1, &format!("filler{fillers}"), json!({"rate": 1, "per": "1s"})).await;
        fillers += 1;
    }
    for filler in 0..fillers {
        must(cluster, Method::DELETE, &format!("/v1/limits/filler{filler}"), Value::Null).await;
    }

    let patch = async |config| must(cluster, Method::PATCH, "/v1/providers/example", json!({"config": config})).await;
    let before = snapshots().await;
    for _ in 0..150 {
        patch(json!({"filler": "x".repeat(16_000)})).await;
    }
    until("group 0 has a snapshot", READY, async || snapshots().await > before).await;
    patch(Value::Null).await;

    // Entries after the snapshots are replayed.
    must(cluster, Method::POST, "/v1/reserve", json!({"endpoint": "brief"})).await;
}
