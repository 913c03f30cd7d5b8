//! Tests that a node keeps serving while all alert receivers accept connections and never respond.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::capture::{Answering, Capture};
use tollgate_test_support::cluster::places;
use tollgate_test_support::wait::until;

use crate::mail::{Mailing, mail_server};
use crate::scene::{SOON, Scene, TRIGGER};

const RECEIVERS: [&str; 5] = ["slack", "webhook", "pagerduty", "alertmanager", "email"];

/// Those that are told over HTTP.
const OVER_HTTP: usize = 4;

/// Deadline of a node to hand over all that it leads, or to end.
const HANDED_OVER: Duration = Duration::from_secs(10);

/// All kinds of receivers, which do what the servers on these ports do.
fn receivers(node: usize, http: u16, mail: u16) -> Value {
    let url = |receiver: &str| format!("http://127.0.0.1:{http}/n{node}/{receiver}");
    json!({
        "slack": {"url": url("slack")},
        "webhook": {"url": url("webhook")},
        "pagerduty": {"url": url("pagerduty"), "routing_key": "key"},
        "alertmanager": {"url": url("alertmanager")},
        "email": {"smtp": format!("smtp://127.0.0.1:{mail}"), "from": "a@example.org", "to": ["b@example.org"]},
    })
}

fn hang(capture: &Capture) {
    RECEIVERS.into_iter().for_each(|receiver| capture.answers(receiver, &[Answering::Holds]));
}

#[tokio::test]
async fn while_all_receivers_hang_nodes_answer_drain_and_stop_as_ever() {
    let mut scene = Scene::unstarted(places(3)).await;
    hang(&scene.capture);
    // The configuration of all nodes is the same but for the paths, which the settings of a scene replace: one is enough.
    scene.alerts = json!({
        "receivers": receivers(1, scene.capture.port, mail_server(Mailing::Silent).await),
        "routes": [{"to": RECEIVERS}],
    });
    scene.configure(0);
    scene.cluster.start_all().await;
    let evaluator = scene.evaluator().await;
    let all_hang = async || scene.capture.seen().len() == OVER_HTTP;
    until("all receivers have a message and do not answer", SOON, all_hang).await;
    scene.cluster.put_limit(evaluator, "many", json!({"by": ["user"], "rate": 1_000, "per": "1s"})).await;
    for node in scene.cluster.numbers() {
        for user in ["a", "b", "c"] {
            let answer = scene.cluster.acquire(node, "e", user).await;
            assert_eq!((answer.status, &answer.body["degraded"]), (200, &json!(false)), "{answer:?}");
        }
        let waiting = async || scene.alerts_at(node).await["waiting"].as_array().map(Vec::len) == Some(RECEIVERS.len());
        until("every node knows what waits", SOON, waiting).await;
    }
    check_silences(&scene, evaluator).await;
    let drain = format!("/v1/cluster/nodes/{evaluator}/drain");
    assert_eq!(scene.cluster.post(evaluator, &drain, Value::Null).await.status, 200);
    let leads_nothing = async || scene.cluster.leads(evaluator).await == 0;
    until("the drained node leads nothing", HANDED_OVER, leads_nothing).await;
    for node in scene.cluster.numbers() {
        let (code, took) = scene.cluster.stop(node, HANDED_OVER).await;
        assert_eq!(code, Some(0), "node {node} ends well, after {took:?}: {}", scene.cluster.log(node));
    }
}

async fn check_silences(scene: &Scene, node: usize) {
    let silence = json!({"matchers": {"rule": TRIGGER}, "duration_ms": 600_000, "author": "eve", "comment": "known"});
    let silence = scene.cluster.post(node, "/v1/silences", silence).await;
    assert_eq!(silence.status, 201, "{silence:?}");
    let firing = scene.alerts_at(node).await["firing"].clone();
    let silenced = firing.as_array().expect("a list").iter().all(|alert| alert["silenced_by"] != json!([]));
    assert!(silenced, "{firing}");
    let path = format!("/v1/silences/{}", silence.body["id"]);
    assert_eq!(scene.cluster.call(node, Method::DELETE, &path, Value::Null).await.status, 204);
}
