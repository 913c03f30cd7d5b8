//! Tests a node on a full or read-only disk.

use std::net::TcpStream;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::http::{Answer, SendChecked, client};
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::small_disk::SmallDisk;
use tollgate_test_support::wait::until;

/// Room for a node's files, and a little more.
const ENOUGH_BYTES: u64 = 64 << 20;

#[tokio::test]
async fn a_disk_without_room_for_a_node_is_refused_by_name() {
    let Some(disk) = SmallDisk::mount(8 << 20) else { return };
    disk.fill();
    let home = Home::with_data(disk.path().join("data"));
    let errors = home.refused();
    assert_eq!(errors.lines().count(), 1, "{errors}");
    assert!(errors.contains(&home.data().display().to_string()) && errors.contains("space"), "{errors}");
}

#[tokio::test]
async fn a_disk_that_is_read_only_is_refused_by_name() {
    let Some(disk) = SmallDisk::mount(ENOUGH_BYTES) else { return };
    let home = Home::with_data(disk.path().join("data")).start().kill();
    disk.make_read_only();
    let errors = home.refused();
    assert_eq!(errors.lines().count(), 1, "{errors}");
    assert!(errors.contains(&home.data().display().to_string()), "{errors}");
}

/// Changes the limit to one with so much text that a few dozen of them fill a log.
async fn put_large(node: &Node, rate: u64) -> Answer {
    let values: Vec<String> = (0..1_500).map(|number| format!("{number:0>250}")).collect();
    let limit = json!({"match": {"other": values}, "rate": rate, "per": "1h"});
    node.call(Method::PUT, "/v1/limits/large", limit).await
}

#[tokio::test]
async fn clients_that_only_connect_leave_files_for_storage() {
    let node = Home::with_open_files(200).start();
    let address = node.url.strip_prefix("http://").expect("a URL of HTTP");
    // The connection over which all is asked below.
    assert_eq!(node.get("/ready").await.status, 200);
    let idle: Vec<_> = (0..220).map(|_| TcpStream::connect(address).expect("there is room in the queue")).collect();
    // Enough for logs to be begun anew, for which files are opened.
    for rate in 1..60 {
        assert!(matches!(put_large(&node, rate).await.status, 200 | 201), "{rate}");
    }
    assert_eq!(store(&node).await, json!("ok"));
    drop(idle);
    let fresh = client().get(format!("{}/ready", node.url)).send_checked().await.expect("it answers");
    assert_eq!(fresh.status(), 200);
}

async fn store(node: &Node) -> Value {
    node.get("/health").await.body["components"]["store"]["status"].clone()
}

#[tokio::test]
async fn a_disk_that_fills_up_loses_nothing_and_is_used_again_when_there_is_space() {
    let Some(disk) = SmallDisk::mount(ENOUGH_BYTES) else { return };
    let node = Home::with_data(disk.path().join("data")).start();
    node.put_limit("open", json!({"by": ["user"], "rate": 5, "per": "1h"})).await;
    node.put_limit(
        "strict",
        json!({"match": {"endpoint": "strict"}, "rate": 5, "per": "1h", "on_unavailable": "deny"}),
    )
    .await;
    assert_eq!(node.admitted("a").await, 5);
    let provider = json!({"id": "unused", "kind": "openai_compatible", "base_url": node.url});
    assert_eq!(node.post("/v1/providers", provider).await.status, 201);
    assert_eq!(node.post("/v1/queues", json!({"name": "mail", "model": "m"})).await.status, 201);
    assert_eq!(node.post("/v1/queues/mail/pause", Value::Null).await.status, 200);
    let batch = json!({"messages": ["why?"]});
    let taken = node.post("/v1/queues/mail/batches", batch.clone()).await;
    assert_eq!(taken.status, 201, "{taken:?}");
    disk.fill();
    let mut acknowledged = 0;
    for rate in 1..200 {
        let answer = put_large(&node, rate).await;
        if answer.status == 503 {
            break;
        }
        acknowledged = rate;
    }
    assert!((1..199).contains(&acknowledged), "{acknowledged} changes went to a full disk");
    assert_eq!(store(&node).await, json!("unavailable"));
    assert_eq!(node.acquire("a").await.status, 429, "what is spent is known from memory");
    let refused = node.acquire("b").await;
    assert_eq!(refused.status, 503, "a node alone is its own quorum, and slow: {refused:?}");
    let refused = node.post("/v1/queues/mail/batches", batch).await;
    assert_eq!(refused.status, 507, "{refused:?}");
    let strict = node.post("/v1/acquire", json!({"endpoint": "strict"})).await;
    assert_eq!(strict.status, 503, "{strict:?}");
    disk.free();
    until("the storage goes on", Duration::from_secs(60), async || store(&node).await == json!("ok")).await;
    node.put_limit("after", json!({"match": {"endpoint": "after"}, "rate": 1, "per": "1h"})).await;
    let (code, log, home) = node.stop();
    assert_eq!(code, Some(0), "{log}");
    let node = home.start();
    assert_eq!(node.get("/v1/limits/after").await.status, 200);
    let rate = node.get("/v1/limits/large").await.body["rate"].as_u64();
    assert!(rate >= Some(acknowledged), "{rate:?}, and {acknowledged} was acknowledged");
    assert_eq!(node.acquire("a").await.status, 429);
    let path = format!("/v1/batches/{}", taken.body["id"].as_str().expect("it has an id"));
    assert_eq!(node.get(&path).await.body["request_count"], 1);
}

fn records_bytes(node: &Node) -> u64 {
    let files = std::fs::read_dir(node.home.data().join("records")).expect("the folder exists");
    files.flatten().filter_map(|file| file.metadata().ok()).map(|file| file.blocks() * 512).sum()
}

#[tokio::test]
async fn records_shrink_after_results_expire() {
    let node = Node::start();
    let provider = json!({"id": "unused", "kind": "openai_compatible", "base_url": node.url});
    assert_eq!(node.post("/v1/providers", provider).await.status, 201);
    let queue = json!({"name": "mail", "model": "m", "keep_results_hours": 0});
    assert_eq!(node.post("/v1/queues", queue).await.status, 201);
    assert_eq!(node.post("/v1/queues/mail/pause", Value::Null).await.status, 200);
    let batch = json!({"messages": vec!["x".repeat(50_000); 10]});
    let mut paths = Vec::new();
    while records_bytes(&node) < 8 << 20 {
        let response = node.post("/v1/queues/mail/batches", batch.clone()).await;
        paths.push(format!("/v1/batches/{}", response.body["id"].as_str().expect("the batch is accepted")));
    }

    // The later batch keeps pages in use at the end of the file.
    assert_eq!(node.post("/v1/queues/mail/batches", batch).await.status, 201);
    for path in &paths {
        assert_eq!(node.post(&format!("{path}/cancel"), Value::Null).await.status, 200);
    }
    until("the space has come back", Duration::from_secs(60), async || records_bytes(&node) < 4 << 20).await;
    assert_eq!(node.get(&paths[0]).await.body["results_expired"], true);
}

#[tokio::test]
async fn deleting_the_batches_that_filled_a_disk_frees_it() {
    let Some(disk) = SmallDisk::mount(ENOUGH_BYTES) else { return };
    let node = Home::with_data(disk.path().join("data")).start();
    let provider = json!({"id": "unused", "kind": "openai_compatible", "base_url": node.url});
    assert_eq!(node.post("/v1/providers", provider).await.status, 201);
    assert_eq!(node.post("/v1/queues", json!({"name": "mail", "model": "m"})).await.status, 201);
    assert_eq!(node.post("/v1/queues/mail/pause", Value::Null).await.status, 200);
    let batch = json!({"messages": vec!["x".repeat(50_000); 10]});
    let mut paths = Vec::new();
    let rejected = loop {
        let response = node.post("/v1/queues/mail/batches", batch.clone()).await;
        let Some(id) = response.body["id"].as_str().filter(|_| response.status == 201) else { break response };
        paths.push(format!("/v1/batches/{id}"));
    };
    assert_eq!(rejected.status, 507, "{rejected:?}");

    for path in &paths {
        assert_eq!(node.post(&format!("{path}/cancel"), Value::Null).await.status, 200);
        let is_deleted = async || matches!(node.call(Method::DELETE, path, Value::Null).await.status, 200 | 204);
        until("the batch is deleted", Duration::from_secs(60), is_deleted).await;
    }
    let is_free = async || records_bytes(&node) < 4 << 20 && store(&node).await == json!("ok");
    until("the space has come back", Duration::from_secs(60), is_free).await;
    assert_eq!(node.post("/v1/queues/mail/batches", batch).await.status, 201);
}
