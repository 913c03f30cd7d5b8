//! Every accepted setting reaches the provider, and the others are rejected at submission.

use reqwest::Method;
use serde_json::{Value, json};

use crate::echo::{BATCHES, Echo};

const SCHEMA: &str = r#""response_format":{"reasoning":18446744073709551617,"answer":1}"#;
const TURN: &str = r#"{"role":"user","content":"a"}"#;

#[tokio::test]
async fn queues_batches_and_messages_set_parameters() {
    let echo = Echo::start().await;
    let queue = format!(r#"{{"system_prompt":"s","parameters":{{{SCHEMA},"temperature":0,"max_tokens":9}}}}"#);
    echo.send(Method::PATCH, "/v1/queues/q", &queue).await.assert(200, SCHEMA);
    echo.send(Method::PATCH, "/v1/queues/q", r#"{"attempts":2}"#).await.assert(200, SCHEMA);

    let body = format!(r#"{{"messages":[{{"body":{{"messages":[{TURN}]}}}}]}}"#);
    echo.send(Method::POST, &format!("{BATCHES}/estimate"), &body).await.assert(200, "inherit neither");

    // Temperature 0 enables the response cache, which must distinguish the two schemas.
    let turns = format!(r#""messages":[{{"role":"system","content":"s"}},{TURN}]"#);
    let sorted = r#""response_format":{"answer":1,"reasoning":18446744073709551617}"#;
    for (own, schema) in [("", SCHEMA), (sorted, sorted)] {
        let messages = format!(r#"[{{"prompt":"a","parameters":{{"max_tokens":5}}}}],"parameters":{{{own}}}"#);
        echo.run(BATCHES, &format!(r#"{{"model":"b","messages":{messages}}}"#)).await;
        assert_eq!(echo.take_last(), format!(r#"{{"model":"b",{turns},"max_tokens":5,{schema},"temperature":0}}"#));
    }

    echo.send(Method::PATCH, "/v1/queues/q", r#"{"system_prompt":"","parameters":{}}"#).await.assert(200, "");
    let streamed = format!(r#"{{"body":{{"model":"m","messages":[{TURN}],"stream":true,"stream_options":{{}}}}}}"#);
    for message in [r#""a""#, &streamed] {
        echo.run(BATCHES, &format!(r#"{{"messages":[{message}]}}"#)).await;
        assert_eq!(echo.take_last(), format!(r#"{{"model":"m","messages":[{TURN}]}}"#));
    }
}

#[tokio::test]
async fn each_legacy_provider_sends_its_own_config() {
    let echo = Echo::start().await;
    let provider = |name: &str, more: &str| {
        format!(r#"{{"provider_name":"{name}","config":{{"model":"m","endpoint":"{}",{more}}}}}"#, echo.provider_url)
    };
    let first = provider("one", &format!(r#""max_tokens":50,"temperature":0.1,"timeout":90,{SCHEMA}"#));
    let queue = format!(r#"{{"queue_id":"old","providers":[{first},{}]}}"#, provider("two", r#""min_p":0.5"#));
    echo.send(Method::POST, "/queue/create", &queue).await.assert(201, r#""max_tokens":50"#);
    let check = async |config: &str, expected: &str| {
        echo.run("/message/create", &format!(r#"{{"queue_id":"old","prompt":"a","config":{config}}}"#)).await;
        assert_eq!(echo.take_last(), format!(r#"{{"model":"m","messages":[{TURN}],{expected}}}"#));
    };
    check("null", &format!(r#""max_tokens":50,{SCHEMA},"temperature":0.1"#)).await;
    check(r#"{"temperature":0}"#, &format!(r#""temperature":0,"max_tokens":50,{SCHEMA}"#)).await;

    // The cached response was generated with the previous config.
    echo.send(Method::PATCH, "/provider/update/one", r#"{"config":{"max_tokens":7}}"#).await.assert(200, "");
    check(r#"{"temperature":0}"#, &format!(r#""temperature":0,"max_tokens":7,{SCHEMA}"#)).await;
    echo.send(Method::DELETE, "/provider/delete/one", "").await.assert(200, "");
    check("null", r#""min_p":0.5"#).await;

    // Release `29a42c8` stored parameters among free-form notes.
    let config = json!({"provider_name": "x", "queue_id": "old", "max_tokens": 3, "region": "eu"});
    let stored = json!({"id": "x", "kind": "openai", "base_url": echo.provider_url, "config": config});
    echo.send(Method::POST, "/v1/providers", &stored.to_string()).await.assert(201, "");
    echo.send(Method::PATCH, "/v1/queues/old", r#"{"providers":["x"]}"#).await.assert(200, "");
    check("null", r#""max_tokens":3"#).await;
}

#[tokio::test]
async fn legacy_fields_are_applied_or_named_in_a_warning() {
    let echo = Echo::start().await;
    let config = json!({"model": "m", "endpoint": echo.provider_url, "system_prompt": "s", "max_retries": 2});
    let queue = json!({"queue_id": "old", "owner": 1, "providers": [{"provider_name": "a", "config": config}]});
    let warnings = r#"["owner has no effect","providers[0].config.max_retries has no effect"]"#;
    echo.send(Method::POST, "/queue/create", &queue.to_string()).await.assert(201, warnings);
    let update = echo.send(Method::PATCH, "/provider/update/a", r#"{"queue_id":"old","limits":5}"#).await;
    update.assert(200, r#"["limits has no effect"]"#);

    let message = r#"{"queue_id":"old","prompt":"a","temperature":1,"tag":1,"none":null}"#;
    echo.run("/message/create", message).await;
    let turns = format!(r#"[{{"role":"system","content":"s"}},{TURN}]"#);
    assert_eq!(echo.take_last(), format!(r#"{{"model":"m","messages":{turns},"temperature":1}}"#));
    echo.send(Method::POST, "/message/create", message).await.assert(201, r#"["tag has no effect"]"#);
}

#[tokio::test]
async fn settings_that_cannot_apply_are_rejected() {
    let echo = Echo::start().await;
    let single = "/v1/queues/q/messages";
    for (path, body, expected) in [
        (single, r#"{"body":{},"method":"GET"}"#, "must be POST"),
        (single, r#"{"body":{"model":"a"},"model":"b"}"#, "differs from `body.model`"),
        (single, r#"{"body":{"model":4}}"#, "must be a string"),
        (single, r#"{"body":{"background":true},"url":"/v1/responses"}"#, "body.background"),
        (single, r#"{"body":{},"url":"/v1/messages"}"#, "model"),
        (single, r#"{"body":{},"parameters":{"seed":1}}"#, "requires `prompt`"),
        (single, r#"{"prompt":"a","parameters":{"max_tokens":"many"}}"#, "parameters.max_tokens"),
        (single, r#"{"prompt":"a","prompt":"b"}"#, "duplicate field"),
        (single, r#"{"prompt":"a","cells":["b"]}"#, "cells"),
        (BATCHES, r#"{"messages":[{"body":{}}],"system_prompt":"s"}"#, "requires `prompt`"),
        (BATCHES, r#"{"messages":["a"],"parameters":{"model":"b"}}"#, "parameters.model"),
        (BATCHES, r#"{"messages":["a"],"metadata":{"id":[18446744073709551616]}}"#, "as a string"),
        (BATCHES, r#"{"messages":["a"],"model":"unpriced","max_cost_micros":9}"#, "has no price"),
        ("/v1/queues", r#"{"name":"r","parameters":{"stream":true}}"#, "parameters.stream"),
        ("/provider/create", r#"{"provider_name":"a","config":{"max_tokens":"many"}}"#, "max_tokens"),
    ] {
        echo.send(Method::POST, path, body).await.assert(400, expected);
    }

    let second = json!({"id": "other", "kind": "openai_compatible", "base_url": echo.provider_url});
    echo.send(Method::POST, "/v1/providers", &second.to_string()).await.assert(201, "");
    let ambiguous = r#"{"model":"p/m","messages":["a",{"prompt":"b","model":"any"}]}"#;
    echo.send(Method::POST, BATCHES, ambiguous).await.assert(400, "messages[1].model");
    assert!(echo.requests.lock().is_empty());
}

#[tokio::test]
async fn an_estimate_adds_up_the_messages_and_stores_nothing() {
    let echo = Echo::start().await;
    let estimate = async |messages: Value| {
        let batch = json!({"messages": messages, "parameters": {"max_tokens": 10}}).to_string();
        echo.send(Method::POST, &format!("{BATCHES}/estimate"), &batch).await.text.parse::<Value>().expect("JSON")
    };
    let priced = estimate(json!(vec!["a"; 2_001])).await;
    assert_eq!((&priced["messages"], &priced["max_output_tokens"]), (&json!(2_001), &json!(20_010)), "{priced}");
    assert!(priced["max_cost_micros"].as_u64() > Some(20_010), "{priced}");

    let mixed = estimate(json!(["a", {"prompt": "b", "model": "unpriced"}])).await;
    assert_eq!((&mixed["first_prompt"], &mixed["max_cost_micros"]), (&json!("a"), &Value::Null), "{mixed}");
    echo.send(Method::GET, "/v1/batches", "").await.assert(200, r#""batches":[]"#);
}
