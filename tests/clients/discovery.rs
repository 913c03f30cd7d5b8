//! Tests that a client with one URL and the scope `acquire` learns where to send its requests, and nothing more.

use std::time::Duration;

use axum::Router;
use axum::routing::get;
use serde_json::{Value, json};
use tollgate_api::Secret;
use tollgate_client::{ClusterClient, Options};
use tollgate_middleware::RateLimitLayer;
use tollgate_test_support::cluster::Cluster;
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::wait::until;

use crate::Service;

const QUOTA: usize = 20;
const DEADLINE: Duration = Duration::from_secs(60);

async fn create_token(url: &str, admin: &str, request: Value) -> String {
    let response = client().post(format!("{url}/v1/tokens")).bearer_auth(admin).json(&request).send_checked().await;
    let body: Value = response.expect("a response").json().await.expect("JSON");
    body["token"].as_str().unwrap_or_else(|| panic!("{body}")).to_owned()
}

async fn create_admin(url: &str) -> String {
    create_token(url, "none", json!({"name":"admin","scopes":["admin"]})).await
}

async fn read(url: &str, token: &str, path: &str) -> (u16, Value) {
    let response = client().get(format!("{url}{path}")).bearer_auth(token).send_checked().await.expect("a response");
    (response.status().as_u16(), response.json().await.expect("JSON"))
}

#[tokio::test]
async fn a_client_reads_only_what_it_needs_to_choose_a_node() {
    let node = Node::start();
    let admin = create_admin(&node.url).await;
    let (_, full) = read(&node.url, &admin, "/v1/cluster").await;
    let member = json!({"id":1,"http":full["nodes"][0]["http"],"peer":"","alive":true,
        "leads":full["nodes"][0]["leads"],"duty":"serving"});

    for (token, expected) in [
        (json!({"name":"a","scopes":["acquire"]}), [200, 403]),
        (json!({"name":"b","scopes":["acquire"],"prefixes":["shop"],"labels":{"org":"7"}}), [200, 403]),
        (json!({"name":"c","scopes":["acquire","read"],"prefixes":["shop"]}), [200, 403]),
        (json!({"name":"d","scopes":["read"]}), [200, 200]),
        (json!({"name":"e","scopes":["llm"]}), [403, 403]),
    ] {
        let secret = create_token(&node.url, &admin, token.clone()).await;
        let (status, routing) = read(&node.url, &secret, "/v1/cluster?routing=true").await;
        assert_eq!(status, expected[0], "{token}");
        if status == 200 {
            assert_eq!((&routing["nodes"], routing.get("survives")), (&json!([member]), None));
            assert_eq!(routing["shards"][0], json!({"id":0,"leader":1,"replicas":[],"term":0}));
        }
        for path in ["/v1/cluster", "/v1/cluster?routing=false&routing=true", "/v1/cluster/replication?routing=true"] {
            let is_denied = read(&node.url, &secret, path).await.0 == 403;
            assert_eq!(is_denied, expected[1] == 403, "{token} {path}");
        }
    }
    assert_eq!(read(&node.url, "none", "/v1/cluster?routing=true").await.0, 401);
    assert_eq!(read(&node.url, &admin, "/v1/cluster?routing=yes").await.0, 400);
}

#[tokio::test]
async fn a_client_that_may_acquire_without_a_token_discovers_the_nodes() {
    let node = Home::with_config("auth: {anonymous: [acquire]}").start();
    assert_eq!([node.get("/v1/cluster?routing=true").await.status, node.get("/v1/cluster").await.status], [200, 401]);
}

#[tokio::test]
async fn two_services_with_one_url_share_a_quota_through_the_crash_of_that_node() {
    let mut cluster = Cluster::of_three().await;
    cluster.put_limit(1, "quota", json!({"rate": QUOTA, "per": "1d"})).await;
    let url = cluster.urls().remove(0);
    let admin = create_admin(&url).await;
    let token = create_token(&url, &admin, json!({"name":"shop","scopes":["acquire"],"prefixes":["app"]})).await;

    let (mut services, mut admitted) = (Vec::new(), 0);
    for _ in 0..2 {
        let options = Options { token: Some(Secret::new(token.clone())), ..Options::default() };
        let client = ClusterClient::with_options([&url], options).expect("an address");
        let layer = RateLimitLayer::new(client.clone(), |_| Some([("user", "42")])).deadline(DEADLINE);
        let service = Service::serve(Router::new().route("/users/{id}", get(async || "a user")).layer(layer)).await;
        admitted += usize::from(service.get("42").await.status() == 200);
        until("the nodes are known", DEADLINE, async || client.known_nodes() == 3).await;
        services.push(service);
    }

    cluster.kill(1);
    for service in services.iter().cycle().take(3 * QUOTA) {
        admitted += usize::from(service.get("42").await.status() == 200);
    }
    assert_eq!(admitted, QUOTA);
}
