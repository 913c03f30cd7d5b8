//! Limits with exceptions, replacements, networks and route parameters, which both releases must read alike.

use serde_json::{Value, json};
use tollgate_test_support::cluster::Cluster;

/// The limit that is replaced. The test has created it, with 100 units for each user.
const REPLACED: &str = "saved";

/// One limit of each kind.
fn limits() -> [(&'static str, Value); 4] {
    let vip = json!({"endpoint": REPLACED, "user": "vip"});
    [
        ("except", json!({"match": {"endpoint": "closed"}, "except": {"user": "staff"}, "rate": 0, "per": "1h"})),
        ("replaces", json!({"match": vip, "replaces": REPLACED, "rate": 1_000, "per": "24h"})),
        ("network", json!({"match": {"ip": "203.0.113.0/24"}, "rate": 0, "per": "1h"})),
        ("route", json!({"match": {"endpoint": "/users/{id}"}, "rate": 0, "per": "1h"})),
    ]
}

/// Expects that the cluster accepts each limit, and that every node enforces it.
pub(super) async fn assert_enforced(cluster: &Cluster) {
    for (node, (name, limit)) in cluster.numbers().cycle().zip(limits()) {
        cluster.put_limit(node, name, limit).await;
    }
    for node in cluster.numbers() {
        for (endpoint, labels, expected) in [
            ("closed", json!({"user": "guest"}), (429, vec!["except"])),
            ("closed", json!({"user": "staff"}), (200, vec![])),
            (REPLACED, json!({"user": "vip"}), (200, vec!["replaces"])),
            (REPLACED, json!({"user": "guest"}), (200, vec![REPLACED])),
            ("any", json!({"ip": "203.0.113.9"}), (429, vec!["network"])),
            ("any", json!({"ip": "203.0.114.9"}), (200, vec![])),
            ("users/_id", json!({}), (429, vec!["route"])),
            ("users", json!({}), (200, vec![])),
        ] {
            let answer = cluster.post(node, "/v1/acquire", json!({"endpoint": endpoint, "labels": labels})).await;
            let limits = answer.body["limits"].as_array().unwrap_or_else(|| panic!("{answer:?}"));
            let names: Vec<_> = limits.iter().filter_map(|limit| limit["name"].as_str()).collect();
            assert_eq!((answer.status, names), expected, "{endpoint} with {labels} at node {node}");
        }
    }
}
