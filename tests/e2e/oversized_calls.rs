//! Tests that failures which a call's size explains affect only the size, and that outages still count.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::wait::until;

/// Returns whether a call of this size succeeds, and its latency in milliseconds.
type Upstream = fn(u64) -> (bool, u64);

const DOWN: Upstream = |_| (false, 5);
const CAP_100: Upstream = |size| (size <= 100, 50);

/// The loop of the guide.
struct Caller<'a> {
    node: &'a Node,
    endpoint: &'a str,
    size: u64,
}

impl<'a> Caller<'a> {
    fn new(node: &'a Node, endpoint: &'a str) -> Self {
        Self { node, endpoint, size: 10 }
    }

    async fn acquire(&self, count: u64) -> Value {
        let grant = self.node.post("/v1/acquire_batch", json!({"endpoint": self.endpoint, "count": count})).await;
        assert_eq!(grant.body["granted"], count, "{grant:?}");
        grant.body["batch_id"].clone()
    }

    async fn report(&mut self, id: &Value, items: u64, upstream: Upstream) {
        let (has_succeeded, latency_ms) = upstream(items);
        let (succeeded, failed) = if has_succeeded { (items, 0) } else { (0, items) };
        let report = json!({"batch_id": id, "succeeded": succeeded, "failed": failed, "latency_ms": latency_ms});
        self.size = self.node.post("/v1/report", report).await.body["batch_size"].as_u64().expect("a size");
    }

    /// Makes `rounds` times `workers` concurrent calls. Returns the median size of the last half.
    async fn run(&mut self, rounds: usize, workers: usize, upstream: Upstream) -> u64 {
        let mut sizes = Vec::new();
        for _round in 0..rounds {
            let size = self.size;
            for id in join_all((0..workers).map(|_| self.acquire(size))).await {
                self.report(&id, size, upstream).await;
            }
            sizes.push(size);
        }
        sizes[rounds / 2..].sort_unstable();
        sizes[rounds * 3 / 4]
    }
}

/// Makes one call for each caller, all at the same time.
async fn round(callers: &mut [Caller<'_>], upstream: Upstream) {
    let ids = join_all(callers.iter().map(|caller| caller.acquire(caller.size))).await;
    for (caller, id) in callers.iter_mut().zip(ids) {
        caller.report(&id, caller.size, upstream).await;
    }
}

async fn mode(node: &Node) -> Value {
    node.get("/v1/mode").await.body["mode"].clone()
}

async fn assert_nothing_changed(node: &Node) {
    assert_eq!(node.get("/v1/mode").await.body["history"], json!([]));
}

#[tokio::test]
async fn a_cap_changes_only_the_size() {
    let node = Node::start();
    for (endpoint, workers) in [("alone", 1), ("together", 8)] {
        let mut caller = Caller::new(&node, endpoint);
        let upstreams: [(Upstream, _); 3] =
            [(CAP_100, 70..=100), (|size| (size <= 40, 50), 28..=40), (|size| (size <= 4, 50), 3..=4)];
        for (upstream, expected) in upstreams {
            let size = caller.run(if workers == 1 { 200 } else { 80 }, workers, upstream).await;
            assert!(expected.contains(&size), "{endpoint}: {size} is not in {expected:?}");
        }
    }
    assert_nothing_changed(&node).await;
}

#[tokio::test]
async fn oversized_calls_of_one_grant_count_for_neither_the_mode_nor_the_alert() {
    let node = Node::start();
    let mut caller = Caller::new(&node, "embed");
    let id = caller.acquire(2_000).await;
    for items in [80].into_iter().chain([160; 12]) {
        caller.report(&id, items, CAP_100).await;
    }
    assert_nothing_changed(&node).await;
    let metrics = node.send(reqwest::Method::GET, "/metrics", "").await.text().await.expect("a body");
    assert!(metrics.contains("tollgate_batch_items_total{outcome=\"failed\"} 0\n"), "{metrics}");
}

#[tokio::test]
async fn a_caller_that_keeps_the_size_of_each_grant_finds_a_cap_in_normal_mode() {
    let node = Home::with_config("queue: {batch_size: 80}").start();
    let (mut caller, mut oversized) = (Caller { size: 80, ..Caller::new(&node, "embed") }, 0);
    for _grant in 0..30 {
        let (size, mut left) = (caller.size, 2_000.min(25 * caller.size));
        let id = caller.acquire(left).await;
        oversized += u32::from(size > 100);
        while left > 0 {
            caller.report(&id, size.min(left), CAP_100).await;
            left -= size.min(left);
        }
    }
    assert!(oversized > 0);
    assert_nothing_changed(&node).await;
}

#[tokio::test]
async fn an_outage_within_one_grant_counts_by_the_20th_call() {
    // Only the smaller size has worked.
    for (size, calls, expected) in [(10, 5, "reduced"), (20, 20, "emergency")] {
        let node = Node::start();
        let mut caller = Caller::new(&node, "embed");
        caller.run(1, 1, CAP_100).await;
        let id = caller.acquire(2_000).await;
        for _call in 0..calls {
            assert_nothing_changed(&node).await;
            caller.report(&id, size, DOWN).await;
        }
        let breaker = node.get("/v1/stats?endpoint=embed").await.body["breaker"]["state"].clone();
        assert_eq!((mode(&node).await, breaker), (json!(expected), json!("open")), "calls of {size}");
    }
}

#[tokio::test]
async fn new_lanes_that_meet_a_cap_together_stay_in_normal_mode() {
    let (node, endpoints) = (Node::start(), ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"]);
    let mut callers = endpoints.map(|endpoint| Caller::new(&node, endpoint));
    for _round in 0..30 {
        round(&mut callers, |size| (size <= 4, 50)).await;
    }
    assert_nothing_changed(&node).await;
}

#[tokio::test]
async fn an_outage_of_new_lanes_that_start_together_counts_in_the_third_round() {
    let node = Node::start();
    let mut callers = ["a", "b", "c", "d", "e", "f", "g", "h"].map(|endpoint| Caller::new(&node, endpoint));
    for _round in 0..3 {
        round(&mut callers, DOWN).await;
    }
    assert_eq!(mode(&node).await, "emergency");
}

#[tokio::test]
async fn excused_failures_do_not_delay_an_outage_of_many_lanes() {
    let (node, endpoints) = (Node::start(), ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"]);
    let mut callers = endpoints.map(|endpoint| Caller::new(&node, endpoint));
    for caller in &mut callers {
        for upstream in [CAP_100, DOWN].into_iter().chain([CAP_100; 12]) {
            caller.size = caller.size.min(10);
            caller.run(1, 1, upstream).await;
        }
    }
    for (failed, caller) in (1..).zip(&mut callers) {
        caller.size = caller.size.min(10);
        caller.run(1, 1, DOWN).await;
        assert_eq!(mode(&node).await, ["normal", "reduced", "emergency"][failed / 5], "after {failed} calls");
    }
}

#[tokio::test]
async fn workers_that_return_one_by_one_with_an_oversized_recommendation_are_no_outage() {
    let node = Home::with_config("queue: {batch_size: 200, max_batch_size: 200}").start();
    let mut caller = Caller { size: 200, ..Caller::new(&node, "embed") };
    caller.run(1, 8, |_| (true, 50)).await;
    for _worker in 0..8 {
        Caller { size: 200, ..Caller::new(&node, "embed") }.run(1, 1, CAP_100).await;
    }
    assert_nothing_changed(&node).await;
}

#[tokio::test]
async fn calls_that_are_slow_because_of_their_size_do_not_open_the_breaker() {
    let node = Home::with_config("circuit_breaker: {slow_call: 1s}").start();
    let mut caller = Caller::new(&node, "embed");
    caller.run(30, 8, |size| (true, 500 + size)).await;
    let size = caller.run(80, 8, |size| (true, 500 + 10 * size)).await;
    assert!((25..50).contains(&size), "{size}");
    assert_nothing_changed(&node).await;
}

#[tokio::test]
async fn the_fifth_call_of_an_outage_opens_the_breaker_and_changes_the_mode() {
    // The lane is new, is about to probe above the cap, or has settled.
    for healthy_calls in [0, 4, 100] {
        let node = Node::start();
        let mut caller = Caller::new(&node, "embed");
        for _call in 0..healthy_calls {
            caller.run(1, 1, CAP_100).await;
        }
        caller.run(5, 1, DOWN).await;
        let breaker = node.get("/v1/stats?endpoint=embed").await.body["breaker"]["state"].clone();
        assert_eq!((mode(&node).await, breaker), (json!("reduced"), json!("open")), "after {healthy_calls}");
    }
}

#[tokio::test]
async fn one_failure_in_each_of_five_lanes_changes_the_mode() {
    let node = Node::start();
    for endpoint in ["a", "b", "c", "d", "e"] {
        Caller::new(&node, endpoint).run(1, 1, DOWN).await;
    }
    assert_eq!(mode(&node).await, "reduced");
}

#[tokio::test]
async fn concurrent_failures_count_although_their_callers_stop() {
    let node = Home::with_config("queue: {latency: 100ms}").start();
    Caller::new(&node, "embed").run(1, 10, DOWN).await;
    until("the failures count", Duration::from_secs(60), async || mode(&node).await == "emergency").await;
}

#[tokio::test]
async fn failures_count_if_the_size_cannot_adapt() {
    let node = Home::with_config("queue: {sizing: fixed, batch_size: 200}").start();
    let mut caller = Caller { size: 200, ..Caller::new(&node, "embed") };
    assert_eq!(caller.run(5, 1, CAP_100).await, 200);
    assert_eq!(mode(&node).await, "reduced");
}
