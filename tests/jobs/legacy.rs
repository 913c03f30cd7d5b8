//! Tests compatibility with the API of the legacy batch service.

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::http::Answer;

use crate::service::Service;

async fn send(service: &Service, method: Method, path: &str, body: Value) -> Answer {
    service.ask(0, method, path, body.to_string()).await
}

/// A call that succeeds.
async fn done(service: &Service, method: Method, path: &str, body: Value) -> Value {
    let answer = send(service, method, path, body).await;
    assert!(matches!(answer.status, 200 | 201), "{path}: {answer:?}");
    assert_eq!(answer.body["success"], true, "{path}: {answer:?}");
    answer.body
}

#[tokio::test]
async fn clients_of_the_older_service_go_on_with_another_address_alone() {
    let service = Service::start(1, json!({})).await;
    let provider = |name: &str, model: &str| {
        json!({
            "provider_name": name, "provider_type": "openai", "api_key": "sk-secret-1234", "limit": 100, "time_window": 60,
            "config": {"model": model, "endpoint": service.provider.url},
        })
    };
    let queue = json!({
        "queue_id": "letters", "description": "of our clients",
        "providers": [provider("Open AI", "example-small"), provider("Open AI", "example-large")],
    });
    let made = done(&service, Method::POST, "/api/v1/queue/create", queue.clone()).await;
    assert_eq!((&made["queue_id"], &made["providers"][1]["limit"]), (&json!("letters"), &json!(100)), "{made}");
    assert!(!made.to_string().contains("secret"), "{made}");
    assert_eq!(send(&service, Method::POST, "/queue/create", queue).await.status, 409);

    // Who names no provider finds those of before.
    let question = json!({"model": "example", "messages": [{"role": "user", "content": "why?"}]});
    assert_eq!(send(&service, Method::POST, "/openai/v1/chat/completions", question).await.status, 200);
    let change = json!({"config": {"model": "example-medium"}});
    let changed = done(&service, Method::PATCH, "/provider/update/open-ai", change).await;
    let expected = json!({"model": "example-medium", "endpoint": service.provider.url});
    assert_eq!(changed["config"], expected, "what is not given stays");

    let batch = json!({
        "queue_id": "letters", "webhook_event": "on_partial", "system_prompt": "be short",
        "messages": ["one", {"prompt": "/status 400", "supportive_variable": {"row": 2}}],
    });
    let submitted = done(&service, Method::POST, "/api/v1/message/batch", batch).await;
    assert_eq!((&submitted["request_count"], submitted["message_ids"].as_array().map(Vec::len)), (&json!(2), Some(2)));
    let id = submitted["batch_id"].as_str().expect("it has an id");
    assert_eq!(service.ended(0, id).await["failed"], 1);
    let results = service.get(0, &format!("/batch/{id}/results")).await;
    let statuses: Vec<_> = results["results"].as_array().into_iter().flatten().map(|one| &one["status"]).collect();
    assert_eq!(statuses, ["succeeded", "failed"], "{results}");
    assert_eq!(results["results"][1]["supportive_variable"], json!({"row": 2}));
    assert_eq!(service.get(0, &format!("/api/v1/batch/{id}/messages")).await["messages"], results["results"]);
    assert!(service.text(&format!("/api/v1/batch/{id}/results?format=csv")).await.starts_with("message_id,"));

    let one = json!({"queue_id": "letters", "prompt": "three"});
    let message = done(&service, Method::POST, "/message/create", one).await;
    let message = message["message_id"].as_str().expect("it has an id");
    let read = done(&service, Method::GET, &format!("/message/read/{message}"), Value::Null).await;
    assert_eq!(read["prompt"], "three");
    done(&service, Method::DELETE, &format!("/message/delete/{message}"), Value::Null).await;

    let workers = done(&service, Method::POST, "/worker/create/letters", json!({"count": 2})).await;
    let worker = workers["worker_id"].as_str().expect("it has an id");
    done(&service, Method::GET, &format!("/worker/logs/{worker}"), Value::Null).await;
    done(&service, Method::DELETE, &format!("/api/v1/worker/delete/{worker}"), Value::Null).await;

    let added =
        json!({"provider_name": "Third", "provider_type": "ollama", "config": {"endpoint": "http://127.0.0.1:9"}});
    let added = done(&service, Method::POST, "/provider/create", added).await;
    let third = added["provider_id"].as_str().expect("it has an id");
    let change = json!({"limit": 7, "time_window": 10});
    let changed = done(&service, Method::PATCH, &format!("/provider/update/{third}"), change).await;
    assert_eq!((&changed["limit"], &changed["config"]["endpoint"]), (&json!(7), &json!("http://127.0.0.1:9")));
    let providers = async || {
        let list = done(&service, Method::GET, "/providers", Value::Null).await;
        list["providers"].as_array().expect("a list").iter().map(|one| one["provider_id"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(providers().await, ["example", "open-ai", "open-ai-2", "third"]);
    done(&service, Method::DELETE, "/provider/delete/third", Value::Null).await;
    done(&service, Method::DELETE, "/provider/delete/open-ai-2", Value::Null).await;
    let only = send(&service, Method::DELETE, "/provider/delete/open-ai", Value::Null).await;
    assert_eq!(only.status, 409, "its queue has no other: {only:?}");
    let again = json!({"provider_name": "Again", "config": {"endpoint": service.provider.url}, "queue_id": "letters"});
    done(&service, Method::POST, "/provider/create", again).await;

    done(&service, Method::POST, "/queue/clear/letters", Value::Null).await;
    done(&service, Method::DELETE, "/queue/delete/letters", Value::Null).await;
    assert_eq!(providers().await, ["example"], "those of the queue went with it");
    let queues = done(&service, Method::GET, "/queues/", Value::Null).await;
    assert_eq!(queues["queues"].as_array().map(Vec::len), Some(1), "{queues}");
}

#[tokio::test]
async fn mistakes_are_told_as_clients_of_the_older_service_read_them() {
    let service = Service::start(1, json!({})).await;
    let webhook = json!({"queue_id": "mail", "messages": ["a"], "webhook_url": "http://127.0.0.1/"});
    for (path, body, status, field) in [
        ("/message/batch", json!({"messages": ["a"]}), 400, "queue_id"),
        ("/message/batch", json!({"queue_id": "mail"}), 400, "messages"),
        ("/message/batch", json!({"queue_id": "mail", "messages": [{}]}), 400, "messages[0].prompt"),
        ("/message/batch", json!({"queue_id": "none", "messages": ["a"]}), 404, ""),
        ("/message/batch", webhook, 400, "webhook.url"),
        ("/message/create", json!({"queue_id": "mail", "prompt": "a", "messages": ["a"]}), 400, "prompt"),
        ("/queue/create", json!({"providers": []}), 400, "queue_id"),
        (
            "/queue/create",
            json!({"queue_id": "a", "providers": [{"provider_name": "x", "provider_type": "y"}]}),
            400,
            "providers[0].provider_type",
        ),
        ("/worker/create/mail", json!({"count": 0}), 400, "count"),
        ("/worker/create/none", Value::Null, 404, ""),
    ] {
        let answer = send(&service, Method::POST, path, body.clone()).await;
        assert_eq!((answer.status, &answer.body["success"]), (status, &json!(false)), "{path} {body}: {answer:?}");
        assert_eq!(answer.body["field"].as_str().unwrap_or_default(), field, "{path} {body}: {answer:?}");
    }
}
