//! Tests the failover of coding agents' requests, against providers that enforce their vendors' rules.

use axum::response::Response;
use serde_json::{Value, json};
use tollgate_test_support::binary::run;

use crate::scripted::{CHAT, Reply, Scripted, events, prompt, status};

const MESSAGES: &str = "/anthropic/v1/messages";

const FENCED: [&str; 3] = ["Here it is:\n``", "`json\n{\"a\": ", "\"}\"}\n```"];

fn invalid(param: &str, message: &str) -> Response {
    status(400, json!({"error": {"type": "invalid_request_error", "param": param, "message": message}}))
}

fn vendor(id: &str, body: &Value) -> Response {
    match id {
        "down" => status(529, json!({"type": "error", "error": {"type": "overloaded_error", "message": "Overloaded"}})),
        "anthropic" => claude(body),
        _ => openai(body),
    }
}

fn claude(body: &Value) -> Response {
    let usage = json!({"input_tokens": 1, "output_tokens": 1});
    let cap = body["max_tokens"].as_u64();
    if cap > Some(64_000) || body["thinking"]["budget_tokens"].as_u64() >= cap {
        return invalid("", "max_tokens is above the maximum of this model");
    }
    if body["stream"] != true {
        let content = json!([{"type": "text", "text": FENCED.concat()}]);
        return status(200, json!({"id": "m", "content": content, "stop_reason": "end_turn", "usage": usage}));
    }
    let mut all = vec![json!({"type": "message_start", "message": {"id": "m", "usage": usage}})];
    all.extend(
        FENCED.map(|text| json!({"type": "content_block_delta", "delta": {"type": "text_delta", "text": text}})),
    );
    all.push(json!({"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": usage}));
    all.push(json!({"type": "message_stop"}));
    events(all)
}

fn openai(body: &Value) -> Response {
    let (effort, has_tools) = (body["reasoning_effort"].as_str(), body["tools"].is_array());
    let cap = body["max_completion_tokens"].as_u64().or(body["max_tokens"].as_u64());
    match body["model"].as_str().expect("a model") {
        "gpt-4o" if cap > Some(16_384) => invalid("max_tokens", "max_tokens is too large"),
        "gpt-4o" | "old-deployment" if effort.is_some() => invalid("reasoning_effort", "Unrecognized request argument"),
        "gpt-5.6" | "deployment" if has_tools && effort != Some("none") => {
            invalid("reasoning_effort", "To use function tools, use /v1/responses or set reasoning_effort to 'none'.")
        }
        "toolless" if has_tools => {
            invalid("tools", "This model has no tools: https://a.invalid/secret 'input': secret")
        }
        _ => {
            let choice = json!({"message": {"role": "assistant", "content": "Hi"}, "finish_reason": "stop"});
            status(200, json!({"id": "c", "choices": [choice], "usage": {"prompt_tokens": 10, "completion_tokens": 1}}))
        }
    }
}

/// Starts a node whose route `r` fails over from an overloaded Claude to `fallback`.
async fn failing_over_to(fallback: &str) -> Scripted {
    let node = Scripted::start(vendor).await;
    for (id, kind) in [("down", "anthropic"), ("anthropic", "anthropic"), ("openai", "openai")] {
        node.provider(id, json!({"kind": kind})).await;
    }
    reroute(&node, fallback);
    node
}

fn reroute(node: &Scripted, fallback: &str) {
    let line = format!("routes put r --translate --attempts 2 --provider down/claude-opus-4-6 --provider {fallback}:1");
    run(&node.url, &line, 0);
}

/// Sends the settings of Claude Code's first request.
async fn agent_turn(node: &Scripted, mut more: Value) -> Reply {
    let schema = json!({"type": "object"});
    more["tools"] =
        json!([{"name": "Read", "input_schema": schema}, {"name": "f", "input_schema": schema, "defer_loading": true}]);
    more["context_management"] = json!({"edits": [{"type": "clear_thinking_20251015", "keep": "all"}]});
    more["thinking"] = json!({"type": "adaptive", "display": "omitted"});
    more["max_tokens"] = 32_000.into();
    node.post(MESSAGES, &prompt("r", more)).await
}

#[tokio::test]
async fn an_agents_request_is_adapted_to_the_fallback_model() {
    let node = failing_over_to("openai/gpt-4o").await;
    for (model, cap, effort, requests) in [
        ("gpt-4o", 16_384, None, 1),
        ("old-deployment", 32_000, None, 2),
        ("gpt-5.6", 32_000, Some("none"), 1),
        ("deployment", 32_000, Some("none"), 2),
    ] {
        reroute(&node, &format!("openai/{model}"));
        agent_turn(&node, json!({})).await.assert(200, "Hi");
        let sent: Vec<_> = node.requests.lock().drain(..).filter(|(id, _)| id == "openai").collect();
        let last = &sent.last().unwrap().1;
        assert_eq!(
            (last["max_completion_tokens"].as_u64(), last["reasoning_effort"].as_str(), sent.len()),
            (Some(cap), effort, requests),
            "{model}"
        );
    }
}

#[tokio::test]
async fn a_cap_is_lowered_only_for_a_model_that_the_client_did_not_name() {
    let node = failing_over_to("anthropic/claude-haiku-4-5").await;
    let large = json!({"max_tokens": 128_000});
    let thinking = json!({"max_tokens": 128_000, "thinking": {"type": "enabled", "budget_tokens": 100_000}});
    node.post(MESSAGES, &prompt("r", thinking)).await.assert(200, "");
    node.post(CHAT, &prompt("r", large.clone())).await.assert(200, "");
    node.chat("openai/gpt-4o", large).await.assert(400, "too large");
}

#[tokio::test]
async fn the_error_the_log_and_the_statistics_say_why_a_fallback_failed() {
    let node = failing_over_to("openai/toolless").await;
    for (more, reason) in [(json!({}), "This model has no tools"), (json!({"top_k": 1}), "`top_k` has no equivalent")] {
        let failed = agent_turn(&node, more).await;
        for text in ["overloaded_error", "Overloaded; no failover: ", reason] {
            failed.assert(529, text);
        }
        for text in [node.cluster.log(1), run(&node.url, "stats --llm", 0)] {
            assert!(text.contains(reason) && !text.contains("secret"), "{text}");
        }
    }
}

#[tokio::test]
async fn the_statistics_name_the_model_and_not_the_route() {
    let node = failing_over_to("openai/gpt-4o").await;
    for _ in 0..2 {
        node.chat("r", json!({"temperature": 0})).await.assert(200, "");
    }
    let models = node.cluster.get(1, "/v1/llm/stats").await.body["models"].take();
    assert_eq!((&models[1]["model"], &models[1]["calls"], &models[2]), (&json!("gpt-4o"), &json!(2), &Value::Null));
}

#[tokio::test]
async fn the_statistics_show_the_error_of_a_provider_whose_call_a_fallback_saved() {
    let node = failing_over_to("openai/gpt-4o").await;
    node.chat("r", json!({})).await.assert(200, "");

    let models = node.cluster.get(1, "/v1/llm/stats").await.body["models"].take();
    let row = |place: usize| json!([models[place]["provider"], models[place]["calls"], models[place]["errors"]]);
    assert_eq!([row(0), row(1)], [json!(["down", 1, {"provider": 1}]), json!(["openai", 1, {}])]);
}

#[tokio::test]
async fn json_mode_returns_json_that_claude_has_fenced() {
    let node = failing_over_to("anthropic/claude-haiku-4-5").await;
    for (kind, expected) in [("json_object", r#"{"a": "}"}"#), ("text", &FENCED.concat())] {
        let whole = node.chat("r", json!({"response_format": {"type": kind}})).await.text;
        assert_eq!(whole.parse::<Value>().unwrap()["choices"][0]["message"]["content"], expected);

        let stream = node.chat("r", json!({"response_format": {"type": kind}, "stream": true})).await.text;
        let chunks = stream.lines().filter_map(|line| line.strip_prefix("data: ")?.parse::<Value>().ok());
        let parts = chunks.filter_map(|chunk| chunk["choices"][0]["delta"]["content"].as_str().map(str::to_owned));
        assert_eq!(parts.collect::<String>(), expected);
    }
}
