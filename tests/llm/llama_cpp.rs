//! Tests the proxy with real llama.cpp servers. These tests fail if llama.cpp is not installed.

use std::process::{Child, Command};

use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tollgate_test_support::cluster::READY;
use tollgate_test_support::http::client;
use tollgate_test_support::llm::{nodes, set};
use tollgate_test_support::programs::succeeds;
use tollgate_test_support::wait::until;
use tollgate_test_support::{free_port, repository};

use crate::billing::{INPUT_PRICE, OUTPUT_PRICE, add_budget, add_provider, charged, reported};
use crate::scripted::{CHAT, Reply, prompt, reply};

/// A `llama-server` that is killed when it is dropped.
struct Server {
    child: Child,
    url: String,
}

impl Server {
    /// Starts a server with a tiny model, and adds it to the node at `node_url`.
    async fn start(node_url: &str, id: &str, context_tokens: u32) -> Self {
        let (model, port) = (NamedTempFile::new().expect("a file"), free_port().to_string());
        let mut python = Command::new(repository("target/gguf/bin/python"));
        succeeds(python.arg(repository("tests/llm/tiny_model.py")).arg(model.path())).expect("gguf is installed");

        // The token counters omit cached prompts, so the cache is off.
        let child = Command::new(repository("target/llama-cpp/bin/llama-server"))
            .args(["--host", "127.0.0.1", "--port", &port, "--ctx-size", &context_tokens.to_string()])
            .args(["--parallel", "1", "--threads", "1", "--metrics", "--no-cache-prompt", "--log-verbosity", "1"])
            .args(["--chat-template", "chatml", "--model"])
            .arg(model.path())
            .spawn();
        let server = Self { child: child.expect("llama.cpp is installed"), url: format!("http://127.0.0.1:{port}") };
        let health = || client().get(format!("{}/health", server.url)).send();
        until("llama.cpp is ready", READY, async || health().await.is_ok_and(|health| health.status() == 200)).await;
        add_provider(node_url, id, &format!("{}/v1", server.url)).await;
        server
    }

    /// The cost of the tokens that the server counted, in micro-dollars.
    async fn bill(&self) -> u64 {
        let metrics = reply(client().get(format!("{}/metrics", self.url))).await.text;
        let counter = |name| metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
        counter("llamacpp:prompt_tokens_total").expect("a counter") * INPUT_PRICE
            + counter("llamacpp:tokens_predicted_total").expect("a counter") * OUTPUT_PRICE
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

async fn chat(url: &str, model: &str, more: Value) -> Reply {
    reply(client().post(format!("{url}{CHAT}")).json(&prompt(model, more))).await
}

#[tokio::test]
#[ignore = "it needs llama.cpp: cargo xtask test --all"]
async fn a_budget_is_charged_what_the_server_counts() {
    const BUDGET_MICROS: u64 = 20_000;
    let (cluster, urls) = nodes(1).await;
    let server = Server::start(&urls[0], "llama", 4_096).await;
    add_budget(&urls[0], BUDGET_MICROS).await;
    chat(&urls[0], "m", json!({"max_completion_tokens": 20, "stream": true})).await.assert(200, "data: [DONE]");

    let calls = (0..20).map(|call| chat(&urls[0], "m", json!({"max_tokens": 400, "stream": call % 2 == 0})));
    let statuses: Vec<u16> = join_all(calls).await.iter().map(|reply| reply.status).collect();
    assert!(statuses.contains(&200) && statuses.iter().all(|status| [200, 429].contains(status)), "{statuses:?}");
    // The model never stops by itself, so only the proxy's cap ends these calls.
    until("the budget is spent", READY, async || chat(&urls[0], "m", json!({})).await.status == 429).await;

    let billed = server.bill().await;
    assert!((BUDGET_MICROS * 9 / 10..=BUDGET_MICROS).contains(&billed), "{billed}");
    assert_eq!((charged(&cluster, 1).await, reported(&cluster, 1).await.values().sum()), (billed, billed));
}

#[tokio::test]
#[ignore = "it needs llama.cpp: cargo xtask test --all"]
async fn a_full_context_fails_over_to_a_larger_server() {
    let (_cluster, urls) = nodes(1).await;
    let _servers = [Server::start(&urls[0], "small", 256).await, Server::start(&urls[0], "large", 4_096).await];
    let route = json!({"providers": [{"id": "small", "priority": 1}, {"id": "large", "priority": 2}]});
    set(&urls[0], Method::PUT, "/v1/routes/chat", &route).await;

    for is_streamed in [false, true] {
        let call = |tokens| {
            let messages = json!([{"role": "user", "content": "a".repeat(tokens)}]);
            chat(&urls[0], "chat/m", json!({"messages": messages, "max_tokens": 5, "stream": is_streamed}))
        };
        for (tokens, provider) in [(1_000, "large"), (10, "small")] {
            let reply = call(tokens).await;
            assert_eq!((reply.status, reply.header("x-tollgate-provider")), (200, provider), "{reply:?}");
        }
        call(5_000).await.assert(400, "exceeds the available context size");
    }
}

#[tokio::test]
#[ignore = "it needs llama.cpp: cargo xtask test --all"]
async fn bad_requests_that_get_status_500_do_not_affect_other_calls() {
    let (cluster, urls) = nodes(1).await;
    let _server = Server::start(&urls[0], "llama", 256).await;
    add_budget(&urls[0], 1_000_000).await;
    let image = json!({"type": "image_url", "image_url": {"url": "data:image/png;base64,AAAA"}});
    for _ in 0..20 {
        for (body, message) in [
            (json!({"messages": [{"role": "user", "content": [image]}]}), "image input is not supported"),
            (json!({"messages": [{"content": "Hello"}]}), "Failed to parse messages"),
            (json!({"tools": [{}]}), "Failed to parse tools"),
        ] {
            chat(&urls[0], "m", body).await.assert(500, message);
        }
    }

    until("the calls are refunded", READY, async || charged(&cluster, 1).await == 0).await;
    assert_eq!(cluster.get(1, "/v1/mode").await.body["mode"], "normal");
    chat(&urls[0], "m", json!({"max_tokens": 5})).await.assert(200, "choices");
}
