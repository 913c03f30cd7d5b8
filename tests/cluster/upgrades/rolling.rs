//! Tests clusters that mix the previous release with this one: an upgrade, its rollback, and failures.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::cluster::{Cluster, READY, places};
use tollgate_test_support::http::Answer;
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

use super::contents::{assert_kept, completed, configured, describe, fill, must, submit};
use super::{baseline, counting, matching, running};
use crate::load::{Load, put_limits};
use crate::rolling::{CLIENTS_WAIT, check_answers, restart};

/// Users whose buckets are counted to the unit: enough to be in most shards.
const USERS: usize = 12;

const SNAPSHOTS: &str = "tollgate_snapshots_total";

/// Points the link by which a node is started to a binary.
pub(super) fn install(binary: &Path, link: &Path) {
    let draft = link.with_extension("new");
    symlink(binary, &draft).and_then(|()| std::fs::rename(draft, link)).expect("the folder is ours");
}

fn version(binary: &Path) -> Value {
    let output = Command::new(binary).args(["version", "--json"]).output().expect("the binary starts");
    serde_json::from_slice(&output.stdout).expect("the version is JSON")
}

async fn finalize(cluster: &Cluster, node: usize) -> Answer {
    cluster.post(node, "/v1/cluster/finalize", json!({})).await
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

    // The last upgraded node would raise the cluster version, so the rollback comes before it.
    let mut restarts = Vec::new();
    for (node, binary) in [(1, &new), (2, &new), (2, &old), (1, &old), (1, &new), (2, &new), (3, &new)] {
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
        let (of_old, of_new) = if *binary == old { (after, before) } else { (before, after) };
        assert_kept(&of_old, &of_new, &format!("step {step}"));
        for user in 0..USERS {
            assert_eq!(cluster.remaining(node, "saved", &user.to_string()).await, 100 - step, "user {user}");
        }
        let settled =
            must(&cluster, Method::POST, "/v1/settle", json!({"reservation": reservation, "actual": 10})).await;
        assert_eq!(cluster.remaining(node, "saved", &format!("r{step}")).await, 90, "{settled}");
        completed(&cluster, &batch).await;
        if step == 1 {
            matching::assert_enforced(&cluster).await;
            counting::assert_shared(&cluster).await;
            let unfinished = tollgate_test_support::binary::run(&cluster.urls()[2], "cluster finalize --timeout 1s", 1);
            assert!(unfinished.contains("not finalized"), "{unfinished}");
        }
    }
    until("the cluster version has risen", READY, async || finalize(&cluster, 3).await.status == 200).await;
    matching::assert_enforced(&cluster).await;
    check_answers(load, &restarts).await;

    cluster.stop(3, READY).await;
    install(&old, &link(3));
    cluster.start(3);
    assert_ne!(cluster.ended(3, READY).await, Some(0), "the rollback is too late");
    assert!(cluster.log(3).contains("encoded in format 21"), "{}", cluster.log(3));
    install(&new, &link(3));
    cluster.start(3);
    cluster.ready().await;
    cluster.exact().await;
    assert_eq!(cluster.remaining(3, "saved", "0").await, 100 - restarts.len());
}

#[tokio::test]
#[ignore = "needs an older binary: cargo xtask upgrade"]
async fn kills_during_the_rise_of_the_cluster_version_lose_nothing() {
    let (old, new) = (baseline(), tollgate_test_support::binary::path());
    for killed in [&[2][..], &[1, 2, 3]] {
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

        for node in cluster.numbers() {
            if node > 1 {
                let Answer { status, body, .. } = finalize(&cluster, 1).await;
                assert!(status == 503 && body.to_string().contains(&format!("node {node} does not run")), "{body}");
            }
            install(&new, &link(node));
            restart(&mut cluster, node, &load).await;
        }

        killed.iter().for_each(|node| cluster.kill(*node));
        killed.iter().for_each(|node| cluster.start(*node));
        cluster.ready().await;
        cluster.balanced().await;
        until("the cluster version has risen", READY, async || finalize(&cluster, 1).await.status == 200).await;
        load.answers_resume(&[1, 2, 3]).await;
        for user in 0..4 * USERS {
            assert_eq!(cluster.remaining(1, "saved", &user.to_string()).await, 8, "user {user}, {killed:?} killed");
        }
        load.checked().await;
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
        cluster.start_all().await;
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
