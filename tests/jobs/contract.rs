//! Tests request validation and idempotent submission in the batch API.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::http::SendChecked;

use crate::service::Service;

#[tokio::test]
async fn requests_that_make_no_sense_are_refused_by_name() {
    let service = Service::start(1, json!({})).await;
    let (queues, batches) = ("/v1/queues", "/v1/queues/mail/batches");
    let bare = json!({"name": "bare", "quota": {"messages": 2}});
    assert_eq!(service.post(queues, &bare).await.status, 201);
    let many: Vec<&str> = vec!["a"; 50_001];
    for (path, body, status, field) in [
        (queues, json!({"model": "m"}), 400, "name"),
        (queues, json!({"name": "a/b"}), 400, "name"),
        (queues, json!({"name": "a", "attempts": 0}), 400, "attempts"),
        (queues, json!({"name": "a", "atempts": 1}), 400, ""),
        (queues, json!({"name": "mail"}), 409, ""),
        (batches, json!({"messages": []}), 400, "messages"),
        (batches, json!({"messages": ["a", {}]}), 400, "messages[1].prompt"),
        (batches, json!({"messages": ["a"], "priority": 9}), 400, "priority"),
        (batches, json!({"messages": ["a"], "expires_in": 0}), 400, "expires_in"),
        (batches, json!({"messages": [{"body": {}, "url": "/v1/files"}]}), 400, "messages[0].url"),
        (batches, json!({"messages": many}), 413, ""),
        (batches, json!({"messages": ["a"], "metadata": {"a": "x".repeat(70_000)}}), 400, "metadata"),
        (batches, json!({"messages": ["a"], "not_before": "soon"}), 400, "not_before"),
        (batches, json!({"messages": [{"prompt": "a", "not_before": 7}]}), 400, "messages[0].not_before"),
        (batches, json!({"messages": ["a"], "webhook": {"url": "https://a.example", "events": ["x"]}}), 400, ""),
        (
            batches,
            json!({"messages": ["a"], "webhook": {"url": "https://a.example", "secret": "x"}}),
            400,
            "webhook.secret",
        ),
        (batches, json!({"messages": {"a": 1}}), 400, ""),
        (batches, json!({"priority": 1}), 400, "messages"),
        (
            "/v1/queues/bare/batches",
            json!({"messages": [{"prompt": "a", "model": "m"}, "b"]}),
            400,
            "messages[1].model",
        ),
        ("/v1/queues/bare/batches", json!({"messages": vec![json!({"prompt": "a", "model": "m"}); 3]}), 422, ""),
        ("/v1/queues/none/batches", json!({"messages": ["a"]}), 404, ""),
        ("/v1/queues/none/pause", Value::Null, 404, ""),
        ("/v1/batches/batch_1/cancel", Value::Null, 404, ""),
    ] {
        let answer = service.post(path, &body).await;
        let short = body.to_string().chars().take(100).collect::<String>();
        assert_eq!(answer.status, status, "{path} {short}: {answer:?}");
        if !field.is_empty() {
            assert_eq!(answer.body["field"], field, "{path} {short}: {answer:?}");
        }
    }
    for path in ["/v1/batches?limit=x", "/v1/batches?of=x", "/v1/batches/x/results?format=xml"] {
        assert_eq!(service.ask(0, Method::GET, path, "").await.status, 400, "{path}");
    }
    let of_no_group = format!("/v1/batches/batch_{}", "f".repeat(32));
    for path in [&of_no_group, "/v1/queues/none", "/v1/batches/x", "/v1/messages/msg_1", "/v1/batches/x/results"] {
        assert_eq!(service.ask(0, Method::GET, path, "").await.status, 404, "{path}");
    }
    assert_eq!(service.get(0, "/v1/batches").await["batches"], json!([]), "nothing of it was taken");
}

#[tokio::test]
async fn a_repeated_submission_is_the_same_batch_at_any_node() {
    let service = Service::start(3, json!({})).await;
    let submit = async |node: usize, text: &str| {
        let url = format!("{}/v1/queues/mail/batches", service.urls[node]);
        let request = tollgate_test_support::http::client().post(url).header("idempotency-key", "k");
        let answer = request.body(json!({"messages": [text]}).to_string()).send_checked().await.expect("it answers");
        (answer.status().as_u16(), answer.json::<Value>().await.expect("it is JSON")["id"].clone())
    };
    let (first, again) = (submit(0, "a").await, submit(1, "a").await);
    assert_eq!(first, again);
    assert_eq!((first.0, submit(2, "b").await.0), (201, 409));
    assert_eq!(service.post("/v1/queues/mail/drain", &Value::Null).await.status, 200);
    assert_eq!(first, submit(2, "a").await, "though the queue takes no others");
    let id = first.1.as_str().expect("it has an id");
    assert_eq!(service.ended(2, id).await["succeeded"], 1);
    assert_eq!(service.provider.counted().await.answered, 1);
}
