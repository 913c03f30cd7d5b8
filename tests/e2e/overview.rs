//! Tests the overview of a single node: its counts, parameters, permissions and event stream.

use reqwest::Response;
use serde_json::{Value, json};
use tokio::time::timeout;
use tollgate_test_support::cluster::READY;
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::node::Node;
use tollgate_test_support::wait::until;

async fn subscribe(node: &Node, token: &Value) -> Response {
    let request = client().get(format!("{}/v1/overview", node.url)).header("accept", "text/event-stream");
    request.bearer_auth(secret(token)).send_checked().await.expect("the node responds")
}

fn secret(token: &Value) -> &str {
    token["token"].as_str().unwrap_or("anonymous")
}

async fn create_token(node: &Node, admin: &Value, document: Value) -> Value {
    let request = client().post(format!("{}/v1/tokens", node.url)).bearer_auth(secret(admin)).json(&document);
    request
        .send_checked()
        .await
        .and_then(Response::error_for_status)
        .expect("it is created")
        .json()
        .await
        .expect("it is JSON")
}

async fn read_to_end(stream: Response) {
    timeout(READY, stream.text()).await.expect("the stream ends").expect("it ends cleanly");
}

#[tokio::test]
async fn single_requests_and_batches_are_counted() {
    let node = Node::start();
    node.put_limit("daily", json!({"match": {"endpoint": "e"}, "rate": 3, "per": "24h"})).await;
    for _ in 0..2 {
        node.post("/v1/acquire", json!({"endpoint": "e"})).await;
        node.post("/v1/acquire_batch", json!({"endpoint": "e", "count": 2})).await;
    }
    let is_counted = async || {
        let counts = node.get("/v1/overview").await.body["last_minute"].take();
        counts["allowed"] == 2 && counts["denied"] == 2
    };
    until("all decisions are counted", READY, is_counted).await;

    let history = node.get("/v1/overview/history?seconds=1").await.body;
    assert_eq!((&history["step_ms"], &history["nodes"]), (&json!(1_000), &json!([1])));
    for (path, field) in [
        ("/v1/overview/history?seconds=0", "seconds"),
        ("/v1/overview/history?seconds=3601", "seconds"),
        ("/v1/overview?node=1", "node"),
        ("/v1/lanes?prefix=app", "prefix"),
        ("/v1/llm/stats?scope=all", "scope"),
    ] {
        let answer = node.get(path).await;
        assert_eq!((answer.status, &answer.body["field"]), (400, &json!(field)), "{path}");
    }
}

#[tokio::test]
async fn a_stream_ends_with_its_token_or_its_node() {
    let node = Node::start();
    let admin = create_token(&node, &Value::Null, json!({"name": "admin", "scopes": ["admin"]})).await;
    let bound = create_token(&node, &admin, json!({"name": "bound", "scopes": ["read"], "prefixes": ["a"]})).await;
    assert_eq!(subscribe(&node, &bound).await.status(), 403);

    let brief = create_token(&node, &admin, json!({"name": "brief", "scopes": ["read"], "ttl_ms": 1_000})).await;
    read_to_end(subscribe(&node, &brief).await).await;

    let reader = create_token(&node, &admin, json!({"name": "reader", "scopes": ["read"]})).await;
    let (revoked, mut lasting) = (subscribe(&node, &reader).await, subscribe(&node, &admin).await);
    assert_eq!(revoked.status(), 200);
    let url = format!("{}/v1/tokens/{}", node.url, reader["id"].as_str().expect("it has an ID"));
    client().delete(url).bearer_auth(secret(&admin)).send_checked().await.expect("the node responds");
    read_to_end(revoked).await;

    let mut received = String::new();
    while received.matches("data: {").count() < 2 {
        received += &String::from_utf8_lossy(&lasting.chunk().await.ok().flatten().expect("other streams continue"));
    }
    assert_eq!(node.stop().0, Some(0));
    read_to_end(lasting).await;
}
