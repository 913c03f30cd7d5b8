//! Tests that the work of a revoked key never runs without the key's budget.

use reqwest::Method;
use serde_json::json;
use tollgate_test_support::binary::run;
use tollgate_test_support::cluster::HEALED;
use tollgate_test_support::http::SendChecked;
use tollgate_test_support::llm::set;
use tollgate_test_support::wait::until;

use crate::key_setup::{Setup, answer};
use crate::scripted::{CHAT, Scripted, completion, events, prompt, reply, status};

#[tokio::test]
async fn a_call_is_retried_after_a_rotation_but_not_after_a_revocation() {
    let node = Scripted::start(|id, _| if id == "a" { status(503, json!({})) } else { completion(1) }).await;
    for id in ["a", "b"] {
        node.provider(id, json!({"models": {"m": {"name": "m", "input_price": 1, "output_price": 1}}})).await;
    }
    let route = json!({"providers": [{"id": "a", "priority": 0}, {"id": "b", "priority": 1}]});
    set(&node.url, Method::PUT, "/v1/routes/both", &route).await;

    for (action, expected) in [("rotate", (200, 2)), ("revoke", (503, 1))] {
        let key = node.cluster.post(1, "/v1/keys", json!({"team": action, "budgets": ["$1/day"]})).await.body;
        let request = node.request(CHAT, &prompt("both/m", json!({})));
        node.responds.send_replace(false);
        let call = tokio::spawn(reply(request.bearer_auth(key["token"].as_str().expect("a secret"))));
        node.await_requests(1).await;
        run(&node.url, &format!("keys {action} {action}"), 0);
        // An ordinary token with the same name does not stand in for the key.
        if action == "revoke" {
            run(&node.url, "tokens create --name revoke --scope llm --label team=revoke", 0);
        }
        node.responds.send_replace(true);
        let reply = call.await.expect("a response");
        assert_eq!((reply.status, node.requests.lock().drain(..).len()), expected, "{reply:?}");
    }
}

#[tokio::test]
async fn redriven_messages_fail_once_their_key_and_its_limits_are_deleted() {
    let setup = Setup::start(1).await;
    let key = setup.secret("keys create --team search --budget $0.001/month --jobs");
    setup.run("queues create mail --model gpt-x", 0);
    let batch = setup.submit(&key, "gpt-x").await;
    setup.expect("", (&batch, "/failed"), 3).await;
    until("the limits are deleted", HEALED, async || !setup.run("keys revoke search", 0).contains("kept")).await;

    assert_eq!(answer(setup.request("", Method::POST, &format!("{batch}/retry_failed"))).await.status, 200);
    let messages = async || setup.get("", &format!("{batch}/messages")).await.body.to_string();
    until("all have failed", HEALED, async || messages().await.matches("was revoked").count() >= 3).await;
    assert_eq!(setup.provider.counted().await.answered, 0);

    // Revoking an ordinary token deletes no limits, so its messages run.
    let request = json!({"name": "ci", "scopes": ["jobs"], "labels": {"team": "search"}});
    let token = setup.cluster.post(1, "/v1/tokens", request).await.body;
    setup.run("queues pause mail", 0);
    let batch = setup.submit(token["token"].as_str().expect("a secret"), "gpt-x").await;
    setup.run(&format!("tokens revoke {}", token["id"].as_str().expect("an ID")), 0);
    setup.run("queues resume mail", 0);
    setup.expect("", (&batch, "/succeeded"), 3).await;
}

#[tokio::test]
async fn a_stream_ends_with_an_error_when_its_token_is_revoked() {
    let node = Scripted::start(|_, _| events(vec![json!({"choices": [{"delta": {"content": "a"}}]}); 3_000])).await;
    node.provider("a", json!({})).await;
    let token = node.cluster.post(1, "/v1/tokens", json!({"name": "app", "scopes": ["llm"]})).await.body;
    let request = node.request(CHAT, &prompt("a/m", json!({"stream": true})));
    let stream =
        request.bearer_auth(token["token"].as_str().expect("a secret")).send_checked().await.expect("a response");
    assert_eq!(stream.status(), 200);

    run(&node.url, &format!("tokens revoke {}", token["id"].as_str().expect("an ID")), 0);
    let text = tokio::time::timeout(HEALED, stream.text()).await.expect("the stream ends").expect("it is text");
    assert!(text.trim_end().rsplit("\n\n").next().is_some_and(|last| last.contains("authentication_error")), "{text}");
}

#[tokio::test]
async fn the_events_of_a_batch_end_with_their_token() {
    let setup = Setup::start(1).await;
    setup.run("queues create mail --model gpt-x", 0);
    setup.run("queues pause mail", 0);
    let token = setup.cluster.post(1, "/v1/tokens", json!({"name": "ci", "scopes": ["jobs"]})).await.body;
    let secret = token["token"].as_str().expect("a secret");
    let path = format!("{}/events", setup.submit(secret, "gpt-x").await);
    let stream = setup.request(secret, Method::GET, &path).send_checked().await.expect("a response");
    assert_eq!(stream.status(), 200);

    setup.run(&format!("tokens revoke {}", token["id"].as_str().expect("an ID")), 0);
    tokio::time::timeout(HEALED, stream.text()).await.expect("the stream ends").expect("it ends cleanly");
}
