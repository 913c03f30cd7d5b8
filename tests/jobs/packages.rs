//! Tests that the OpenAI and Anthropic Python SDKs can submit batches with only their base URL changed.

use reqwest::Method;
use serde_json::json;
use tollgate_test_support::llm::set;
use tollgate_test_support::programs::python;
use tollgate_test_support::repository;

use crate::service::Service;

#[tokio::test]
async fn the_packages_of_providers_submit_batches_with_another_address_alone() {
    let Some(mut python) = python("python", &["anthropic", "openai"]) else { return };
    let service = Service::start(3, json!({})).await;
    let models = json!({"claude": {"name": "example-small"}});
    let anthropic = json!({"kind": "anthropic", "base_url": service.provider.url, "models": models});
    set(&service.urls[0], Method::POST, "/v1/providers", &anthropic).await;

    let output = python.arg(repository("tests/jobs/packages.py")).args(&service.urls).output().expect("Python starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
}
