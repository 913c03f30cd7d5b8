//! Tests a loaded cluster whose wall clocks step by an hour while machines crash and reboot.

use std::time::Duration;

use jiff::Timestamp;
use reqwest::Method;
use serde_json::json;
use tollgate_test_support::cluster::{Cluster, Place, READY, patient_places};
use tollgate_test_support::programs::succeeds;
use tollgate_test_support::require;
use tollgate_test_support::wait::until;

use crate::load::Load;
use crate::machine::Machine;

const HOUR_S: i64 = 3_600;

/// Within how long a node has seen its clock step.
const SEEN: Duration = Duration::from_secs(2);

/// Buckets that are empty before the clocks step: enough for nearly every shard to have one.
const USERS: usize = 48;

async fn spend(cluster: &Cluster) {
    // Twelve units an hour: one that is there too early is a step that was believed.
    let hourly = json!({"match": {"endpoint": "hourly"}, "by": ["user"], "rate": 12, "per": "1h", "burst_limit": 12,
        "on_unavailable": "deny"});
    cluster.put_limit(1, "hourly", hourly).await;
    for user in 0..USERS {
        let all = json!({"endpoint": "hourly", "labels": {"user": user.to_string()}, "cost": 12});
        let answer = cluster.call(1, Method::POST, "/v1/acquire", all).await;
        assert_eq!((answer.status, &answer.body["degraded"]), (200, &json!(false)), "{answer:?}");
    }
}

async fn check_nothing_refilled(cluster: &Cluster, event: &str) {
    let nodes = cluster.started();
    for user in 0..USERS {
        let answer = cluster.acquire(nodes[user % nodes.len()], "hourly", &user.to_string()).await;
        assert_eq!((answer.status, &answer.body["degraded"]), (429, &json!(false)), "{event}, user {user}: {answer:?}");
    }
}

/// A node goes by the clock that it was given, to be seen in how it dates its answers.
async fn expect_step(cluster: &Cluster, node: usize, step_s: i64) {
    let ahead_s = cluster.date(node).await - Timestamp::now().as_second();
    assert!((ahead_s - step_s).abs() < HOUR_S / 2, "node {node} is {ahead_s} s ahead");
}

#[tokio::test]
async fn wall_clocks_that_step_by_an_hour_refill_nobody_whoever_fails_and_boots_anew() {
    let Some(machines) = (0..3).map(|_| Machine::make()).collect::<Option<Vec<_>>>() else { return };
    let places: Vec<_> =
        patient_places(3).into_iter().zip(&machines).map(|(place, machine)| machine.place(place)).collect();
    let mut cluster = Cluster::of(&places).await;
    let load = Load::start(&cluster).await;
    spend(&cluster).await;
    for (node, step_s) in [(1, HOUR_S), (2, -HOUR_S), (3, HOUR_S)] {
        machines[node - 1].step_wall(step_s);
        tokio::time::sleep(SEEN).await;
        expect_step(&cluster, node, step_s).await;
        check_nothing_refilled(&cluster, &format!("the clock of node {node} has stepped")).await;
        cluster.kill(node);
        machines[node - 1].boot();
        let left = cluster.started();
        load.answers_resume(&left).await;
        cluster.start(node);
        cluster.ready().await;
        expect_step(&cluster, node, step_s).await;
        cluster.exact().await;
        check_nothing_refilled(&cluster, &format!("node {node} has failed and booted anew")).await;
        machines[node - 1].step_wall(-step_s);
    }
    // All boot anew at once, so that none has seen the time pass, and all clocks are an hour behind.
    for (node, machine) in (1..).zip(&machines) {
        cluster.kill(node);
        machine.step_wall(-HOUR_S);
        machine.boot();
    }
    cluster.start_all().await;
    cluster.exact().await;
    check_nothing_refilled(&cluster, "all have booted anew with clocks that are behind").await;
    load.checked().await;
}

#[tokio::test]
async fn time_namespaces_refill_nobody_after_a_failover_or_a_restart() {
    let unshared = succeeds(std::process::Command::new("unshare").args(["--time", "true"]));
    let Some(()) = require(unshared.map_err(|error| format!("root, to create a time namespace: {error}"))) else {
        return;
    };

    // Each process is one more hour ahead than the one started before it.
    let starts = tempfile::NamedTempFile::new().expect("a file can be made");
    let script = r#"echo >>"$0"; exec unshare --time --boottime $((3600 * $(wc -l <"$0"))) "$@""#;
    let prefix = ["sh", "-c", script, &starts.path().display().to_string()].map(str::to_owned);
    let places: Vec<_> =
        patient_places(3).into_iter().map(|place| Place { prefix: prefix.to_vec(), ..place }).collect();
    let mut cluster = Cluster::of(&places).await;
    crate::load::put_limits(&cluster).await;
    spend(&cluster).await;

    cluster.kill(1);
    cluster.exact().await;
    check_nothing_refilled(&cluster, "node 1 is killed").await;
    cluster.numbers().for_each(|node| cluster.kill(node));
    cluster.start_all().await;
    cluster.exact().await;
    check_nothing_refilled(&cluster, "all are restarted").await;
}

#[tokio::test]
async fn a_calendar_follows_clocks_that_were_wrong_at_the_first_start_and_refills_nothing() {
    let Some(machine) = Machine::make() else { return };
    let set_time = |minutes: i64| machine.step_wall(60 * minutes - Timestamp::now().as_second() % (24 * HOUR_S));
    set_time(8 * 60 + 30);
    let places: Vec<_> = patient_places(3).into_iter().map(|place| machine.place(place)).collect();
    let mut cluster = Cluster::of(&places).await;
    let daily = json!({"match": {"endpoint": "daily"}, "algorithm": "fixed_window", "rate": 1, "per": "1d", "calendar": "utc", "on_unavailable": "deny"});
    cluster.put_limit(1, "daily", daily).await;
    assert_eq!(cluster.acquire(1, "daily", "a").await.status, 200);

    let expect_wait = async |cluster: &Cluster, minutes: u64| {
        for node in cluster.numbers() {
            let is_told = async || {
                let answer = cluster.acquire(node, "daily", "a").await;
                assert_ne!(answer.status, 200, "the day was refilled");
                answer.body["retry_after_ms"].as_u64().is_some_and(|wait_ms| (wait_ms / 60_000).abs_diff(minutes) < 5)
            };
            until("the wait ends at midnight", READY, is_told).await;
        }
    };
    expect_wait(&cluster, 15 * 60 + 30).await;
    set_time(14 * 60 + 30);
    expect_wait(&cluster, 9 * 60 + 30).await;
    cluster.numbers().for_each(|node| cluster.kill(node));
    cluster.start_all().await;
    expect_wait(&cluster, 9 * 60 + 30).await;
}
