//! Tests that killing nodes during a batch neither loses nor duplicates messages.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use tollgate_test_support::capture::Capture;
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::wait::until;

use crate::service::Service;

/// Messages of a batch: 10,200 in all, as each node is killed at each point.
const MESSAGES: u64 = 3_400;

/// Calls that a node has in flight at most, which a kill may have made for nothing.
const IN_FLIGHT: u64 = 32;

/// Points in the life of a batch at which a node is killed.
#[derive(Clone, Copy, Debug)]
enum Point {
    Uploading,
    Submitted,
    Leased,
    Called,
    Reported,
    Ended,
    Told,
}

const POINTS: [Point; 7] =
    [Point::Uploading, Point::Submitted, Point::Leased, Point::Called, Point::Reported, Point::Ended, Point::Told];

/// Submits a batch at whichever node takes it, again and again with the same key.
async fn submit(urls: Vec<String>, batch: String) -> String {
    for url in urls.iter().cycle() {
        let request = client().post(format!("{url}/v1/queues/mail/batches")).header("idempotency-key", "k");
        let answer = request.body(batch.clone()).send_checked().await;
        if let Some(answer) = answer.ok().filter(|answer| answer.status().as_u16() == 201) {
            let batch: Value = answer.json().await.expect("it is JSON");
            return batch["id"].as_str().expect("it has an id").to_owned();
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    unreachable!("there are nodes")
}

/// A batch, as one of the nodes that live shows it.
async fn look(urls: &[String], path: &str) -> Option<Value> {
    for url in urls {
        let answer = client().get(format!("{url}{path}")).send_checked().await.ok();
        if let Some(answer) = answer.filter(|answer| answer.status().is_success()) {
            return answer.json().await.ok();
        }
    }
    None
}

/// True once a batch has come to this point.
async fn is_at(point: Point, service: &Service, capture: &Capture, id: &str) -> bool {
    let batch = async || look(&service.urls, &format!("/v1/batches/{id}")).await.unwrap_or_default();
    match point {
        Point::Uploading | Point::Submitted => true,
        Point::Leased => {
            let queue = look(&service.urls, "/v1/queues/mail").await;
            queue.is_some_and(|queue| queue["in_flight"] != 0) || batch().await["response_count"].as_u64() > Some(0)
        }
        Point::Called => service.provider.counted().await.answered > MESSAGES / 10,
        Point::Reported => batch().await["response_count"].as_u64() > Some(MESSAGES / 2),
        Point::Ended => batch().await["response_count"] == MESSAGES,
        Point::Told => !capture.seen_by("hook").is_empty(),
    }
}

/// Kills the nodes in turn, one at each point of a batch. The three values of `first` together kill every node at every point.
async fn check_kills(first: usize) {
    let variables = [("TOLLGATE_WEBHOOKS__ALLOW_PRIVATE", "true")];
    let mut service = Service::start_with(3, json!({}), &variables).await;
    let capture = Capture::start().await;
    let url = format!("http://127.0.0.1:{}/n1/hook", capture.port);
    let messages: Vec<Value> = (0..MESSAGES)
        .map(|number| json!({"prompt": format!("Question {number}"), "custom_id": number.to_string()}))
        .collect();
    let batch = json!({"messages": messages, "webhook": {"url": url}}).to_string();
    let submitting = tokio::spawn(submit(service.urls.clone(), batch));
    tokio::time::sleep(Duration::from_millis(20)).await;
    let mut submitting = Some(submitting);
    let mut id = String::new();
    for (number, point) in (first..).zip(POINTS) {
        if let Some(submitting) = submitting.take_if(|_| !matches!(point, Point::Uploading)) {
            id = submitting.await.expect("it is submitted");
        }
        until(&format!("{point:?}"), Duration::from_secs(120), async || is_at(point, &service, &capture, &id).await)
            .await;
        let node = 1 + number % 3;
        service.cluster.kill(node);
        tokio::time::sleep(Duration::from_millis(300)).await;
        service.cluster.start(node);
        service.cluster.ready().await;
    }

    let batch = service.ended(0, &id).await;
    assert_eq!((&batch["succeeded"], &batch["request_count"]), (&json!(MESSAGES), &json!(MESSAGES)));
    let results = service.get(1, &format!("/v1/batches/{id}/results")).await;
    let results = results["results"].as_array().expect("a list");
    let answered: BTreeSet<_> =
        results.iter().filter(|one| one["result"].is_string()).map(|one| one["custom_id"].as_str()).collect();
    assert_eq!((results.len() as u64, answered.len() as u64), (MESSAGES, MESSAGES));
    let calls = service.provider.counted().await.answered;
    let most = MESSAGES + POINTS.len() as u64 * IN_FLIGHT;
    assert!((MESSAGES..=most).contains(&calls), "{calls} calls");
}

#[tokio::test]
async fn kills_at_every_point_of_a_batch_lose_and_double_nothing_from_node_1() {
    check_kills(0).await;
}

#[tokio::test]
async fn kills_at_every_point_of_a_batch_lose_and_double_nothing_from_node_2() {
    check_kills(1).await;
}

#[tokio::test]
async fn kills_at_every_point_of_a_batch_lose_and_double_nothing_from_node_3() {
    check_kills(2).await;
}
