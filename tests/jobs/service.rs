//! A test fixture for batch jobs: nodes, a queue and a provider.

use std::time::Duration;

use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, Method};
use serde_json::{Value, json};
use tollgate_test_support::cluster::Cluster;
use tollgate_test_support::http::{Answer, SendChecked, call, client};
use tollgate_test_support::llm::{nodes_with, set};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

/// Deadline of a batch, with a debug build on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(90);

/// Nodes with the queue `mail`.
pub(crate) struct Service {
    pub(crate) cluster: Cluster,
    pub(crate) urls: Vec<String>,
    pub(crate) provider: Provider,
    client: Client,
}

impl Service {
    pub(crate) async fn start(nodes: usize, queue: Value) -> Self {
        Self::start_with(nodes, queue, &[]).await
    }

    /// Starts nodes with these environment variables too.
    pub(crate) async fn start_with(nodes: usize, queue: Value, variables: &[(&str, &str)]) -> Self {
        let provider = Provider::start(&[]);
        let providers = json!([provider.document("example", &json!({}))]).to_string();
        let variables = [variables, &[("TOLLGATE_PROVIDERS", providers.as_str())]].concat();
        let (cluster, urls) = nodes_with(nodes, &variables).await;
        // The node answers before it has applied the providers of its configuration, which a queue may name.
        let provider_url = format!("{}/v1/providers/example", urls[0]);
        until("the provider is there", PATIENCE, async || {
            call(&client(), Method::GET, provider_url.clone(), "").await.is_ok_and(|answer| answer.status == 200)
        })
        .await;
        let mut document = json!({"name": "mail", "model": "example"});
        document.as_object_mut().expect("it is an object").extend(queue.as_object().cloned().unwrap_or_default());
        set(&urls[0], Method::POST, "/v1/queues", &document).await;
        Self { cluster, urls, provider, client: client() }
    }

    pub(crate) async fn ask(&self, node: usize, method: Method, path: &str, body: impl Into<reqwest::Body>) -> Answer {
        call(&self.client, method, format!("{}{path}", self.urls[node]), body).await.expect("it answers")
    }

    pub(crate) async fn get(&self, node: usize, path: &str) -> Value {
        let answer = self.ask(node, Method::GET, path, "").await;
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.body
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> Answer {
        self.ask(0, Method::POST, path, body.to_string()).await
    }

    /// Submits a batch, and returns its id.
    pub(crate) async fn submit(&self, body: &Value) -> String {
        let answer = self.post("/v1/queues/mail/batches", body).await;
        assert_eq!(answer.status, 201, "{answer:?}");
        answer.body["id"].as_str().expect("it has an id").to_owned()
    }

    /// Uploads lines.
    pub(crate) async fn upload(&self, query: &str, lines: impl Into<reqwest::Body>) -> Answer {
        let url = format!("{}/v1/queues/mail/batches{query}", self.urls[0]);
        let request = self.client.post(url).header(CONTENT_TYPE, "application/jsonl").body(lines);
        let answer = request.send_checked().await.expect("it answers");
        let status = answer.status().as_u16();
        Answer { status, body: answer.json().await.unwrap_or_default() }
    }

    /// The text that a call answers with.
    pub(crate) async fn text(&self, path: &str) -> String {
        let answer = self.client.get(format!("{}{path}", self.urls[0])).send_checked().await.expect("it answers");
        answer.text().await.expect("it is text")
    }

    /// Waits until a batch is over, and returns it.
    pub(crate) async fn ended(&self, node: usize, id: &str) -> Value {
        let url = format!("{}/v1/batches/{id}", self.urls[node]);
        let batch = async || call(&self.client, Method::GET, url.clone(), "").await.map(|answer| answer.body);
        until("the batch is over", PATIENCE, async || {
            batch()
                .await
                .is_ok_and(|batch| ["completed", "cancelled", "expired"].iter().any(|end| batch["status"] == *end))
        })
        .await;
        batch().await.expect("it answers")
    }
}
