//! Tests the pages about circuit breakers.

use serde_json::json;
use tollgate_test_support::capture::Capture;
use tollgate_test_support::node::Home;
use tollgate_test_support::wait::until;

use crate::scene::SOON;

#[tokio::test]
async fn circuit_open_names_the_endpoint_and_circuit_trips_sums_all_endpoints() {
    let capture = Capture::start().await;
    let pagerduty = json!({"routing_key": "R0UT1NG", "url": format!("http://127.0.0.1:{}/n1/pagerduty", capture.port)});
    let alerts = json!({"circuit_trips_threshold": 1, "receivers": {"pagerduty": pagerduty}});
    let node = Home::with_config(&json!({"circuit_breaker": {"threshold": 1}, "alerts": alerts}).to_string()).start();
    for (endpoint, summary) in [
        ("pay", "[FIRING] circuit_open: blocked by an open circuit breaker (endpoint=pay, prefix=app)"),
        ("ship", "[FIRING] circuit_trips: 2 circuit breaker trips within a minute"),
    ] {
        let batch = node.post("/v1/acquire_batch", json!({"endpoint": endpoint, "count": 1})).await.body;
        let report = json!({"batch_id": batch["batch_id"], "succeeded": 0, "failed": 1, "latency_ms": 5});
        assert_eq!(node.post("/v1/report", report).await.status, 200);
        until(summary, SOON, async || capture.seen().iter().any(|seen| seen.body["payload"]["summary"] == summary))
            .await;
    }
}
