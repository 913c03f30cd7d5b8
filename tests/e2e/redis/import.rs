//! Tests migration from legacy limiters: sharing a limit with them, and importing their counters.

use std::process::{Child, Command, Stdio};

use serde_json::json;
use tollgate_test_support::binary::tollgate;
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::programs::python;
use tollgate_test_support::repository;
use tollgate_test_support::wait::until;

use super::server::{Redis, SOON, acquire, redis_health};

/// Limit of both, in requests per minute.
const LIMIT: u64 = 100;

/// A limit of one endpoint.
const SEARCH: &str = "limits: [{name: search, match: {endpoint: search}, rate: 100, per: 1h}]\n";

/// Requests a second that the older limiter is asked for.
const PACE: u64 = 40;

/// An older limiter that is asked for a while.
fn start_older(mut command: Command, redis: &Redis, endpoint: &str) -> Child {
    command.arg(repository("tests/e2e/redis/legacy_limiter.py"));
    command.args([&redis.port.to_string(), endpoint, &LIMIT.to_string(), &PACE.to_string(), "4"]);
    command.stdout(Stdio::piped()).spawn().expect("Python starts")
}

/// Requests that a node and an older limiter have admitted to an endpoint together.
async fn admitted_together(python: Command, redis: &Redis, node: &Node, endpoint: &str) -> u64 {
    let mut older = start_older(python, redis, endpoint);
    let mut admitted = 0;
    while older.try_wait().expect("it can be asked").is_none() {
        admitted += acquire(node, endpoint, 1).await;
        tokio::time::sleep(std::time::Duration::from_millis(1_000 / PACE)).await;
    }
    let output = older.wait_with_output().expect("it ends");
    let text = String::from_utf8(output.stdout).expect("it is text");
    let by_older: u64 = text.trim().parse().expect("it prints a number");
    assert!(admitted > 0 && by_older > 0, "both are asked: {admitted}, {by_older}");
    admitted + by_older
}

#[tokio::test]
async fn older_limiters_and_a_node_keep_one_limit() {
    let (Some(first), Some(second)) = (python("python", &["redis"]), python("python", &["redis"])) else { return };
    let redis = Redis::start().await;
    let limits = format!(
        "redis: {{url: 'redis://127.0.0.1:{}'}}\nlimits:
  - {{name: both, match: {{endpoint: both}}, algorithm: sliding_window, requests_per_minute: {LIMIT}}}
  - {{name: strict, match: {{endpoint: strict}}, algorithm: sliding_window, requests_per_minute: {LIMIT}, shared_strict: true,
     on_unavailable: deny}}\n",
        redis.port
    );
    let node = Home::with_config(&limits).start();
    until("Redis is reached", SOON, async || redis_health(&node).await == json!(["ok", "ok"])).await;

    // As much more as the older one admits until the node has read it, which takes 0.1 s, and here a second at most.
    let together = admitted_together(first, &redis, &node, "both").await;
    assert!((LIMIT..=LIMIT + 1 + PACE).contains(&together), "{together} were admitted");
    let together = admitted_together(second, &redis, &node, "strict").await;
    assert!((LIMIT..=LIMIT + 1).contains(&together), "{together} were admitted");
}

#[tokio::test]
async fn what_older_limiters_have_counted_is_imported() {
    let redis = Redis::start().await;
    let config = format!(
        "redis: {{url: 'redis://127.0.0.1:{}'}}\nlimits:
  - {{name: search, match: {{endpoint: search}}, rate: 100, per: 1h}}
  - {{name: user, by: [user], rate: 50, per: 1d}}
  - {{name: minute, by: [user], requests_per_minute: 60}}\n",
        redis.port
    );
    let node = Home::with_config(&config).start();
    until("Redis is reached", SOON, async || redis_health(&node).await == json!(["ok", "ok"])).await;
    let remaining = async |bucket: &str| node.get(&format!("/v1/buckets/{bucket}")).await.body["remaining"].clone();
    let run = |arguments: &str| {
        let output = tollgate().args(arguments.split(' ')).args(["--url", &node.url]).output().expect("it starts");
        let text = String::from_utf8(output.stdout).expect("it is text") + &String::from_utf8_lossy(&output.stderr);
        (output.status.code(), text)
    };

    // A host whose time zone is wrong, a counter of the present day, one of yesterday, and units that are left.
    let (now, day) = (redis.now(), redis.now() as u64 / 86_400);
    for (member, at) in [("a", now + 7_200.0), ("b", now + 7_201.0)] {
        assert_eq!(redis.cli(&format!("ZADD app:search:requests {at:.6} {member}")), "1");
    }
    assert_eq!(redis.cli("EXPIRE app:search:requests 3600"), "1");
    for (key, value) in [(format!("rate_limit:u1:{day}"), "12"), (format!("rate_limit:u2:{}", day - 1), "12")] {
        assert_eq!(redis.cli(&format!("SET {key} {value} EX 90000")), "OK");
    }
    assert_eq!(redis.cli("SET tokens:u3 20 EX 60"), "OK");

    let (code, text) = run("redis import --dry-run");
    assert_eq!(code, Some(1), "something is charged to no limit: {text}");
    assert!(text.contains("2 by +2:00") && text.contains("rate_limit:u1") && !text.contains("rate_limit:u2"), "{text}");
    assert_eq!((remaining("search").await, remaining("user?user=u1").await), (json!(100), json!(50)));

    for _ in 0..2 {
        let (code, text) = run("redis import --fix-tz");
        assert_eq!(code, Some(0), "{text}");
        assert_eq!((remaining("search").await, remaining("user?user=u1").await), (json!(98), json!(38)), "{text}");
    }
    let (code, text) = run("redis import --keys tokens:{user}");
    assert_eq!((code, remaining("user?user=u3").await), (Some(1), json!(20)), "{text}");

    let (code, text) = run("redis import --keys tokens");
    assert_eq!(code, Some(2), "{text}");
    assert!(text.contains("keys[0]"), "{text}");
    let (code, text) = run("redis restore");
    assert_eq!(code, Some(1), "{text}");
    let without = Node::start();
    let answer = without.post("/v1/redis/import", json!({})).await;
    assert_eq!(answer.status, 409, "{answer:?}");
}

#[tokio::test]
async fn counters_are_imported_at_the_start_where_that_is_configured() {
    let redis = Redis::start().await;
    let hour = redis.now() as u64 / 3_600;
    assert_eq!(redis.cli(&format!("SET rate_limit:search:{hour} 7 EX 4000")), "OK");
    let config = format!("redis: {{url: 'redis://127.0.0.1:{}', import: true}}\n{SEARCH}", redis.port);
    for claim in ["they are charged", "a cluster that has lost its data charges them again"] {
        let mut node = Home::with_config(&config).start();
        node.until_logged("imported legacy usage");
        assert_eq!(node.get("/v1/buckets/search").await.body["remaining"], 93, "{claim}");
    }
}

#[tokio::test]
async fn two_clusters_each_import_only_what_a_counter_has_gained() {
    let redis = Redis::start().await;
    let counter = format!("rate_limit:search:{}", redis.now() as u64 / 3_600);
    let config = format!("redis: {{url: 'redis://127.0.0.1:{}'}}\n{}", redis.port, SEARCH.replace("1h", "52w"));
    let nodes = [(); 2].map(|()| Home::with_config(&config).start());

    // An earlier release of the first cluster has imported 2, and named no importer.
    redis.cli(&format!("SET tg:imported:{counter} 2"));
    for (value, remaining) in [(7, [95, 93]), (10, [92, 90])] {
        redis.cli(&format!("SET {counter} {value}"));
        for (node, remaining) in nodes.iter().zip(remaining) {
            assert_eq!(node.post("/v1/redis/import", json!({})).await.status, 200);
            assert_eq!(node.get("/v1/buckets/search").await.body["remaining"], remaining, "at {value}");
        }
    }
}

#[tokio::test]
async fn buckets_are_strings_for_limiters_that_count_down() {
    let redis = Redis::start().await;
    let config = format!(
        "redis: {{url: 'redis://127.0.0.1:{}', mirror: {{token_strings: true}}}}\nlimits:
  - {{name: user, by: [user], rate: 6, per: 1m}}
  - {{name: day, by: [user], rate: 9, per: 1d}}\n",
        redis.port
    );
    let node = Home::with_config(&config).start();
    for left in ["5", "4"] {
        assert_eq!(node.post("/v1/acquire", json!({"endpoint": "a", "labels": {"user": "42"}})).await.status, 200);
        until("it is counted down", SOON, async || redis.cli("GET app:user:42:tokens") == left).await;
    }
    let lives = async |key: &str| redis.cli(&format!("TTL {key}")).parse::<u64>().expect("a number");
    assert!((50..=61).contains(&lives("app:user:42:tokens").await));
    assert!(lives("app:day:42:tokens").await > 10_000, "a key that is gone would say that the bucket is full");
}
