//! Tests clusters that mix an older release with this one: an upgrade, its rollback or finalization, and failures.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::cluster::{Cluster, READY, places};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

use super::contents::{assert_kept, completed, configured, describe, fill, must, submit};
use super::{baseline, new_limits, running};
use crate::load::{Load, put_limits};
use crate::rolling::{CLIENTS_WAIT, check_answers, restart};

/// Users whose buckets are counted to the unit: enough to be in most shards.
const USERS: usize = 12;

/// The encoding extensions that batches write, and that shared groups need.
const BATCH_EXTENSION: u64 = 4;
const SHARING_EXTENSION: u64 = 9;

const SNAPSHOTS: &str = "tollgate_snapshots_total";
const MOVES: &str = "tollgate_shard_moves_total";

/// Points the link by which a node is started to a binary.
pub(super) fn install(binary: &Path, link: &Path) {
    let draft = link.with_extension("new");
    symlink(binary, &draft).and_then(|()| std::fs::rename(draft, link)).expect("the folder is ours");
}

fn version(binary: &Path) -> Value {
    let output = Command::new(binary).args(["version", "--json"]).output().expect("the binary starts");
    serde_json::from_slice(&output.stdout).expect("the version is JSON")
}

/// Whether a binary supports an encoding extension. The oldest release reports none.
pub(super) fn supports(binary: &Path, extension: u64) -> bool {
    version(binary)["formats"]["extensions"].as_u64().is_some_and(|last| last >= extension)
}

/// The nodes to restart, each with its next binary.
fn steps<'a>(old: &'a Path, new: &'a Path) -> Vec<(usize, &'a Path)> {
    // Once all nodes are new, batches write their extension. A release without it must return while one is still old.
    let upgraded = if supports(old, BATCH_EXTENSION) { 3 } else { 2 };
    let (first, rollback) = ((1..=upgraded).map(|node| (node, new)), (1..=upgraded).rev().map(|node| (node, old)));
    first.chain(rollback).chain((1..=3).map(|node| (node, new))).collect()
}

#[tokio::test]
#[ignore = "needs an older binary: cargo xtask upgrade"]
async fn a_rolling_upgrade_and_its_rollback_over_admit_nothing_and_lose_nothing() {
    let (old, new) = (baseline(), tollgate_test_support::binary::path());
    let folder = tempfile::tempdir().expect("a folder can be made");
    let link = |node: usize| folder.path().join(node.to_string());
    (1..=3).for_each(|node| install(&old, &link(node)));

    // Few groups, so that debug builds keep up with the load.
    let small = |place| configured(place).with("TOLLGATE_CLUSTER__SHARDS", "6").with("TOLLGATE_JOBS__GROUPS", "1");
    let places: Vec<_> = (1..).zip(places(3)).map(|(node, place)| running(&link(node), small(place))).collect();
    let mut cluster = Cluster::of(&places).await;

    let provider = Provider::start(&[]);
    fill(&cluster, &provider).await;
    let saved = json!({"match": {"endpoint": "saved"}, "by": ["user"], "rate": 1, "per": "24h", "burst_limit": 100});
    cluster.put_limit(1, "saved", saved).await;
    let load = Load::of_patience(&cluster, CLIENTS_WAIT).await;
    cluster.exact().await;

    let (mut restarts, mut upgraded) = (Vec::new(), BTreeSet::new());
    let lacks_new_limits = !supports(&old, new_limits::EXTENSION);
    for (node, binary) in steps(&old, &new) {
        // Work of the release before: a change, units, an open reservation, and a batch under way.
        let step = restarts.len() + 1;
        cluster.put_limit(node, "step", json!({"match": {"endpoint": "step"}, "rate": step, "per": "1h"})).await;
        for user in 0..USERS {
            assert_eq!(cluster.acquire(user % 3 + 1, "saved", &user.to_string()).await.status, 200);
        }
        let request =
            json!({"endpoint": "saved", "labels": {"user": format!("r{step}")}, "cost": 9, "ttl_ms": 600_000});
        let reservation = cluster.post(node, "/v1/reserve", request).await.body["reservation"].clone();
        let before = describe(&cluster, node).await;
        let batch = submit(&cluster).await;

        install(binary, &link(node));
        restarts.push(restart(&mut cluster, node, &load).await);
        until("the node leads again", READY, async || cluster.leads(node).await > 0).await;
        let running = cluster.get(node, "/openapi.json").await.body["info"]["version"].take();
        assert_eq!(running, version(binary)["version"], "the binary of node {node}");

        // The older release may lack fields of the newer.
        let after = describe(&cluster, node).await;
        let (of_old, of_new) = if binary == old { (after, before) } else { (before, after) };
        assert_kept(&of_old, &of_new, &format!("step {step}"));
        for user in 0..USERS {
            assert_eq!(cluster.remaining(node, "saved", &user.to_string()).await, 100 - step, "user {user}");
        }
        let settled =
            must(&cluster, Method::POST, "/v1/settle", json!({"reservation": reservation, "actual": 10})).await;
        assert_eq!(cluster.remaining(node, "saved", &format!("r{step}")).await, 90, "{settled}");
        completed(&cluster, &batch).await;

        upgraded.retain(|other| *other != node);
        upgraded.extend((binary == new).then_some(node));
        if lacks_new_limits && upgraded.len() < 3 {
            new_limits::assert_rejected(&cluster, &upgraded).await;
        }
    }
    new_limits::assert_enforced(&cluster).await;
    check_answers(load, &restarts).await;
}

#[tokio::test]
#[ignore = "needs an older binary: cargo xtask upgrade"]
async fn a_finalized_upgrade_loses_nothing_and_continues_after_kills() {
    let (old, new) = (baseline(), tollgate_test_support::binary::path());
    // A cluster that such a release has created is finalized from the start, so it has no shards to move.
    let is_finalized = supports(&old, SHARING_EXTENSION);
    let (while_mixed, once_upgraded) = if is_finalized { (200, 200) } else { (503, 202) };
    for killed in [&[][..], &[2], &[1, 2, 3]] {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let link = |node: usize| folder.path().join(node.to_string());
        (1..=3).for_each(|node| install(&old, &link(node)));
        let place = |(node, place)| running(&link(node), configured(place).with("TOLLGATE_JOBS__GROUPS", "1"));
        let mut cluster = Cluster::of(&(1..).zip(places(3)).map(place).collect::<Vec<_>>()).await;
        let saved = json!({"match": {"endpoint": "saved"}, "by": ["user"], "rate": 1, "per": "24h", "burst_limit": 9});
        cluster.put_limit(1, "saved", saved).await;
        let load = Load::of_patience(&cluster, CLIENTS_WAIT).await;
        for user in 0..4 * USERS {
            assert_eq!(cluster.acquire(user % 3 + 1, "saved", &user.to_string()).await.status, 200);
        }

        let finalize = async |cluster: &Cluster| cluster.post(1, "/v1/cluster/finalize", json!({})).await.status;
        let mut restarts = Vec::new();
        for node in cluster.numbers() {
            assert!(node == 1 || finalize(&cluster).await == while_mixed, "node {node} is still old");
            install(&new, &link(node));
            restarts.push(restart(&mut cluster, node, &load).await);
        }
        cluster.balanced().await;
        assert_eq!((finalize(&cluster).await, finalize(&cluster).await), (once_upgraded, 200));

        until("a shard has moved", READY, async || is_finalized || cluster.metric(2, MOVES).await > 0.0).await;
        killed.iter().for_each(|node| cluster.kill(*node));
        killed.iter().for_each(|node| cluster.start(*node));
        cluster.ready().await;
        cluster.balanced().await;
        load.answers_resume(&[1, 2, 3]).await;
        for user in 0..4 * USERS {
            assert_eq!(cluster.remaining(1, "saved", &user.to_string()).await, 8, "user {user}, {killed:?} killed");
        }
        if killed.is_empty() {
            check_answers(load, &restarts).await;
        } else {
            load.checked().await;
        }
    }
}

#[tokio::test]
#[ignore = "needs an older binary: cargo xtask upgrade"]
async fn snapshots_and_votes_pass_between_releases() {
    let (old, new) = (baseline(), tollgate_test_support::binary::path());
    for (majority, minority) in [(&old, &new), (&new, &old)] {
        let small = |place| configured(place).with("TOLLGATE_CLUSTER__SHARDS", "3").with("TOLLGATE_JOBS__GROUPS", "1");
        let places = [majority, majority, minority].into_iter().zip(places(3));
        let mut cluster = Cluster::at(&places.map(|(binary, place)| running(binary, small(place))).collect::<Vec<_>>());

        // Without an older founder, a cluster would begin finalized.
        [1, 3].into_iter().for_each(|node| cluster.start(node));
        cluster.ready().await;
        cluster.start(2);
        cluster.ready().await;
        let provider = Provider::start(&[]);
        fill(&cluster, &provider).await;
        put_limits(&cluster).await;

        cluster.kill(3);
        outgrow_log(&cluster).await;
        cluster.start(3);
        cluster.ready().await;
        until("node 3 has installed a snapshot", READY, async || cluster.metric(3, SNAPSHOTS).await > 0.0).await;

        // Each remaining node now needs the other's vote.
        cluster.kill(1);
        cluster.exact().await;
        let has_quorum = async || cluster.get(3, "/v1/limits").await.status == 200;
        until("the metadata group has a leader", READY, has_quorum).await;
        assert_eq!(cluster.get(3, "/v1/providers/example").await.body["config"], json!({"filler": "last"}));
        assert_eq!(cluster.acquire(3, "token_bucket", "2").await.status, 429, "the usage is still counted");
        cluster.put_limit(3, "after", json!({"match": {"endpoint": "after"}, "rate": 1, "per": "1h"})).await;
    }
}

/// Changes a provider until nodes 1 and 2 have purged the metadata entries that node 3 lacks.
async fn outgrow_log(cluster: &Cluster) {
    let change = async |filler: &str| {
        must(cluster, Method::PATCH, "/v1/providers/example", json!({"config": {"filler": filler}})).await
    };
    let has_quorum = async || cluster.get(1, "/v1/limits").await.status == 200;
    until("the metadata group has a leader", READY, has_quorum).await;
    while cluster.metric(1, SNAPSHOTS).await == 0.0 || cluster.metric(2, SNAPSHOTS).await == 0.0 {
        for _ in 0..20 {
            change(&"x".repeat(16_000)).await;
        }
    }
    change("last").await;
}
