//! Tests that a node opens a data directory from the baseline release, and rejects one in a newer format.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use tollgate_test_support::cluster::{Cluster, Place, READY, places};

use super::contents::{assert_kept, configured, describe};
use super::fixture;

const ARCHIVE: &str = "data.tar.xz";
const DESCRIPTION: &str = "data.json";

/// A single node with few groups.
fn place(data: &Path) -> Place {
    let place = Place { data: Some(data.to_owned()), ..configured(places(1).remove(0)) };
    place.with("TOLLGATE_CLUSTER__SHARDS", "1").with("TOLLGATE_JOBS__GROUPS", "1")
}

fn unpacked() -> TempDir {
    let data = tempfile::tempdir().expect("a folder can be made");
    let status = Command::new("tar").current_dir(&data).arg("-xJf").arg(fixture(ARCHIVE)).status();
    assert!(status.expect("there is tar").success());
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
    let mut cluster = Cluster::at(&[place(data.path())]);
    cluster.start(1);
    assert_eq!(cluster.ended(1, READY).await, Some(2));
    let log = cluster.log(1);
    assert!(log.contains("has format 999") && log.contains("use a newer release"), "{log}");
}
