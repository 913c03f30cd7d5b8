//! Tests clients that decide locally from slices.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tollgate_api::{AcquireRequest, LimitDocument};
use tollgate_client::{ClusterClient, blocking};
use tollgate_test_support::node::Node;

/// Waits for settlements that are under way.
async fn until_remaining(client: &ClusterClient, peek: &AcquireRequest<'_>, expected: u64) {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let remaining = client.acquire(peek).await.expect("it is answered").remaining;
        if remaining == Some(expected) {
            return;
        }
        assert!(Instant::now() < deadline, "{remaining:?} units remain, not {expected}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// A limit of an endpoint, whose clients may decide by themselves.
fn sliced(endpoint: &str, figures: &Value) -> LimitDocument {
    let mut limit = json!({"name": endpoint, "match": {"endpoint": endpoint}, "slices": {}});
    limit.as_object_mut().expect("an object").extend(figures.as_object().expect("figures").clone());
    serde_json::from_value(limit).expect("a limit")
}

/// Requests that nodes were asked to decide, and those that clients were granted ahead.
async fn decided(node: &Node) -> [f64; 2] {
    let metrics = node.metrics().await;
    ["tollgate_requests_total{outcome=\"allowed\"}", "tollgate_sliced_requests_total"].map(|name| {
        let line = metrics.lines().find_map(|line| line.strip_prefix(name));
        line.and_then(|value| value.trim().parse().ok()).unwrap_or_else(|| panic!("{name}: {metrics}"))
    })
}

#[tokio::test]
async fn a_busy_client_decides_by_itself_and_gives_back_what_it_did_not_use() {
    let node = Node::start();
    let client = ClusterClient::new([&node.url]).expect("an address");
    let limit = sliced("busy", &json!({"algorithm": "sliding_window", "rate": 1_000, "per": "1h"}));
    client.put_limit(&limit).await.expect("it is set");

    let busy = AcquireRequest::new("busy");
    for number in 1..=300 {
        let answer = client.acquire(&busy).await.expect("it is decided");
        assert!(answer.allowed && answer.remaining <= Some(1_000 - number), "request {number}: {answer:?}");
    }
    let [asked, sliced] = decided(&node).await;
    assert!(
        asked < 300.0 && asked + sliced >= 300.0,
        "a node decided {asked} of 300 requests, and granted {sliced} ahead"
    );

    client.give_back().await.expect("the units are taken back");
    let peek = AcquireRequest { cost: 0, ..busy };
    until_remaining(&client, &peek, 700).await;
}

#[tokio::test]
async fn clients_that_decide_by_themselves_admit_no_more_than_the_limit() {
    const RATE: u64 = 400;
    let node = Node::start();
    let client = || ClusterClient::new([&node.url]).expect("an address");
    let limit = sliced("shared", &json!({"rate": RATE, "per": "1s"}));
    client().put_limit(&limit).await.expect("it is set");

    let started = Instant::now();
    let ask = async |client: ClusterClient| {
        let (request, mut allowed) = (AcquireRequest::new("shared"), 0);
        while started.elapsed() < Duration::from_secs(2) {
            if client.acquire(&request).await.expect("it is decided").allowed {
                allowed += 1;
            } else {
                sleep(Duration::from_millis(1)).await;
            }
        }
        allowed
    };
    let allowed: u64 = join_all((0..4).map(|_| ask(client()))).await.into_iter().sum();
    let most = RATE + started.elapsed().as_millis() as u64 * RATE / 1_000;
    assert!((1..=most).contains(&allowed), "{allowed} requests were allowed of {most}");
    assert!(decided(&node).await[1] > 0.0, "slices were granted");
}

#[tokio::test]
async fn each_bucket_and_cost_has_its_own_slices_which_are_settled_when_they_end() {
    let node = Node::start();
    let client = ClusterClient::new([&node.url]).expect("an address");
    let figures = json!({"algorithm": "sliding_window", "rate": 10_000, "per": "1d", "by": ["user"]});
    client.put_limit(&sliced("mixed", &figures)).await.expect("it is set");

    let request = |user, cost| {
        let mut request = AcquireRequest { cost, ..AcquireRequest::new("mixed") };
        request.labels.set("user", user);
        request
    };
    for (user, cost) in [("a", 1), ("a", 3), ("b", 1)].repeat(100) {
        assert!(client.acquire(&request(user, cost)).await.expect("it is decided").allowed);
    }
    until_remaining(&client, &request("a", 0), 9_600).await;
    until_remaining(&client, &request("b", 0), 9_900).await;
}

#[tokio::test]
async fn a_slice_is_taken_from_all_limits_of_a_request_and_only_if_all_have_slices() {
    let node = Node::start();
    let client = ClusterClient::new([&node.url]).expect("an address");
    let inline = json!({"algorithm": "sliding_window", "rate": 500, "per": "1d", "slices": {}});
    let inline: Box<LimitDocument> = serde_json::from_value(inline).expect("a limit");

    for (endpoint, has_slices) in [("plain", false), ("sliced", true)] {
        let limit = sliced(endpoint, &json!({"algorithm": "sliding_window", "rate": 1_000, "per": "1d"}));
        client
            .put_limit(&LimitDocument { slices: limit.slices.filter(|_| has_slices), ..limit })
            .await
            .expect("it is set");
        let request = AcquireRequest { limit: Some(inline.clone()), ..AcquireRequest::new(endpoint) };
        for _ in 0..200 {
            assert!(client.acquire(&request).await.expect("it is decided").allowed);
        }

        assert_eq!(decided(&node).await[1] > 0.0, has_slices);
        until_remaining(&client, &AcquireRequest { cost: 0, ..request }, 300).await;
        until_remaining(&client, &AcquireRequest { cost: 0, ..AcquireRequest::new(endpoint) }, 800).await;
    }
}

#[test]
fn a_blocking_client_gives_back_its_slices_when_it_is_dropped() {
    let node = Node::start();
    let client = || blocking::Client::new(&node.url).expect("an address");
    let figures = json!({"algorithm": "sliding_window", "rate": 1_000, "per": "30d", "slices": {"ttl": "5s"}});
    client().put_limit(&sliced("busy", &figures)).expect("it is set");

    let (busy, request) = (client(), AcquireRequest::new("busy"));
    assert!((0..50).all(|_| busy.acquire(&request).expect("it is decided").allowed));
    drop(busy);
    assert_eq!(client().acquire(&AcquireRequest { cost: 0, ..request }).expect("it is answered").remaining, Some(950));
}
