//! Tests that any node reports the statistics of the whole cluster, and names the nodes that it cannot cover.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::cluster::{Cluster, READY};
use tollgate_test_support::llm::{ask, nodes, set};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

const OVERVIEW: &str = "/v1/overview";
const HISTORY: &str = "/v1/overview/history";
const LANES: &str = "/v1/lanes";
const LLM: &str = "/v1/llm/stats?scope=cluster";

/// Returns the first response that satisfies `holds`.
async fn read_when(cluster: &Cluster, node: usize, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let mut body = Value::Null;
    let is_expected = async || {
        let answer = cluster.get(node, path).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        body = answer.body;
        holds(&body)
    };
    until(&format!("{path} is as expected at node {node}"), READY, is_expected).await;
    body
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[tokio::test]
async fn every_node_reports_the_whole_cluster_and_its_losses() {
    let (mut cluster, urls) = nodes(3).await;
    check_denials(&cluster, &urls).await;
    check_llm_calls(&cluster, &urls).await;
    check_lanes(&cluster).await;

    // A paused node keeps its connections open.
    cluster.pause(3);
    for path in [OVERVIEW, HISTORY, LANES, LLM] {
        read_when(&cluster, 1, path, |body| body["missing"] == json!([{"node": 3, "reason": "down"}])).await;
    }

    cluster.kill(2);
    let is_alone = |body: &Value| body["quorum"] == false && items(&body["missing"]).count() == 2;
    let overview = read_when(&cluster, 1, OVERVIEW, is_alone).await;
    let has_status: Vec<_> = items(&overview["members"]).map(|member| member["status"].is_object()).collect();
    assert_eq!(has_status, [true, false, false]);
    for path in [HISTORY, LANES, LLM] {
        read_when(&cluster, 1, path, |body| items(&body["missing"]).count() == 2).await;
    }
}

async fn check_denials(cluster: &Cluster, urls: &[String]) {
    let limit = json!({"match": {"endpoint": "search"}, "by": ["user"], "rate": 1, "per": "24h"});
    set(&urls[0], Method::PUT, "/v1/limits/daily", &limit).await;
    for node in 1..=3 {
        until("a request is denied", READY, async || cluster.acquire(node, "search", "<b>").await.status == 429).await;
    }

    let keys = json!([{"limit": "daily", "key": "<b>", "denials": 3}]);
    for node in 1..=3 {
        let is_complete = |body: &Value| body["denied_keys"] == keys && body["last_minute"]["denied"] == 3;
        let overview = read_when(cluster, node, OVERVIEW, is_complete).await;
        assert_eq!(overview["denied_limits"], json!([{"name": "daily", "denials": 3}]));
        assert!(items(&overview["members"]).map(|member| &member["url"]).eq(urls), "{overview}");
    }
    read_when(cluster, 2, HISTORY, |body| items(&body["denied"]).filter_map(Value::as_f64).sum::<f64>() == 3.0).await;
}

async fn check_llm_calls(cluster: &Cluster, urls: &[String]) {
    let provider = Provider::start(&[]);
    set(&urls[0], Method::POST, "/v1/providers", &provider.document("example", &json!({}))).await;
    let tokens = |body: &Value| items(&body["models"]).filter_map(|model| model["tokens"].as_u64()).sum::<u64>();
    let mut total = 0;
    for (node, url) in (1..).zip(urls) {
        until("a call succeeds", READY, async || ask(url, "m", url, json!({})).await.status == 200).await;
        total += tokens(&read_when(cluster, node, "/v1/llm/stats", |body| tokens(body) > 0).await);
    }

    let sum = read_when(cluster, 1, LLM, |body| tokens(body) == total).await;
    assert_eq!(items(&sum["models"]).filter(|model| model["provider"] == "example").count(), 1, "{sum}");
}

async fn check_lanes(cluster: &Cluster) {
    const ENDPOINTS: usize = 8;
    // A leader change drops lanes, so each attempt uses them again.
    let are_listed = async || {
        for number in 0..ENDPOINTS {
            let batch =
                cluster.post(1, "/v1/acquire_batch", json!({"endpoint": format!("e{number}"), "count": 1})).await;
            cluster
                .post(2, "/v1/report", json!({"batch_id": batch.body["batch_id"], "succeeded": 1, "latency_ms": 5}))
                .await;
        }
        let is_used = |lane: &&Value| lane["prefix"] == "app" && lane["law"] == "sage" && lane["goodput"] != 0.0;
        items(&cluster.get(3, LANES).await.body["lanes"]).filter(is_used).count() == ENDPOINTS
    };
    until("all lanes are listed", READY, are_listed).await;
}
