//! Tests that the OpenAI, Anthropic, LangChain and LiteLLM Python packages work with only their base URL changed.

use std::process::Command;

use reqwest::Method;
use serde_json::json;
use tollgate_test_support::llm::{nodes, set};
use tollgate_test_support::programs::python;
use tollgate_test_support::provider::Provider;
use tollgate_test_support::repository;

#[tokio::test]
async fn the_packages_of_providers_work_with_another_address_alone() {
    let Some(python) = python("python", &["anthropic", "openai"]) else { return };
    check_script("packages.py", python).await;
}

#[tokio::test]
#[ignore = "it needs LiteLLM: cargo xtask test --all"]
async fn litellm_works_with_another_address_alone() {
    let Some(python) = python("litellm", &["litellm"]) else { return };
    check_script("by_litellm.py", python).await;
}

#[tokio::test]
async fn langchain_works_and_a_spent_budget_raises_immediately() {
    let Some(python) = python("python", &["langchain_anthropic", "langchain_openai"]) else { return };
    let (_cluster, urls) = nodes(1).await;
    let _provider = start_provider(&urls[0]).await;
    let route = json!({"providers": [{"id": "openai"}, {"id": "anthropic"}], "translate": true});
    set(&urls[0], Method::PUT, "/v1/routes/translated", &route).await;
    let budget = json!({"by": ["user"], "unit": "cost_micros", "rate": 100_000, "per": "30d"});
    set(&urls[0], Method::PUT, "/v1/limits/budget", &budget).await;
    run("by_langchain.py", python, &urls);
}

/// Runs a script that calls three nodes.
async fn check_script(script: &str, python: Command) {
    let (_cluster, urls) = nodes(3).await;
    let _provider = start_provider(&urls[0]).await;
    run(script, python, &urls);
}

/// Starts the example provider, and adds it in both formats with a token limit for the user `greedy`.
async fn start_provider(url: &str) -> Provider {
    let provider = Provider::start(&[]);
    let priced = |name| json!({"name": name, "input_price": 2, "output_price": 10});
    let openai = provider.document("openai", &json!({"models": {"gpt": priced("example-large")}}));
    set(url, Method::POST, "/v1/providers", &openai).await;
    let models = json!({"claude": priced("example-small")});
    let anthropic = json!({"kind": "anthropic", "base_url": provider.url, "models": models});
    set(url, Method::POST, "/v1/providers", &anthropic).await;
    let limit = json!({"match": {"user": "greedy"}, "by": ["user"], "unit": "tokens", "rate": 100, "per": "1h"});
    set(url, Method::PUT, "/v1/limits/tokens-per-user", &limit).await;
    provider
}

fn run(script: &str, mut python: Command, urls: &[String]) {
    let output = python.arg(repository("tests/llm").join(script)).args(urls).output().expect("Python starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
}
