//! Tests the later turns of agents, and the requests that their SDKs send.

use std::io::Read;

use axum::Router;
use axum::http::HeaderMap;
use axum::response::Response;
use flate2::Compression;
use flate2::bufread::GzEncoder;
use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::run;
use tollgate_test_support::http::client;
use tollgate_test_support::llm::set;
use tollgate_test_support::scripted::serve;

use crate::scripted::{CHAT, Scripted, completion, events, prompt, reply, status};

const RESPONSES: &str = "/openai/v1/responses";
const MESSAGES: &str = "/anthropic/v1/messages";

/// One empty page.
const PDF: &str =
    "JVBERi0xLjQKMSAwIG9iajw8L1R5cGUvUGFnZXMvQ291bnQgMT4+ZW5kb2JqIDIgMCBvYmo8PC9UeXBlL1BhZ2U+PmVuZG9iag==";

/// A page tree with 30 pages.
const LONG_PDF: &str =
    "JVBERi0xLjQKMSAwIG9iajw8L1R5cGUvUGFnZXMvQ291bnQgMzA+PmVuZG9iaiAyIDAgb2JqPDwvVHlwZS9QYWdlPj5lbmRvYmo=";

fn error(code: u16, message: &str) -> Response {
    status(code, json!({"error": {"message": message}}))
}

/// An account that knows only its own items.
fn account(id: &str, body: &Value) -> Response {
    let items = body["input"].as_array().into_iter().flatten();
    let mut names = items.flat_map(|item| [&item["id"], &item["encrypted_content"]]).filter_map(Value::as_str);
    if names.any(|name| !name.ends_with(id) && name != "unknown") {
        return status(404, json!({"error": {"param": "input", "message": "item not found"}}));
    }
    let output = json!([
        {"type": "reasoning", "id": format!("rs_{id}"), "encrypted_content": format!("sealed_{id}")},
        {"type": "message", "id": format!("msg_{id}"), "role": "assistant", "content": []},
    ]);
    let usage = json!({"input_tokens": 10, "output_tokens": 60});
    let response = json!({"id": format!("resp_{id}"), "status": "completed", "output": output, "usage": usage});
    if body["stream"] == true {
        events(vec![json!({"type": "response.completed", "response": response})])
    } else {
        status(200, response)
    }
}

fn message(usage: &Value) -> Response {
    let content = json!([{"type": "text", "text": "{}"}]);
    let mut message =
        json!({"id": "m", "type": "message", "content": content, "stop_reason": "end_turn", "usage": usage});

    // The mock does not see whether a call uses Anthropic's OpenAI-compatible API.
    message["choices"] = json!([{"finish_reason": "stop"}]);
    status(200, message)
}

/// A provider that is down, or that enforces some of its vendor's rules.
fn vendor(id: &str, body: &Value) -> Response {
    let model = body["model"].as_str().unwrap_or_default();
    match id {
        "down" => error(503, "outage"),
        "empty" => status(429, json!({"error": {"details": {"error_code": "enforced_spend_limit_reached"}}})),
        "anthropic" if !model.starts_with("claude") || body["messages"].is_null() => error(404, "not found"),
        "anthropic" if body["metadata"].to_string().contains('@') => error(400, "user_id is an email address"),
        "anthropic" => {
            let earlier = body["messages"].as_array().map_or(0, Vec::len) / 2;
            message(&json!({"input_tokens": 100, "cache_read_input_tokens": earlier * 3_000, "output_tokens": 1}))
        }
        _ if !model.starts_with("gpt") || !body["input"].is_null() => error(404, "not found"),
        _ if model == "gpt-4o" && !body["reasoning_effort"].is_null() => {
            status(400, json!({"error": {"param": "reasoning_effort", "message": "Unrecognized argument"}}))
        }
        _ if model == "gpt-5.4" && !body["max_tokens"].is_null() => {
            status(400, json!({"error": {"param": "max_tokens", "message": "Use 'max_completion_tokens' instead."}}))
        }
        _ => {
            let choice = json!({"message": {"role": "assistant", "content": "Hi"}, "finish_reason": "stop"});
            status(200, json!({"id": "c", "choices": [choice], "usage": {"prompt_tokens": 10, "completion_tokens": 1}}))
        }
    }
}

async fn vendors() -> Scripted {
    let node = Scripted::start(vendor).await;
    for (id, kind) in [("openai", "openai"), ("anthropic", "anthropic")] {
        node.provider(id, json!({"kind": kind})).await;
    }
    node
}

#[tokio::test]
async fn items_and_small_documents_reserve_their_own_size() {
    let node = Scripted::start(account).await;
    node.provider("a", json!({"kind": "openai"})).await;
    node.budget("cost_micros", 5_000_000).await;
    let turn = |input: Value| json!({"model": "gpt-5.4", "max_output_tokens": 100, "input": input});
    node.post(RESPONSES, &turn(json!("Hi"))).await.assert(200, "msg_a");
    node.post(RESPONSES, &turn(json!([{"type": "item_reference", "id": "unknown"}]))).await.assert(422, "worst case");
    let file =
        json!({"type": "input_file", "filename": "a.pdf", "file_data": format!("data:application/pdf;base64,{PDF}")});
    node.post(RESPONSES, &turn(json!([{"role": "user", "content": [file]}]))).await.assert(200, "");

    let before = node.remaining("cost_micros").await;
    node.responds.send_replace(false);
    let references = turn(json!([{"type": "item_reference", "id": "rs_a"}, {"type": "item_reference", "id": "msg_a"}]));
    let call = tokio::spawn(reply(node.request(RESPONSES, &references)));
    node.await_requests(3).await;
    let reserved = before - node.remaining("cost_micros").await;
    assert!((1_500 + 150..20_000).contains(&reserved), "{reserved}");
    node.responds.send_replace(true);
    call.await.unwrap().assert(200, "");
}

#[tokio::test]
async fn a_document_of_thirty_pages_fits_in_five_dollars() {
    let node = Scripted::start(account).await;
    node.provider("a", json!({"kind": "openai"})).await;
    node.budget("cost_micros", 5_000_000).await;
    let file = json!({"type": "input_file", "file_data": format!("data:application/pdf;base64,{LONG_PDF}")});
    let body = json!({"model": "gpt-5.4", "input": [{"role": "user", "content": [file]}]});
    node.post(RESPONSES, &body).await.assert(200, "");
}

#[tokio::test]
async fn the_websocket_of_codex_is_told_to_use_http() {
    let node = Scripted::start(account).await;
    let get = || client().get(format!("{}{RESPONSES}", node.url));
    reply(get().header("connection", "Upgrade").header("upgrade", "websocket")).await.assert(426, "POST");
    reply(get()).await.assert(405, "POST");
}

#[tokio::test]
async fn whatever_one_account_served_pins_the_next_turn() {
    let node = Scripted::start(account).await;
    for id in ["a", "b"] {
        node.provider(id, json!({"kind": "openai"})).await;
    }
    set(&node.url, Method::PUT, "/v1/routes/r", &json!({"providers": [{"id": "a"}, {"id": "b", "priority": 1}]})).await;
    for (first, item) in [
        (json!({"store": false}), json!({"type": "reasoning", "encrypted_content": "sealed_b"})),
        (json!({"stream": true}), json!({"type": "item_reference", "id": "msg_b"})),
        (json!({}), json!({"type": "message", "role": "assistant", "id": "msg_b", "content": []})),
    ] {
        node.post(RESPONSES, &prompt("b/m", first)).await.assert(200, "msg_b");
        let second = node.post(RESPONSES, &json!({"model": "r/m", "input": [item]})).await;
        assert_eq!((second.status, second.header("x-tollgate-provider")), (200, "b"), "{item}: {second:?}");
    }
}

#[tokio::test]
async fn a_route_to_openai_leaves_claude_to_anthropic() {
    let node = vendors().await;
    set(&node.url, Method::PUT, "/v1/routes/chat", &json!({"providers": [{"id": "openai"}], "on_limit": "fail"})).await;
    for (path, model, provider) in [
        (MESSAGES, "claude-sonnet-4-6", "anthropic"),
        (CHAT, "claude-sonnet-4-6", "anthropic"),
        (CHAT, "gpt-4o", "openai"),
    ] {
        let response = node.post(path, &prompt(model, json!({"max_tokens": 9}))).await;
        assert_eq!((response.status, response.header("x-tollgate-provider")), (200, provider), "{response:?}");
    }
}

#[tokio::test]
async fn the_workspace_and_the_user_profile_reach_the_provider() {
    const HEADERS: [&str; 2] = ["anthropic-workspace-id", "anthropic-user-profile-id"];

    async fn echo(headers: HeaderMap) -> Response {
        let received = HEADERS.map(|name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default());
        let content = json!([{"type": "text", "text": received.join(" ")}]);
        status(200, json!({"id": "m", "content": content, "usage": {"input_tokens": 1, "output_tokens": 1}}))
    }

    let (node, base_url) = (Scripted::start(vendor).await, serve(Router::new().fallback(echo)).await);
    node.provider("anthropic", json!({"kind": "anthropic", "base_url": base_url})).await;

    // The calls are cacheable, but none may get the response of another workspace or profile.
    let body = prompt("claude-sonnet-4-6", json!({"max_tokens": 9, "temperature": 0}));
    for (workspace, profile) in [("wrkspc_1", "uprof_1"), ("wrkspc_2", "uprof_1"), ("wrkspc_2", "uprof_2")] {
        let request = node.request(MESSAGES, &body).header(HEADERS[0], workspace).header(HEADERS[1], profile);
        reply(request).await.assert(200, &format!("{workspace} {profile}"));
    }
}

#[tokio::test]
async fn a_failover_keeps_the_schema_and_does_not_hide_an_outage() {
    let node = vendors().await;
    node.provider("down", json!({"kind": "openai", "private": true})).await;
    node.provider("empty", json!({"kind": "anthropic", "private": true})).await;
    for line in [
        "claude --provider down/gpt-5.4 --provider anthropic/claude-sonnet-4-6:1 --attempts 2",
        "gpt --provider empty/claude-sonnet-4-6 --provider openai/gpt-4o:1",
        "both --provider down/gpt-5.4 --provider openai/gpt-4o:1 --attempts 2",
    ] {
        run(&node.url, &format!("routes put {line} --translate"), 0);
    }
    let schema = json!({"type": "object", "properties": {}, "additionalProperties": false});
    let format = json!({"type": "json_schema", "json_schema": {"name": "n", "strict": true, "schema": schema}});
    let settings = json!({"response_format": format, "reasoning_effort": "low", "user": "ann@example.com"});
    node.chat("claude", settings).await.assert(200, "");
    assert_eq!(node.requests.lock().pop().unwrap().1["output_config"]["format"]["schema"], schema);

    let settings = json!({"max_tokens": 9, "output_config": {"effort": "low", "format": {"type": "json_schema", "schema": schema}}});
    node.post(MESSAGES, &prompt("gpt", settings)).await.assert(200, "Hi");
    assert_eq!(node.requests.lock().pop().unwrap().1["response_format"]["json_schema"]["schema"], schema);

    for route in ["claude", "both"] {
        node.post(RESPONSES, &json!({"model": route, "input": route})).await.assert(503, "");
    }
    let counted = node.post("/anthropic/v1/messages/count_tokens", &prompt("both", json!({}))).await;
    counted.assert(400, "no Anthropic provider");
}

#[tokio::test]
async fn a_cached_conversation_outgrows_the_input_rate() {
    let node = Scripted::start(vendor).await;
    node.provider("anthropic", json!({"kind": "anthropic", "limits": {"itpm": 30_000}})).await;
    set(&node.url, Method::PUT, "/v1/routes/r", &json!({"providers": [{"id": "anthropic"}], "on_limit": "fail"})).await;
    let mut messages = Vec::new();
    for _ in 0..14 {
        messages.push(json!({"role": "user", "content": "word ".repeat(2_400)}));
        let body = json!({"model": "claude-haiku-4-5", "max_tokens": 9, "cache_control": {"type": "ephemeral"}, "messages": messages});
        node.post(MESSAGES, &body).await.assert(200, "");
        messages.push(json!({"role": "assistant", "content": "{}"}));
    }
    let uncached = json!({"model": "claude-haiku-4-5", "max_tokens": 9, "messages": messages});
    node.post(MESSAGES, &uncached).await.assert(422, "capacity");
}

#[tokio::test]
async fn a_key_reaches_no_other_model_and_learns_its_base_url() {
    let node = vendors().await;
    let key =
        node.cluster.post(1, "/v1/keys", json!({"team": "a", "models": ["claude-haiku-*"]})).await.body["token"].take();
    let send = async |path: &str, more: Value| {
        reply(node.request(path, &prompt("claude-haiku-4-5", more)).bearer_auth(key.as_str().unwrap())).await
    };
    for (more, status) in [
        (json!({"fallbacks": [{"model": "claude-opus-5"}]}), 403),
        (json!({"fallbacks": "default"}), 403),
        (json!({"tools": [{"type": "advisor_20260301", "name": "advisor", "model": "claude-opus-5"}]}), 403),
        (json!({"fallbacks": [{"model": "claude-haiku-5-5"}]}), 200),
    ] {
        send(MESSAGES, more).await.assert(status, "");
    }
    send("/v1/chat/completions", json!({})).await.assert(404, "/openai/v1");
    send("/v1/messages", json!({})).await.assert(404, "/anthropic");
}

#[tokio::test]
async fn a_gzip_body_is_read_within_the_size_bound() {
    let node = Scripted::start(|_, _| completion(1)).await;
    node.provider("p", json!({})).await;
    let gzip = |text: String| {
        let mut compressed = Vec::new();
        GzEncoder::new(text.as_bytes(), Compression::fast()).read_to_end(&mut compressed).unwrap();
        compressed
    };
    let small = gzip(prompt("m", json!({})).to_string());
    for (encoding, body, status) in [
        ("gzip", small.clone(), 200),
        ("gzip", small[..20].to_vec(), 400),
        ("gzip", gzip(" ".repeat(33 << 20)), 413),
        ("zstd", small, 415),
    ] {
        reply(node.request(CHAT, &Value::Null).header("content-encoding", encoding).body(body))
            .await
            .assert(status, "");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_batch_caps_a_reasoning_model_and_reads_other_kinds_of_lines() {
    let (node, folder) = (vendors().await, tempfile::tempdir().unwrap());
    run(&node.url, "queues create mail --model gpt-5.4 --system-prompt Brief", 0);
    let submit = |lines: &[Value], flags: &str, code: i32| {
        let file = tempfile::Builder::new().suffix(".jsonl").tempfile_in(&folder).unwrap();
        std::fs::write(&file, Vec::from_iter(lines.iter().map(Value::to_string)).join("\n")).unwrap();
        run(&node.url, &format!("batches submit {} --queue mail --wait {flags}", file.path().display()), code)
    };
    let last = || node.requests.lock().pop().unwrap().1;
    let turns = json!([{"role": "user", "content": "Hello"}]);

    submit(&[json!({"messages": turns})], "--max-tokens 200", 0);
    let sent = last();
    assert_eq!((&sent["max_completion_tokens"], &sent["messages"][0]["content"]), (&json!(200), &json!("Brief")));
    submit(&[json!({"messages": turns})], "--system-prompt Own", 0);
    assert_eq!(last()["messages"][0]["content"], "Own");

    submit(&["a", "b", "c", "d"].map(|text| json!({"prompt": text, "priority": 2.0})), "--max-cost 1", 0);
    assert!((4_096..66_667).contains(&last()["max_completion_tokens"].as_u64().unwrap()));
    assert!(submit(&[json!({"prompt": "a"})], "--max-cost 0.001", 1).contains("--max-tokens"));

    let params = json!({"model": "claude-haiku-4-5", "max_tokens": 9, "messages": turns});
    submit(&[json!({"custom_id": "one", "params": params})], "--max-cost 1", 0);
    assert_eq!(last(), params);
    assert!(submit(&[json!({"prompt": "a", "priority": 2.5})], "--max-cost 1", 2).contains("priority: must be"));
}

#[tokio::test]
async fn a_thread_reserves_its_size_and_is_replayed_where_it_cannot_continue() {
    let node = Scripted::start(|id, body| match id {
        "anthropic" if body["system"] == "outage" => error(529, "overloaded"),
        "anthropic" if body["stream"] == true => events(vec![
            json!({"type": "message_start", "message": {"id": "streamed", "usage": {"input_tokens": 9, "output_tokens": 1}}}),
            json!({"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {"output_tokens": 5}}),
            json!({"type": "message_stop"}),
        ]),
        _ => vendor(id, body),
    })
    .await;
    for kind in ["anthropic", "openai"] {
        node.provider(kind, json!({"kind": kind})).await;
    }
    run(
        &node.url,
        "routes put r --translate --attempts 2 --provider anthropic/claude-opus-4-6 --provider openai/gpt-4o:1",
        0,
    );
    node.budget("cost_micros", 1_000_000).await;
    let after = |id: &str| json!({"type": "continue", "previous_message_id": id});
    for (thread, mut more, status, text) in [
        (json!({"type": "create"}), json!({}), 200, "{}"),
        (after("m"), json!({"stream": true}), 200, "streamed"),
        (after("streamed"), json!({}), 200, "{}"),
        (after("unknown"), json!({}), 404, "thread_not_found"),
        (after("m"), json!({"system": "outage"}), 404, "thread_not_found"),
        (json!({"type": "create"}), json!({"system": "outage"}), 200, "Hi"),
    ] {
        (more["thread"], more["max_tokens"]) = (thread, 9.into());
        node.post(MESSAGES, &prompt("r", more)).await.assert(status, text);
    }
}
