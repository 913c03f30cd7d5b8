//! Tests that one tenant's load and failures do not affect another tenant's batching lanes.

use reqwest::header::AUTHORIZATION;
use reqwest::{Client, Method};
use serde_json::{Value, json};
use tollgate_test_support::http::{Answer, call, client, client_builder};
use tollgate_test_support::node::Node;

struct Caller<'a> {
    node: &'a Node,
    client: Client,
    prefix: &'a str,
}

impl<'a> Caller<'a> {
    async fn post(&self, path: &str, body: Value) -> Answer {
        let url = format!("{}{path}", self.node.url);
        call(&self.client, Method::POST, url, body.to_string()).await.expect("the node responds")
    }

    async fn create(&self, prefix: &'a str, token: Value) -> Self {
        let created = self.post("/v1/tokens", token).await;
        let bearer = format!("Bearer {}", created.body["token"].as_str().unwrap_or_else(|| panic!("{created:?}")));
        let headers = [(AUTHORIZATION, bearer.parse().expect("a valid header"))].into_iter().collect();
        let client = client_builder().default_headers(headers).build().expect("a valid client");
        Self { node: self.node, client, prefix }
    }

    async fn tenant(&self, prefix: &'a str, labels: Value) -> Self {
        self.create(prefix, json!({"name": "t", "scopes": ["acquire"], "prefixes": [prefix], "labels": labels})).await
    }

    async fn batch(&self, endpoint: &str) -> Value {
        self.post("/v1/acquire_batch", json!({"prefix": self.prefix, "endpoint": endpoint, "count": 1})).await.body
    }

    async fn fail(&self, batch: &Value) -> u16 {
        let report = json!({"batch_id": batch["batch_id"], "succeeded": 0, "failed": 1, "latency_ms": 5});
        self.post("/v1/report", report).await.status
    }
}

#[tokio::test]
async fn a_tenant_that_floods_and_fails_affects_no_other() {
    let node = Node::start();
    let anonymous = Caller { node: &node, client: client(), prefix: "app" };
    let admin = anonymous.create("app", json!({"name": "admin", "scopes": ["admin", "read"]})).await;
    let noisy = admin.tenant("app", json!({"user": "1"})).await;
    let others = [admin.tenant("app", json!({"user": "2"})).await, admin.tenant("web", json!({})).await];

    for endpoint in 0..1_000 {
        assert_eq!(noisy.batch(&endpoint.to_string()).await["granted"], 1);
    }
    for _failure in 0..5 {
        assert_eq!(noisy.fail(&noisy.batch("pay").await).await, 200);
    }
    assert_eq!(noisy.batch("pay").await["reason"], "breaker_open");
    assert_eq!(noisy.batch("new").await["granted"], 1);

    for other in &others {
        let batch = other.batch("pay").await;
        assert_eq!((&batch["granted"], &batch["batch_size"]), (&json!(1), &json!(10)), "{batch}");
        assert_eq!((noisy.fail(&batch).await, other.fail(&batch).await), (404, 200));
    }
    let mode = call(&admin.client, Method::GET, format!("{}/v1/mode", node.url), String::new()).await;
    assert_eq!(mode.expect("the node responds").body["mode"], "normal");
}

#[tokio::test]
async fn outcomes_and_resets_affect_only_their_tenant() {
    let node = Node::start();
    let anonymous = Caller { node: &node, client: client(), prefix: "app" };
    let admin = anonymous.create("app", json!({"name": "admin", "scopes": ["admin"]})).await;
    let (one, other) = (admin.tenant("app", json!({"org": "1"})).await, admin.tenant("app", json!({"org": "2"})).await);

    for by in [json!([]), json!(["user"])] {
        let limit = json!({"rate": 2, "per": "24h", "by": by, "match": {"endpoint": "*"}});
        let request = json!({"endpoint": "a", "limit": limit});
        for tenant in [&one, &other] {
            let batch = tenant.post("/v1/acquire_batch", json!({"endpoint": "b", "count": 3, "limit": limit})).await;
            assert_eq!(batch.body["granted"], 2, "{batch:?}");
        }
        assert_eq!(one.post("/v1/reset", request.clone()).await.status, 200);
        assert_eq!(one.post("/v1/acquire", request.clone()).await.status, 200);
        assert_eq!(other.post("/v1/acquire", request).await.status, 429);
    }

    for (prefix, status) in [("web", 403), ("app", 200)] {
        let outcomes = json!({"prefix": prefix, "endpoint": "pay", "failed": vec![true; 5]});
        assert_eq!(one.post("/v1/outcomes", outcomes).await.status, status);
    }
    assert_eq!(one.post("/v1/acquire", json!({"endpoint": "pay"})).await.status, 429);
    assert_eq!(other.post("/v1/acquire", json!({"endpoint": "pay"})).await.status, 200);
}
