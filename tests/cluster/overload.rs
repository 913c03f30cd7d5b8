//! Overloads three nodes. They must shed requests that miss the deadline, and make no degraded decisions.

use std::sync::Arc;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tollgate_test_support::cluster::Cluster;
use tollgate_test_support::http::{Answer, call, client_builder};

/// The `on_unavailable` policies of the limits, in turns for every second bucket.
const POLICIES: [&str; 2] = ["local", "deny"];

/// Capacity of a bucket, for an hour.
const QUOTA: u64 = 20;

/// Calls at once, each for so many buckets that nobody has used.
const CALLS: usize = 60;
const COLD_BUCKETS: usize = 1_000;

/// Deadline of any answer while debug builds of three nodes share two cores with what else runs.
const PATIENCE: Duration = Duration::from_secs(60);

/// Buckets that are watched, and how often each is asked for a unit while the nodes are overloaded.
const WATCHED: usize = 4;
const ASKED: usize = 25;

#[tokio::test]
async fn overload_admits_no_more_than_the_limit_and_nothing_is_decided_without_the_quorum() {
    let cluster = Cluster::of_three().await;
    for policy in POLICIES {
        let window = json!({"match": {"endpoint": [policy, format!("{policy}-cold")]}, "by": ["endpoint", "user"], "rate": QUOTA,
            "per": "365d", "algorithm": "fixed_window", "on_unavailable": policy});
        cluster.put_limit(1, policy, window).await;
    }
    let client = Arc::new(client_builder().timeout(PATIENCE).build().expect("a client can be made"));
    let mut flood = JoinSet::new();
    for number in 0..CALLS {
        let (client, url) = (Arc::clone(&client), format!("{}/v1/acquire_many", cluster.urls()[number % 3]));
        flood.spawn(async move { call(&client, Method::POST, url, cold_buckets(number)).await });
    }
    let mut asking = JoinSet::new();
    for (number, node) in (0..WATCHED * ASKED).zip((0..3).cycle()) {
        let (client, url) = (Arc::clone(&client), format!("{}/v1/acquire", cluster.urls()[node]));
        let policy = POLICIES[number % 2];
        let body = json!({"endpoint": policy, "labels": {"user": (number % WATCHED).to_string()}}).to_string();
        asking.spawn(async move { (number % WATCHED, call(&client, Method::POST, url, body).await) });
    }

    let mut admitted = [0; WATCHED];
    while let Some(asked) = asking.join_next().await {
        let (bucket, answer) = asked.expect("no task fails");
        admitted[bucket] += u64::from(judge(&answer.expect("it is answered")) == 200);
    }
    while let Some(cold) = flood.join_next().await {
        let answer = cold.expect("no task fails").expect("it is answered");
        for result in answer.body["results"].as_array().expect("one result for each request") {
            assert_ne!(result["degraded"], json!(true), "{result}");
        }
    }

    // An answer that came too late may have taken units that are still on their way back, or lost with a connection: fewer may pass, never more.
    for (bucket, admitted) in admitted.into_iter().enumerate() {
        let policy = POLICIES[bucket % 2];
        let admitted = admitted + admitted_now(&cluster, policy, bucket).await;
        assert!(admitted <= QUOTA, "{policy}: {admitted} of {QUOTA} were admitted");
    }
}

/// Number of units of a bucket that pass until one is denied, now that the nodes have time.
async fn admitted_now(cluster: &Cluster, policy: &str, bucket: usize) -> u64 {
    let mut admitted = 0;
    loop {
        let answer = cluster.acquire(1, policy, &bucket.to_string()).await;
        match judge(&answer) {
            200 => admitted += 1,
            429 => return admitted,
            _ => {}
        }
    }
}

/// The status of an answer, which was not given without a quorum, and which says when to come back if it refuses.
#[track_caller]
fn judge(answer: &Answer) -> u16 {
    assert!(matches!(answer.status, 200 | 429 | 503), "{answer:?}");
    assert_ne!(answer.body["degraded"], json!(true), "{answer:?}");
    answer.status
}

fn cold_buckets(call: usize) -> String {
    let request = |bucket: usize| {
        let endpoint = format!("{}-cold", POLICIES[bucket % 2]);
        json!({"endpoint": endpoint, "labels": {"user": format!("{call}-{bucket}")}})
    };
    let requests: Vec<Value> = (0..COLD_BUCKETS).map(request).collect();
    json!({"requests": requests}).to_string()
}
