//! Tests inline limits, which are defined in the request.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::http::Answer;
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::wait::until;

async fn acquire(node: &Node, limit: &Value, cost: u64) -> Answer {
    let request = json!({"endpoint": "e", "labels": {"user": "a"}, "cost": cost, "limit": limit});
    node.post("/v1/acquire", request).await
}

#[tokio::test]
async fn a_change_of_the_figures_keeps_what_was_spent() {
    let algorithms = [
        |units| json!({"rate": units, "per": "24h"}),
        |units| json!({"rate": units, "per": "24h", "algorithm": "sliding_window"}),
        |units| json!({"rate": units, "per": "24h", "algorithm": "fixed_window"}),
        |permits| json!({"burst_limit": permits, "ttl": "24h", "algorithm": "concurrency"}),
    ];
    for limit in algorithms {
        let node = Node::start();
        // (units of the limit, cost, status, remaining)
        let steps =
            [(10, 4, 200, 6), (20, 1, 200, 15), (10, 6, 429, 5), (10, 5, 200, 0), (5, 1, 429, 0), (11, 1, 200, 0)];
        for (units, cost, status, remaining) in steps {
            let answer = acquire(&node, &limit(units), cost).await;
            assert_eq!((answer.status, &answer.body["remaining"]), (status, &json!(remaining)), "{units}: {answer:?}");
            assert_eq!(answer.body["limits"][0]["name"], "request/limit", "{answer:?}");
        }
    }
}

#[tokio::test]
async fn an_inline_limit_counts_beside_those_of_the_cluster() {
    let node = Node::start();
    node.put_limit("all", json!({"rate": 3, "per": "24h"})).await;
    let limit = json!({"requests_per_minute": 60, "burst_limit": 100});
    let answer = acquire(&node, &limit, 2).await;
    assert_eq!((answer.status, &answer.body["remaining"]), (200, &json!(1)), "{answer:?}");
    assert_eq!(answer.body["limits"].as_array().map(Vec::len), Some(2), "{answer:?}");
    let denied = acquire(&node, &limit, 2).await;
    assert_eq!((denied.status, &denied.body["violated-policies"]), (429, &json!(["all"])), "{denied:?}");
    assert_eq!(
        acquire(&node, &limit, 1).await.body["limits"][1]["remaining"],
        97,
        "a denial takes nothing of the other"
    );
}

#[tokio::test]
async fn what_was_spent_outlives_a_restart() {
    let node = Node::start();
    let limit = |units| json!({"rate": units, "per": "24h"});
    assert_eq!(acquire(&node, &limit(10), 7).await.body["remaining"], 3);
    let (_, _, home) = node.stop();
    let node = home.start();
    let answer = acquire(&node, &limit(12), 0).await;
    assert_eq!((answer.status, &answer.body["remaining"]), (200, &json!(5)), "{answer:?}");
}

#[tokio::test]
async fn a_settlement_charges_an_inline_limit_up_to_its_bound() {
    let node = Node::start();
    let reserve = json!({"endpoint": "e", "cost": 2, "limit": {"rate": 10, "per": "24h", "max_debt": 5}});
    let reserved = node.post("/v1/reserve", reserve.clone()).await;
    let settle = |actual: u64| json!({"reservation": reserved.body["reservation"], "actual": actual});
    assert_eq!(node.post("/v1/settle", settle(8)).await.body["charged"], 5);
    assert_eq!(node.post("/v1/reserve", reserve).await.body["remaining"], 1);
}

#[tokio::test]
async fn other_inline_limits_than_the_configuration_allows_are_a_conflict() {
    let node = Home::with_config("inline_limits: 2").start();
    let limit = |units: u64| json!({"rate": units, "per": "1h"});
    for (units, status) in [(1, 200), (2, 200), (3, 409), (2, 200)] {
        let answer = acquire(&node, &limit(units), 0).await;
        assert_eq!(answer.status, status, "{units}: {answer:?}");
    }
    let many = json!({"requests": [{"endpoint": "f", "limit": limit(1)}, {"endpoint": "f", "limit": limit(4)}, {"endpoint": "f"}]});
    let results = node.post("/v1/acquire_many", many).await.body["results"].clone();
    let statuses: Vec<_> = (0..3).map(|index| results[index]["status"].clone()).collect();
    assert_eq!(statuses, [json!(200), json!(409), json!(200)], "{results}");
}

#[tokio::test]
async fn a_node_that_runs_out_of_shapes_tells_the_log_the_doctor_and_the_alerts() {
    let mut node = Home::with_config("inline_limits: 1").start();
    assert_eq!(acquire(&node, &json!({"rate": "1/hour"}), 1).await.status, 200);
    assert_eq!(node.get("/health").await.body["status"], "ok");
    assert_eq!(acquire(&node, &json!({"rate": "2/hour"}), 1).await.status, 409);

    node.until_logged("inline_limits is reached");
    let health = node.get("/health").await;
    assert_eq!((health.status, &health.body["components"]["inline_limits"]["status"]), (200, &json!("degraded")));
    assert!(health.body["components"]["memory"].is_null(), "{health:?}");
    assert!(node.metrics().await.contains("tollgate_no_room 1"));

    let timeout = std::time::Duration::from_secs(60);
    let advises = async || node.get("/v1/doctor").await.body.to_string().contains("raise `inline_limits`");
    until("the doctor reports it", timeout, advises).await;
    let fires = async || node.get("/v1/alerts").await.body["firing"].to_string().contains("no_room");
    until("the alert fires", timeout, fires).await;
}

#[tokio::test]
async fn fields_of_limits_of_the_cluster_are_refused() {
    let node = Node::start();
    let cases = [
        (json!({"rate": 1, "per": "1s", "name": "a/b"}), "limit.name"),
        (json!({"rate": 1, "per": "1s", "match": {"endpoint": "e"}}), "limit.match"),
        (json!({"rate": 1, "per": "1s", "prefix": "app"}), "limit.prefix"),
        (json!({"rate": 1, "per": "0s"}), "limit.per"),
        (json!({"rat": 1}), "limit.rat"),
        (json!(null), "limit"),
    ];
    for (limit, field) in cases {
        let answer = acquire(&node, &limit, 1).await;
        assert_eq!((answer.status, &answer.body["field"]), (400, &json!(field)), "{limit}: {answer:?}");
    }
}

#[tokio::test]
async fn the_last_of_several_requests_in_one_call_is_told_when_the_bucket_is_whole() {
    for algorithm in ["token_bucket", "sliding_window"] {
        let node = Node::start();
        let request = json!({"endpoint": "e", "limit": {"rate": 2, "per": "1h", "algorithm": algorithm}});
        let requests = json!({"requests": [request, request, request]});
        let results = node.post("/v1/acquire_many", requests).await.body["results"].clone();
        let [status, reset_after_ms] = ["status", "reset_after_ms"].map(|field| results[2][field].as_u64());
        assert_eq!(status, Some(429), "{results}");
        assert!(reset_after_ms > Some(3_500_000), "{algorithm}: {results}");
    }
}

#[tokio::test]
async fn limits_that_differ_in_more_than_rate_and_burst_have_separate_buckets() {
    let node = Node::start();
    let differences = json!({"per": "1s", "name": "other", "shadow": true, "on_unavailable": "deny", "consistency": "eventual", "ttl": "5s",
        "max_debt": 1, "by": ["user"], "algorithm": "sliding_window"});
    let daily = json!({"rate": 1, "per": "1d"});
    assert_eq!(acquire(&node, &daily, 1).await.status, 200);
    for (field, value) in differences.as_object().expect("an object") {
        let mut other = json!({"rate": 100, "per": "1d"});
        other[field] = value.clone();
        assert_eq!(acquire(&node, &other, 1).await.body["remaining"], 99, "{other}");
        assert_eq!(acquire(&node, &daily, 1).await.status, 429, "after {other}");
    }
}

#[tokio::test]
async fn several_inline_limits_are_taken_and_settled_together() {
    let node = Node::start();
    let limits =
        json!([{"name": "a", "rate": 5, "per": "1d"}, {"name": "b", "rate": 5, "per": "1d"}, {"rate": 3, "per": "7d"}]);
    let request = |cost: u64| json!({"endpoint": "e", "cost": cost, "limits": limits});
    let remaining = async || {
        let response = node.post("/v1/acquire", request(0)).await;
        [0, 1, 2].map(|index| response.body["limits"][index]["remaining"].clone())
    };
    let reserved = node.post("/v1/reserve", request(2)).await;
    assert_eq!(reserved.body["limits"][0]["name"], "request/a", "{reserved:?}");
    assert_eq!(node.post("/v1/acquire", request(2)).await.status, 429);
    assert_eq!(remaining().await, [3, 3, 1]);
    node.post("/v1/settle", json!({"reservation": reserved.body["reservation"], "actual": 1})).await;
    assert_eq!(remaining().await, [4, 4, 2]);

    let ambiguous = json!({"endpoint": "e", "limit": {"rate": 1, "per": "1s"}, "limits": [{"rate": 2, "per": "1s"}]});
    let rejected = node.post("/v1/acquire", ambiguous).await;
    assert_eq!((rejected.status, &rejected.body["field"]), (400, &json!("limits[0]")), "{rejected:?}");
}

#[tokio::test]
async fn an_inline_reservation_is_refunded_after_a_clean_restart_unless_its_rate_changed() {
    let node = Node::start();
    let request =
        |endpoint: &str, rate: u64| json!({"endpoint": endpoint, "cost": 10, "limit": {"rate": rate, "per": "30d"}});
    let kept = node.post("/v1/reserve", request("kept", 100)).await;
    let moved = node.post("/v1/reserve", request("moved", 100)).await;
    for rate in [200, 100] {
        assert_eq!(node.post("/v1/acquire", request("moved", rate)).await.status, 200);
    }

    let node = node.stop().2.start();
    for (reserved, returned) in [(kept, 9), (moved, 0)] {
        let settled = node.post("/v1/settle", json!({"reservation": reserved.body["reservation"], "actual": 1})).await;
        assert_eq!(settled.body["returned"], returned, "{settled:?}");
    }
}

/// A limit of 10 units for each algorithm.
fn limits_of_ten() -> [Value; 4] {
    [
        json!({"rate": 10, "per": "24h"}),
        json!({"rate": 10, "per": "24h", "algorithm": "sliding_window"}),
        json!({"rate": 10, "per": "365d", "algorithm": "fixed_window"}),
        json!({"rate": 10, "ttl": "24h", "algorithm": "concurrency"}),
    ]
}

#[tokio::test]
async fn a_reset_refills_the_bucket_durably_and_voids_earlier_reservations() {
    let mut node = Node::start();
    let mut reservations = Vec::new();
    let request = |limit: &Value| json!({"endpoint": "e", "labels": {"user": "a"}, "cost": 10, "limit": limit});
    for limit in limits_of_ten() {
        assert_eq!(node.post("/v1/reset", request(&limit)).await.body, json!({"buckets": 1}), "an unused bucket");
        reservations.push(node.post("/v1/reserve", request(&limit)).await.body["reservation"].clone());
    }

    node = node.stop().2.start();
    for (limit, reservation) in limits_of_ten().iter().zip(reservations) {
        assert_eq!(acquire(&node, limit, 1).await.status, 429, "{limit}");
        let mut with_other_rate = request(limit);
        with_other_rate["limit"]["rate"] = json!(20);
        assert_eq!(node.post("/v1/reset", with_other_rate).await.status, 200);
        assert_eq!(acquire(&node, limit, 10).await.status, 200, "{limit}");

        let settled = node.post("/v1/settle", json!({"reservation": reservation, "actual": 0})).await;
        assert_eq!((settled.status, acquire(&node, limit, 1).await.status), (200, 429), "{limit}: {settled:?}");
        assert_eq!(node.post("/v1/reset", request(limit)).await.status, 200);
    }

    node = node.stop().2.start();
    for limit in limits_of_ten() {
        assert_eq!(acquire(&node, &limit, 10).await.status, 200, "{limit}");
    }
}

#[tokio::test]
async fn a_reset_covers_every_unit_but_no_configured_limit() {
    let node = Node::start();
    node.put_limit("all", json!({"rate": 2, "per": "24h"})).await;
    let limits = json!([{"rate": 1, "per": "1h"}, {"rate": 5, "per": "1h", "unit": "tokens"}]);
    for status in [200, 200, 429] {
        let request = json!({"endpoint": "e", "costs": {"tokens": 5}, "limits": limits});
        assert_eq!(node.post("/v1/acquire", request).await.status, status);
        assert_eq!(node.post("/v1/reset", json!({"endpoint": "e", "limits": limits})).await.body["buckets"], 2);
    }
    assert_eq!(node.post("/v1/reset", json!({"endpoint": "e"})).await.body["field"], "limits");
}

#[tokio::test]
async fn an_inline_limit_can_span_endpoints() {
    let node = Node::start();
    let limit = json!({"rate": 2, "per": "1h", "match": {"endpoint": "*"}});
    for (endpoint, user, status) in [("a", "1", 200), ("b", "1", 200), ("c", "1", 429), ("c", "2", 200)] {
        let request = json!({"endpoint": endpoint, "labels": {"user": user}, "limit": limit});
        assert_eq!(node.post("/v1/acquire", request).await.status, status, "{endpoint}, {user}");
    }
}

#[tokio::test]
async fn adaptive_inline_limits_and_tiers_follow_the_mode_and_keep_their_usage() {
    let node = Home::with_config("rate_limits: {pro: {requests_per_minute: 10, adaptive: true}}").start();
    // (mode, capacity, status of a request for 2 units, remaining units)
    let steps = [("normal", 10, 200, 8), ("reduced", 5, 200, 1), ("emergency", 1, 429, 0), ("normal", 10, 200, 4)];
    for (mode, capacity, status, remaining) in steps {
        node.call(Method::PUT, "/v1/mode", json!({"mode": mode, "ttl_ms": 600_000})).await;
        for mut limit in limits_of_ten() {
            limit["adaptive"] = json!(true);
            let answer = acquire(&node, &limit, 2).await;
            let state = &answer.body["limits"][0];
            let found = json!([state["limit"], answer.status, state["remaining"]]);
            assert_eq!(found, json!([capacity, status, remaining]), "{mode}: {limit}");
        }
        let tier = node.post("/v1/acquire", json!({"endpoint": "e", "labels": {"tier": "pro"}, "cost": 0})).await;
        assert_eq!(tier.body["limits"][0]["limit"], capacity, "{mode}");
    }
}

#[tokio::test]
async fn a_batch_names_its_invalid_inline_limit() {
    let node = Node::start();
    for (fields, field) in [
        (r#""limits": [{"rate": 1}]"#, "limits[0].per"),
        (r#""limit": {"rate": "x"}"#, "limit.rate"),
        (r#""limits": [], "limits": []"#, "limits"),
        (r#""limts": []"#, "limts"),
    ] {
        let body = format!(r#"{{"endpoint": "e", {fields}, "count": 1}}"#);
        let answer = node.call_text(Method::POST, "/v1/acquire_batch", body).await;
        assert_eq!((answer.status, answer.body["field"].as_str()), (400, Some(field)), "{answer:?}");
    }
}
