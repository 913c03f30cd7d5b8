//! Tests reservations and their settlement.

use serde_json::{Value, json};
use tollgate_test_support::http::Answer;
use tollgate_test_support::node::Node;

async fn reserve(node: &Node, cost: u64) -> Answer {
    node.post("/v1/reserve", json!({"endpoint": "e", "labels": {"user": "a"}, "cost": cost})).await
}

async fn settle(node: &Node, reservation: &Value, actual: u64) -> Answer {
    node.post("/v1/settle", json!({"reservation": reservation, "actual": actual})).await
}

async fn remaining(node: &Node) -> Value {
    node.get("/v1/buckets/only?user=a").await.body["remaining"].clone()
}

#[tokio::test]
async fn the_difference_is_given_back_or_charged_once() {
    let algorithms = [
        json!({"by": ["user"], "rate": 100, "per": "1h"}),
        json!({"by": ["user"], "rate": 100, "per": "1h", "algorithm": "sliding_window"}),
        json!({"by": ["user"], "rate": 100, "per": "365d", "algorithm": "fixed_window"}),
    ];
    for document in algorithms {
        let node = Node::start();
        node.put_limit("only", document.clone()).await;
        for (actual, left) in [(3, 97), (10, 87), (15, 72), (0, 72)] {
            let reserved = reserve(&node, 10).await;
            assert_eq!(reserved.status, 200, "{document}: {reserved:?}");
            assert!(reserved.body["ttl_ms"].as_u64() > Some(0), "{reserved:?}");
            let reservation = &reserved.body["reservation"];
            let settled = settle(&node, reservation, actual).await;
            assert_eq!(settled.status, 200, "{document}: {settled:?}");
            assert_eq!(remaining(&node).await, json!(left), "{document}, {actual} of 10");
            let again = settle(&node, reservation, 0).await;
            assert_eq!(again.status, 409, "{document}: {again:?}");
            assert_eq!(remaining(&node).await, json!(left), "{document}: nothing twice");
        }
    }
}

#[tokio::test]
async fn a_reservation_that_is_not_settled_is_spent_in_full() {
    let node = Node::start();
    node.put_limit("only", json!({"by": ["user"], "rate": 100, "per": "1h"})).await;
    reserve(&node, 10).await;
    assert_eq!(remaining(&node).await, json!(90));
}

#[tokio::test]
async fn a_permit_is_returned_by_settling() {
    let node = Node::start();
    node.put_limit("only", json!({"by": ["user"], "algorithm": "concurrency", "burst_limit": 2, "ttl": "1h"})).await;
    let first = reserve(&node, 1).await;
    let second = node.acquire("a").await;
    assert_eq!((first.status, second.status), (200, 200));
    assert!(second.body["reservation"].is_string(), "a permit can be returned however it was taken");
    assert_eq!(node.acquire("a").await.status, 429);
    assert_eq!(settle(&node, &first.body["reservation"], 1).await.status, 200);
    assert_eq!(node.acquire("a").await.status, 200);
    assert_eq!(node.acquire("a").await.status, 429);
}

#[tokio::test]
async fn a_denied_reservation_gives_nothing_to_settle() {
    let node = Node::start();
    node.put_limit("only", json!({"by": ["user"], "rate": 1, "per": "1h"})).await;
    assert_eq!(reserve(&node, 1).await.status, 200);
    let denied = reserve(&node, 1).await;
    assert_eq!((denied.status, &denied.body["reservation"]), (429, &Value::Null));
}

#[tokio::test]
async fn a_settled_reservation_stays_settled_after_a_crash() {
    let node = Node::start();
    node.put_limit("only", json!({"by": ["user"], "rate": 10, "per": "1h"})).await;
    let (first, second) = (reserve(&node, 4).await, reserve(&node, 4).await);
    assert_eq!(settle(&node, &first.body["reservation"], 1).await.status, 200);
    let node = node.kill_and_restart();
    assert_eq!(settle(&node, &first.body["reservation"], 0).await.status, 409);
    assert_eq!(settle(&node, &second.body["reservation"], 9).await.status, 200, "what is open can still be settled");
    assert_eq!(node.acquire("a").await.status, 429, "4 − 3 + 4 + 5 are spent");
}

#[tokio::test]
async fn what_was_never_given_cannot_be_settled() {
    let node = Node::start();
    let other = Node::start();
    other.put_limit("only", json!({"by": ["user"], "rate": 10, "per": "1h"})).await;
    let foreign = reserve(&other, 1).await.body["reservation"].clone();
    for (reservation, status) in
        [(json!("x"), 404), (json!("AAAA"), 404), (foreign, 404), (json!(""), 400), (json!(7), 400)]
    {
        let answer = settle(&node, &reservation, 0).await;
        assert_eq!(
            (answer.status, &answer.body["field"]),
            (status, &json!("reservation")),
            "{reservation}: {answer:?}"
        );
    }
}

/// A limit of requests and one of tokens, whose buckets are in different shards for most users.
async fn start_metered() -> Node {
    let node = Node::start();
    node.put_limit("asked", json!({"by": ["user"], "rate": 10, "per": "1h"})).await;
    node.put_limit("spent", json!({"by": ["user"], "unit": "tokens", "rate": 1000, "per": "1h"})).await;
    node
}

/// What is left of both limits for a user.
async fn metered(node: &Node, user: &str) -> (Value, Value) {
    let left =
        async |limit: &str| node.get(&format!("/v1/buckets/{limit}?user={user}")).await.body["remaining"].clone();
    (left("asked").await, left("spent").await)
}

#[tokio::test]
async fn each_limit_takes_the_cost_in_its_unit_and_all_or_none_are_charged() {
    let node = start_metered().await;
    for user in ["a", "b", "c", "d"] {
        let acquire = async |costs: Value| {
            let request = json!({"endpoint": "e", "labels": {"user": user}, "costs": costs});
            node.post("/v1/acquire", request).await
        };
        let names = |answer: &Answer| answer.body["limits"].as_array().map_or(0, Vec::len);
        let answer = acquire(json!({"tokens": 600})).await;
        assert_eq!((answer.status, names(&answer)), (200, 2), "{answer:?}");
        assert_eq!(answer.body["limits"][1]["unit"], "tokens", "{answer:?}");
        assert_eq!(metered(&node, user).await, (json!(9), json!(400)));

        let answer = acquire(json!({"tokens": 500, "requests": 2})).await;
        assert_eq!((answer.status, &answer.body["violated-policies"]), (429, &json!(["spent"])), "{answer:?}");
        assert_eq!(metered(&node, user).await, (json!(9), json!(400)), "nothing is taken of either");

        let answer = acquire(json!({})).await;
        assert_eq!((answer.status, names(&answer)), (200, 1), "it has no cost in tokens: {answer:?}");
        let answer = acquire(json!({"tokens": 1001})).await;
        assert_eq!((answer.status, &answer.body["field"]), (422, &json!("costs.tokens")), "{answer:?}");
        assert_eq!(metered(&node, user).await, (json!(8), json!(400)));
    }
}

#[tokio::test]
async fn tokens_are_settled_apart_from_requests() {
    let node = start_metered().await;
    for (user, actuals, left) in [
        ("a", json!({"actuals": {"tokens": 350}}), (9, 650)),
        ("b", json!({"actuals": {"tokens": 700, "requests": 0}}), (10, 300)),
        ("c", json!({"actual": 0}), (10, 400)),
    ] {
        let request = json!({"endpoint": "e", "labels": {"user": user}, "costs": {"tokens": 600}, "ttl_ms": 60_000});
        let reserved = node.post("/v1/reserve", request).await;
        assert_eq!(reserved.status, 200, "{reserved:?}");
        let mut settlement = actuals.clone();
        settlement["reservation"] = reserved.body["reservation"].clone();
        let settled = node.post("/v1/settle", settlement.clone()).await;
        assert_eq!((settled.status, &settled.body["units"]["tokens"]["reserved"]), (200, &json!(600)), "{settled:?}");
        assert_eq!(metered(&node, user).await, (json!(left.0), json!(left.1)), "{actuals}");
        assert_eq!(node.post("/v1/settle", settlement).await.status, 409);
    }
}

#[tokio::test]
async fn what_reserved_nothing_cannot_be_settled_for_more() {
    let node = Node::start();
    node.put_limit("only", json!({"by": ["user"], "rate": 100, "per": "1h"})).await;
    let reserved = reserve(&node, 0).await;
    let reservation = &reserved.body["reservation"];
    assert_eq!(settle(&node, reservation, 50).await.status, 422, "nobody would be charged");
    assert_eq!(settle(&node, reservation, 0).await.status, 200);
}
