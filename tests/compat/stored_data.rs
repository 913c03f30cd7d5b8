//! Tests that the current binary opens recorded data directories and restores recorded backups.
//!
//! The nodes run under libfaketime, half an hour after the recording, and the recorded boot ID matches no machine.
//! Reservations, permits, tokens, silences and calendar windows therefore have the same age in every run.

mod backups;
mod counters;
mod coverage;
mod features;
mod matching;
mod operations;
mod patterns;
mod provider_batch;
mod raft_log;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::join_all;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;
use tollgate_test_support::cluster::{Cluster, Place, READY, places};
use tollgate_test_support::http::{Answer, SendChecked, client};
use tollgate_test_support::programs::libfaketime;
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

use self::counters::{Alert, HttpCounter, RedisCounter};
use self::features::Pin;
use self::matching::Match;
use self::provider_batch::{Account, ProviderBatch};
use self::raft_log::METADATA;
use crate::fixture::Fixture;
use crate::surface::{assert_compatible, assert_reported};

const ONE_NODE: &str = "one-node";
const THREE_NODES: &str = "three-nodes";

/// The successor of the three nodes, restored from their full backup: during its pause, and after it.
const PAUSED: &str = "paused";
const RESUMED: &str = "resumed";

/// The recorded path with the end of the audit log.
const LATEST_AUDIT: &str = "/v1/audit?limit=8";

/// The description that `recorder/stored_data.py` writes beside an archive.
#[derive(Deserialize)]
struct Recording {
    nodes: usize,
    environment: BTreeMap<String, String>,
    /// The text of the nodes' configuration file, if they had one. The names of its limits start with `file-`.
    configuration: Option<String>,
    /// The variables that give each node its region and zone, if it has them.
    #[serde(default)]
    locations: Vec<BTreeMap<String, String>>,
    opened_at_s: i64,
    provider_address: String,
    provider_key: String,
    rounds: Vec<Round>,
    batch: Batch,
    provider_batch: Option<ProviderBatch>,
    /// The time of the last full backup, if the release has those.
    last_backup_s: Option<f64>,
    /// The responses of the recorded binary after it had opened the same data, by path.
    responses: BTreeMap<String, Value>,
    /// Its responses about buckets after it had restored the full backup.
    #[serde(default)]
    restored_buckets: BTreeMap<String, Value>,
    /// The first numbers of its replies to Redis commands that change nothing.
    #[serde(default)]
    replies: BTreeMap<String, Vec<i64>>,
    #[serde(default)]
    matches: Vec<Match>,
    #[serde(default)]
    redis_counters: Vec<RedisCounter>,
    #[serde(default)]
    http_counters: Vec<HttpCounter>,
    #[serde(default)]
    alerts: Vec<Alert>,
    /// The paths of batches whose only message was cancelled during its call.
    #[serde(default)]
    cancelled_batches: Vec<String>,
}

/// What clients hold. On one node, the first round is in the snapshots and the second in the log.
#[derive(Deserialize)]
struct Round {
    /// Requests to buckets that are empty: one for each algorithm, and one with an inline limit.
    exhausted: Vec<Value>,
    /// Three units of ten.
    open_reservation: Reservation,
    /// Three units that were settled as five.
    settled_reservation: Reservation,
    /// All permits of its user.
    permit: Reservation,
    token: String,
    revoked_token: String,
    /// `None` if the release stores no pins.
    pin: Option<Pin>,
}

#[derive(Deserialize)]
struct Reservation {
    user: String,
    id: String,
}

#[derive(Deserialize)]
struct Batch {
    path: String,
    messages: u64,
    done: u64,
}

/// The providers, at the addresses to which their sealed keys are bound.
struct RecordedProviders {
    example: Provider,
    account: Option<Account>,
    /// Makes tests take turns at the addresses. It is dropped after the process.
    _lock: File,
}

impl Recording {
    fn read(fixture: Fixture, name: &str) -> Self {
        let mut recording: Self = fixture.json(&format!("{name}.json"));

        // The file's limits have today's default for `on_unavailable`, in place of the recorded one.
        let limits = recording.responses.get_mut("/v1/limits").and_then(|list| list["limits"].as_array_mut());
        for limit in limits.into_iter().flatten().filter(|limit| limit["source"] == "file") {
            limit["on_unavailable"] = json!("error");
        }
        recording
    }

    /// The recorded response, in which the rates of the configuration file have today's default algorithm. It
    /// omits how a provider's limits count, because a finalized cluster derives that from the provider again.
    fn with_default_algorithms(path: &str, mut response: Value) -> Value {
        let limits = response.get_mut("limits").and_then(Value::as_array_mut).filter(|_| path == "/v1/limits");
        for limit in limits.into_iter().flatten() {
            if limit["source"] == "file" && limit["rate"].as_u64() > Some(0) {
                (limit["algorithm"], limit["burst_limit"]) = (json!("sliding_window"), Value::Null);
            } else if limit["source"] == "provider" {
                *limit = json!({"name": limit["name"], "match": limit["match"], "unit": limit["unit"]});
            }
        }
        response
    }

    async fn start_providers(&self) -> RecordedProviders {
        let path = std::env::temp_dir().join(format!("tollgate-compat-{}.lock", self.provider_address));
        let lock = File::open(&path).or_else(|_| File::create(&path)).expect("the temporary folder is writable");
        lock.lock().expect("the file can be locked");
        let example = Provider::start_at(&self.provider_address, &["--key", &self.provider_key]);
        let account = match &self.provider_batch {
            Some(batch) => {
                let lock = lock.try_clone().expect("a file can be cloned");
                Some(Account::start(&batch.remote, &self.provider_key, lock).await)
            }
            None => None,
        };
        RecordedProviders { example, account, _lock: lock }
    }

    /// Places for nodes that have the recorded settings and clock, and their data in `folder`.
    fn places(&self, faketime: &Path, folder: &TempDir) -> Vec<Place> {
        let offset_s = self.opened_at_s - jiff::Timestamp::now().as_second();
        let file = self.configuration.as_ref().map(|text| {
            // A node ignores a file that is older than the last one, so its age must not depend on the real clock.
            let file = folder.path().join("tollgate.yaml");
            let modified = UNIX_EPOCH + Duration::from_secs(self.opened_at_s.unsigned_abs());
            let written = std::fs::write(&file, text).and_then(|()| File::open(&file)?.set_modified(modified));
            written.expect("the folder is writable");
            ("TOLLGATE_CONFIG".to_owned(), file.display().to_string())
        });
        let configured = |(number, mut place): (usize, Place)| {
            place.data = Some(folder.path().join(number.to_string()));
            place.environment.extend(self.environment.clone().into_iter().chain(file.clone()));
            place.environment.extend(self.locations.get(number - 1).cloned().unwrap_or_default());
            let place = place.with_resp().with("LD_PRELOAD", &faketime.display().to_string());
            let place = place.with("FAKETIME", &format!("{offset_s:+}")).with("FAKETIME_DONT_FAKE_MONOTONIC", "1");

            // The recorded clusters have keys, whose budgets the checks must not spend.
            place.with("NO_FAKE_STAT", "1").with("TOLLGATE_AUTH", "none")
        };
        (1..).zip(places(self.nodes)).map(configured).collect()
    }

    /// The differences between the recorded responses and those of a node.
    async fn differences_at(&self, cluster: &Cluster, node: usize) -> Vec<String> {
        // Readiness does not wait for the groups of the batch service.
        until("the batch service is ready", READY, async || cluster.get(node, "/v1/queues").await.status == 200).await;
        until("the configured limits follow the file", READY, async || {
            let limits = read(cluster, node, "/v1/limits").await["limits"].take();
            let mut limits = limits.as_array().into_iter().flatten();
            !limits.any(|limit| limit["source"] == "file" && limit["on_unavailable"] == "local")
        })
        .await;

        let mut found = Vec::new();
        for (path, recorded) in &self.responses {
            // An upgrade may add entries after the recorded ones.
            let last_entry = recorded["entries"][0]["number"].as_u64().filter(|_| path == LATEST_AUDIT);
            let bounded = last_entry.map_or_else(|| path.clone(), |number| format!("{path}&before={}", number + 1));
            let recorded = &Self::with_default_algorithms(path, recorded.clone());
            differences(&format!("GET {path} $"), recorded, &read(cluster, node, &bounded).await, &mut found);
        }
        found
    }

    /// The differences that only requests can show. Those change the state, so compare the responses first.
    async fn behavior_differences(&self, cluster: &Cluster, resp: &str) -> Vec<String> {
        let mut found = self.feature_differences(cluster, resp).await;
        found.extend(self.counter_differences(cluster, resp).await);
        found.extend(self.alert_differences(cluster).await);
        found.extend(self.matching_differences(cluster).await);
        found
    }
}

/// Collects the values of `recorded` that `current` lacks. Objects may have gained fields.
fn differences(place: &str, recorded: &Value, current: &Value, found: &mut Vec<String>) {
    match (recorded, current) {
        (Value::Object(fields), Value::Object(_)) => {
            fields
                .iter()
                .for_each(|(name, value)| differences(&format!("{place}.{name}"), value, &current[name], found));
        }
        (Value::Array(recorded), Value::Array(current)) if recorded.len() == current.len() => {
            for (index, (recorded, current)) in recorded.iter().zip(current).enumerate() {
                differences(&format!("{place}[{index}]"), recorded, current, found);
            }
        }
        _ if recorded != current => found.push(format!("{place} was {recorded} and is {current}")),
        _ => {}
    }
}

/// Reads a path, and retries while its shard has no leader.
async fn read(cluster: &Cluster, node: usize, path: &str) -> Value {
    let mut body = Value::Null;
    until(&format!("{path} is available"), READY, async || {
        let answer = cluster.get(node, path).await;
        body = answer.body;
        answer.status != 503
    })
    .await;
    body
}

async fn remaining(cluster: &Cluster, limit: &str, user: &str) -> Value {
    read(cluster, 1, &format!("/v1/buckets/{limit}?user={user}")).await["remaining"].clone()
}

async fn settle(cluster: &Cluster, reservation: &Reservation, actual: u64) -> Answer {
    cluster.post(1, "/v1/settle", json!({"reservation": reservation.id, "actual": actual})).await
}

async fn check_usage(cluster: &Cluster, round: &Round) {
    for request in &round.exhausted {
        let answer = cluster.post(1, "/v1/acquire", request.clone()).await;
        assert_eq!((answer.status, &answer.body["degraded"]), (429, &json!(false)), "{request}: {answer:?}");
    }
}

async fn check_reservations(cluster: &Cluster, round: &Round) {
    let open = &round.open_reservation;
    assert_eq!(remaining(cluster, "token_bucket", &open.user).await, 7, "the reserved units are still taken");

    let first = settle(cluster, open, 5).await;
    assert_eq!((first.status, &first.body["charged"]), (200, &json!(2)), "{}: {first:?}", open.user);
    assert_eq!(remaining(cluster, "token_bucket", &open.user).await, 5, "the extra units are charged");

    for settled in [open, &round.settled_reservation] {
        // After a crash, a unit that was granted to the leader and not spent also counts as spent.
        let before = remaining(cluster, "token_bucket", &settled.user).await;
        assert!(before == 5 || before == 4, "{} has {before} units", settled.user);
        let again = settle(cluster, settled, 5).await;
        assert_eq!(again.status, 409, "{} is settled only once: {again:?}", settled.user);
        assert_eq!(remaining(cluster, "token_bucket", &settled.user).await, before, "{}", settled.user);
    }
}

async fn check_permit(cluster: &Cluster, permit: &Reservation) {
    let reserve = async || {
        let request = json!({"endpoint": "concurrency", "labels": {"user": permit.user}, "cost": 10});
        cluster.post(1, "/v1/reserve", request).await.status
    };
    assert_eq!(reserve().await, 429, "the permit of {} is still held", permit.user);
    let released = settle(cluster, permit, 10).await;
    assert_eq!(released.status, 200, "{released:?}");
    assert_eq!(reserve().await, 200, "the permit of {} was released", permit.user);
}

async fn check_tokens(cluster: &Cluster, round: &Round) {
    for (token, prefix, status) in
        [(&round.token, "app", 200), (&round.token, "other", 403), (&round.revoked_token, "app", 401)]
    {
        let request = client().post(format!("{}/v1/acquire", cluster.urls()[0])).bearer_auth(token);
        let response = request.json(&json!({"prefix": prefix, "endpoint": "any"})).send_checked().await;
        assert_eq!(response.expect("the node responds").status(), status, "{token} with the prefix {prefix}");
    }
}

/// The provider rejects a call without its key.
async fn check_provider_key(cluster: &Cluster) {
    let call = json!({"model": "chat/small", "messages": [{"role": "user", "content": "Hello"}]});
    let answer = cluster.post(1, "/openai/v1/chat/completions", call).await;
    assert_eq!(answer.status, 200, "the provider's key is sent: {answer:?}");
}

async fn check_batch(cluster: &Cluster, batch: &Batch, provider: &Provider) {
    let workers = cluster.call(1, Method::PUT, "/v1/queues/mail/workers", json!({"total": 1})).await;
    assert_eq!(workers.status, 200, "{workers:?}");
    until("the batch completes", READY, async || cluster.get(1, &batch.path).await.body["status"] == "completed").await;

    let results = read(cluster, 1, &format!("{}/results", batch.path)).await;
    let results = results["results"].as_array().expect("it is a list");
    let outcome = |result: &Value| json!([result["custom_id"], result["status"], result["attempts"]]);
    let outcomes: Vec<_> = results.iter().map(outcome).collect();
    let expected: Vec<_> = (0..batch.messages).map(|number| json!([format!("m{number}"), "succeeded", 1])).collect();
    assert_eq!(outcomes, expected);
    let has_same_cap = results.iter().all(|result| result["output_tokens"] == results[0]["output_tokens"]);
    assert!(has_same_cap, "the batch's parameters apply to the waiting messages: {results:?}");
    assert_eq!(provider.counted().await.answered, batch.messages - batch.done, "only the waiting messages are sent");
}

/// Restarts the cluster once the upgrade is finalized and its shards have moved.
async fn finalize(cluster: &mut Cluster) {
    for (query, body) in [("?dry_run=true", json!({})), ("", json!({"dry_run": true}))] {
        assert_eq!(cluster.post(1, &format!("/v1/cluster/finalize{query}"), body).await.status, 400);
    }
    let finalized = async || cluster.post(1, "/v1/cluster/finalize", json!({})).await.status == 200;
    until("the upgrade is finalized", READY, finalized).await;
    let algorithm = async || read(cluster, 1, "/v1/limits/provider%2Fexample%2Ftpm").await["algorithm"].take();
    until("the provider's limits are windows", READY, async || algorithm().await == "sliding_window").await;
    cluster.balanced().await;
    cluster.numbers().for_each(|node| cluster.kill(node));
    cluster.start_all().await;
}

async fn opens_whole(name: &str, fixtures: &[Fixture], is_finalized: bool) {
    let Some(faketime) = libfaketime() else { return };
    let open = async |fixture: Fixture| {
        let (recording, data) = (Recording::read(fixture, name), fixture.unpack(&format!("{name}.tar.xz")));
        let providers = recording.start_providers().await;
        let places = recording.places(&faketime, &data);
        let mut cluster = Cluster::of(&places).await;
        if is_finalized {
            finalize(&mut cluster).await;
        }

        for node in cluster.numbers() {
            assert_compatible(&format!("node {node}"), fixture.0, &recording.differences_at(&cluster, node).await);
            let set_aside = data.path().join(format!("{node}/state.damaged-1"));
            assert!(!set_aside.exists(), "node {node} could not read its snapshots");
        }
        let mut found = recording.behavior_differences(&cluster, &places[0].resp()).await;
        found.extend(recording.backup_time_difference(&cluster).await);
        assert_compatible("the cluster", fixture.0, &found);
        for round in &recording.rounds {
            check_usage(&cluster, round).await;
            check_reservations(&cluster, round).await;
            check_permit(&cluster, &round.permit).await;
            check_tokens(&cluster, round).await;
        }
        check_batch(&cluster, &recording.batch, &providers.example).await;
        check_provider_key(&cluster).await;
        if fixture == Fixture::SHARED {
            patterns::check_meaning(&cluster).await;
            patterns::check_usage(&cluster).await;
        }
        if let Some((batch, account)) = recording.provider_batch.as_ref().zip(providers.account.as_ref()) {
            batch.check_collection(&cluster, account).await;
            batch.check_refund(&cluster).await;
        }
    };
    join_all(fixtures.iter().copied().map(open)).await;
}

#[tokio::test]
async fn one_node_that_stopped_cleanly_opens_whole() {
    opens_whole(ONE_NODE, &Fixture::ALL, false).await;
}

#[tokio::test]
async fn three_nodes_that_were_killed_open_whole() {
    opens_whole(THREE_NODES, &Fixture::ALL, false).await;
}

#[tokio::test]
async fn a_finalized_upgrade_keeps_everything() {
    for name in [ONE_NODE, THREE_NODES] {
        opens_whole(name, &[Fixture::EXTENDED, Fixture::BASELINE], true).await;
    }
}

/// The differences from the recording of one node, after `plant` has changed the recording or the data.
async fn planted(faketime: &Path, plant: impl AsyncFnOnce(&mut Recording, &Path)) -> Vec<String> {
    let mut recording = Recording::read(Fixture::OLDEST, ONE_NODE);
    let data = Fixture::OLDEST.unpack(&format!("{ONE_NODE}.tar.xz"));
    plant(&mut recording, &data.path().join("1")).await;
    let cluster = Cluster::of(&recording.places(faketime, &data)).await;
    recording.differences_at(&cluster, 1).await
}

#[tokio::test]
async fn a_changed_stored_type_is_reported() {
    let Some(faketime) = libfaketime() else { return };

    // The author and the comment of a silence change places, as if the fields of its type had been reordered.
    let (author, comment) = (&b"\x04\0\0\0\0\0\0\0late"[..], &b"\x05\0\0\0\0\0\0\0known"[..]);
    let (from, to) = ([author, comment].concat(), [comment, author].concat());
    let found = planted(&faketime, async |_, data| raft_log::rewrite(data, &[(METADATA, &from, &to)]).await).await;
    assert_reported(&found, r#"GET /v1/silences $.silences[1].author was "late" and is "known""#);
}

#[tokio::test]
async fn refilled_buckets_are_reported() {
    let Some(faketime) = libfaketime() else { return };

    // A day later, the calendar window has ended and the permits have expired.
    let found = planted(&faketime, async |recording, _| recording.opened_at_s += 86_400).await;
    for limit in ["calendar", "concurrency"] {
        assert_reported(&found, &format!("GET /v1/buckets/{limit}?user=early-exhausted $.remaining was 0 and is 10"));
    }
}
