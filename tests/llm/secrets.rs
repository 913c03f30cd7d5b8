//! Tests that provider API keys never leak, and require the master key.

use std::path::Path;

use reqwest::Method;
use serde_json::json;
use tollgate_test_support::cluster::{Cluster, places};
use tollgate_test_support::http::{SendChecked, call, client};
use tollgate_test_support::llm::{MASTER_KEY, ask, set};
use tollgate_test_support::provider::Provider;

const KEY: &str = "sk-canary-4f1d8a7c9b2e";

/// Files below a folder that contain `secret`.
pub(crate) fn files_with(secret: &str, folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).expect("it can be read").flatten().map(|entry| entry.path());
    let found = entries.flat_map(|path| {
        if path.is_dir() {
            return files_with(secret, &path);
        }
        let bytes = std::fs::read(&path).unwrap_or_default();
        let has_key = bytes.windows(secret.len()).any(|window| window == secret.as_bytes());
        has_key.then(|| path.display().to_string()).into_iter().collect()
    });
    found.collect()
}

#[tokio::test]
async fn a_key_is_seen_nowhere_and_needs_the_master_key() {
    let provider = Provider::start(&["--key", KEY]);
    let data = tempfile::tempdir().expect("a folder can be made");
    let mut place = places(1).remove(0).with("TOLLGATE_SECRETS__MASTER_KEY", MASTER_KEY);
    place = place.with("TOLLGATE_LOG", "debug");
    place.data = Some(data.path().join("data"));
    let url = format!("http://{}", place.http);
    let mut cluster = Cluster::of(std::slice::from_ref(&place)).await;
    for (id, key) in [("right", KEY), ("wrong", "sk-another-0123456789")] {
        set(&url, Method::POST, "/v1/providers", &provider.document(id, &json!({"api_key": key}))).await;
    }

    // The provider quotes a key that it refuses, and clients must not learn it.
    assert_eq!(ask(&url, "right/m", "Hello", json!({})).await.status, 200);
    let refused = ask(&url, "wrong/m", "Hello", json!({})).await;
    assert_eq!(refused.status, 502);
    assert!(refused.body["error"]["message"].as_str().is_some_and(|told| !told.contains("sk-")), "{refused:?}");

    let client = client();
    for path in ["v1/providers", "v1/providers/right", "v1/audit", "v1/stats", "metrics", "v1/limits", "openapi.json"] {
        let text = client
            .get(format!("{url}/{path}"))
            .send_checked()
            .await
            .expect("it answers")
            .text()
            .await
            .expect("it is text");
        assert!(!text.contains("canary"), "{path}: {text}");
    }
    assert!(!cluster.log(1).contains(KEY), "in the log");
    cluster.kill(1);
    assert_eq!(files_with(KEY, data.path()), Vec::<String>::new());

    // With another master key that provider alone cannot be called, and is told of.
    let other = place.with("TOLLGATE_SECRETS__MASTER_KEY", &MASTER_KEY.replace('7', "8"));
    let mut cluster = Cluster::of(&[other]).await;
    let shown = call(&client, Method::GET, format!("{url}/v1/providers/right"), "").await.expect("it answers");
    assert_eq!(
        (shown.body["status"].as_str(), shown.body["api_key"].as_str()),
        (Some("needs_reconfiguration"), Some("sk-…9b2e"))
    );
    let refused = ask(&url, "right/m", "Hello", json!({})).await;
    assert!(refused.status == 503 && refused.body.to_string().contains("needs reconfiguration"), "{refused:?}");
    let anew = json!({"api_key": KEY});
    set(&url, Method::PATCH, "/v1/providers/right", &anew).await;
    assert_eq!(ask(&url, "right/m", "Hello", json!({})).await.status, 200);
    cluster.kill(1);
}
