//! Tests tenant isolation in the batch service, with tokens that are bound to prefixes or labels.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::binary::tollgate;
use tollgate_test_support::http::{Answer, SendChecked, call, client};
use tollgate_test_support::llm::set;
use tollgate_test_support::wait::until;

use crate::service::Service;

/// A client with a token of its own.
struct Tenant<'a> {
    service: &'a Service,
    token: String,
}

impl<'a> Tenant<'a> {
    fn new(service: &'a Service, admin: &str, arguments: &[&str]) -> Self {
        let mut command = tollgate();
        command.args(["tokens", "create", "--url", &service.urls[0]]).args(arguments).env("TOLLGATE_TOKEN", admin);
        let output = command.output().expect("the binary starts");
        assert!(output.status.success(), "{output:?}");
        Self { service, token: String::from_utf8(output.stdout).expect("it is text").trim().to_owned() }
    }

    async fn ask(&self, method: Method, path: &str, body: &Value) -> Answer {
        let url = format!("{}{path}", self.service.urls[0]);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let request = client().request(method, url).bearer_auth(&self.token).body(body);
        let answer = request.send_checked().await.expect("it answers");
        Answer { status: answer.status().as_u16(), body: answer.json().await.unwrap_or_default() }
    }
}

#[tokio::test]
async fn a_bound_token_sees_and_changes_only_batches_of_its_own() {
    let service = Service::start(1, json!({})).await;
    let url = &service.urls[0];
    let limit = json!({"match": {"user": "ann"}, "by": ["user"], "rate": 2, "per": "1h"});
    set(url, Method::PUT, "/v1/limits/of-ann", &limit).await;
    let admin = Tenant::new(&service, "", &["--name", "admin", "--scope", "admin"]);
    let tenant = |user: &str| {
        let (name, label) = (format!("of-{user}"), format!("user={user}"));
        Tenant::new(&service, &admin.token, &["--name", &name, "--scope", "jobs", "--prefix", "app", "--label", &label])
    };
    let (ann, bob) = (tenant("ann"), tenant("bob"));

    let batches = "/v1/queues/mail/batches";
    let submitted = ann.ask(Method::POST, batches, &json!({"messages": ["a", "b", "c"]})).await;
    assert_eq!(submitted.status, 201, "{submitted:?}");
    let batch = format!("/v1/batches/{}", submitted.body["id"].as_str().expect("it has an id"));
    let message = ann.ask(Method::GET, &format!("{batch}/messages"), &Value::Null).await;
    let message = format!("/v1/messages/{}", message.body["messages"][0]["message_id"].as_str().expect("it has an id"));
    for (method, path) in [
        (Method::GET, batch.clone()),
        (Method::GET, format!("{batch}/results")),
        (Method::GET, format!("{batch}/messages")),
        (Method::GET, format!("{batch}/errors")),
        (Method::GET, message.clone()),
        (Method::DELETE, message.clone()),
        (Method::POST, format!("{batch}/cancel")),
        (Method::POST, format!("{batch}/retry_failed")),
        (Method::DELETE, batch.clone()),
    ] {
        assert_eq!(bob.ask(method.clone(), &path, &Value::Null).await.status, 404, "{method} {path}");
    }
    for (tenant, count) in [(&ann, 1), (&bob, 0), (&admin, 1)] {
        let listed = tenant.ask(Method::GET, "/v1/batches", &Value::Null).await;
        assert_eq!(listed.body["batches"].as_array().map(Vec::len), Some(count), "{listed:?}");
    }
    // Queues are everybody's.
    for (method, path) in [
        (Method::GET, "/v1/queues"),
        (Method::POST, "/v1/queues/mail/clear"),
        (Method::GET, "/v1/queues/mail/dead"),
        (Method::GET, "/v1/queues/mail/errors"),
        (Method::PUT, "/v1/queues/mail/workers"),
    ] {
        assert_eq!(bob.ask(method, path, &json!({})).await.status, 403, "{path}");
    }

    // Its limits hold for its batches too.
    let succeeded = async || ann.ask(Method::GET, &batch, &Value::Null).await.body["succeeded"].clone();
    until("two are answered", Duration::from_secs(60), async || succeeded().await == 2).await;
    let one = ann.ask(Method::POST, "/v1/queues/mail/messages", &json!({"prompt": "d", "wait_ms": 1_000})).await;
    assert_eq!((one.status, &one.body["status"]), (201, &json!("waiting")), "{one:?}");
    assert_eq!(succeeded().await, 2);
    let one = bob.ask(Method::POST, "/v1/queues/mail/messages", &json!({"prompt": "d", "wait_ms": 30_000})).await;
    assert_eq!(one.body["status"], "succeeded", "{one:?}");
}

#[tokio::test]
async fn failed_messages_are_listed_and_run_again_by_what_they_have_in_common() {
    let service = Service::start(1, json!({"attempts": 1})).await;
    let id = service.submit(&json!({"messages": ["/status 400", "fine", "/status 500", "/status 400"]})).await;
    assert_eq!(service.ended(0, &id).await["failed"], 3);
    let dead = async |query: &str| {
        let answer = service.get(0, &format!("/v1/queues/mail/dead{query}")).await;
        answer["messages"].as_array().expect("a list").clone()
    };
    let all = dead("").await;
    assert_eq!(
        all.iter().map(|one| one["error_class"].clone()).collect::<Vec<_>>(),
        ["invalid", "provider", "invalid"]
    );
    let first = all[0]["message_id"].as_str().expect("it has an id");
    assert_eq!(dead(&format!("?after={first}&limit=1")).await, all[1..2]);

    let failed = service.get(0, &format!("/v1/batches/{id}/messages?state=failed&after={first}")).await;
    assert_eq!(failed["messages"], json!(all[1..]));
    for (selection, count) in [
        (json!({"class": "provider"}), 1),
        (json!({"messages": [first]}), 1),
        (json!({"batch": id}), 3),
        (json!({"class": "none"}), 0),
        (json!({}), 3),
    ] {
        let answer = service.post("/v1/queues/mail/dead/redrive", &selection).await;
        assert_eq!((answer.status, &answer.body["redriven"]), (200, &json!(count)), "{selection}: {answer:?}");
        assert_eq!(service.ended(0, &id).await["failed"], 3);
    }
    let url = format!("{}/v1/queues/none/dead/redrive", service.urls[0]);
    assert_eq!(call(&client(), Method::POST, url, "{}").await.expect("it answers").status, 404);
}

#[tokio::test]
async fn workers_are_as_many_as_was_asked_for() {
    let service = Service::start(2, json!({})).await;
    let workers = async || service.get(0, "/v1/queues/mail/workers").await;
    for (wanted, count) in [(json!({"per_node": 2}), 4), (json!({"total": 3}), 3), (json!({"per_node": 0}), 0)] {
        let set = service.ask(1, Method::PUT, "/v1/queues/mail/workers", wanted.to_string()).await;
        assert_eq!((set.status, &set.body["wanted"]), (200, &wanted), "{set:?}");
        let is_reached = async || workers().await["workers"].as_array().is_some_and(|all| all.len() == count);
        until("there are so many workers", Duration::from_secs(60), is_reached).await;
        for worker in workers().await["workers"].as_array().expect("a list") {
            let path = format!("/v1/workers/{}", worker["id"].as_str().expect("it has an id"));
            assert_eq!(service.get(1, &path).await["queue"], "mail");
        }
    }
    assert_eq!(service.ask(0, Method::GET, "/v1/workers/worker_1_0", "").await.status, 404);
}
