//! Tests what results show: raw JSON, finish reasons, exports, retention and the state of webhooks.

use std::io::Cursor;

use axum::response::{IntoResponse, Response};
use calamine::{Data, Reader, Xlsx};
use serde_json::{Value, json};
use tollgate_api::{ResultList, ResumeRequest};
use tollgate_client::{BatchFile, Client, ResultOptions};
use tollgate_test_support::capture::{Answering, Capture};
use tollgate_test_support::http::{SendChecked, client};
use tollgate_test_support::wait::until;

use crate::scripted::{Reply, Scripted, reply, status};
use crate::service::{PATIENCE, Service};

const RAW: &str = r#"{"z":18446744073709551616,"a":1.10}"#;

/// Longer than a cell in UTF-16 code units, but not in characters.
fn long_text() -> String {
    "😀".repeat(20_000)
}

fn script(_: &str, body: &Value) -> Response {
    let (message, reason) = match body["messages"][0]["content"].as_str() {
        None => {
            let text = format!("{{\r\n\"data\":[{{\"embedding\":[0.10,-2]}}],\n\"extra\":{RAW}}}\n");
            return ([("content-type", "application/json")], text).into_response();
        }
        Some("bad") => return status(400, json!({"error": {"message": "bad request"}})),
        Some("cut") => (json!({"content": "half a"}), "length"),
        Some("refuse") => (json!({"content": null, "refusal": "I cannot"}), "stop"),
        Some("filter") => (json!({"content": null}), "content_filter"),
        Some("tool") => (json!({"tool_calls": [{"id": "call_1"}]}), "tool_calls"),
        Some("long") => (json!({"content": long_text()}), "stop"),
        Some("control") => (json!({"content": " a\u{1b}\r\n_x000D_<"}), "stop"),
        Some(text) => (json!({"content": text}), "stop"),
    };
    let usage =
        json!({"prompt_tokens": 9, "completion_tokens": 4, "completion_tokens_details": {"reasoning_tokens": 2}});
    status(200, json!({"choices": [{"message": message, "finish_reason": reason}], "usage": usage}))
}

async fn start(keep_results_hours: u32) -> (Scripted, Client) {
    let node = Scripted::start(script).await;
    node.provider("p", json!({})).await;
    let queue = json!({"name": "q", "model": "p/m", "keep_results_hours": keep_results_hours});
    node.post("/v1/queues", &queue).await.assert(201, "");
    let api = Client::new(&node.url).expect("a valid URL").with_deadline(PATIENCE);
    (node, api)
}

async fn get(node: &Scripted, path: &str) -> Reply {
    reply(client().get(format!("{}{path}", node.url))).await
}

async fn post_nothing(node: &Scripted, path: &str) -> Reply {
    reply(client().post(format!("{}{path}", node.url))).await
}

async fn run(api: &Client, file: &BatchFile) -> String {
    let id = api.submit_file("q", file).await.expect("a valid file").id;
    await_end(api, &id).await;
    id
}

async fn await_end(api: &Client, id: &str) {
    until("the batch ends", PATIENCE, async || api.batch(id).await.is_ok_and(|batch| batch.outcome.is_some())).await;
}

#[tokio::test]
async fn incomplete_responses_are_shown_and_counted() {
    let (node, api) = start(1).await;
    let id = run(&api, &BatchFile::new("a.txt", "fine\ncut\nrefuse\nfilter\ntool\nbad")).await;
    let batch = api.batch(&id).await.expect("a batch");
    assert_eq!((batch.succeeded, batch.truncated, batch.refused, batch.tool_calls), (5, 1, 2, 1));
    assert_eq!((batch.reasoning_tokens, batch.results_expired), (10, false));
    assert!(batch.results_expire_at > batch.ended_at, "{batch:?}");

    let text = get(&node, &format!("/v1/batches/{id}/results")).await.text;
    let list: ResultList = serde_json::from_str(&text).expect("results");
    assert_eq!(json!(list), text.parse::<Value>().expect("JSON"), "the documented type has the same fields");
    let reasons: Vec<_> = list.results.iter().filter_map(|result| result.finish_reason.as_deref()).collect();
    assert_eq!(reasons, ["stop", "length", "stop", "content_filter", "tool_calls"]);
    let csv = get(&node, &format!("/v1/batches/{id}/results?format=csv")).await;
    for expected in [",cost_micros,finish_reason,", ",length,", ",stop,I cannot,", "call_1"] {
        csv.assert(200, expected);
    }

    post_nothing(&node, "/v1/queues/q/dead/redrive?class=timeout").await.assert(400, "class");
    post_nothing(&node, "/v1/queues/q/dead/redrive").await.assert(200, r#""redriven":1"#);
}

#[tokio::test]
async fn every_view_keeps_json_raw() {
    let (node, api) = start(1).await;
    let variable = format!(r#""supportive_variable":{RAW}"#);
    let embedding = format!(r#"{{"url":"/v1/embeddings","body":{{"input":"a"}},{variable}}}"#);
    let id = run(&api, &BatchFile::new("a.jsonl", format!("{embedding}\n{{\"prompt\":\"bad\",{variable}}}"))).await;
    let message = api.batch_results(&id).await.expect("results").results.remove(0).message_id;
    for path in views(&id, &message) {
        let view = get(&node, &path).await;
        view.assert(200, &variable);
        view.assert(200, &format!(r#""extra":{RAW}"#));
    }
    get(&node, "/v1/queues/q/dead").await.assert(200, &variable);
    assert_eq!(get(&node, &format!("/v1/batches/{id}/results?format=jsonl")).await.text.lines().count(), 2);
    let csv = get(&node, &format!("/v1/batches/{id}/results?format=csv")).await;
    csv.assert(200, &RAW.replace('"', "\"\""));
    csv.assert(200, r#"succeeded,,"[0.10,-2]""#);
}

fn views(batch: &str, message: &str) -> [String; 7] {
    [
        format!("/v1/batches/{batch}/results"),
        format!("/v1/batches/{batch}/results?format=jsonl"),
        format!("/v1/batches/{batch}/messages"),
        format!("/v1/messages/{message}"),
        format!("/api/v1/batch/{batch}/results"),
        format!("/api/v1/batch/{batch}/messages"),
        format!("/api/v1/message/read/{message}"),
    ]
}

#[tokio::test]
async fn expired_results_are_gone_in_every_view() {
    let (node, api) = start(0).await;
    let id = run(&api, &BatchFile::new("a.txt", "fine\nbad")).await;
    until("the results expire", PATIENCE, async || api.batch(&id).await.is_ok_and(|batch| batch.results_expired)).await;
    let dead: Value = get(&node, "/v1/queues/q/dead").await.text.parse().expect("JSON");
    assert_eq!(dead["messages"][0]["results_expired"], true);
    let tables = ["csv", "xlsx"].map(|format| format!("/v1/batches/{id}/results?format={format}"));
    for path in views(&id, dead["messages"][0]["message_id"].as_str().expect("an ID")).iter().chain(&tables) {
        get(&node, path).await.assert(410, "");
    }
    for action in ["resume", "retry_failed"] {
        post_nothing(&node, &format!("/v1/batches/{id}/{action}")).await.assert(410, "");
    }
}

#[tokio::test]
async fn expiry_aborts_a_download_in_progress() {
    let (node, api) = start(0).await;
    post_nothing(&node, "/v1/queues/q/pause").await.assert(200, "");
    // The results exceed the socket buffers, so the node cannot finish before the test reads.
    let line = format!("{}\n", json!({"prompt": "a", "supportive_variable": "x".repeat(1 << 20)}));
    let id = api.submit_file("q", &BatchFile::new("a.jsonl", line.repeat(16))).await.expect("a valid file").id;
    let request = client().get(format!("{}/v1/batches/{id}/results?format=jsonl", node.url)).timeout(PATIENCE);
    let download = request.header("accept-encoding", "identity").send_checked().await.expect("a response");
    assert_eq!(download.status(), 200);

    api.cancel_batch(&id).await.expect("a batch");
    until("the results expire", PATIENCE, async || api.batch(&id).await.is_ok_and(|batch| batch.results_expired)).await;
    assert!(download.bytes().await.is_err_and(|error| !error.is_timeout()));
}

#[tokio::test]
async fn tables_keep_the_input_and_its_text() {
    let (node, api) = start(1).await;
    let table = "Result,tollgate_result,text\n001,-5,=A1\n1/2,,control\nx,y,long\n";
    let file = BatchFile::new("a.csv", table).setting("column", "text");
    assert_eq!(api.estimate_file("q", &file).await.expect("an estimate").messages, 3);
    let id = run(&api, &file).await;

    let bytes = api.download_batch_results(&id, &ResultOptions::new("xlsx").keep_columns()).await.expect("a download");
    let mut workbook = Xlsx::new(Cursor::new(bytes)).expect("a workbook");
    let sheet = workbook.worksheet_range("Results").expect("a sheet");
    let texts = |row: usize| [0_usize, 7].map(|column| sheet[(row, column)].clone());
    for (row, expected) in
        [["Result", "tollgate_tollgate_result"], ["001", "=A1"], ["1/2", " a\u{1b}\n_x000D_<"]].iter().enumerate()
    {
        assert_eq!(texts(row), expected.map(|text| Data::String(text.to_owned())));
    }
    assert_eq!(sheet[(1, 12)], Data::Float(9.0));
    assert!(sheet[(3, 7)].to_string().contains("Long texts"));
    let parts = workbook.worksheet_range("Long texts").expect("a sheet");
    assert_eq!(parts.rows().skip(1).map(|row| row[3].to_string()).collect::<String>(), long_text());

    let csv =
        api.download_batch_results(&id, &ResultOptions::new("csv").keep_columns().bom()).await.expect("a download");
    let csv = String::from_utf8_lossy(&csv);
    assert!(csv.starts_with("\u{feff}Result,tollgate_result,text,message_id,") && csv.contains("\r\n001,-5,'=A1,"));
    for (query, field) in [("bom=true", "bom"), ("keep_columns=true", "keep_columns"), ("format=csv&bom=x", "bom")] {
        get(&node, &format!("/v1/batches/{id}/results?{query}")).await.assert(400, field);
    }
}

#[tokio::test]
async fn resuming_runs_only_the_unfinished_messages() {
    let (node, api) = start(1).await;
    node.responds.send_replace(false);
    let file = BatchFile::new("a.json", r#"[{"prompt": "one", "key": "k"}, {"prompt": "two", "key": "k"}]"#);
    let id = api.submit_file("q", &file).await.expect("a valid file").id;
    node.await_requests(1).await;
    until("the second message shows why it waits", PATIENCE, async || {
        api.batch_results(&id).await.expect("results").results[1].waiting_reason.is_some()
    })
    .await;
    api.cancel_batch(&id).await.expect("a batch");
    node.responds.send_replace(true);
    await_end(&api, &id).await;

    node.post(&format!("/v1/batches/{id}/resume"), &json!({"expires_in": u64::MAX})).await.assert(400, "expires_in");
    api.resume_batch(&id, &ResumeRequest::default()).await.expect("a batch");
    await_end(&api, &id).await;
    assert_eq!(api.batch(&id).await.expect("a batch").succeeded, 2);
    assert_eq!(node.requests.lock().len(), 2);
}

#[tokio::test]
async fn a_batch_shows_the_state_of_its_webhook() {
    let service = Service::start_with(1, json!({}), &[("TOLLGATE_WEBHOOKS__ALLOW_PRIVATE", "true")]).await;
    let capture = Capture::start().await;
    capture.answers("retrying", &[const { Answering::Says(500, "", "") }; 3]);
    capture.answers("failed", &[Answering::Says(410, "", "")]);
    for state in ["delivered", "retrying", "failed", "skipped"] {
        let url = format!("http://127.0.0.1:{}/n1/{state}", capture.port);
        let (query, event) = if state == "skipped" { ("?key=secret", "expired") } else { ("", "completed") };
        let webhook = json!({"url": format!("{url}{query}"), "events": [event]});
        let path = format!("/v1/batches/{}", service.submit(&json!({"messages": ["a"], "webhook": webhook})).await);
        until(state, PATIENCE, async || service.get(0, &path).await["webhook"]["status"] == state).await;
        let shown = service.get(0, &path).await["webhook"].take();
        assert_eq!(shown["url"], url);
        assert_eq!(shown["last_error"].is_string(), matches!(state, "retrying" | "failed"), "{shown}");
        assert_eq!(shown["next_attempt_at"].is_string(), state == "retrying", "{shown}");
    }
}
