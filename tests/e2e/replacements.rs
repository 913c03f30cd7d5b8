//! `except` and `replaces`, beside the other features of limits.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::node::{Home, Node};

const LIMITS: &str = "
rate_limits: {}
limits:
  - {name: acme, match: {user: acme}, replaces: everyone, rate: 20/hour}
  - {name: blocked, match: {ip: [203.0.113.0/24, '2001:db8::/32']}, rate: 0}
  - name: everyone
    by: user
    rate: 2/hour
    except:
      - {ip: 10.0.0.0/8}
      - {user: probe}
";

async fn status(node: &Node, labels: Value) -> u16 {
    node.post("/v1/acquire", json!({"endpoint": "e", "labels": labels})).await.status
}

/// Checks each part of [`LIMITS`], on buckets that are full.
async fn assert_enforced(node: &Node) {
    assert_eq!([node.admitted("ann").await, node.admitted("acme").await], [2, 20]);
    for _ in 0..3 {
        assert_eq!(status(node, json!({"user": "probe"})).await, 200);
        assert_eq!(status(node, json!({"user": "ann", "ip": "10.1.2.3"})).await, 200);
    }
    assert_eq!(status(node, json!({"user": "bob", "ip": "203.0.113.9"})).await, 429);
    assert_eq!(status(node, json!({"user": "bob", "ip": "2001:db8::9"})).await, 429);
}

#[tokio::test]
async fn configured_exceptions_and_replacements_survive_a_crash() {
    assert_enforced(&Home::with_config(LIMITS).start().kill_and_restart()).await;
}

#[tokio::test]
async fn a_backup_restores_exceptions_and_replacements() {
    let backup = Home::with_config(LIMITS).start().get("/v1/backup").await.body;
    let node = Home::with_config("rate_limits: {}").start();
    assert_eq!(node.post("/v1/restore", backup.clone()).await.status, 200);
    assert_enforced(&node).await;

    // Beside a limit that now replaces in the other direction, only a restore that overwrites it is possible.
    let reversed = json!({"match": {"user": "*"}, "replaces": "acme", "rate": "9/h"});
    assert_eq!(node.call(Method::PUT, "/v1/limits/everyone", reversed.clone()).await.status, 400);
    node.put_limit("acme", json!({"match": {"user": "acme"}, "rate": "9/h"})).await;
    node.put_limit("everyone", reversed).await;
    node.call(Method::DELETE, "/v1/limits/acme", Value::Null).await;
    let rejected = node.post("/v1/restore", backup.clone()).await;
    assert!(rejected.status == 400 && rejected.body.to_string().contains("would form a cycle"), "{rejected:?}");
    assert_eq!(node.post("/v1/restore?replace=true", backup.clone()).await.status, 200);
    assert_eq!(node.get("/v1/backup").await.body["limits"], backup["limits"]);
}

#[tokio::test]
async fn neither_a_shadow_limit_nor_an_inline_limit_lifts_a_limit() {
    let node = Home::with_config(LIMITS).start();
    node.put_limit("trial", json!({"match": {"user": "bob"}, "replaces": "everyone", "rate": "9/h", "shadow": true}))
        .await;
    assert_eq!(node.admitted("bob").await, 2);

    for (field, value) in [("replaces", json!("everyone")), ("except", json!({"user": "bob"}))] {
        let request = json!({"endpoint": "e", "labels": {"user": "bob"}, "limit": {"rate": "9/h", field: value}});
        let rejected = node.post("/v1/acquire", request).await;
        assert_eq!((rejected.status, &rejected.body["field"]), (400, &json!(format!("limit.{field}"))));
    }
}

#[tokio::test]
async fn a_replaced_limit_is_not_charged_and_applies_again_without_its_replacement() {
    let node = Home::with_config(LIMITS).start();
    assert_eq!(node.admitted("acme").await, 20);
    node.call(Method::DELETE, "/v1/limits/acme", Value::Null).await;
    assert_eq!(node.admitted("acme").await, 2);
}

#[tokio::test]
async fn changing_only_the_rate_keeps_exceptions_and_replacements() {
    let node = Home::with_config(LIMITS).start();
    node.put_limit("acme", json!({"rate": "20/day"})).await;
    node.put_limit("everyone", json!({"rate": "2/day"})).await;
    assert_enforced(&node).await;

    node.put_limit("everyone", json!({"by": "user", "rate": "2/day"})).await;
    assert_eq!(node.admitted("probe").await, 2);
}

#[tokio::test]
async fn an_edit_can_remove_exceptions_and_replacements() {
    let node = Home::with_config(LIMITS).start();
    node.put_limit("everyone", json!({"rate": "2/day", "except": []})).await;
    node.put_limit("acme", json!({"rate": "20/day", "replaces": []})).await;
    assert_eq!([node.admitted("probe").await, node.admitted("acme").await], [2, 2]);

    // An edited copy of the definition is whole, even if the limit has no `prefix`, `match` or `by`.
    node.put_limit("total", json!({"rate": "1/day", "except": {"user": "bob"}})).await;
    let mut copy = node.get("/v1/limits/total").await.body;
    copy.as_object_mut().expect("a definition").remove("except");
    node.put_limit("total", copy).await;
    assert_eq!(node.admitted("bob").await, 1);
}

#[tokio::test]
async fn a_limit_can_be_banned_after_the_one_that_it_replaces_is_deleted() {
    let node = Home::with_config(LIMITS).start();
    node.call(Method::DELETE, "/v1/limits/everyone", Value::Null).await;
    node.put_limit("acme", json!({"rate": 0})).await;
    assert_eq!(node.admitted("acme").await, 0);
}

#[tokio::test]
async fn explanations_and_bucket_lists_follow_exceptions_and_replacements() {
    let node = Home::with_config(LIMITS).start();
    for (user, everyone, buckets) in [
        ("ann", json!(["no exception applies", "keyed by user=\"ann\""]), vec!["everyone"]),
        ("acme", json!(["replaced by acme"]), vec!["acme"]),
        ("probe", json!(["exempt by `except`, because user is \"probe\""]), vec![]),
    ] {
        let explained = node.post("/v1/explain", json!({"endpoint": "e", "labels": {"user": user}})).await.body;
        let limit = explained["limits"].as_array().unwrap().iter().find(|limit| limit["name"] == "everyone").unwrap();
        assert_eq!(limit["reasons"], everyone);

        let listed = node.get(&format!("/v1/buckets?user={user}")).await.body;
        let names = listed["buckets"].as_array().unwrap().iter().map(|bucket| &bucket["definition"]["name"]);
        assert_eq!(names.collect::<Vec<_>>(), buckets);
    }
}
