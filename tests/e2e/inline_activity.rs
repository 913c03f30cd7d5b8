//! The activity report lists inline limits by route and rate.

use serde_json::{Value, json};
use tollgate_test_support::node::{Home, Node};

/// The deadline prevents 503 on a busy machine.
const CONFIG: &str = "cluster: {deadline: 10s}";

async fn acquire(node: &Node, endpoint: &str, limit: &Value) {
    let response = node.post("/v1/acquire", json!({"endpoint": endpoint, "limit": limit})).await;
    assert!([200, 429].contains(&response.status), "{response:?}");
}

#[tokio::test]
async fn many_routes_are_bounded_and_displace_no_configured_limit() {
    let node = Home::with_config(CONFIG).start();
    node.put_limit("quiet", json!({"match": {"endpoint": "quiet"}, "rate": 9, "per": "1h"})).await;
    node.post("/v1/acquire", json!({"endpoint": "quiet"})).await;
    for route in 0..230 {
        acquire(&node, &format!("route-{route}"), &json!({"rate": 0})).await;
    }

    let activity = node.get("/v1/activity").await.body;
    let limits = activity["limits"].as_array().expect("a list");
    assert_eq!((limits.len(), &activity["truncated"]), (101, &json!(true)));
    assert_eq!((&limits[100]["name"], limits[100].get("inline")), (&json!("quiet"), None));
}

#[tokio::test]
async fn rates_separate_rows_and_a_limit_that_spans_endpoints_has_one() {
    let node = Home::with_config(CONFIG).start();
    let spanning = json!({"name": "all", "match": {"endpoint": "*"}, "rate": 3, "per": "1h", "burst_limit": 7});
    for (endpoint, limit) in [
        ("search", &json!({"rate": 1, "per": "1h"})),
        ("search", &json!({"rate": 2, "per": "1h"})),
        ("search", &spanning),
        ("export", &spanning),
    ] {
        acquire(&node, endpoint, limit).await;
    }

    let activity = node.get("/v1/activity").await.body;
    let row = |limit: &Value| {
        let (inline, definition) = (&limit["inline"], &limit["inline"]["definition"]);
        let requests = limit["total"]["allowed"].as_u64().zip(limit["total"]["denied"].as_u64());
        json!([definition["rate"], definition["burst_limit"], inline["route"], requests.map(|(a, b)| a + b)])
    };
    let mut rows: Vec<_> = activity["limits"].as_array().expect("a list").iter().map(row).collect();
    rows.sort_by_key(ToString::to_string);
    assert_eq!(rows, [json!([1, null, "search", 1]), json!([2, null, "search", 1]), json!([3, 7, null, 2])]);
}

#[tokio::test]
async fn an_id_needs_a_name_and_must_be_well_formed() {
    let node = Home::with_config(CONFIG).start();
    for route in ["activity", "decisions"] {
        for query in ["inline=0123456789abcdef", "limit=request/limit&inline=search"] {
            let response = node.get(&format!("/v1/{route}?{query}")).await;
            assert_eq!((response.status, &response.body["field"]), (400, &json!("inline")), "{route}?{query}");
        }
    }
}
