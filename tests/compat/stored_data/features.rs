//! The state that `recorder/features.py` creates.
//!
//! The recorded responses show allowances, spend, job fields, lane bounds and regions. Windows of `INCREX` and pins have
//! no such response, and a change among many limits shows only in the log.

use std::path::Path;

use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use tollgate_limiter::Command;
use tollgate_raft::codec::decode;
use tollgate_test_support::cluster::Cluster;
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::programs::libfaketime;
use tollgate_test_support::resp::RespClient;
use tollgate_test_support::scripted::{Scripted, answer};

use super::raft_log::{self, JOBS, METADATA, SHARDS};
use super::{ONE_NODE, Recording, THREE_NODES, differences};
use crate::fixture::Fixture;
use crate::surface::assert_reported;

/// A stored response, and the keys of two teams.
#[derive(Deserialize)]
pub(super) struct Pin {
    provider: String,
    id: String,
    owner: String,
    stranger: String,
}

impl Recording {
    /// The differences in the buckets of Redis commands, and in pins. This changes the address of the pins' provider.
    pub(super) async fn feature_differences(&self, cluster: &Cluster, resp: &str) -> Vec<String> {
        let (mut connection, mut found) = (RespClient::connect(resp), Vec::new());
        for (command, recorded) in &self.replies {
            let mut reply = connection.call(command);
            if let Some(numbers) = reply.as_array_mut() {
                numbers.truncate(recorded.len());
            }
            differences(&format!("{command} $"), &json!(recorded), &reply, &mut found);
        }
        for pin in self.rounds.iter().filter_map(|round| round.pin.as_ref()) {
            found.extend(pin.differences(cluster).await);
        }
        found
    }
}

impl Pin {
    /// The provider is private and serves every ID, so only the pin can lead to it, and can keep the stranger out.
    async fn differences(&self, cluster: &Cluster) -> Vec<String> {
        let provider = Scripted::start(vec![answer(200, &Value::Null); 2]).await;
        let path = format!("/v1/providers/{}", self.provider);
        let moved = cluster.call(1, Method::PATCH, &path, json!({"base_url": provider.url})).await;
        assert_eq!(moved.status, 200, "{moved:?}");

        let mut found = Vec::new();
        for (caller, key, expected) in [("owner", &self.owner, 200), ("stranger", &self.stranger, 404)] {
            let request = client().get(format!("{}/openai/v1/responses/{}", cluster.urls()[0], self.id));
            let status = request.bearer_auth(key).send_checked().await.expect("the node responds").status().as_u16();
            found.extend((status != expected).then(|| format!("the {caller} of {} gets {status}", self.id)));
        }
        found
    }
}

#[tokio::test]
async fn the_recorded_logs_amend_limits() {
    // The command is the end of its entry.
    let amends = |entry: &Vec<u8>| {
        (0..entry.len()).any(|start| matches!(decode::<Command>(&entry[start..]), Ok(Command::Amend { .. })))
    };
    for name in [ONE_NODE, THREE_NODES] {
        let data = Fixture::EXTENDED.unpack(&format!("{name}.tar.xz"));
        let entries = raft_log::entries(&data.path().join("1"), SHARDS[0]).await;
        assert!(entries.iter().filter(|entry| entry.len() < 200).any(amends), "{name} amends no limits");
    }
}

/// Changes a value of each feature in the logs of a node, from which it then rebuilds all of its state.
async fn plant_changes(data: &Path) {
    std::fs::remove_dir_all(data.join("records")).expect("the folder is writable");
    let mut ordinary_key = [0xff; 16];
    ordinary_key[0] = 0;
    raft_log::rewrite(
        data,
        &[
            (SHARDS, &[0xff; 16], &ordinary_key),
            (JOBS, b"late-caller", b"lost-caller"),
            (JOBS, b"stateful", b"vanished"),
            (JOBS, &1_234_567_u64.to_le_bytes(), &7_654_321_u64.to_le_bytes()),
            (METADATA, b"app:late-lane", b"app:lost-lane"),
            (METADATA, b"atlantis", b"avalonia"),
        ],
    )
    .await;
}

#[tokio::test]
async fn a_change_in_the_state_of_each_feature_is_reported() {
    let Some(faketime) = libfaketime() else { return };
    let mut recording = Recording::read(Fixture::EXTENDED, THREE_NODES);
    let data = Fixture::EXTENDED.unpack(&format!("{THREE_NODES}.tar.xz"));
    for node in 1..=recording.nodes {
        plant_changes(&data.path().join(node.to_string())).await;
    }

    // A counter's key is a hash, so its window is made to end instead.
    recording.opened_at_s += 43_200;

    // Without its pin, a response is looked up at this provider.
    let _providers = recording.start_providers().await;
    let places = recording.places(&faketime, &data);
    let cluster = Cluster::of(&places).await;
    let mut found = recording.differences_at(&cluster, 1).await;
    found.extend(recording.feature_differences(&cluster, &places[0].resp()).await);

    for expected in [
        "GET /v1/buckets/busy_sliding_window?user=unused $.remaining was 980 and is 1000",
        "INCREX late-fixed BYINT 0 UBOUND 10 EX 43200 ENX $[0] was 4 and is 0",
        &format!("GET {} $.max_cost_micros was 1234567 and is 7654321", recording.batch.path),
        r#"GET /v1/sizing/bounds $.bounds[1].lane was "app:late-lane" and is "app:lost-lane""#,
        "GET /v1/buckets/regional?user=first&region=atlantis $.remaining was 9 and is null",
        "the owner of resp_late gets 404",
    ] {
        assert_reported(&found, expected);
    }
    let spend = r#".user was "late-caller" and is "lost-caller""#;
    assert!(found.iter().any(|found| found.starts_with("GET /v1/spend") && found.ends_with(spend)), "{found:#?}");
}
