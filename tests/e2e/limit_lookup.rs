//! Searching the limits, and listing the buckets of one caller.

use serde_json::{Value, json};
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::node::{Home, Node};

const CONFIG: &str = "
cluster: {shards: 2, deadline: 5s}
rate_limits: {pro: {requests_per_minute: 60}}
limits:
  - {name: all, rate: 9, per: 52w}
  - {name: blue, match: {team: blue}, rate: 9, per: 52w}
  - {name: find, match: {endpoint: Search}, by: [user], rate: 9, per: 52w}
  - {name: shop, prefix: shop, rate: 9, per: 52w, shadow: true}
  - {name: teams, match: {team: [red, blue]}, by: [team], unit: tokens, rate: 9, per: 52w}
";

/// Joins the text at `pointer` in each item of a list.
fn names(list: &Value, pointer: &str) -> String {
    let items = list.as_array().expect("a list").iter();
    items.filter_map(|item| item.pointer(pointer)?.as_str()).collect::<Vec<_>>().join(" ")
}

async fn get_as(node: &Node, token: &str, path: &str) -> Value {
    let response =
        client().get(format!("{}{path}", node.url)).bearer_auth(token).send_checked().await.expect("a response");
    serde_json::from_slice(&response.bytes().await.expect("a body")).expect("JSON")
}

#[tokio::test]
async fn a_search_filters_sorts_and_pages() {
    let node = Home::with_config(CONFIG).start();
    for (query, expected, total) in [
        ("offset=1&count=2", "blue find", 6),
        ("offset=9", "", 6),
        ("order=desc&count=2", "teams shop", 6),
        ("first=shop,gone,find,shop&count=3", "shop find all", 6),
        ("search=ENDPOINT%3Dsea+user&first=all", "find", 1),
        ("search=shadow", "shop", 1),
        ("search=tokens", "teams", 1),
    ] {
        let page = node.get(&format!("/v1/limit_search?{query}")).await.body;
        assert_eq!((names(&page["limits"], "/name").as_str(), &page["total"]), (expected, &json!(total)), "{query}");
    }
    for (field, value) in [("count", "1001"), ("offset", "-1"), ("order", "up"), ("sort", "name")] {
        assert_eq!(node.get(&format!("/v1/limit_search?{field}={value}")).await.body["field"], field);
    }
}

#[tokio::test]
async fn labels_select_the_buckets_of_every_related_limit() {
    let node = Home::with_config(CONFIG).start();
    node.post("/v1/acquire", json!({"endpoint": "Search", "labels": {"user": "a"}})).await;
    for (query, expected) in [
        ("user=a", "all find pro"),
        ("user=a&tier=pro", "all pro find"),
        ("user=a&tier=Pro&endpoint=other", "all"),
        ("endpoint=Search", "all find"),
        ("team=red&prefix=shop", "all shop teams"),
    ] {
        let list = node.get(&format!("/v1/buckets?{query}")).await.body;
        assert_eq!(names(&list["buckets"], "/bucket/name"), expected, "{query}");
    }

    let list = node.get("/v1/buckets?user=a").await.body;
    assert_eq!(list["buckets"][1]["conditions"], json!(["endpoint"]));
    assert_eq!(list["buckets"][1]["bucket"]["remaining"], 8);
}

#[tokio::test]
async fn a_bound_token_finds_nothing_of_other_tenants() {
    let node = Home::with_config(CONFIG).start();
    let token = node.post("/v1/tokens", json!({"name": "red", "scopes": ["read"], "labels": {"team": "red"}})).await;
    let token = token.body["token"].as_str().expect("a token");

    assert_eq!(get_as(&node, token, "/v1/limit_search?search=blue").await["total"], 0);
    assert_eq!(get_as(&node, token, "/v1/buckets?team=blue").await["status"], 403);
    let own = get_as(&node, token, "/v1/buckets").await;
    assert_eq!(names(&own["buckets"], "/bucket/name"), "all teams");
    assert!(!own.to_string().contains("blue"), "{own}");
}
