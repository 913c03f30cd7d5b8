//! A global limit with `slices` beside each user's limit, on three nodes without regions.

use futures::future::join_all;
use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::cluster::{Cluster, Place, READY, patient_places};
use tollgate_test_support::resp::RespClient;
use tollgate_test_support::wait::until;

/// Nothing refills during a test.
const TOTAL: u64 = 100_000;

fn total(units: u64) -> Value {
    json!({"algorithm": "sliding_window", "rate": units, "per": "300d", "slices": {"ttl": "5s"}, "on_unavailable": "deny"})
}

async fn start(places: &[Place]) -> Cluster {
    let cluster = Cluster::of(places).await;
    cluster.balanced().await;
    cluster.put_limit(1, "total", total(TOTAL)).await;
    for (name, endpoint, rate) in [("second", "pair", 10_000), ("minute", "pair", 20_000), ("narrow", "narrow", 5)] {
        let limit = json!({"match": {"endpoint": endpoint}, "by": ["user"], "rate": rate, "per": "300d"});
        cluster.put_limit(1, name, limit).await;
    }
    cluster
}

/// Returns the node that leads a limit's bucket for a user of the endpoint `pair`.
async fn leader(cluster: &Cluster, limit: &str, user: &str) -> usize {
    let peek = cluster.post(1, "/v1/acquire", json!({"endpoint": "pair", "labels": {"user": user}, "cost": 0})).await;
    let decided = peek.body["limits"].as_array().and_then(|all| all.iter().find(|decided| decided["name"] == limit));
    let shard = decided.and_then(|decided| decided["shard"].as_u64()).expect("a shard") as usize;
    cluster.get(1, "/v1/cluster").await.body["shards"][shard]["leader"].as_u64().expect("a leader") as usize
}

async fn user_led_by(cluster: &Cluster, node: usize) -> String {
    for user in (0..1_000).map(|number| format!("u{number}")) {
        if leader(cluster, "second", &user).await == node {
            return user;
        }
    }
    panic!("node {node} leads no user")
}

async fn admitted(cluster: &Cluster, node: usize, (endpoint, user): (&str, &str), requests: u64) -> u64 {
    let mut admitted = 0;
    for _ in 0..requests {
        admitted += u64::from(cluster.acquire(node, endpoint, user).await.status == 200);
    }
    admitted
}

/// Repeats `send`, which makes ten admitted requests, until a round is forwarded exactly `hops` times per request. Returns
/// the number of requests.
async fn until_hops(cluster: &Cluster, node: usize, hops: u64, mut send: impl AsyncFnMut()) -> u64 {
    let (mut sent, forwarded) = (0, async || cluster.metric(node, "tollgate_forwarded_total").await as u64);
    until(&format!("node {node} needs {hops} hops for a request"), READY, async || {
        let before = forwarded().await;
        send().await;
        sent += 10;
        forwarded().await - before == 10 * hops
    })
    .await;
    sent
}

/// Sends requests that match only `total` until a node that does not lead it has a slice. Returns their number.
async fn warm_up(cluster: &Cluster, node: usize) -> u64 {
    until_hops(cluster, node, 0, async || assert_eq!(admitted(cluster, node, ("alone", ""), 10).await, 10)).await
}

async fn remaining(cluster: &Cluster, node: usize) -> Value {
    cluster.get(node, "/v1/buckets/total").await.body["remaining"].clone()
}

async fn until_charged(cluster: &Cluster, node: usize, units: u64) {
    until(&format!("only {units} units are charged"), READY, async || remaining(cluster, node).await == TOTAL - units)
        .await;
}

#[tokio::test]
async fn a_request_goes_only_to_the_leader_of_its_user() {
    let cluster = start(&patient_places(3)).await;
    let mut used = 0;
    for user_leader in 1..=3 {
        let user = user_led_by(&cluster, user_leader).await;
        for node in 1..=3 {
            let send = async || assert_eq!(admitted(&cluster, node, ("pair", &user), 10).await, 10);
            used += until_hops(&cluster, node, u64::from(node != user_leader), send).await;
        }
    }
    until_charged(&cluster, 1, used).await;
}

#[tokio::test]
async fn every_protocol_draws_from_the_slice() {
    let places: Vec<_> = patient_places(3).into_iter().map(Place::with_resp).collect();
    let cluster = start(&places).await;
    let node = leader(&cluster, "total", "").await % 3 + 1;
    let (user, mut redis) = (user_led_by(&cluster, node).await, RespClient::connect(&places[node - 1].resp()));
    let request = json!({"endpoint": "pair", "labels": {"user": user}});

    let list = async || {
        let answer = cluster.post(node, "/v1/acquire_many", json!({"requests": vec![&request; 10]})).await;
        assert!((0..10).all(|place| answer.body["results"][place]["status"] == 200), "{answer:?}");
    };
    let queued = async || {
        for _ in 0..10 {
            let request = json!({"endpoint": "pair", "labels": {"user": user}, "wait_ms": 5_000});
            assert_eq!(cluster.post(node, "/v1/acquire", request).await.status, 200);
        }
    };
    let forward_auth = async || {
        for _ in 0..10 {
            assert_eq!(cluster.get(node, "/v1/forward_auth/page").await.status, 200);
        }
    };
    let pipeline = async || {
        let replies = redis.pipeline(&vec![format!("TG.ACQUIRE pair LABEL user {user}"); 10]);
        assert!(replies.iter().all(|reply| reply[0] == 1), "{replies:?}");
    };
    let used = until_hops(&cluster, node, 0, list).await
        + until_hops(&cluster, node, 0, queued).await
        + until_hops(&cluster, node, 0, forward_auth).await
        + until_hops(&cluster, node, 0, pipeline).await;

    let batch = cluster.post(node, "/v1/acquire_batch", json!({"endpoint": "pair", "count": 7})).await;
    assert_eq!(batch.body["granted"], 7, "{batch:?}");
    until_charged(&cluster, node, used + 7).await;
}

#[tokio::test]
async fn denials_peeks_and_refunds_cost_the_global_limit_nothing() {
    let cluster = start(&patient_places(3)).await;
    let node = leader(&cluster, "total", "").await % 3 + 1;
    let used = warm_up(&cluster, node).await;
    assert_eq!(admitted(&cluster, node, ("narrow", "ann"), 30).await, 5);
    assert_eq!(cluster.post(node, "/v1/acquire", json!({"endpoint": "alone", "cost": 0})).await.status, 200);

    let reserved = cluster.post(node, "/v1/reserve", json!({"endpoint": "alone", "cost": 8})).await;
    let settlement = json!({"reservation": reserved.body["reservation"], "actual": 3});
    assert_eq!(cluster.post(node % 3 + 1, "/v1/settle", settlement).await.status, 200);

    let last = cluster.acquire(node, "alone", "").await;
    assert!(last.body["remaining"].as_u64().is_some_and(|left| left > TOTAL / 2), "{last:?}");
    until_charged(&cluster, node, used + 5 + 3 + 1).await;
}

#[tokio::test]
async fn a_slice_ends_when_its_limit_is_reset_changed_or_deleted() {
    let cluster = start(&patient_places(3)).await;
    let node = leader(&cluster, "total", "").await % 3 + 1;
    let other = node % 3 + 1;

    // A slice from before a reset would add to the full bucket.
    warm_up(&cluster, node).await;
    cluster.call(other, Method::DELETE, "/v1/buckets/total", Value::Null).await;
    assert_eq!(admitted(&cluster, node, ("alone", ""), 2).await, 2);
    until_charged(&cluster, node, 2).await;

    warm_up(&cluster, node).await;
    cluster.put_limit(other, "total", total(3)).await;
    assert_eq!(admitted(&cluster, node, ("alone", ""), 10).await, 0);

    // A shadow limit counts from its slices, and denies nothing.
    let mut shadow = total(TOTAL);
    shadow["shadow"] = json!(true);
    cluster.put_limit(other, "total", shadow).await;
    warm_up(&cluster, node).await;

    cluster.call(other, Method::DELETE, "/v1/limits/total", Value::Null).await;
    let unlimited = cluster.acquire(node, "alone", "").await;
    assert!(unlimited.status == 200 && unlimited.body["remaining"].is_null(), "{unlimited:?}");
}

#[tokio::test]
async fn a_stop_and_a_change_of_leader_lose_no_unit_of_a_slice() {
    let mut cluster = start(&patient_places(3)).await;
    let first = leader(&cluster, "total", "").await;
    let (second, third) = (first % 3 + 1, (first + 1) % 3 + 1);

    // One of the nodes with a slice becomes the leader.
    let mut used = warm_up(&cluster, second).await + warm_up(&cluster, third).await;
    cluster.stop(first, READY).await;
    until_charged(&cluster, second, used).await;
    cluster.start(first);
    cluster.ready().await;
    cluster.balanced().await;

    let node = leader(&cluster, "total", "").await % 3 + 1;
    used += warm_up(&cluster, node).await;
    cluster.stop(node, READY).await;
    until_charged(&cluster, node % 3 + 1, used).await;
}

#[tokio::test]
async fn all_nodes_together_admit_exactly_the_limit_of_each_algorithm() {
    const UNITS: u64 = 1_500;
    let cluster = start(&patient_places(3)).await;
    for algorithm in ["token_bucket", "sliding_window", "fixed_window"] {
        let limit =
            json!({"match": {"endpoint": "pair"}, "algorithm": algorithm, "rate": UNITS, "per": "300d", "slices": {}});
        cluster.put_limit(1, algorithm, limit).await;
        let users = ["ann", "bob"];
        let clients = (1..=3).flat_map(|node| users.map(|user| admitted(&cluster, node, ("pair", user), 300)));
        let mut count: u64 = join_all(clients).await.into_iter().sum();

        // The last units may be in a slice when their requests arrive.
        until("the last units are admitted", READY, async || {
            count += admitted(&cluster, 1, ("pair", "ann"), 5).await;
            count >= UNITS
        })
        .await;
        for node in 1..=3 {
            count += admitted(&cluster, node, ("pair", "eve"), 20).await;
        }
        assert_eq!(count, UNITS, "{algorithm}");
        cluster.call(1, Method::DELETE, &format!("/v1/limits/{algorithm}"), Value::Null).await;
    }
}

#[tokio::test]
async fn without_a_quorum_a_node_stops_using_its_slices() {
    let mut cluster = start(&patient_places(3)).await;
    let first = leader(&cluster, "total", "").await;
    let node = first % 3 + 1;
    warm_up(&cluster, node).await;
    cluster.kill(first);
    cluster.kill(node % 3 + 1);

    let is_denied = async || {
        let answer = cluster.acquire(node, "alone", "").await;
        answer.status == 429 && answer.body["degraded"] == true
    };
    until("`on_unavailable` decides", READY, is_denied).await;
    assert_eq!(admitted(&cluster, node, ("alone", ""), 3).await, 0);
}

#[tokio::test]
async fn doctor_suggests_slices_until_they_are_set() {
    let cluster = start(&patient_places(3)).await;
    cluster.put_limit(1, "total?replace=true", json!({"rate": 1_000_000, "per": "1h"})).await;
    let requests: Vec<_> =
        (0..500).map(|user| json!({"endpoint": "pair", "labels": {"user": user.to_string()}})).collect();
    let is_suggested = async || {
        cluster.post(1, "/v1/acquire_many", json!({"requests": requests})).await;
        cluster.get(2, "/v1/doctor").await.body.to_string().contains("limit total: slices: not set")
    };
    until("doctor suggests slices", READY, is_suggested).await;

    cluster.put_limit(1, "total", json!({"rate": 1_000_000, "per": "1h", "slices": {}})).await;
    until("the suggestion is gone", READY, async || !is_suggested().await).await;
}
