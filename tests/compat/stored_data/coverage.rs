//! Tests that the baseline's state is where the recorder means to put it, and that a change in it is reported.

use tollgate_storage::GroupId;
use tollgate_test_support::cluster::Cluster;
use tollgate_test_support::programs::libfaketime;

use super::raft_log::{self, JOBS, METADATA, SHARDS};
use super::{ONE_NODE, PAUSED, Recording, THREE_NODES};
use crate::fixture::Fixture;
use crate::surface::assert_reported;

/// The value of the counter `integer` of each round, as in `recorder/counters.py`.
const EARLY_COUNT: i64 = 1_111_111_111_111;
const LATE_COUNT: i64 = 2_222_222_222_222;
const RESTORED_COUNT: i64 = 3_333_333_333_333;

/// Bytes that only one round has written, each with the groups that may hold them.
fn marks(round: &str, count: i64) -> Vec<(&'static [GroupId], Vec<u8>)> {
    let names = ["combined", "regional", "provider", "alias", "lane", "client"];
    let names = names.into_iter().map(|name| (METADATA, format!("{round}-{name}").into_bytes()));
    names.chain([(SHARDS, count.to_le_bytes().to_vec())]).collect()
}

fn contains(stored: &[Vec<u8>], mark: &[u8]) -> bool {
    stored.iter().any(|bytes| bytes.windows(mark.len()).any(|window| window == mark))
}

#[tokio::test]
async fn one_round_is_in_the_snapshots_and_a_later_one_only_in_the_logs() {
    for (name, earlier, later) in [
        (ONE_NODE, marks("early", EARLY_COUNT), marks("late", LATE_COUNT)),
        (PAUSED, marks("late", LATE_COUNT), marks("restored", RESTORED_COUNT)),
    ] {
        let folder = Fixture::BASELINE.unpack(&format!("{name}.tar.xz"));
        for ((groups, earlier), (_, later)) in earlier.iter().zip(&later) {
            let (snapshots, entries) = raft_log::snapshots_and_entries(&folder.path().join("1"), groups).await;
            let found = [contains(&snapshots, earlier), contains(&snapshots, later), contains(&entries, later)];
            assert_eq!(found, [true, false, true], "{name}: {:?}", String::from_utf8_lossy(later));
        }
    }
}

#[tokio::test]
async fn changed_counters_exceptions_and_alerts_are_reported() {
    let Some(faketime) = libfaketime() else { return };
    let recording = Recording::read(Fixture::BASELINE, THREE_NODES);
    let folder = Fixture::BASELINE.unpack(&format!("{THREE_NODES}.tar.xz"));
    for node in 1..=recording.nodes {
        let replacements = [
            (SHARDS, &LATE_COUNT.to_le_bytes()[..], &7_i64.to_le_bytes()[..]),
            (METADATA, b"10.0.0.0/8", b"11.0.0.0/8"),
            (METADATA, b"late-client", b"lost-client"),
            (JOBS, b"/delay 5000", b"/delay 6000"),
        ];
        let data = folder.path().join(node.to_string());
        std::fs::remove_dir_all(data.join("records")).expect("the folder is writable");
        raft_log::rewrite(&data, &replacements).await;
    }

    let _providers = recording.start_providers().await;
    let places = recording.places(&faketime, &folder);
    let cluster = Cluster::of(&places).await;
    let mut found = recording.differences_at(&cluster, 1).await;
    found.extend(recording.behavior_differences(&cluster, &places[0].resp()).await);

    assert_reported(&found, r#"late-integer in database 0 was "2222222222222" and is "7""#);
    assert_reported(&found, r#"command_rejected of "late-client" is lost"#);
    let is_charged = |found: &String| found.contains("10.1.2.3") && found.ends_with(r#"is ["late-everyone"]"#);
    assert!(found.iter().any(is_charged), "{found:#?}");

    // The changed prompt shows that these batches were rebuilt from the log, and their cost must have been too.
    for batch in &recording.cancelled_batches {
        let of_batch: Vec<_> = found.iter().filter(|found| found.contains(batch)).collect();
        let prompt = format!(r#"GET {batch}/results $.results[0].prompt was "/delay 5000" and is "/delay 6000""#);
        assert_eq!(of_batch, [&prompt]);
    }
}
