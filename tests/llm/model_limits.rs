//! Tests limits on `model` where the provider bills a call under another name than the client sent.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::llm::set;

use crate::scripted::{Scripted, completion, status};

/// The size of each budget, and the cost of a call, in millionths of a dollar.
const BUDGET: u64 = 10_000;
const COST: u64 = 20;

/// Starts a node on which `smart`, `p/best` and the fallback of `cheap` are all billed as `gpt-5.5`.
async fn start() -> Scripted {
    let node = Scripted::start(|id, _| if id == "down" { status(503, json!({})) } else { completion(10) }).await;
    let (prices, models) = (json!({"*": {"input": 1, "output": 1}}), json!({"best": {"name": "gpt-5.5"}}));
    node.provider("p", json!({"prices": prices, "models": models, "other_models": true})).await;
    node.provider("down", json!({"prices": prices})).await;
    run(&node.url, "routes put smart --provider p/gpt-5.5", 0);
    let providers = json!([{"id": "down"}, {"id": "p", "model": "gpt-5.5", "priority": 1}]);
    set(&node.url, Method::PUT, "/v1/routes/cheap", &json!({"models": ["gpt-4o"], "providers": providers})).await;
    node
}

async fn budget(node: &Scripted, name: &str, mut limit: Value) {
    (limit["unit"], limit["rate"]) = ("cost_micros".into(), BUDGET.into());
    (limit["per"], limit["algorithm"]) = ("1d".into(), "sliding_window".into());
    node.cluster.put_limit(1, name, limit).await;
}

/// Calls `gpt-5.5` once by each of its four names.
async fn call_by_each_name(node: &Scripted) {
    for model in ["p/gpt-5.5", "smart", "p/best", "cheap/gpt-4o"] {
        node.chat(model, json!({"max_tokens": 10})).await.assert(200, "Hi");
    }
}

#[tokio::test]
async fn a_budget_counts_a_call_once_if_it_matches_the_billed_or_the_requested_name() {
    let node = start().await;
    let cases = [
        ("billed", json!({"match": {"model": "gpt-5.5*"}}), 4),
        ("route", json!({"match": {"model": "smart"}}), 1),
        ("alias", json!({"match": {"model": "best"}}), 1),
        ("requested", json!({"match": {"model": "gpt-4o"}}), 1),
        ("both", json!({"match": {"model": "gpt-*"}}), 4),
        ("other", json!({"match": {"model": "claude-*"}}), 0),
        ("but-billed", json!({"except": {"model": "gpt-5.5"}}), 0),
        ("but-aliases", json!({"except": {"model": ["smart", "best"]}}), 2),
        ("but-cheap", json!({"except": {"model": "gpt-4o"}}), 4),
        ("replaced", json!({}), 3),
        ("replacing", json!({"match": {"model": "smart"}, "replaces": ["replaced"]}), 1),
    ];
    for (name, limit, _) in &cases {
        budget(&node, name, limit.clone()).await;
    }
    call_by_each_name(&node).await;
    for (name, _, calls) in cases {
        assert_eq!(BUDGET - node.remaining(name).await, calls * COST, "{name}");
    }
}

#[tokio::test]
async fn a_budget_for_each_model_is_keyed_by_the_name_that_matched() {
    let node = start().await;
    budget(&node, "each", json!({"by": ["model"]})).await;
    budget(&node, "named", json!({"match": {"model": ["smart", "best"]}, "by": ["model"]})).await;
    call_by_each_name(&node).await;
    for (bucket, calls) in [("each?model=gpt-5.5", 4), ("each?model=smart", 0), ("named?model=smart", 1)] {
        assert_eq!(BUDGET - node.remaining(bucket).await, calls * COST, "{bucket}");
    }
}

#[tokio::test]
async fn a_rate_limit_denies_a_call_and_a_cached_response_under_either_name() {
    let node = start().await;
    for (model, requested) in [("best", "p/best"), ("gpt-5.5*", "smart")] {
        let limit = json!({"match": {"model": model}, "rate": 2, "per": "1d", "algorithm": "sliding_window"});
        node.cluster.put_limit(1, "calls", limit).await;
        for expected in ["miss", "hit"] {
            assert_eq!(node.chat(requested, json!({"temperature": 0})).await.header("x-tollgate-cache"), expected);
        }
        for temperature in [0, 1] {
            node.chat(requested, json!({"temperature": temperature})).await.assert(429, "calls");
        }
        set(&node.url, Method::DELETE, "/v1/limits/calls", &Value::Null).await;
    }
}
