//! Uploads files with their settings, as raw bodies and as forms.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use reqwest::Method;
use serde_json::{Value, json};
use tollgate_test_support::http::{SendChecked, client};

use crate::service::Service;

const BATCHES: &str = "/v1/queues/mail/batches";

/// Submits a form with a fixed idempotency key. Returns the status, whether it was replayed, and the body.
async fn submit_form(service: &Service, boundary: &str, parts: &[(&str, &str)]) -> (u16, bool, Value) {
    let part = |(name, text): &(&str, &str)| {
        format!("--{boundary}\r\ncontent-disposition: form-data; name=\"{name}\"\r\n\r\n{text}\r\n")
    };
    let body = format!("{}--{boundary}--\r\n", parts.iter().map(part).collect::<String>());
    let request = client()
        .post(format!("{}{BATCHES}", service.urls[0]))
        .header("content-type", format!("multipart/form-data; boundary={boundary}"))
        .header("idempotency-key", "monday");
    let response = request.body(body).send_checked().await.expect("the node responds");
    let (status, is_replayed) = (response.status().as_u16(), response.headers().contains_key("idempotent-replayed"));
    (status, is_replayed, response.json().await.expect("the body is JSON"))
}

#[tokio::test]
async fn a_form_is_replayed_only_with_the_same_file_and_settings() {
    let service = Service::start(1, json!({})).await;
    let file = ("file", "\u{feff}Reviews\r\n\r\nCustom ID;Text\r\n001;Good, thanks\r\n");
    let template = ("prompt", "Summarise {text}");

    let (status, is_replayed, batch) = submit_form(&service, "One", &[file, template]).await;
    assert_eq!((status, is_replayed), (201, false), "{batch}");
    assert!(batch["notes"].to_string().contains("the header is row 3"), "{batch}");
    let (status, is_replayed, again) = submit_form(&service, "two", &[template, ("filename", "a.csv"), file]).await;
    assert_eq!((status, is_replayed, &again["id"]), (201, true, &batch["id"]));
    assert_eq!(submit_form(&service, "One", &[file, ("prompt", "Translate {text}")]).await.0, 409);
    assert_eq!(submit_form(&service, "One", &[template]).await.2["field"], "file");
    assert_eq!(submit_form(&service, "One", &[file, template, template]).await.2["field"], "prompt");

    let id = batch["id"].as_str().expect("a batch has an ID");
    assert_eq!(service.ended(0, id).await["succeeded"], 1);
    let result = &service.get(0, &format!("/v1/batches/{id}/results")).await["results"][0];
    assert_eq!([&result["custom_id"], &result["prompt"]], ["001", "Summarise Good, thanks"]);
}

#[tokio::test]
async fn an_upload_that_announces_too_much_is_not_told_to_continue() {
    let service = Service::start(1, json!({})).await;
    let status = |path: &str, media_type: &str, bytes: u64| {
        let mut stream = TcpStream::connect(service.urls[0].trim_start_matches("http://")).expect("the node listens");
        let headers = format!("host: localhost\r\ncontent-type: {media_type}\r\ncontent-length: {bytes}");
        write!(stream, "POST {path} HTTP/1.1\r\n{headers}\r\nexpect: 100-continue\r\n\r\n").expect("the node reads");
        BufReader::new(stream).lines().next().expect("a response").expect("it is text")[9..12].to_owned()
    };

    let form = "multipart/form-data; boundary=b";
    for media_type in ["application/json", "text/csv", form] {
        assert_eq!(status(BATCHES, media_type, 2_000_000_000), "413", "{media_type}");
        assert_eq!(status(BATCHES, media_type, 1 << 30), "100", "{media_type}");
    }
    for (path, media_type) in [
        ("/openai/v1/files", form),
        ("/openai/v1/batches", "application/json"),
        ("/anthropic/v1/messages/batches", "application/json"),
    ] {
        assert_eq!(status(path, media_type, 2_000_000_000), "413", "{path}");
    }
}

#[tokio::test]
async fn estimates_and_rejected_files_store_nothing() {
    let service = Service::start(1, json!({})).await;
    let post =
        async |rest: &str, file: &str| service.ask(0, Method::POST, &format!("{BATCHES}{rest}"), file.to_owned()).await;

    let estimate = post("/estimate?format=csv&column=text&skip_invalid=true", "id,text\n1,a\n2,b,c\n").await.body;
    let found = json!([estimate["messages"], estimate["first_prompt"], estimate["skipped"][0]["line"]]);
    assert_eq!(found, json!([1, "a", 3]), "{estimate}");

    let broken_at_its_end = format!("prompt\n{}\"unclosed", "a\n".repeat(4_000));
    for (query, file, field) in [
        ("?format=csv", "id,text\n1,a", "column"),
        ("?format=csv", "id,prompt\n1,a\n2,b,c", "messages"),
        ("?format=csv", &broken_at_its_end, "file"),
        ("?colum=text", r#"["a"]"#, "colum"),
        ("?parameters=1", r#"["a"]"#, "parameters"),
        ("?webhook_secret=a", r#"["a"]"#, "webhook_secret"),
        ("?webhook_events=failed", r#"["a"]"#, "webhook"),
        ("", r#"["a", {"prompt": 7}]"#, "messages[1].prompt"),
    ] {
        let response = post(query, file).await;
        assert_eq!((response.status, &response.body["field"]), (400, &json!(field)), "{response:?}");
    }
    assert_eq!(service.get(0, "/v1/batches").await["batches"], json!([]));

    let batch = post("?priority=1", r#"{"messages": ["a"], "priority": 5, "metadata": {"a": 1}}"#).await.body;
    assert_eq!(batch["metadata"], json!({"a": 1}), "{batch}");
    assert_eq!(batch["notes"], json!(["the setting `priority` replaces the file's"]));
}
