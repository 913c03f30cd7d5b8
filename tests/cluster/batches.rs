//! Tests batches whose buckets span all nodes. Each request is decided independently, and results keep the request
//! order.

use serde_json::{Value, json};
use tollgate_test_support::cluster::{Cluster, patient_places};

/// Capacity of a bucket, for an hour.
const QUOTA: usize = 20;

/// Users that the requests of a batch are of in turns, and requests of each in one batch.
const USERS: usize = 10;
const ASKED: usize = 15;

/// The place of the request that is invalid.
const INVALID: usize = 77;

#[tokio::test]
async fn batches_to_all_nodes_at_once_admit_just_the_limit_and_answer_in_order() {
    let cluster = Cluster::of(&patient_places(3)).await;
    let limit = json!({"match": {"endpoint": "batched"}, "by": ["user"], "rate": QUOTA, "per": "365d", "algorithm": "fixed_window"});
    cluster.put_limit(1, "batched", limit).await;

    let ask = |node| cluster.post(node, "/v1/acquire_many", batch());
    let (first, second, third) = tokio::join!(ask(1), ask(2), ask(3));
    let mut admitted = [0; USERS];
    for answer in [first, second, third] {
        let results = answer.body["results"].as_array().expect("one result for each request").clone();
        assert_eq!(results.len(), USERS * ASKED);
        assert_eq!(results[INVALID]["field"], format!("requests[{INVALID}].cost"), "{}", results[INVALID]);
        for (index, result) in results.iter().enumerate().filter(|(index, _)| *index != INVALID) {
            assert!(result["status"] == 200 || result["status"] == 429, "{result}");
            admitted[index % USERS] += usize::from(result["status"] == 200);
        }
    }
    assert_eq!(admitted, [QUOTA; USERS], "three batches ask each user for more than there is");
}

#[tokio::test]
async fn a_list_with_two_limits_keeps_its_order_beside_permits_and_an_unrelated_shared_limit() {
    let cluster = Cluster::of(&patient_places(3)).await;
    let limits = [
        ("user", json!({"match": {"endpoint": ["rate", "permits"]}, "by": ["user"], "rate": QUOTA, "per": "365d"})),
        ("rate", json!({"match": {"endpoint": "rate"}, "by": ["org"], "rate": 5, "per": "365d"})),
        (
            "permits",
            json!({"match": {"endpoint": "permits"}, "by": ["org"], "algorithm": "concurrency", "burst_limit": 5, "ttl": "1h"}),
        ),
        (
            "shared",
            json!({"match": {"endpoint": "other"}, "algorithm": "sliding_window", "requests_per_minute": 5, "shared_strict": true}),
        ),
    ];
    for (name, limit) in limits {
        cluster.put_limit(1, name, limit).await;
    }

    // Enough callers that each node leads both, one or neither of some caller's buckets.
    let expected = [[200; 5].as_slice(), &[429; 25]].concat();
    for endpoint in ["rate", "permits"] {
        for caller in 0..48 {
            let labels = json!({"org": format!("o{caller}"), "user": format!("u{caller}")});
            let requests = vec![json!({"endpoint": endpoint, "labels": labels}); expected.len()];
            let response = cluster.post(1 + caller % 3, "/v1/acquire_many", json!({"requests": requests})).await;
            let results = response.body["results"].as_array().expect("one result for each request");
            let statuses: Vec<_> = results.iter().map(|result| result["status"].clone()).collect();
            assert_eq!(statuses, expected, "{endpoint}, caller {caller}");
        }
    }
}

fn batch() -> Value {
    let request = |index: usize| {
        let cost = if index == INVALID { json!(-1) } else { json!(1) };
        json!({"endpoint": "batched", "labels": {"user": (index % USERS).to_string()}, "cost": cost})
    };
    json!({"requests": (0..USERS * ASKED).map(request).collect::<Vec<_>>()})
}
