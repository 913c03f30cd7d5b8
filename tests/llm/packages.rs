//! Tests that the OpenAI, Anthropic and LiteLLM Python packages work with only their base URL changed.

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

/// Runs a script that calls three nodes.
async fn check_script(script: &str, mut python: Command) {
    let provider = Provider::start(&[]);
    let (_cluster, urls) = nodes(3).await;
    let openai = provider.document("openai", &json!({"models": {"gpt": {"name": "example-large"}}}));
    set(&urls[0], Method::POST, "/v1/providers", &openai).await;
    let models = json!({"claude": {"name": "example-small"}});
    let anthropic = json!({"kind": "anthropic", "base_url": provider.url, "models": models});
    set(&urls[0], Method::POST, "/v1/providers", &anthropic).await;
    let limit = json!({"match": {"user": "greedy"}, "by": ["user"], "unit": "tokens", "rate": 100, "per": "1h"});
    set(&urls[0], Method::PUT, "/v1/limits/tokens-per-user", &limit).await;

    let output = python.arg(repository("tests/llm").join(script)).args(&urls).output().expect("Python starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
}
