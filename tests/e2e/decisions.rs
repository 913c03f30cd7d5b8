//! Tests that decisions stay exact across bans, peeks, resets, limit changes and crashes.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::tollgate;
use tollgate_test_support::http::Answer;
use tollgate_test_support::node::{Home, Node};

async fn acquire(node: &Node, cost: u64) -> Answer {
    node.post("/v1/acquire", json!({"endpoint": "e", "labels": {"user": "a"}, "cost": cost})).await
}

async fn reserve(node: &Node, cost: u64) -> Value {
    let answer = node.post("/v1/reserve", json!({"endpoint": "e", "labels": {"user": "a"}, "cost": cost})).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.body["reservation"].clone()
}

async fn settle(node: &Node, reservation: &Value, actual: u64) -> Answer {
    node.post("/v1/settle", json!({"reservation": reservation, "actual": actual})).await
}

async fn bucket(node: &Node) -> Value {
    node.get("/v1/buckets/only?user=a").await.body
}

#[tokio::test]
async fn a_rate_of_0_denies_everything_and_names_no_time_to_come_back() {
    let node = Node::start();
    node.put_limit("only", json!({"by": ["user"], "rate": 5, "per": "1h"})).await;
    assert_eq!(acquire(&node, 2).await.status, 200);
    node.put_limit("only", json!({"by": ["user"], "rate": 0, "per": "1h"})).await;
    for cost in [0, 1, 100] {
        let body = json!({"endpoint": "e", "labels": {"user": "a"}, "cost": cost}).to_string();
        let response = node.send(Method::POST, "/v1/acquire", body).await;
        assert_eq!(response.status(), 429, "cost {cost}");
        assert!(response.headers().get("retry-after").is_none(), "cost {cost}");
        assert_eq!(response.headers()["ratelimit"], r#""only";r=0"#, "cost {cost}");
        let answer: Value = serde_json::from_slice(&response.bytes().await.expect("a body")).expect("JSON");
        assert!(
            answer.get("retry_after_ms").is_none() && answer["limits"][0].get("retry_after_ms").is_none(),
            "{answer}"
        );
        assert_eq!(answer["violated-policies"], json!(["only"]), "{answer}");
    }
    let banned = bucket(&node).await;
    assert_eq!((&banned["remaining"], banned.get("retry_after_ms")), (&json!(0), None), "{banned}");

    // In shadow it keeps nobody out, and survives a crash as it was written.
    node.put_limit("only", json!({"by": ["user"], "requests_per_minute": 0, "shadow": true})).await;
    let node = node.kill_and_restart();
    let answer = acquire(&node, 1).await;
    assert_eq!((answer.status, &answer.body["limits"][0]["allowed"]), (200, &json!(false)), "{answer:?}");
    // It goes on to count as it did, for when it is lifted.
    let limit = node.get("/v1/limits/only").await.body;
    assert_eq!(
        (&limit["rate"], &limit["per"], &limit["burst_limit"]),
        (&json!(0), &json!("1h"), &Value::Null),
        "{limit}"
    );
}

#[tokio::test]
async fn a_cost_of_0_asks_whether_one_unit_would_pass() {
    let node = Node::start();
    let documents = [
        json!({"by": ["user"], "rate": 2, "per": "1h"}),
        json!({"by": ["user"], "algorithm": "sliding_window", "rate": 2, "per": "1h"}),
        json!({"by": ["user"], "algorithm": "fixed_window", "rate": 2, "per": "1d", "calendar": "Europe/Berlin"}),
        json!({"by": ["user"], "algorithm": "leaky_bucket", "rate": 1, "per": "1h", "burst_limit": 2}),
        json!({"by": ["user"], "algorithm": "concurrency", "burst_limit": 2, "ttl": "1h"}),
    ];
    for document in documents {
        node.call(Method::DELETE, "/v1/limits/only", Value::Null).await;
        node.put_limit("only", document.clone()).await;
        let peek = acquire(&node, 0).await;
        assert_eq!((peek.status, &peek.body["remaining"]), (200, &json!(2)), "{document}: {peek:?}");
        assert_eq!(acquire(&node, 2).await.status, 200, "{document}");
        let peek = acquire(&node, 0).await;
        assert_eq!(
            (peek.status, &peek.body["allowed"], &peek.body["remaining"]),
            (429, &json!(false), &json!(0)),
            "{document}"
        );
        let (told, looked_at) = (peek.body["retry_after_ms"].as_u64(), bucket(&node).await);
        let waits = [told, looked_at["retry_after_ms"].as_u64()].map(|wait_ms| wait_ms.expect("a wait"));
        assert!(waits[0] > 0 && waits[0].abs_diff(waits[1]) < 60_000, "{document}: {peek:?}, {looked_at}");
        let denied = acquire(&node, 1).await;
        assert!(
            denied.body["retry_after_ms"].as_u64().expect("a wait").abs_diff(waits[0]) < 60_000,
            "{document}: {denied:?}"
        );

        let arguments = ["peek", "e", "--label", "user=a", "--url", &node.url];
        let output = tollgate().args(arguments).output().expect("the command runs");
        assert_eq!(output.status.code(), Some(1), "{document}: {output:?}");
    }
}

#[tokio::test]
async fn a_reservation_from_before_a_reset_gives_nothing_back() {
    let node = Node::start();
    node.put_limit("only", json!({"by": ["user"], "rate": 10, "per": "1s", "burst_limit": 10})).await;

    // Units that refill before their settlement are not refunded, so a slow machine needs more rounds.
    let mut refunded = 0;
    for _ in 0..50 {
        let reservation = reserve(&node, 10).await;
        refunded += settle(&node, &reservation, 0).await.body["returned"].as_u64().expect("units");
        if refunded >= 50 {
            break;
        }
    }
    assert!(refunded >= 50, "{refunded}");
    let kept = reserve(&node, 10).await;
    assert_eq!(node.call(Method::DELETE, "/v1/buckets/only?user=a", Value::Null).await.status, 204);
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    assert_eq!(acquire(&node, 10).await.status, 200);
    let settled = settle(&node, &kept, 0).await;
    assert_eq!((settled.status, &settled.body["returned"]), (200, &json!(0)), "{settled:?}");
    let again = acquire(&node, 10).await;
    assert_eq!(again.status, 429, "twice the burst at once: {again:?}");
}

#[tokio::test]
async fn a_slower_rate_and_a_crash_cost_two_seconds_of_refill_and_a_tenth_of_the_burst() {
    let fast = json!({"by": ["user"], "rate": 1000, "per": "1s", "burst_limit": 10});
    let slow = json!({"by": ["user"], "rate": 60, "per": "1m", "burst_limit": 10});
    for is_changed_before in [true, false] {
        let node = Node::start();
        node.put_limit("only", fast.clone()).await;
        assert_eq!(acquire(&node, 1).await.status, 200);
        if is_changed_before {
            node.put_limit("only", slow.clone()).await;
        }
        let node = node.kill_and_restart();
        node.put_limit("only", slow.clone()).await;
        for user in ["a", "b"] {
            let state = node.get(&format!("/v1/buckets/only?user={user}")).await.body;
            let remaining = state["remaining"].as_u64().expect("units");
            assert!(remaining >= 10 - 2 - 1 - 1, "user {user}, changed before: {is_changed_before}: {state}");
        }
    }
}

#[tokio::test]
async fn a_crash_right_after_the_answer_to_a_change_neither_spends_nor_refills_buckets() {
    let limit = |rate, per| json!({"by": ["user"], "rate": rate, "per": per, "burst_limit": 1000});
    // Enough for every shard.
    let users = 0..64;
    let node = Node::start();
    node.put_limit("only", limit(1000, "1s")).await;
    let requests =
        users.clone().map(|user| json!({"endpoint": "e", "labels": {"user": user.to_string()}, "cost": 300}));
    let answer = node.post("/v1/acquire_many", json!({"requests": requests.collect::<Vec<_>>()})).await;
    assert_eq!(answer.body["results"][63]["status"], 200, "{answer:?}");
    node.put_limit("only", limit(60, "1h")).await;
    let node = node.kill_and_restart();
    for user in users {
        let state = node.get(&format!("/v1/buckets/only?user={user}")).await.body;
        let remaining = state["remaining"].as_u64().expect("units");
        // Some of what was spent has come back before the change; a tenth of a burst may be granted ahead.
        assert!((600..900).contains(&remaining), "user {user}: {state}");
    }
}

#[tokio::test]
async fn requests_that_were_denied_cost_a_crash_nothing() {
    for document in [
        json!({"by": ["user"], "algorithm": "fixed_window", "rate": 30, "per": "365d"}),
        json!({"by": ["user"], "algorithm": "sliding_window", "rate": 30, "per": "1h"}),
        json!({"by": ["user"], "rate": 30, "per": "1h", "burst_limit": 30}),
    ] {
        let node = Node::start();
        node.put_limit("only", document.clone()).await;
        let requests = [2, 29, 29].map(|cost| json!({"endpoint": "e", "labels": {"user": "a"}, "cost": cost}));
        let answer = node.post("/v1/acquire_many", json!({"requests": requests})).await;
        let statuses =
            answer.body["results"].as_array().expect("results").iter().map(|result| result["status"].clone());
        assert_eq!(statuses.collect::<Vec<_>>(), [200, 429, 429], "{document}: {answer:?}");
        let node = node.kill_and_restart();
        let remaining = bucket(&node).await["remaining"].as_u64().expect("units");
        assert!((25..=28).contains(&remaining), "{document}: {remaining} of 28 remain");
    }
}

#[tokio::test]
async fn reservations_outlive_changes_of_the_limit_and_a_stop() {
    let node = Node::start();
    node.put_limit("only", json!({"by": ["user"], "rate": 10, "per": "1h"})).await;
    let reservation = reserve(&node, 10).await;
    node.put_limit("only", json!({"by": ["user"], "rate": 20, "per": "2h", "burst_limit": 15})).await;
    assert_eq!(bucket(&node).await["remaining"], json!(5));
    let (_, _, home) = node.stop();
    let node = home.start();
    let settled = settle(&node, &reservation, 0).await;
    assert_eq!((settled.status, &settled.body["returned"]), (200, &json!(10)), "{settled:?}");
    assert_eq!(bucket(&node).await["remaining"], json!(15));
}

#[tokio::test]
async fn windows_that_are_cut_anew_keep_what_was_spent_and_nothing_else() {
    let node = Node::start();
    node.put_limit("only", json!({"by": ["user"], "algorithm": "sliding_window", "rate": 231, "per": "1m"})).await;
    assert_eq!(acquire(&node, 2).await.status, 200);
    node.put_limit("only", json!({"by": ["user"], "algorithm": "sliding_window", "rate": 231, "per": "1h"})).await;
    assert_eq!(bucket(&node).await["remaining"], json!(229));
    node.put_limit("only", json!({"by": ["user"], "algorithm": "fixed_window", "rate": 20, "per": "1h"})).await;
    assert_eq!(bucket(&node).await["remaining"], json!(18));
}

#[tokio::test]
async fn a_reset_frees_all_permits() {
    for consistency in ["exact", "eventual"] {
        let node = Node::start();
        let document = json!({"by": ["user"], "algorithm": "concurrency", "burst_limit": 4, "ttl": "1h", "consistency": consistency});
        node.put_limit("only", document).await;
        for round in 0..25 {
            for _ in 0..2 {
                assert_eq!(acquire(&node, 1).await.status, 200, "{consistency}, round {round}");
            }
            assert_eq!(node.call(Method::DELETE, "/v1/buckets/only?user=a", Value::Null).await.status, 204);
            assert_eq!(bucket(&node).await["remaining"], json!(4), "{consistency}, round {round}");
        }
    }
}

#[tokio::test]
async fn a_full_node_has_room_again_when_its_buckets_are_whole() {
    let home = Home::with_config("max_buckets: 100\n");
    let node = home.start();
    node.put_limit("only", json!({"by": ["user"], "rate": 20, "per": "1m", "burst_limit": 2})).await;
    for user in 0..140 {
        node.acquire(&format!("early{user}")).await;
    }
    assert_eq!(node.acquire("refused").await.status, 503, "the node is full");
    // A bucket is whole after three seconds, and nobody asks for anything meanwhile but once a second for a new one.
    // The buckets were not created at one instant, so a later request may have to wait again.
    let mut waited_s = 0;
    for user in 0..50 {
        while node.acquire(&format!("late{user}")).await.status != 200 {
            waited_s += 1;
            assert!(waited_s <= 30, "user {user} gets no bucket");
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
    }
}

#[tokio::test]
async fn a_calendar_that_is_no_time_zone_is_refused_by_name() {
    let node = Node::start();
    let document = json!({"algorithm": "fixed_window", "rate": 2, "per": "1d", "calendar": "Europe/Atlantis"});
    let answer = node.call(Method::PUT, "/v1/limits/only", document).await;
    assert_eq!((answer.status, &answer.body["field"]), (400, &json!("calendar")), "{answer:?}");
}

#[tokio::test]
async fn spellings_of_an_address_share_a_bucket_and_a_ban() {
    let node = Node::start();
    for (name, by) in [("host", "ip"), ("network", "ip/64")] {
        node.put_limit(name, json!({"match": {"endpoint": name}, "by": [by], "rate": 1, "per": "1h"})).await;
    }
    node.put_limit("ban", json!({"match": {"ip": "2001:DB8::0BAD"}, "rate": 0, "per": "1h"})).await;
    for (endpoint, ip, status) in [
        ("host", "2001:db8::1", 200),
        ("host", "2001:0DB8:0::1", 429),
        ("host", "2001:db8::2", 200),
        ("host", "192.0.2.7", 200),
        ("host", "::ffff:192.0.2.7", 429),
        ("network", "2001:db8::1", 200),
        ("network", "2001:db8::2", 429),
        ("network", "2001:db8:0:1::1", 200),
        ("other", "2001:db8:0::bad", 429),
    ] {
        let answer = node.post("/v1/acquire", json!({"endpoint": endpoint, "labels": {"ip": ip}})).await;
        assert_eq!(answer.status, status, "{ip} at {endpoint}");
    }
    assert_eq!(node.get("/v1/buckets/network?ip=2001:db8::9").await.body["remaining"], 0);
}

#[tokio::test]
async fn a_shadow_limit_beside_another_reports_each_request_of_a_list() {
    let node = Node::start();
    node.put_limit("enforced", json!({"rate": 100, "per": "24h"})).await;
    node.put_limit("shadow", json!({"rate": 1, "per": "24h", "shadow": true})).await;
    let response = node.post("/v1/acquire_many", json!({"requests": vec![json!({"endpoint": "e"}); 10]})).await;
    let results = response.body["results"].as_array().expect("a list");
    let allowed_by = |limit: usize| results.iter().filter(|result| result["limits"][limit]["allowed"] == true).count();
    assert_eq!((allowed_by(0), allowed_by(1)), (10, 1), "{response:?}");
}

#[tokio::test]
async fn the_rate_limit_header_names_the_time_until_the_next_unit() {
    let node = Node::start();
    node.put_limit("hourly", json!({"rate": 2, "per": "1h", "algorithm": "token_bucket"})).await;
    for status in [200, 200, 429] {
        let response = node.send(Method::POST, "/v1/acquire", r#"{"endpoint": "e"}"#).await;
        let seconds =
            |name: &str| response.headers().get(name)?.to_str().ok()?.rsplit("t=").next()?.parse::<u64>().ok();
        assert_eq!(response.status(), status);
        assert!(seconds("ratelimit").is_some_and(|seconds| (1_500..=1_800).contains(&seconds)), "{response:?}");
        assert_eq!(seconds("retry-after"), seconds("ratelimit").filter(|_| status == 429));
    }
}

#[tokio::test]
async fn integer_and_boolean_labels_share_the_bucket_of_their_text() {
    let node = Node::start();
    node.put_limit("daily", json!({"by": ["user"], "rate": 1, "per": "24h"})).await;
    let status = async |user| node.post("/v1/acquire", json!({"endpoint": "e", "labels": {"user": user}})).await.status;
    for value in [json!(42), json!(-7), json!(u64::MAX), json!(true)] {
        assert_eq!((status(json!(value.to_string())).await, status(value).await), (200, 429));
    }
    for value in [json!(1.5), json!(null), json!([1])] {
        assert_eq!(status(value).await, 400);
    }
}
