//! The state that `recorder/operations.py` creates.
//!
//! The recorded responses show the nodes' duties, the replication factor, corrected buckets and their audit entries.

use std::path::Path;

use tollgate_test_support::cluster::Cluster;
use tollgate_test_support::programs::libfaketime;

use super::raft_log::{self, JOBS, METADATA};
use super::{LATEST_AUDIT, Recording, THREE_NODES};
use crate::fixture::Fixture;
use crate::surface::assert_reported;

const LAST_BACKUP: &str = "tollgate_last_backup_timestamp_seconds";

impl Recording {
    /// The difference in the time of the last full backup, which no recorded response shows.
    pub(super) async fn backup_time_difference(&self, cluster: &Cluster) -> Option<String> {
        let recorded = self.last_backup_s?;
        let current = cluster.metric(1, LAST_BACKUP).await;
        (current != recorded).then(|| format!("{LAST_BACKUP} was {recorded} and is {current}"))
    }
}

/// The bytes of a metadata change: the index of its variant, and its value.
fn change(variant: u32, value: &[u8]) -> Vec<u8> {
    [&variant.to_le_bytes(), value].concat()
}

/// Changes the operations and the provider batch in the logs of a node, from which it then rebuilds all of its state.
async fn plant_changes(data: &Path, backup_ms: i64) {
    std::fs::remove_dir_all(data.join("records")).expect("the folder is writable");
    let cancel_removal = |node: u64| change(20, &node.to_le_bytes());
    let set_replication = |factor: u32| change(22, &factor.to_le_bytes());
    let note_backup = |taken_ms: i64| change(23, &taken_ms.to_le_bytes());
    raft_log::rewrite(
        data,
        &[
            (METADATA, &cancel_removal(3), &cancel_removal(2)),
            (METADATA, &set_replication(3), &set_replication(4)),
            (METADATA, &note_backup(backup_ms), &note_backup(backup_ms + 60_000)),
            (METADATA, b"late-adjusted", b"lost-adjusted"),
            (JOBS, b"msgbatch_fixture", b"msgbatch_foreign"),
        ],
    )
    .await;
}

#[tokio::test]
async fn a_changed_operation_and_provider_batch_are_reported() {
    let Some(faketime) = libfaketime() else { return };
    let recording = Recording::read(Fixture::SHARED, THREE_NODES);
    let data = Fixture::SHARED.unpack(&format!("{THREE_NODES}.tar.xz"));
    let backup_ms = recording.responses[LATEST_AUDIT]["entries"][0]["after"]["taken_ms"].as_i64();
    for node in 1..=recording.nodes {
        plant_changes(&data.path().join(node.to_string()), backup_ms.expect("the backup is the last change")).await;
    }

    let _providers = recording.start_providers().await;

    // The removal of node 3 now stands, so it could exit before it is seen ready.
    let mut cluster = Cluster::at(&recording.places(&faketime, &data));
    [1, 2].into_iter().for_each(|node| cluster.start(node));
    cluster.ready().await;
    let mut found = recording.differences_at(&cluster, 1).await;
    found.extend(recording.backup_time_difference(&cluster).await);

    assert_reported(&found, "GET /v1/cluster/replication $.replication was 3 and is 4");
    let batch = recording.provider_batch.expect("it is recorded");
    for (start, part) in [
        ("GET /v1/cluster $.nodes", "serving"),
        (LAST_BACKUP, " was "),
        ("GET /v1/audit", r#".user was "late-adjusted" and is "lost-adjusted""#),
        (&format!("GET {} $.waiting_reason", batch.path), &batch.remote.id),
    ] {
        assert!(found.iter().any(|found| found.starts_with(start) && found.contains(part)), "{start}: {found:#?}");
    }
}
