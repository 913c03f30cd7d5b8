//! Tests the middleware and the client through a leader election and a cluster outage.

use axum::Router;
use axum::routing::get;
use futures::future::{join, join_all};
use serde_json::json;
use tollgate_api::AcquireRequest;
use tollgate_client::{ClusterClient, Error};
use tollgate_middleware::RateLimitLayer;
use tollgate_test_support::cluster::Cluster;

use crate::Service;

const QUOTA: usize = 20;

async fn admitted(service: &Service, requests: usize) -> usize {
    join_all((0..requests).map(|_| service.get("42"))).await.iter().filter(|response| response.status() == 200).count()
}

#[tokio::test]
async fn a_quota_holds_through_an_election_and_an_outage() {
    // The middleware logs when its fallback starts, and why.
    tracing_subscriber::fmt().with_env_filter("tollgate_middleware=warn").with_test_writer().try_init().ok();
    let mut cluster = Cluster::of_three().await;
    cluster.put_limit(1, "quota", json!({"rate": QUOTA, "per": "1d"})).await;
    let client = ClusterClient::new(cluster.urls()).expect("addresses");
    let layer = RateLimitLayer::new(client.clone(), |_| Some([("user", "42")]));
    let service = Service::serve(Router::new().route("/users/{id}", get(async || "a user")).layer(layer)).await;
    let mut total = admitted(&service, QUOTA / 2).await;

    let peek = AcquireRequest { cost: 0, ..AcquireRequest::new("users") };
    let leader = loop {
        if let (Ok(answer), Ok(map)) = (client.acquire(&peek).await, client.cluster().await)
            && let Some(leader) = map.shards[answer.limits[0].shard as usize].leader
        {
            break leader as usize;
        }
    };
    cluster.kill(leader);
    let (during, peeked) = join(admitted(&service, QUOTA), client.acquire(&peek)).await;
    assert!(!matches!(peeked, Err(Error::Connect { .. })), "two nodes are reachable: {peeked:?}");
    total += during + admitted(&service, QUOTA).await;
    assert!((QUOTA / 2..=QUOTA).contains(&total), "{total} of {QUOTA} were admitted");

    cluster.numbers().filter(|node| *node != leader).for_each(|node| cluster.kill(node));
    assert_eq!(admitted(&service, QUOTA).await, 0, "the fallback starts from the spent quota");
}
