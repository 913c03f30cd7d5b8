//! Tests `process` against a real node.

use std::future::{pending, ready};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use serde_json::{Value, json};
use tollgate_api::HoldReason;
use tollgate_client::process::{ChunkResult, Failure, ItemError, ProcessOptions};
use tollgate_client::{Client, ClusterClient, Error, blocking};
use tollgate_test_support::node::{Home, Node};

type Handled = ChunkResult<usize, &'static str>;

fn connect(node: &Node) -> Client {
    Client::new(&node.url).expect("an address").with_deadline(Duration::from_secs(60))
}

fn numbers(count: usize) -> Vec<usize> {
    (0..count).collect()
}

fn echo(chunk: Vec<usize>) -> Handled {
    Ok(chunk.into_iter().map(Ok).collect())
}

fn limited(endpoint: &str, limit: Value) -> ProcessOptions {
    let mut options = ProcessOptions::new(endpoint);
    options.limits.push(serde_json::from_value(limit).expect("a limit"));
    options
}

#[tokio::test]
async fn bad_items_are_isolated_without_changing_the_mode() {
    let node = Node::start();
    let client = ClusterClient::new([&node.url]).expect("an address");
    let is_bad = |item: &usize| *item < 12 || item % 1_000 == 500;
    let run = async move {
        let mut successes = vec![0; 12_000];
        let handler = |chunk: Vec<usize>| {
            if chunk.iter().any(is_bad) {
                return ready(Err("bad".into()));
            }
            chunk.iter().for_each(|item| successes[*item] += 1);
            ready(echo(chunk))
        };
        let results = client.process(&numbers(12_000), handler, &ProcessOptions::new("embed")).await;
        (results.expect("the run starts"), successes)
    };

    let (results, successes) = tokio::spawn(run).await.expect("the run ends");
    assert_eq!(results.len(), 12_000);
    for (item, found) in results.into_iter().zip(successes).enumerate() {
        assert_eq!(found, if is_bad(&item) { (Err(ItemError::Failed("bad")), 0) } else { (Ok(item), 1) });
    }
    assert_eq!(json!(connect(&node).mode().await.expect("a response"))["mode"], "normal");
}

#[tokio::test]
async fn an_upstream_that_accepts_ever_smaller_calls_changes_only_the_size() {
    let (node, mut done) = (Node::start(), 0);
    let handler = |chunk: Vec<usize>| {
        if chunk.len() > if done < 20_000 { 300 } else { 75 } {
            return ready(Err(Failure::Transient("timeout")));
        }
        done += chunk.len();
        ready(echo(chunk))
    };
    let results = connect(&node).process(&numbers(40_000), handler, &ProcessOptions::new("embed")).await;
    assert!(results.expect("the run starts").iter().all(Result::is_ok));
    assert_eq!(node.get("/v1/mode").await.body["history"], json!([]));
}

#[tokio::test]
async fn a_dead_upstream_opens_the_breaker_after_few_calls() {
    let (node, mut calls) = (Node::start(), 0);
    let handler = |_| {
        calls += 1;
        ready(Handled::Err("down".into()))
    };
    let results = connect(&node).process(&numbers(5_000), handler, &ProcessOptions::new("embed")).await;
    assert_eq!(results.expect("the run starts")[4_999], Err(ItemError::Denied(HoldReason::BreakerOpen)));
    assert!(calls <= 15, "{calls} calls");
}

#[tokio::test]
async fn only_temporary_item_errors_are_retried() {
    let (node, mut attempts) = (Node::start(), [0; 5]);
    let mut handle = |item: usize| {
        attempts[item] += 1;
        match (item, attempts[item]) {
            (1, _) => Err(Failure::Failed("bad")),
            (2, 1) | (3, _) => Err(Failure::Transient("busy")),
            (4, 1..=3) => Err(Failure::Throttled(Some(Duration::from_millis(1)))),
            _ => Ok(item),
        }
    };
    let handler = |chunk: Vec<usize>| ready(Ok(chunk.into_iter().map(&mut handle).collect()));
    let results = connect(&node).process(&numbers(5), handler, &ProcessOptions::new("embed")).await;
    assert_eq!(results, Ok(vec![Ok(0), Err(ItemError::Failed("bad")), Ok(2), Err(ItemError::Failed("busy")), Ok(4)]));
    assert_eq!(attempts, [1, 1, 2, 3, 4]);
}

#[tokio::test]
async fn mistakes_and_bans_end_the_run_with_clear_errors() {
    let node = Node::start();
    let (client, handler) = (connect(&node), |_| ready(echo(vec![0])));
    let invalid = client.process(&[0], handler, &ProcessOptions::new("not valid")).await;
    assert!(matches!(invalid, Err(Error::Refused(_))), "{invalid:?}");

    let options = ProcessOptions::new("embed");
    assert_eq!(client.process(&[], handler, &options).await, Ok(Vec::new()));
    let miscounted = vec![Err(ItemError::WrongCount { items: 2, results: 1 }); 2];
    assert_eq!(client.process(&[0, 1], handler, &options).await, Ok(miscounted));

    node.put_limit("ban", json!({"rate": 0, "per": "1d"})).await;
    let banned = client.process(&[0], handler, &options).await.expect("the run starts");
    assert!(matches!(banned[..], [Err(ItemError::Denied(_))]), "{banned:?}");
}

#[tokio::test]
async fn a_timeout_cancels_calls_and_a_quota_holds() {
    let node = Node::start();
    let client = connect(&node);
    let mut options = limited("embed", json!({"rate": 3, "per": "1d"}));
    assert_eq!(client.process(&[0], |chunk| ready(echo(chunk)), &options).await, Ok(vec![Ok(0)]));

    options.timeout = Some(Duration::from_secs(1));
    let mut started = 0;
    let handler = |chunk: Vec<usize>| {
        started += chunk.len();
        pending::<Handled>()
    };
    let results = client.process(&numbers(5), handler, &options).await;
    let expected = (0..5).map(|item| Err(if item < started { ItemError::Cancelled } else { ItemError::Timeout }));
    assert_eq!(results, Ok(expected.collect()));
    assert!(started <= 2, "{started} items");
}

#[test]
fn the_blocking_client_follows_the_size_and_waits_for_a_limit() {
    let node = Home::with_config("queue: {sizing: fixed, batch_size: 4}").start();
    let client = blocking::Client::new(&node.url).expect("an address");
    let largest = AtomicUsize::new(0);
    let handler = |chunk: Vec<usize>| {
        largest.fetch_max(chunk.len(), SeqCst);
        if chunk.contains(&7) { Err("bad".into()) } else { echo(chunk) }
    };
    let options = limited("embed", json!({"rate": 200, "per": "1s", "burst_limit": 10}));
    let expected = (0..60).map(|item| if item == 7 { Err(ItemError::Failed("bad")) } else { Ok(item) });
    assert_eq!(client.process(&numbers(60), handler, &options), Ok(expected.collect()));
    assert_eq!(largest.into_inner(), 4);
}

#[test]
#[should_panic(expected = "a bug in the handler")]
fn the_blocking_client_propagates_a_panic() {
    let node = Node::start();
    let client = blocking::Client::new(&node.url).expect("an address");
    let _ = client.process(&[0], |_| -> Handled { panic!("a bug in the handler") }, &ProcessOptions::new("embed"));
}
