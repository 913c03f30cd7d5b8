//! Tests email for which the server accepts only some recipients.

use std::sync::Arc;

use parking_lot::Mutex;
use reqwest::Method;
use serde_json::json;
use tollgate_test_support::capture::Capture;
use tollgate_test_support::node::{Home, Node};
use tollgate_test_support::wait::until;

use crate::mail::{Mailboxes, greylisting_server};
use crate::scene::SOON;

async fn doctor_reports_a_failure(node: &Node) -> bool {
    node.get("/v1/doctor").await.body.to_string().contains("`email` (grey@example.org) has failed")
}

#[tokio::test]
async fn a_greylisted_recipient_is_retried_alone_also_after_a_crash_and_doctor_reports_it() {
    let mailboxes = Arc::<Mutex<Mailboxes>>::default();
    let smtp = format!("smtp://127.0.0.1:{}", greylisting_server(Arc::clone(&mailboxes)).await);
    let email = json!({"smtp": smtp, "from": "tollgate@example.org", "to": ["grey@example.org", "ops@example.org"]});
    // A busy machine can raise other alerts, which must not become email.
    let capture = Capture::start().await;
    let slack = json!({"url": format!("http://127.0.0.1:{}/n1/slack", capture.port)});
    let routes = json!([{"match": {"rule": "mode_change"}, "to": ["email"]}]);
    let config = json!({"alerts": {"receivers": {"email": email, "slack": slack}, "routes": routes}});
    let node = Home::with_config(&config.to_string()).start();
    assert_eq!(node.call(Method::PUT, "/v1/mode", json!({"mode": "reduced"})).await.status, 200);
    until("doctor reports the failure", SOON, async || doctor_reports_a_failure(&node).await).await;
    assert_eq!(mailboxes.lock().received, ["ops"]);

    let home = node.kill();
    mailboxes.lock().accepts_all = true;
    let node = home.start();
    until("the retry arrives", SOON, async || mailboxes.lock().received.len() > 1).await;
    until("the finding ends", SOON, async || !doctor_reports_a_failure(&node).await).await;
    assert_eq!(mailboxes.lock().received, ["ops", "grey"]);
}
