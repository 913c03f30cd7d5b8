//! A cluster with a priced provider, for tests of keys and spend.

use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use tollgate_test_support::binary::{run, tollgate};
use tollgate_test_support::cluster::{Cluster, HEALED};
use tollgate_test_support::http::{Answer, SendChecked, client};
use tollgate_test_support::llm::{nodes, set};
use tollgate_test_support::provider::Provider;
use tollgate_test_support::wait::until;

/// The cost of [`chat`] in millionths of a dollar.
pub(crate) const CENT: u64 = 10_000;

pub(crate) struct Setup {
    pub(crate) cluster: Cluster,
    pub(crate) urls: Vec<String>,
    pub(crate) provider: Provider,
}

/// A call of 100 output tokens.
pub(crate) fn chat(model: &str, user: &str) -> Value {
    let text = format!("/tokens 100\n{}", fastrand::u64(..));
    json!({"model": model, "user": user, "max_tokens": 100, "messages": [{"role": "user", "content": text}]})
}

pub(crate) async fn answer(request: RequestBuilder) -> Answer {
    let response = request.send_checked().await.expect("the node responds");
    Answer { status: response.status().as_u16(), body: response.json().await.unwrap_or_default() }
}

impl Setup {
    pub(crate) async fn start(size: usize) -> Self {
        let (provider, (cluster, urls)) = (Provider::start(&[]), nodes(size).await);
        let priced = |name| json!({"name": name, "input_price": 0, "output_price": 100});
        let models = json!({"models": {"gpt-x": priced("gpt-x"), "other": priced("other"), "new": {"name": "new"}}});
        set(&urls[0], Method::POST, "/v1/providers", &provider.document("example", &models)).await;
        Self { cluster, urls, provider }
    }

    #[track_caller]
    pub(crate) fn run(&self, line: &str, code: i32) -> String {
        run(&self.urls[0], line, code)
    }

    /// Runs a command whose standard output must be a secret alone.
    #[track_caller]
    pub(crate) fn secret(&self, line: &str) -> String {
        let output = tollgate().args(line.split(' ')).env("TOLLGATE_URL", &self.urls[0]).output().expect("it starts");
        let secret = String::from_utf8_lossy(&output.stdout).trim_end().to_owned();
        assert!(secret.starts_with("tg_") && !secret.contains(char::is_whitespace), "{output:?}");
        secret
    }

    pub(crate) fn request(&self, key: &str, method: Method, path: &str) -> RequestBuilder {
        client().request(method, format!("{}{path}", self.urls[0])).header("x-api-key", key)
    }

    pub(crate) async fn get(&self, key: &str, path: &str) -> Answer {
        answer(self.request(key, Method::GET, path)).await
    }

    pub(crate) fn completion(&self, key: &str, body: &Value) -> RequestBuilder {
        self.request(key, Method::POST, "/openai/v1/chat/completions").json(body)
    }

    pub(crate) async fn call(&self, key: &str, model: &str, user: &str) -> u16 {
        answer(self.completion(key, &chat(model, user))).await.status
    }

    /// Submits three calls to the queue `mail`, and returns the batch's path.
    pub(crate) async fn submit(&self, key: &str, model: &str) -> String {
        let message = |user| json!({"body": chat(model, user)});
        let body = json!({"messages": [message("1"), message("2"), message("3")]});
        let batch = answer(self.request(key, Method::POST, "/v1/queues/mail/batches").json(&body)).await;
        format!("/v1/batches/{}", batch.body["id"].as_str().unwrap_or_else(|| panic!("{batch:?}")))
    }

    /// Waits until the response to `path` has a number at a JSON pointer.
    pub(crate) async fn expect(&self, key: &str, (path, pointer): (&str, &str), number: u64) {
        let holds = async || self.get(key, path).await.body.pointer(pointer).and_then(Value::as_u64) == Some(number);
        until(&format!("{pointer} of {path} is {number}"), HEALED, holds).await;
    }
}
