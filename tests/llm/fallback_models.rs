//! Tests routes whose providers have different models, against providers that enforce their vendors' rules.

use axum::response::Response;
use serde_json::{Value, json};
use tollgate_test_support::binary::run;

use crate::scripted::{Scripted, completion, status};

const SKIP_VALIDATION: &str = "skip_thought_signature_validator";

fn vendor(id: &str, body: &Value) -> Response {
    let invalid = |param: Value, message: &str| status(400, json!({"error": {"param": param, "message": message}}));
    let unsupported =
        ["max_tokens", "temperature", "presence_penalty", "stop"].into_iter().find(|name| !body[name].is_null());
    let mut steps =
        body["messages"].as_array().expect("messages").iter().filter(|message| message["tool_calls"].is_array());
    match (id, unsupported) {
        ("down", _) => status(503, json!({"error": {"message": "overloaded"}})),
        ("reasoning", Some("max_tokens")) => {
            invalid(json!("max_tokens"), "Unsupported parameter: 'max_tokens'. Use 'max_completion_tokens' instead.")
        }
        ("reasoning", Some(name)) => invalid(json!(name), &format!("Unsupported parameter: '{name}'")),
        ("picky", _) => invalid(Value::Null, "Request contains an invalid argument."),
        ("gemini", _) if steps.any(|step| signature(step, 0).is_null()) => {
            invalid(Value::Null, "Function call is missing a thought_signature in functionCall parts.")
        }
        _ => completion(1),
    }
}

fn signature(message: &Value, call: usize) -> &Value {
    &message["tool_calls"][call]["extra_content"]["google"]["thought_signature"]
}

async fn start() -> Scripted {
    let node = Scripted::start(vendor).await;
    for id in ["down", "reasoning", "picky", "third"] {
        node.provider(id, json!({"kind": "openai"})).await;
    }
    node.provider("gemini", json!({"kind": "gemini"})).await;
    node
}

/// Makes `r` a route to these providers, in this order.
fn route(node: &Scripted, providers: &[&str]) {
    let flags = providers.iter().enumerate().map(|(place, provider)| format!(" --provider {provider}:{place}"));
    run(&node.url, &format!("routes put r --attempts 2{}", flags.collect::<String>()), 0);
}

#[tokio::test]
async fn a_call_is_adapted_to_the_fallback_model() {
    let node = start().await;
    let settings = json!({"max_tokens": 50, "temperature": 0.7, "presence_penalty": 0});

    // The name of a deployment does not show which settings it rejects.
    for (model, requests) in [("gpt-5-mini", 1), ("deployment", 4)] {
        route(&node, &["down/gpt-4o", &format!("reasoning/{model}")]);
        node.chat("r", settings.clone()).await.assert(200, "Hi");
        let sent: Vec<_> = node.requests.lock().drain(..).filter(|(id, _)| id == "reasoning").collect();
        assert_eq!((sent.len(), &sent[sent.len() - 1].1["max_completion_tokens"]), (requests, &json!(50)), "{model}");
    }
    node.chat("reasoning/gpt-5-mini", settings).await.assert(400, "max_tokens");
}

#[tokio::test]
async fn a_fallback_that_rejects_the_call_is_skipped() {
    let node = start().await;
    let stop = json!({"stop": ["\n"]});
    for fallback in ["reasoning/gpt-5-mini", "picky/other"] {
        route(&node, &["down/gpt-4o", fallback, "third/gpt-4o"]);
        assert_eq!(node.chat("r", stop.clone()).await.header("x-tollgate-provider"), "third", "{fallback}");

        route(&node, &["down/gpt-4o", fallback]);
        node.chat("r", stop.clone()).await.assert(503, "overloaded; no failover: ");
    }
}

#[tokio::test]
async fn the_first_choice_is_skipped_only_if_it_blames_a_field() {
    let node = start().await;
    for (first, status) in [("reasoning/gpt-5-mini", 200), ("picky/other", 400)] {
        route(&node, &[first, "third/gpt-4o"]);
        node.chat("r", json!({"stop": ["\n"]})).await.assert(status, "");
    }
}

#[tokio::test]
async fn gemini_3_gets_a_placeholder_for_the_tool_calls_of_another_model() {
    let node = start().await;
    let call = json!({"id": "c", "type": "function", "function": {"name": "f", "arguments": "{}"}});
    let mut signed = call.clone();
    signed["extra_content"] = json!({"google": {"thought_signature": "own"}});
    let result = json!({"role": "tool", "tool_call_id": "c", "content": "1"});
    let step = |calls: Value| json!({"role": "assistant", "tool_calls": calls});
    let question = json!({"role": "user", "content": "Hello"});
    let messages = json!([question, step(json!([signed])), result, step(json!([call, call])), result, result]);

    route(&node, &["down/gpt-4o", "gemini/gemini-3-pro-preview"]);
    for model in ["r", "gemini/gemini-flash-latest"] {
        node.chat(model, json!({"messages": messages})).await.assert(200, "Hi");
        let sent = node.requests.lock().pop().expect("a request").1["messages"].take();
        let signatures = json!([signature(&sent[1], 0), signature(&sent[3], 0), signature(&sent[3], 1)]);
        assert_eq!(signatures, json!(["own", SKIP_VALIDATION, null]), "{model}");
    }
    assert_eq!(node.requests.lock()[0].1["messages"], messages, "other models get the conversation unchanged");
}
