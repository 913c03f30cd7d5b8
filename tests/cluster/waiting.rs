//! Tests that requests with `wait_ms` keep their order while their leader is drained and killed.

use reqwest::Method;
use serde_json::json;
use tokio::time::timeout;
use tollgate_test_support::cluster::{Cluster, HEALED};
use tollgate_test_support::http::{call, client};
use tollgate_test_support::wait::until;

use crate::load::put_limits;

const WAITERS: usize = 6;

#[tokio::test]
async fn waiting_requests_are_admitted_in_order_after_a_drain_and_a_crash() {
    let mut cluster = Cluster::of_three().await;
    put_limits(&cluster).await;
    let limit = json!({"match": {"endpoint": "one"}, "algorithm": "concurrency", "burst_limit": 1, "ttl": "10m"});
    cluster.put_limit(1, "one", limit).await;
    cluster.exact().await;
    let mut held = cluster.post(1, "/v1/reserve", json!({"endpoint": "one"})).await;
    assert_eq!(held.status, 200, "{held:?}");

    // The node of the waiters leads nothing, so each drain or crash of the others moves their queue.
    assert_eq!(cluster.post(1, "/v1/cluster/nodes/1/drain", json!({})).await.status, 200);
    until("node 1 leads nothing", HEALED, async || cluster.leads(1).await == 0).await;
    let (mut waiters, url) = (Vec::new(), format!("{}/v1/reserve", cluster.urls()[0]));
    for _ in 0..WAITERS {
        let forwarded = async || cluster.metric(1, "tollgate_forwarded_total").await;
        let (before, body) = (forwarded().await, json!({"endpoint": "one", "wait_ms": 200_000}).to_string());
        waiters.push(tokio::spawn(call(&client(), Method::POST, url.clone(), body)));
        until("the request has arrived", HEALED, async || forwarded().await > before).await;
    }

    assert_eq!(cluster.post(1, "/v1/cluster/nodes/2/drain", json!({})).await.status, 200);
    until("node 2 leads nothing", HEALED, async || cluster.leads(2).await == 0).await;
    cluster.exact().await;
    cluster.kill(3);

    // With one permit, a request that is admitted out of order blocks the one that is awaited here.
    for (number, waiter) in waiters.into_iter().enumerate() {
        let settlement = json!({"reservation": held.body["reservation"], "actual": 1});
        let is_settled = async || matches!(cluster.post(1, "/v1/settle", settlement.clone()).await.status, 200 | 409);
        until("the permit is released", HEALED, is_settled).await;
        let response = timeout(HEALED, waiter).await.unwrap_or_else(|_| panic!("{number} was overtaken"));
        held = response.expect("the task ends").expect("the node responds");
        assert_eq!((held.status, &held.body["degraded"]), (200, &json!(false)), "request {number}: {held:?}");
    }
}
