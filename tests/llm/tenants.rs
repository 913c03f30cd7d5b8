//! Tests that no caller spends another's budget, or reaches what another has stored at a shared provider.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::cluster::HEALED;
use tollgate_test_support::llm::nodes;
use tollgate_test_support::wait::until;

use crate::coverage::{keys, send};
use crate::key_setup::{Setup, answer, chat};
use crate::recording_provider::Recording;

#[tokio::test]
async fn only_a_teams_tokens_and_admins_charge_its_budget() {
    let setup = Setup::start(1).await;
    let key = setup.secret("keys create --team search --team-budget $0.02/month");
    let other = setup.secret("tokens create --name other --scope llm --scope acquire");
    let admin = setup.secret("tokens create --name admin --scope admin");
    let call = async |token: &str| {
        answer(setup.completion(token, &chat("gpt-x", "")).header("x-tollgate-labels", "team=search")).await.status
    };
    assert_eq!(call(&other).await, 403);

    for (endpoint, expected) in [("llm/chat/completions", 403), ("/llm/any", 403), ("search", 200)] {
        let one = json!({"endpoint": endpoint, "labels": {"team": "search"}, "costs": {"cost_micros": 20_000}});
        let many = json!({"requests": [one]});
        for (path, body) in [("/v1/acquire", &one), ("/v1/reserve", &one), ("/v1/acquire_many", &many)] {
            let response = answer(setup.request(&other, Method::POST, path).json(body)).await;
            assert_eq!(response.status, expected, "{path} {endpoint}: {response:?}");
        }
    }
    assert_eq!([call(&key).await, call(&admin).await, call(&key).await], [200, 200, 429]);
}

#[tokio::test]
async fn each_owner_has_its_own_idempotency_keys() {
    let (_cluster, urls) = nodes(1).await;
    let (url, provider) = (&urls[0], Recording::add(&urls[0], "a").await);
    let keys = keys(url, &[json!({"team": "a"}), json!({"team": "a"}), json!({"team": "b"})]).await;
    let forwarded = async |key: &str, path: &str, value: &str| {
        let (line, headers) = (format!("POST /openai/v1/{path}"), [("api-key", key), ("idempotency-key", value)]);
        assert_eq!(send(url, &line, &headers, json!({"model": "m", "messages": []})).await.status, 200);
        provider.last().headers["idempotency-key"].clone()
    };

    // Only the first takes the fast path.
    for path in ["chat/completions", "chat/completions?a", "responses", "conversations"] {
        let first = forwarded(&keys[0], path, "order-1").await;
        assert_eq!(forwarded(&keys[1], path, "order-1").await, first, "{path}");
        assert_ne!(forwarded(&keys[0], path, "order-2").await, first, "{path}");
        assert_ne!(forwarded(&keys[2], path, "order-1").await, first, "{path}");
    }
}

#[tokio::test]
async fn a_bound_token_uses_no_id_whose_owner_is_unknown() {
    let (_cluster, urls) = nodes(1).await;
    let (url, provider) = (&urls[0], Recording::add(&urls[0], "a").await);
    let keys = keys(url, &[json!({"team": "a"}), json!({})]).await;
    provider.complete("resp_unpinned");
    let file = json!([{"role": "user", "content": [{"type": "input_file", "file_id": "file-1"}]}]);
    let part = json!([{"role": "user", "content": [{"type": "file", "file": {"file_id": "file-1"}}]}]);
    let item = json!([{"type": "item_reference", "id": "msg_1"}]);

    for (line, body) in [
        ("GET responses/resp_unpinned", Value::Null),
        ("POST responses", json!({"model": "m", "previous_response_id": "resp_unpinned"})),
        ("POST responses", json!({"model": "m", "conversation": "conv_1"})),
        ("POST responses", json!({"model": "m", "input": item})),
        ("POST responses", json!({"model": "m", "input": file})),
        ("POST responses", json!({"model": "m", "tools": [{"type": "code_interpreter", "container": "cntr_1"}]})),
        ("POST responses", json!({"model": "m", "tools": [{"type": "file_search", "vector_store_ids": ["vs_1"]}]})),
        ("POST chat/completions", json!({"model": "m", "messages": part})),
        ("POST conversations", json!({"items": file})),
        ("POST conversations", json!({"items": item})),
    ] {
        let (line, sent) = (line.replace(' ', " /openai/v1/"), provider.requests().len());
        let bound = send(url, &line, &[("api-key", &keys[0])], body.clone()).await;
        assert_eq!((bound.status, provider.requests().len()), (404, sent), "{line} {body}: {bound:?}");
        assert_eq!(send(url, &line, &[("api-key", &keys[1])], body.clone()).await.status, 200, "{line} {body}");
    }
}

#[tokio::test]
async fn a_response_stays_private_without_a_quorum() {
    let (mut cluster, urls) = nodes(3).await;
    let provider = Recording::add(&urls[0], "a").await;
    let keys = keys(&urls[0], &[json!({"team": "a"}), json!({"team": "b"}), json!({})]).await;
    let created = send(&urls[0], "POST /openai/v1/responses", &[("api-key", &keys[0])], json!({"model": "m"})).await;
    let line = format!("GET /openai/v1/responses/{}", created.json["id"].as_str().expect("an ID"));
    let read = async |key: &str| send(&urls[1], &line, &[("api-key", key)], Value::Null).await.status;
    until("the pin is committed", HEALED, async || read(&keys[0]).await == 200).await;

    let sent = provider.requests().len();
    cluster.kill(1);
    cluster.kill(3);
    for key in &keys[1..] {
        until("the pins are unavailable", HEALED, async || read(key).await == 503).await;
    }
    assert_eq!(provider.requests().len(), sent);
}

#[tokio::test]
async fn a_bound_token_does_not_choose_the_providers_account() {
    let (_cluster, urls) = nodes(1).await;
    let provider = Recording::add(&urls[0], "p").await;
    let tokens = keys(&urls[0], &[json!({"team": "a"}), json!({})]).await;
    let accounts = [("openai-organization", "o"), ("openai-project", "p"), ("anthropic-workspace-id", "w")];
    for (token, may_choose) in tokens.iter().zip([false, true]) {
        let headers = [&accounts[..], &[("api-key", token.as_str()), ("openai-beta", "b")]].concat();
        let reply = send(&urls[0], "POST /openai/v1/chat/completions", &headers, chat("gpt-4o", "")).await;
        assert_eq!(reply.status, 200, "{reply:?}");
        let received = provider.last().headers;
        assert_eq!(accounts.map(|(name, _)| received.contains_key(name)), [may_choose; 3], "{received:?}");
        assert_eq!(received["openai-beta"], "b");
    }
}
