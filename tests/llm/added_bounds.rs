//! Tests the bounds that Tollgate adds to a call, so that the provider stays within a budget.

use serde_json::{Value, json};

use crate::scripted::{Scripted, completion, prompt, status};

fn take(node: &Scripted, pointer: &str) -> Vec<Value> {
    node.requests.lock().drain(..).map(|(_, body)| body.pointer(pointer).cloned().unwrap_or_default()).collect()
}

#[tokio::test]
async fn a_provider_is_held_to_the_searches_that_a_budget_pays_for() {
    let node = Scripted::start(|_, _| status(400, json!({"error": {"message": "seen"}}))).await;
    node.provider("claude", json!({"kind": "anthropic"})).await;
    node.provider("openai", json!({"kind": "openai"})).await;
    let search = async |tool: Value| {
        let more = json!({"max_tokens": 10, "tools": [tool]});
        node.post("/anthropic/v1/messages", &prompt("claude/claude-haiku-4-5", more)).await.assert(400, "seen");
        take(&node, "/tools/0/max_uses")
    };
    let tool = json!({"type": "web_search_20250305", "name": "web_search"});
    assert_eq!(search(tool.clone()).await, [Value::Null]);

    node.budget("cost_micros", 100_000).await;
    assert_eq!(search(tool.clone()).await, [5]);
    assert_eq!(search(json!({"type": "web_search_20250305", "name": "web_search", "max_uses": 7})).await, [7]);
    let response = json!({"model": "openai/gpt-5-mini", "input": "Hi", "tools": [{"type": "web_search"}]});
    node.post("/openai/v1/responses", &response).await.assert(400, "seen");
    assert_eq!(take(&node, "/max_tool_calls"), [5]);

    node.budget("cost_micros", 100_000_000).await;
    assert_eq!(search(tool).await, [100]);
}

#[tokio::test]
async fn a_model_without_a_known_maximum_gets_what_the_budget_and_the_server_allow() {
    let node = Scripted::start(|id, body| match body["max_tokens"].as_u64() {
        Some(20_001..) if id == "small" => status(400, json!({"error": {"message": "max_tokens must be <= 20000"}})),
        _ => completion(1),
    })
    .await;
    for (id, kind) in [("large", "openai_compatible"), ("small", "openai_compatible"), ("vendor", "openai")] {
        node.provider(id, json!({"kind": kind})).await;
    }
    node.budget("output_tokens", 1_000_000).await;
    let caps = async |model, field| {
        node.chat(model, json!({})).await.assert(200, "");
        take(&node, field)
    };
    assert_eq!(caps("large/new", "/max_tokens").await, [131_072]);
    assert_eq!(caps("vendor/new", "/max_completion_tokens").await, [Value::Null]);
    assert_eq!(caps("small/new", "/max_tokens").await, [131_072, 65_536, 32_768, 16_384]);
    assert_eq!(caps("small/new", "/max_tokens").await, [16_384]);

    node.budget("output_tokens", 40_000).await;
    assert_eq!(caps("vendor/new", "/max_completion_tokens").await, [10_000]);
}
