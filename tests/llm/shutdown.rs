//! Tests that LLM calls in flight end and settle when their node stops.

use std::time::Duration;

use futures::future::join_all;
use reqwest::{Method, Response};
use rustix::process::Signal;
use serde_json::{Value, json};
use tollgate_test_support::cluster::{Cluster, READY};
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::llm::{nodes_with, set};
use tollgate_test_support::wait::until;

use crate::billing::{BillingProvider, add_budget, charged, reported};
use crate::scripted::{CHAT, prompt};

async fn call(url: &str, user: &str, is_streamed: bool) -> Response {
    // The fast path does not serve a request with a query.
    let query = if user.starts_with("hyper") { "?api-version=1" } else { "" };
    let body = prompt("m", json!({"user": user, "stream": is_streamed, "max_tokens": 100}));
    client().post(format!("{url}{CHAT}{query}")).json(&body).send_checked().await.expect("a response")
}

async fn terminate(cluster: &Cluster) {
    cluster.tell(1, Signal::TERM);
    until("the node drains", READY, async || cluster.log(1).contains("waiting for LLM calls")).await;
}

async fn check_drain(nodes: usize) {
    let (mut cluster, urls) = nodes_with(nodes, &[("TOLLGATE_CONNECTIONS__IDLE_TIMEOUT", "3s")]).await;
    let provider = BillingProvider::start(&urls[0]).await;
    add_budget(&urls[0], 1_000_000).await;
    provider.held.send_replace(vec!["fast", "hyper", "abandoned"]);
    drop(call(&urls[0], "abandoned", true).await);

    let read = async |(user, is_streamed)| call(&urls[0], user, is_streamed).await.text().await.expect("a body");
    let calls = join_all([("fast", true), ("fast", false), ("hyper", true), ("hyper", false)].map(read));
    let stop = async {
        until("all calls have arrived", READY, async || provider.bill.lock().values().flatten().count() == 5).await;
        terminate(&cluster).await;
        cluster.tell(1, Signal::HUP);
        // The silence outlasts the idle timeout and the grace period of other requests.
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        provider.held.send_replace(vec!["abandoned"]);
    };
    for body in tokio::join!(calls, stop).0 {
        assert!(body.contains(r#""finish_reason":"stop""#) && !body.contains("error"), "{body}");
    }

    // The abandoned call has no connection, and still keeps the node running.
    tokio::time::sleep(Duration::from_millis(200)).await;
    provider.held.send_replace(Vec::new());
    assert_eq!(cluster.ended(1, READY).await, Some(0));
    if nodes == 1 {
        cluster.start_all().await;
    }
    assert_eq!(reported(&cluster, nodes).await.values().sum::<u64>(), provider.total());
    assert_eq!(charged(&cluster, nodes).await, provider.total());
}

#[tokio::test]
async fn calls_end_and_settle_before_a_standalone_node_exits() {
    check_drain(1).await;
}

#[tokio::test]
async fn calls_end_and_settle_before_a_cluster_node_exits() {
    check_drain(3).await;
}

async fn check_cancellation(drain_timeout: &str, second_signal: Option<Signal>) {
    let (mut cluster, urls) = nodes_with(1, &[("TOLLGATE_LLM__DRAIN_TIMEOUT", drain_timeout)]).await;
    let provider = BillingProvider::start(&urls[0]).await;
    add_budget(&urls[0], 1_000_000).await;
    provider.held.send_replace(vec!["fast", "hyper"]);
    let streams = [call(&urls[0], "fast", true).await, call(&urls[0], "hyper", true).await];

    terminate(&cluster).await;
    second_signal.into_iter().for_each(|signal| cluster.tell(1, signal));
    assert_eq!(cluster.ended(1, READY).await, Some(0));
    for stream in streams {
        let body = stream.text().await.expect("a complete body");
        assert!(body.contains("shutting down"), "{body}");
    }

    cluster.start_all().await;
    let charged = charged(&cluster, 1).await;
    assert!(charged >= provider.total());
    assert_eq!(reported(&cluster, 1).await.values().sum::<u64>(), charged);
}

#[tokio::test]
async fn the_drain_timeout_or_a_second_signal_cancels_calls() {
    tokio::join!(check_cancellation("1s", None), check_cancellation("1h", Some(Signal::INT)));
}

/// Stops a node during a job message's call, which lasts for `delay` more or is cancelled. Returns the calls billed.
async fn calls_of_a_message(drain_timeout: &str, delay: Option<Duration>) -> usize {
    let (mut cluster, urls) = nodes_with(1, &[("TOLLGATE_LLM__DRAIN_TIMEOUT", drain_timeout)]).await;
    let provider = BillingProvider::start(&urls[0]).await;
    provider.held.send_replace(vec!["job"]);
    set(&urls[0], Method::POST, "/v1/queues", &json!({"name": "mail", "model": "m", "attempts": 1})).await;
    let messages = json!({"messages": [{"body": prompt("m", json!({"user": "job", "max_tokens": 100}))}]});
    let batch = cluster.post(1, "/v1/queues/mail/batches", messages).await;
    let path = format!("/v1/batches/{}", batch.body["id"].as_str().expect("an ID"));
    until("the call has arrived", READY, async || provider.total() > 0).await;

    terminate(&cluster).await;
    if let Some(delay) = delay {
        tokio::time::sleep(delay).await;
        provider.held.send_replace(Vec::new());
    }
    assert_eq!(cluster.ended(1, READY).await, Some(0));
    provider.held.send_replace(Vec::new());
    cluster.start_all().await;
    until("the message succeeds", READY, async || cluster.get(1, &path).await.body["succeeded"] == 1).await;
    provider.bill.lock()["job"].len()
}

#[tokio::test]
async fn a_job_message_is_repeated_only_if_it_outlasts_the_drain_timeout() {
    // The delay exceeds the time that the workers get to stop.
    let slow = calls_of_a_message("1h", Some(Duration::from_secs(7)));
    assert_eq!(tokio::join!(slow, calls_of_a_message("1s", None)), (1, 2));
}

#[tokio::test]
async fn a_refund_without_a_quorum_is_made_after_the_restart() {
    let (mut cluster, urls) = nodes_with(3, &[]).await;
    let provider = BillingProvider::start(&urls[0]).await;
    add_budget(&urls[0], 1_000_000).await;
    provider.held.send_replace(vec!["fast"]);
    call(&urls[0], "earlier", false).await;
    let stream = call(&urls[0], "fast", true).await;

    cluster.numbers().for_each(|node| cluster.tell(node, Signal::TERM));
    for node in [2, 3] {
        assert_eq!(cluster.ended(node, READY).await, Some(0));
    }
    provider.held.send_replace(Vec::new());
    assert!(stream.text().await.expect("a body").contains("[DONE]"));
    assert_eq!(cluster.ended(1, READY).await, Some(0));

    cluster.start_all().await;
    until("the budget is refunded", READY, async || charged(&cluster, 1).await == provider.total()).await;
    assert_eq!(reported(&cluster, 1).await.values().sum::<u64>(), provider.total());
}

#[tokio::test]
async fn a_rejected_refund_is_reported_unless_the_budget_was_reset() {
    let (cluster, urls) = nodes_with(1, &[]).await;
    let provider = BillingProvider::start(&urls[0]).await;
    let put = async |rate: u64| {
        let limit = json!({"unit": "cost_micros", "rate": rate, "per": "30d", "algorithm": "sliding_window"});
        cluster.put_limit(1, "budget", limit).await;
    };
    put(1_000_000).await;
    provider.held.send_replace(vec!["reset", "later"]);
    let stream = call(&urls[0], "reset", true).await;
    assert!(cluster.call(1, Method::DELETE, "/v1/buckets/budget", Value::Null).await.status < 300);
    let later = call(&urls[0], "later", true).await;
    provider.held.send_replace(vec!["later"]);
    stream.text().await.expect("a body");

    // A receipt survives only eight changes of its limit.
    for change in 1..=12 {
        put(1_000_000 + change).await;
        cluster.post(1, "/v1/acquire", json!({"endpoint": "probe", "costs": {"cost_micros": 1}})).await;
    }
    provider.held.send_replace(Vec::new());
    later.text().await.expect("a body");
    let agrees = async || reported(&cluster, 1).await.get("later") == Some(&(charged(&cluster, 1).await - 12));
    until("the report equals the charge", READY, agrees).await;

    let (report, bill) = (reported(&cluster, 1).await, provider.bill.lock());
    assert_eq!(report["reset"], bill["reset"][0]);
    assert!(report["later"] > bill["later"][0], "{report:?}");
}
