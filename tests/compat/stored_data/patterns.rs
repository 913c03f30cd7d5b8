//! The limits of [`Fixture::SHARED`](crate::fixture::Fixture::SHARED) whose patterns were plain text when they were stored.
//!
//! Its file and its API each defined a ban of `203.0.113.0/24` and a limit of `/search`, which one user has exhausted.

use std::collections::BTreeMap;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::cluster::Cluster;

/// The status of a request, and whether each matching limit allows it.
async fn decide(cluster: &Cluster, endpoint: &str, labels: Value) -> (u16, Value) {
    let answer = cluster.post(1, "/v1/acquire", json!({"endpoint": endpoint, "labels": labels})).await;
    let limits = answer.body["limits"].as_array().unwrap_or_else(|| panic!("{answer:?}"));
    let verdicts: BTreeMap<_, _> =
        limits.iter().map(|limit| (limit["name"].as_str().expect("a limit has a name"), &limit["allowed"])).collect();
    (answer.status, json!(verdicts))
}

/// Networks and routes match, whether the file or the API defined them. A negation stays what it was.
pub(super) async fn check_meaning(cluster: &Cluster) {
    let banned = (429, json!({"api-network": false, "file-network": false}));
    assert_eq!(decide(cluster, "any", json!({"ip": "203.0.113.9"})).await, banned);
    assert_eq!(decide(cluster, "any", json!({"ip": "203.0.114.9"})).await, (200, json!({})));

    for endpoint in ["search", "/search"] {
        let admitted = (200, json!({"api-route": true, "file-route": true}));
        assert_eq!(decide(cluster, endpoint, json!({"user": "unused"})).await, admitted, "{endpoint}");
    }

    let negation = json!({"match": {"ip": "!192.0.2.1"}, "rate": 1, "per": "360d"});
    assert_eq!(cluster.get(1, "/v1/limits/api-negation").await.body["match"], negation["match"]);
    let copy = cluster.call(1, Method::PUT, "/v1/limits/another-negation", negation).await;
    assert!(copy.status == 400 && copy.body.to_string().contains("except"), "{copy:?}");
}

/// The units that requests to `/search` have used also count for `search`.
pub(super) async fn check_usage(cluster: &Cluster) {
    for endpoint in ["search", "/search"] {
        let denied = (429, json!({"api-route": false, "file-route": false}));
        assert_eq!(decide(cluster, endpoint, json!({"user": "exhausted"})).await, denied, "{endpoint}");
    }
}
