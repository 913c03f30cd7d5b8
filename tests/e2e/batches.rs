//! Tests batch acquisition, outcome reports, circuit breakers and modes.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;
use tollgate_test_support::http::Answer;
use tollgate_test_support::node::{Home, Node};

async fn acquire_batch(node: &Node, request: Value) -> Answer {
    node.post("/v1/acquire_batch", request).await
}

/// A batch of one item for `pay`, and how its call ended.
async fn call(node: &Node, succeeded: u64, failed: u64) -> Answer {
    let batch = acquire_batch(node, json!({"endpoint": "pay", "count": 1})).await;
    assert_eq!((batch.status, &batch.body["granted"]), (200, &json!(1)), "{batch:?}");
    let report =
        json!({"batch_id": batch.body["batch_id"], "succeeded": succeeded, "failed": failed, "latency_ms": 12.5});
    node.post("/v1/report", report).await
}

#[tokio::test]
async fn as_many_items_are_granted_as_fit_in_their_order() {
    let node = Node::start();
    node.put_limit("asked", json!({"by": ["user"], "rate": 12, "per": "1h"})).await;
    node.put_limit("spent", json!({"by": ["user"], "unit": "tokens", "rate": 1000, "per": "1h"})).await;
    for (claim, request, granted, reason) in [
        ("all", json!({"count": 12}), json!([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11]), None),
        (
            "more than the burst",
            json!({"count": 30}),
            json!([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11]),
            Some("rate_limited"),
        ),
        (
            "the items themselves",
            json!({"items": ["a", {"b": 1}, 7], "item_costs": [5, 5, 5]}),
            json!(["a", {"b": 1}]),
            Some("rate_limited"),
        ),
        ("by tokens", json!({"count": 12, "costs": {"tokens": 300}}), json!([0, 1, 2]), Some("rate_limited")),
        (
            "an item that holds up the rest",
            json!({"count": 3, "item_costs": [8, 8, 1]}),
            json!([0]),
            Some("rate_limited"),
        ),
        (
            "one that holds up its key only",
            json!({"count": 4, "item_costs": [8, 8, 1, 1], "keys": ["a", "b", "a", "b"]}),
            json!([0, 2]),
            Some("rate_limited"),
        ),
        ("one that never fits", json!({"count": 2, "item_costs": [13, 1]}), json!([]), Some("never_fits")),
    ] {
        let mut request = request;
        request["endpoint"] = json!("work");
        request["labels"] = json!({"user": claim});
        let answer = acquire_batch(&node, request).await;
        assert_eq!((answer.status, &answer.body["allowed_items"]), (200, &granted), "{claim}: {answer:?}");
        assert_eq!(answer.body["reason"].as_str(), reason, "{claim}: {answer:?}");
        assert_eq!(answer.body["granted"], json!(granted.as_array().map(Vec::len)), "{claim}");
        assert_eq!(answer.body["batch_id"].as_str().is_some_and(|id| id.starts_with("ab_")), granted != json!([]));
        assert_eq!(answer.body["batch_size"], 10, "{claim}");
    }
}

#[tokio::test]
async fn a_patient_batch_waits_for_the_rest() {
    let node = Node::start();
    node.put_limit("fast", json!({"by": ["user"], "rate": 20, "per": "1s", "burst_limit": 4})).await;
    let started = Instant::now();
    let request = json!({"endpoint": "work", "count": 8, "max_wait_ms": 5000, "max_retries": 100});
    let answer = acquire_batch(&node, request).await;
    assert_eq!((answer.status, &answer.body["granted"]), (200, &json!(8)), "{answer:?}");
    assert!(started.elapsed() >= Duration::from_millis(150), "four units take 200 ms");

    let answer =
        acquire_batch(&node, json!({"endpoint": "work", "count": 5, "max_wait_ms": 5000, "max_retries": 0})).await;
    assert!(answer.body["granted"].as_u64() < Some(5), "it is asked for once: {answer:?}");
    assert!(answer.body["retry_after_ms"].as_u64() > Some(0), "{answer:?}");
}

#[tokio::test]
async fn a_full_queue_refuses_and_says_when_to_come_back() {
    let node = Home::with_config("queue: {max_size: 1, batch_size: 1}").start();
    node.put_limit("slow", json!({"by": ["user"], "rate": 1, "per": "1s"})).await;
    let patient =
        json!({"endpoint": "work", "count": 1, "labels": {"user": "a"}, "max_wait_ms": 2000, "max_retries": 9});
    let ask = || acquire_batch(&node, patient.clone());
    let answers = tokio::join!(ask(), ask(), ask(), ask());
    let answers = [answers.0, answers.1, answers.2, answers.3];
    let refused: Vec<_> = answers.iter().filter(|answer| answer.status == 503).collect();
    assert!(!refused.is_empty(), "{answers:?}");
    assert!(refused.iter().all(|answer| answer.body["retry_after_ms"].as_u64() > Some(0)), "{refused:?}");
    assert!(answers.iter().any(|answer| answer.body["granted"] == 1), "{answers:?}");
}

#[tokio::test]
async fn each_call_is_reported_once() {
    let node = Node::start();
    let batch = acquire_batch(&node, json!({"endpoint": "work", "count": 10})).await;
    let id = &batch.body["batch_id"];
    for (claim, id, succeeded, failed, latency_ms, status) in [
        ("the first call", id, 6, 0, json!(3.25), 200),
        ("more than is left", id, 5, 0, json!(3), 400),
        ("no items", id, 0, 0, json!(3), 400),
        ("a negative latency", id, 1, 0, json!(-1), 400),
        ("an absurd latency", id, 1, 0, json!(1e300), 400),
        ("the second call", id, 3, 1, json!(3), 200),
        ("the same again", id, 3, 1, json!(3), 409),
        ("a batch that never was", &json!("ab_x"), 1, 0, json!(3), 404),
        ("something else", &json!("x"), 1, 0, json!(3), 404),
    ] {
        let report = json!({"batch_id": id, "succeeded": succeeded, "failed": failed, "latency_ms": latency_ms});
        let answer = node.post("/v1/report", report).await;
        assert_eq!(answer.status, status, "{claim}: {answer:?}");
    }
}

#[tokio::test]
async fn a_breaker_opens_is_probed_and_closes() {
    let node = Home::with_config("circuit_breaker: {threshold: 3, timeout: 1s}").start();
    let state = async || node.get("/v1/stats?endpoint=pay").await.body["breaker"]["state"].clone();
    for failure in 0..3 {
        assert_eq!(state().await, if failure == 0 { Value::Null } else { json!("closed") });
        assert_eq!(call(&node, 0, 1).await.status, 200);
    }
    assert_eq!(state().await, "open");
    let refused = acquire_batch(&node, json!({"endpoint": "pay", "count": 1})).await;
    assert_eq!((refused.status, &refused.body["reason"]), (200, &json!("breaker_open")), "{refused:?}");
    assert!(refused.body["retry_after_ms"].as_u64() > Some(0), "{refused:?}");

    let node = node.kill_and_restart();
    let state = async || node.get("/v1/stats?endpoint=pay").await.body["breaker"]["state"].clone();
    assert_eq!(state().await, "open", "it is written down");
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    assert_eq!(call(&node, 1, 0).await.status, 200);
    assert_eq!(state().await, "closed");
    let history = node.get("/v1/mode").await.body["history"].clone();
    let changes: Vec<_> =
        history.as_array().into_iter().flatten().filter(|change| change["breaker"] == "app:pay").collect();
    let states: Vec<_> = changes.iter().rev().map(|change| change["to"].as_str().unwrap_or_default()).collect();
    assert_eq!(states, ["open", "half_open", "closed"], "{history}");
}

#[tokio::test]
async fn modes_rise_with_errors_and_can_be_chosen() {
    let node = Home::with_config("circuit_breaker: {threshold: 1000}").start();
    let mode = async || node.get("/v1/mode").await.body["mode"].clone();
    for (failures, expected) in [(4, "normal"), (1, "reduced"), (4, "reduced"), (1, "emergency")] {
        for _call in 0..failures {
            assert_eq!(call(&node, 0, 1).await.status, 200);
        }
        assert_eq!(mode().await, expected);
    }

    let request = json!({"endpoint": "pay", "count": 1, "priority": 5});
    assert_eq!(acquire_batch(&node, request).await.body["reason"], "mode");
    let chosen =
        node.call(reqwest::Method::PUT, "/v1/mode", json!({"mode": "normal", "ttl_ms": 60_000, "by": "ana"})).await;
    assert_eq!((chosen.status, &chosen.body["mode"]), (200, &json!("normal")), "{chosen:?}");
    assert_eq!(chosen.body["history"][0]["by"], "ana");
    assert_eq!(call(&node, 0, 1).await.status, 200);
    assert_eq!(mode().await, "normal", "the rules leave it alone");
    let ended = node.call(reqwest::Method::PUT, "/v1/mode", json!({"mode": "normal", "ttl_ms": 0})).await;
    assert_eq!((ended.status, mode().await), (200, json!("emergency")), "and decide at once when it ends");
}

#[tokio::test]
async fn the_size_of_calls_follows_what_is_reported() {
    let node = Node::start();
    let mut size = 10;
    for _call in 0..60 {
        let batch = acquire_batch(&node, json!({"endpoint": "bulk", "count": size})).await;
        // Each call takes 50 ms, whatever it carries: large ones are best.
        let report = json!({"batch_id": batch.body["batch_id"], "succeeded": size, "latency_ms": 50.0});
        let answer = node.post("/v1/report", report).await;
        size = answer.body["batch_size"].as_u64().expect("a size");
    }
    assert!(size > 100, "{size}");
    let lane = node.get("/v1/stats?endpoint=bulk").await.body["lane"].clone();
    assert_eq!((&lane["calls"], &lane["batches"]["successful"]), (&json!(60), &json!(60)), "{lane}");
}

#[tokio::test]
async fn sizes_can_be_frozen_and_adapt_again() {
    let node = Node::start();
    let size_after = async |calls| {
        let mut size = Value::Null;
        for _call in 0..calls {
            let batch = acquire_batch(&node, json!({"endpoint": "bulk", "count": 10})).await;
            let report = json!({"batch_id": batch.body["batch_id"], "succeeded": 10, "latency_ms": 50.0});
            size = node.post("/v1/report", report).await.body["batch_size"].clone();
        }
        size
    };
    let set =
        async |frozen| node.call(reqwest::Method::PUT, "/v1/sizing", json!({"frozen": frozen, "by": "ana"})).await;
    let frozen = set(true).await;
    assert_eq!((frozen.status, &frozen.body["sizes_frozen"]), (200, &json!(true)), "{frozen:?}");
    assert_eq!(size_after(30).await, json!(10));
    let changes = set(false).await.body["history"].clone();
    assert_eq!(
        (&changes[0]["to"], &changes[1]["to"], &changes[1]["by"]),
        (&json!("adaptive"), &json!("frozen"), &json!("ana"))
    );
    assert_ne!(size_after(30).await, json!(10));
}

#[tokio::test]
async fn who_is_denied_again_and_again_is_sent_away_for_a_while() {
    let node = Home::with_config("penalty: {after: 3, for: 1s}").start();
    node.put_limit("few", json!({"by": ["user"], "rate": 1, "per": "1h"})).await;
    let ask =
        async |user| acquire_batch(&node, json!({"endpoint": "e", "count": 1, "labels": {"user": user}})).await.body;
    assert_eq!(ask("a").await["granted"], 1);
    for reason in ["rate_limited", "rate_limited", "rate_limited", "penalty"] {
        assert_eq!(ask("a").await["reason"], reason);
    }
    assert_eq!(ask("b").await["granted"], 1, "nobody else");
    tokio::time::sleep(Duration::from_millis(1_050)).await;
    assert_eq!(ask("a").await["reason"], "rate_limited");
}

#[tokio::test]
async fn adaptive_limits_follow_the_mode_and_others_do_not() {
    let node = Node::start();
    for (name, adaptive) in [("cut", true), ("kept", false)] {
        let endpoint = json!({"endpoint": name});
        let limit =
            json!({"match": endpoint, "algorithm": "fixed_window", "rate": 100, "per": "1h", "adaptive": adaptive});
        node.put_limit(name, limit).await;
    }
    let remaining = async |name: &str| node.get(&format!("/v1/buckets/{name}")).await.body["remaining"].clone();
    for (mode, left) in [("reduced", 50), ("emergency", 10), ("normal", 100)] {
        let chosen = node.call(reqwest::Method::PUT, "/v1/mode", json!({"mode": mode, "ttl_ms": 60_000})).await;
        assert_eq!(chosen.status, 200, "{chosen:?}");
        assert_eq!((remaining("cut").await, remaining("kept").await), (json!(left), json!(100)), "{mode}");
        let document = node.get("/v1/limits/cut").await.body;
        assert_eq!((&document["rate"], &document["adaptive"]), (&json!(100), &json!(true)), "as it was written");
    }
}

#[tokio::test]
async fn adaptive_limits_follow_the_load_of_the_nodes() {
    // Any reading is beyond this bound.
    let node = Home::with_config("load: {signal: processor, from: 0, to: 0.000001, least: 30}").start();
    node.put_limit("cut", json!({"algorithm": "fixed_window", "rate": 100, "per": "1h", "adaptive": true})).await;
    let began = Instant::now();
    while node.get("/v1/buckets/cut").await.body["remaining"] != json!(30) {
        assert!(began.elapsed() < Duration::from_secs(10), "{:?}", node.get("/v1/buckets/cut").await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn what_was_granted_is_the_callers_though_the_queue_is_full() {
    let node = Home::with_config("queue: {max_size: 1, batch_size: 1}").start();
    node.put_limit("few", json!({"by": ["user"], "rate": 10, "per": "10s"})).await;
    let ask = async |user: &str, count: u64| {
        let request =
            json!({"endpoint": "e", "count": count, "labels": {"user": user}, "max_wait_ms": 3000, "max_retries": 1});
        acquire_batch(&node, request).await
    };
    let second = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        ask("b", 15).await
    };
    let (first, second) = tokio::join!(ask("a", 12), second);
    assert_eq!((first.status, second.status, &second.body["granted"]), (200, 200, &json!(10)), "{second:?}");
}

#[tokio::test]
async fn who_waits_is_refused_when_the_breaker_opens_meanwhile() {
    let node = Home::with_config("circuit_breaker: {threshold: 2, timeout: 30s}").start();
    node.put_limit("few", json!({"match": {"endpoint": "pay"}, "by": ["user"], "rate": 1, "per": "1s"})).await;
    let patient =
        json!({"endpoint": "pay", "count": 2, "labels": {"user": "a"}, "max_wait_ms": 5000, "max_retries": 9});
    let fail = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        for user in ["b", "c"] {
            let batch = acquire_batch(&node, json!({"endpoint": "pay", "count": 1, "labels": {"user": user}})).await;
            let report = json!({"batch_id": batch.body["batch_id"], "succeeded": 0, "failed": 1, "latency_ms": 1});
            assert_eq!(node.post("/v1/report", report).await.status, 200);
        }
    };
    let (waited, ()) = tokio::join!(acquire_batch(&node, patient), fail);
    assert_eq!((&waited.body["granted"], &waited.body["reason"]), (&json!(1), &json!("breaker_open")), "{waited:?}");
}

#[tokio::test]
async fn permits_of_a_batch_come_back_with_its_last_report() {
    let node = Node::start();
    node.put_limit("jobs", json!({"algorithm": "concurrency", "burst_limit": 5, "ttl": "1h"})).await;
    let ask = async |count: u64| acquire_batch(&node, json!({"endpoint": "e", "count": count})).await.body;
    let batch = ask(7).await;
    assert_eq!((&batch["granted"], &ask(1).await["granted"]), (&json!(5), &json!(0)));
    for (succeeded, left) in [(3, 0), (2, 5)] {
        let report = json!({"batch_id": batch["batch_id"], "succeeded": succeeded, "latency_ms": 1});
        assert_eq!(node.post("/v1/report", report).await.status, 200);
        assert_eq!(node.get("/v1/buckets/jobs").await.body["remaining"], left, "after {succeeded}");
    }
}

#[tokio::test]
async fn a_cost_that_fits_only_in_full_is_denied_for_now() {
    let node = Node::start();
    node.put_limit("cut", json!({"rate": 100, "per": "1h", "adaptive": true})).await;
    let choose = json!({"mode": "emergency", "ttl_ms": 60_000});
    assert_eq!(node.call(reqwest::Method::PUT, "/v1/mode", choose).await.status, 200);
    for (cost, status) in [(10, 200), (50, 429), (101, 422)] {
        let answer = node.post("/v1/acquire", json!({"endpoint": "e", "cost": cost})).await;
        assert_eq!(answer.status, status, "{cost}: {answer:?}");
    }
}

#[tokio::test]
async fn items_come_back_as_they_were_written() {
    let node = Node::start();
    let body = r#"{"endpoint":"e","items":[123456789012345678901234, 1.10, {"b":1,"a":[ ]}]}"#;
    let answer = node.send(reqwest::Method::POST, "/v1/acquire_batch", body).await.text().await.expect("a body");
    assert!(answer.contains(r#""allowed_items":[123456789012345678901234,1.10,{"b":1,"a":[ ]}]"#), "{answer}");
}

#[tokio::test]
async fn a_batch_is_counted_once_by_the_items_that_succeeded() {
    let node = Node::start();
    for reports in [&[][..], &[(4, 0), (6, 0)], &[(1, 9)], &[(0, 4), (0, 6)]] {
        let id = acquire_batch(&node, json!({"endpoint": "pay", "count": 10})).await.body["batch_id"].clone();
        for (succeeded, failed) in reports {
            let report = json!({"batch_id": id, "succeeded": succeeded, "failed": failed, "latency_ms": 5});
            assert_eq!(node.post("/v1/report", report).await.status, 200);
        }
    }
    let stats = node.get("/v1/stats?endpoint=pay").await.body;
    assert_eq!(stats["lane"]["batches"], json!({"successful": 2, "partial": 1, "failed": 1}));
}
