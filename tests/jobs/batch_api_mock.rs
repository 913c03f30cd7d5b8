//! A provider with OpenAI's and Anthropic's batch APIs. It enforces their documented rules and keeps its own bill.

#![expect(clippy::disallowed_types, reason = "the mock provider listens on loopback")]

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use axum::extract::{DefaultBodyLimit, Multipart, Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;

pub(crate) const IMAGE_TOKENS: usize = 3_000;

/// What the next submission meets.
pub(crate) enum Fault {
    /// The batch is created, and the response never comes.
    LosesResponse,
    /// A gateway fails before the batch is created.
    LosesRequest,
    Rejects(u16, Value),
    /// The batch is created, and OpenAI's validation fails with this error.
    FailsValidation(Value),
}

#[derive(Default)]
pub(crate) struct Account {
    pub(crate) batches: Vec<Batch>,
    pub(crate) faults: VecDeque<Fault>,
    /// While set, batches end only if they are cancelled.
    pub(crate) is_slow: bool,
    /// The download of results with this number, starting at 1, never responds.
    pub(crate) hanging_download: usize,
    pub(crate) downloads: usize,
    /// OpenAI's limit of enqueued tokens, at four bytes each.
    pub(crate) token_limit: Option<usize>,
    /// The cost of all results, in millionths of a dollar.
    pub(crate) bill: u64,
    /// The name and content of each upload, until it is deleted.
    pub(crate) files: Vec<Option<(String, String)>>,
    /// The prompts that have failed once.
    failed: BTreeSet<String>,
}

pub(crate) struct Batch {
    pub(crate) requests: Vec<(String, Value)>,
    pub(crate) headers: HeaderMap,
    pub(crate) is_cancelled: bool,
    is_openai: bool,
    metadata: Value,
    input_file: Value,
    created: jiff::Timestamp,
    /// Why OpenAI's validation failed.
    error: Option<Value>,
    /// The successes and the other lines, once it has ended.
    results: Option<[Vec<Value>; 2]>,
}

pub(crate) type Shared = Arc<Mutex<Account>>;

/// The batch price of one response, which has 40 input and 20 output tokens.
pub(crate) fn price(model: &str) -> u64 {
    match model {
        "gpt-5-mini" => 25,
        "gpt-5.4" => 200,
        "gpt-4-turbo" => 500,
        "claude-haiku-4-5" => 70,
        "claude-sonnet-4-6" => 210,
        _ => panic!("unknown model {model}"),
    }
}

/// Returns the account and the base URL.
pub(crate) async fn start() -> (Shared, String) {
    let account = Shared::default();
    let router = Router::new()
        .route("/v1/files", post(upload).get(list_files))
        .route("/v1/files/{id}", delete(delete_file))
        .route(
            "/v1/messages",
            post(async || Json(anthropic_line("", "", "claude-sonnet-4-6", "")["result"]["message"].take())),
        )
        .route("/v1/files/{id}/content", get(download))
        .route("/v1/batches", post(create).get(list))
        .route("/v1/messages/batches", post(create).get(list))
        .route("/v1/batches/{id}", get(retrieve))
        .route("/v1/messages/batches/{id}", get(retrieve))
        .route("/v1/batches/{id}/cancel", post(cancel))
        .route("/v1/messages/batches/{id}/cancel", post(cancel))
        .route("/v1/messages/batches/{id}/results", get(download))
        .layer(DefaultBodyLimit::disable());
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(axum::serve(listener, router.with_state(Arc::clone(&account))).into_future());
    (account, url)
}

fn error(status: u16, body: Value) -> Response {
    (StatusCode::from_u16(status).expect("a status"), Json(body)).into_response()
}

fn invalid(message: &str) -> Value {
    json!({"type": "error", "error": {"type": "invalid_request_error", "message": message}})
}

/// Reads the number in `batch_7`, or in the ID of one of its result files, such as `file_7_0`.
fn number(id: &str) -> usize {
    id.split('_').nth(1).and_then(|number| number.parse().ok()).expect("the mock chose the ID")
}

fn prompt(body: &Value) -> &str {
    let content = &body["messages"].as_array().and_then(|turns| turns.last()).expect("a turn")["content"];
    content.as_str().or(content[0]["text"].as_str()).expect("text")
}

async fn upload(State(account): State<Shared>, mut form: Multipart) -> Response {
    let (mut fields, mut file_name) = (BTreeMap::new(), String::new());
    while let Some(field) = form.next_field().await.expect("a form") {
        file_name.extend(field.file_name());
        let name =
            (field.name().expect("a name").to_owned(), field.file_name().is_some_and(|name| name.ends_with(".jsonl")));
        fields.insert(name, field.text().await.expect("text"));
    }
    assert_eq!(fields[&("purpose".to_owned(), false)], "batch");
    let files = &mut account.lock().files;
    files.push(Some((file_name, fields[&("file".to_owned(), true)].clone())));
    Json(json!({"id": format!("file_{}", files.len() - 1), "object": "file"})).into_response()
}

async fn list_files(State(account): State<Shared>) -> Json<Value> {
    let describe = |(number, file): (usize, &Option<(String, String)>)| {
        Some(json!({"id": format!("file_{number}"), "filename": file.as_ref()?.0}))
    };
    Json(json!({"data": Vec::from_iter(account.lock().files.iter().enumerate().filter_map(describe))}))
}

async fn delete_file(State(account): State<Shared>, Path(id): Path<String>) -> Json<Value> {
    account.lock().files[number(&id)] = None;
    Json(json!({"id": id, "deleted": true}))
}

async fn create(State(account): State<Shared>, headers: HeaderMap, Json(body): Json<Value>) -> Response {
    let fault = account.lock().faults.pop_front();
    match fault {
        Some(Fault::Rejects(status, body)) => return error(status, body),
        Some(Fault::LosesRequest) => return error(502, json!("Bad Gateway")),
        Some(Fault::FailsValidation(error)) => {
            let mut account = account.lock();
            let created = account.create(&headers, &body).expect("it is valid");
            account.batches.last_mut().expect("it was added").error = Some(error);
            return Json(created).into_response();
        }
        Some(Fault::LosesResponse) | None => {}
    }
    let created = account.lock().create(&headers, &body);
    if fault.is_some() {
        std::future::pending::<()>().await;
    }
    created.map_or_else(|message| error(400, invalid(&message)), |batch| Json(batch).into_response())
}

async fn list(State(account): State<Shared>, Query(query): Query<BTreeMap<String, String>>) -> Json<Value> {
    let mut account = account.lock();
    let end = query.get("after").or(query.get("after_id")).map_or(account.batches.len(), |id| number(id));
    let page: Vec<_> = (0..end).rev().take(2).map(|number| account.describe(number)).collect();
    Json(json!({"data": page, "has_more": end > 2}))
}

async fn retrieve(State(account): State<Shared>, Path(id): Path<String>) -> Json<Value> {
    Json(account.lock().describe(number(&id)))
}

async fn cancel(State(account): State<Shared>, Path(id): Path<String>) -> Json<Value> {
    let mut account = account.lock();
    account.batches[number(&id)].is_cancelled = true;
    Json(account.describe(number(&id)))
}

async fn download(State(account): State<Shared>, Path(id): Path<String>) -> String {
    let (lines, hangs) = {
        let mut account = account.lock();
        account.downloads += 1;
        let results = account.batches[number(&id)].results.clone().expect("it has ended");
        let file = id.split('_').nth(2).map(|file| results[usize::from(file == "1")].clone());
        (file.unwrap_or_else(|| results.concat()), account.downloads == account.hanging_download)
    };
    if hangs {
        std::future::pending::<()>().await;
    }
    lines.iter().rev().map(Value::to_string).collect::<Vec<_>>().join("\n")
}

impl Account {
    /// Adds another customer's batch at Anthropic.
    pub(crate) fn add_foreign(&mut self, requests: usize) {
        let params = json!({"model": "claude-haiku-4-5", "max_tokens": 9, "messages": [{"content": "invalid"}]});
        let requests: Vec<_> =
            (0..requests).map(|index| json!({"custom_id": format!("r_{index}"), "params": params})).collect();
        self.create(&HeaderMap::new(), &json!({"requests": requests})).expect("it is valid");
    }

    fn create(&mut self, headers: &HeaderMap, body: &Value) -> Result<Value, String> {
        let file = body["input_file_id"].as_str().map(|id| &self.files[number(id)].as_ref().expect("it exists").1);
        let lines: Vec<Value> = match file {
            Some(file) => file.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect(),
            None => body["requests"].as_array().expect("requests").clone(),
        };
        let (is_openai, mut requests) = (file.is_some(), Vec::new());
        for (index, line) in lines.iter().enumerate() {
            let (id, request) =
                (line["custom_id"].as_str().expect("an ID"), &line[if is_openai { "body" } else { "params" }]);
            assert!(id.len() <= 64 && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'), "{id}");
            assert!(request["model"] == "gpt-4-turbo" || request.get("max_tokens").is_some() != is_openai, "{request}");
            assert!(!is_openai || (&line["url"], &body["completion_window"]) == (&body["endpoint"], &json!("24h")));
            if prompt(request).starts_with("poison") && !is_openai {
                return Err(format!("requests.{index}.params.messages: poisoned"));
            }
            requests.push((id.to_owned(), request.clone()));
        }
        assert_eq!(requests.iter().map(|(id, _)| id).collect::<BTreeSet<_>>().len(), requests.len());

        let tokens = |requests: &[(String, Value)]| {
            requests
                .iter()
                .map(|(_, body)| {
                    prompt(body).len() / 4 + IMAGE_TOKENS * body.to_string().matches("img.invalid").count()
                })
                .sum::<usize>()
        };
        let running = self.batches.iter().filter(|batch| batch.results.is_none() && batch.error.is_none());
        let enqueued = running.map(|batch| tokens(&batch.requests)).sum::<usize>() + tokens(&requests);
        let too_many = self.token_limit.filter(|limit| enqueued > *limit).map(|limit| {
            let message = format!("Enqueued token limit reached for gpt-5-mini. Limit: {limit} enqueued tokens.");
            json!({"code": "token_limit_exceeded", "message": message, "line": null})
        });
        let poisoned = requests.iter().position(|(_, request)| prompt(request).starts_with("poison"));
        self.batches.push(Batch {
            requests,
            headers: headers.clone(),
            is_cancelled: false,
            is_openai,
            metadata: body["metadata"].clone(),
            input_file: body["input_file_id"].clone(),
            created: jiff::Timestamp::now(),
            error: too_many
                .or(poisoned.map(|index| json!({"code": "invalid", "message": "poisoned", "line": index + 1}))),
            results: None,
        });
        Ok(self.batches.last().expect("it was added").object(self.batches.len() - 1))
    }

    /// Ends a batch when it is first read. A cancelled one has served its first request.
    fn describe(&mut self, number: usize) -> Value {
        let batch = &mut self.batches[number];
        if batch.results.is_none() && batch.error.is_none() && (batch.is_cancelled || !self.is_slow) {
            let mut results = [Vec::new(), Vec::new()];
            for (index, (id, request)) in batch.requests.iter().enumerate() {
                let (text, model) = (prompt(request), request["model"].as_str().expect("a model"));
                let fate = match text.split(' ').next().unwrap_or_default() {
                    _ if batch.is_cancelled && index > 0 => "canceled",
                    "invalid" => "invalid",
                    fate @ ("expired" | "overloaded" | "broken") if self.failed.insert(text.to_owned()) => fate,
                    _ => "succeeded",
                };
                let has_run = matches!(fate, "succeeded" | "broken");
                self.bill += if has_run { price(model) } else { 0 };
                let text = if text.starts_with("huge") { &"x".repeat(65 << 20) } else { text };
                let line = if batch.is_openai {
                    openai_line(id, fate, model, text)
                } else {
                    anthropic_line(id, fate, model, text)
                };
                results[usize::from(!has_run)].push(line);
            }
            batch.results = Some(results);
        }
        batch.object(number)
    }
}

impl Batch {
    fn object(&self, number: usize) -> Value {
        let (id, total) = (format!("batch_{number}"), self.requests.len());
        let [succeeded, failed] = self.results.as_ref().map_or([0, 0], |results| results.each_ref().map(Vec::len));
        if !self.is_openai {
            let counts = json!({"processing": total - succeeded - failed, "succeeded": succeeded, "errored": failed});
            let status = if self.results.is_some() { "ended" } else { "in_progress" };
            return json!({"id": id, "processing_status": status, "request_counts": counts, "created_at": self.created.to_string()});
        }
        let status = match (&self.error, &self.results) {
            (Some(_), _) => "failed",
            (None, Some(_)) if self.is_cancelled => "cancelled",
            (None, Some(_)) => "completed",
            (None, None) => "in_progress",
        };
        json!({
            "id": id, "status": status, "metadata": self.metadata, "input_file_id": self.input_file,
            "created_at": self.created.as_second(),
            "request_counts": {"total": total, "completed": succeeded, "failed": failed},
            "errors": self.error.as_ref().map(|error| json!({"data": [error]})),
            "output_file_id": (succeeded > 0).then(|| format!("file_{number}_0")),
            "error_file_id": (failed > 0).then(|| format!("file_{number}_1")),
        })
    }
}

fn openai_line(id: &str, fate: &str, model: &str, text: &str) -> Value {
    let (status, body) = match fate {
        "expired" => return json!({"custom_id": id, "response": null, "error": {"code": "batch_expired"}}),
        "canceled" => return json!({"custom_id": id, "response": null, "error": {"code": "batch_cancelled"}}),
        "invalid" => (400, invalid("bad prompt")),
        "overloaded" => (500, json!({"error": {"type": "server_error", "message": "try again"}})),
        _ => {
            let reason = match fate {
                "broken" => "error",
                _ if text.starts_with("endless") => "length",
                _ => "stop",
            };
            let choice = json!({"index": 0, "finish_reason": reason, "message": {"role": "assistant", "content": format!("re: {text}")}});
            let usage = json!({"prompt_tokens": 40, "completion_tokens": 20});
            (
                200,
                json!({"object": "chat.completion", "model": model, "service_tier": "default", "choices": [choice], "usage": usage}),
            )
        }
    };
    json!({"custom_id": id, "response": {"status_code": status, "request_id": "r", "body": body}, "error": null})
}

fn anthropic_line(id: &str, fate: &str, model: &str, text: &str) -> Value {
    let overloaded = json!({"type": "error", "error": {"type": "overloaded_error", "message": "try again"}});
    let result = match fate {
        "expired" | "canceled" => json!({"type": fate}),
        "invalid" => json!({"type": "errored", "error": invalid("bad prompt")}),
        "overloaded" => json!({"type": "errored", "error": overloaded}),
        _ => json!({"type": "succeeded", "message": {
            "id": "msg_1", "type": "message", "role": "assistant", "model": model, "stop_reason": "end_turn",
            "content": [{"type": "text", "text": format!("re: {text}")}],
            "usage": {"input_tokens": 40, "output_tokens": 20, "service_tier": "batch"},
        }}),
    };
    json!({"custom_id": id, "result": result})
}
