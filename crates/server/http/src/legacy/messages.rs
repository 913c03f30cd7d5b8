//! Legacy API handlers for messages and batches.

use crate::body::Raw;
use crate::parameters::{Name, Parameters};
use crate::respond::{ProblemResponse, bad_field};
use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tollgate_api::{BatchEvent, BatchRequest, BatchWebhook, Problem, RawJson, RawObject, parse_json};
use tollgate_job_service::{JobService, RawMessage, ResultFormat, Submitted};
use tollgate_jobs::BatchId;

use super::forms::{done, or_default};
use super::provider_config::PARAMETERS;
use super::warnings::Warnings;
use crate::jobs::authorized_jobs::AuthorizedJobs;
use crate::jobs::batches::download;
use crate::jobs::file::within;
use crate::jobs::headers::{forwarded, idempotency_key};
use crate::jobs::problems::refused;

/// The batch outcomes that trigger a webhook.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
enum Event {
    #[default]
    #[serde(rename = "on_complete")]
    Complete,
    #[serde(rename = "on_error")]
    Error,
    #[serde(rename = "on_partial")]
    Partial,
}

impl Event {
    /// Returns the equivalent native events. An empty list selects all events.
    fn ends(self) -> Vec<BatchEvent> {
        match self {
            Self::Complete => Vec::new(),
            Self::Error => vec![BatchEvent::Partial, BatchEvent::Failed],
            Self::Partial => vec![BatchEvent::Partial],
        }
    }
}

/// A submission: either a list of `messages`, or one `prompt` with its settings.
#[derive(Default, Deserialize)]
#[serde(default, expecting = "an object with `queue_id` and `messages`")]
struct NewMessages {
    queue_id: String,
    messages: Option<Vec<RawMessage>>,
    prompt: Option<String>,
    /// The default for messages without a system prompt.
    system_prompt: Option<String>,
    /// The default for messages without a variable.
    supportive_variable: Option<RawJson>,
    #[serde(skip)]
    parameters: RawObject,
    #[serde(skip)]
    priority: Option<u8>,
    model: Option<String>,
    webhook_url: Option<String>,
    #[serde(deserialize_with = "or_default")]
    webhook_event: Event,
    #[serde(deserialize_with = "or_default")]
    metadata: Map<String, Value>,
}

impl NewMessages {
    /// Parses a submission, whose model settings may be at the top level, in `parameters` or in `config`.
    fn parse(body: &[u8]) -> Result<(Self, Warnings), ProblemResponse> {
        let mut new: Self = parse_json(body).map_err(Problem::from)?;
        let mut rest: RawObject = parse_json(body).map_err(Problem::from)?;
        for name in
            ["messages", "metadata", "prompt", "queue_id", "supportive_variable", "webhook_event", "webhook_url"]
        {
            rest.remove(name);
        }
        let [parameters, config] = ["parameters", "config"].map(|name| {
            let object = rest.get(name).and_then(RawJson::parse::<RawObject>);
            object.inspect(|_| drop(rest.remove(name))).unwrap_or_default()
        });

        let mut warnings = Warnings::default();
        for (place, fields) in [("", rest), ("parameters.", parameters), ("config.", config)] {
            for (name, value) in fields.iter() {
                if !value.is_null() && !new.apply(name, value) {
                    warnings.ignore(place, name);
                }
            }
        }
        Ok((new, warnings))
    }

    /// Applies a setting unless it already has a value. Returns whether it has an effect.
    fn apply(&mut self, name: &str, value: &RawJson) -> bool {
        let set = |place: &mut Option<String>| {
            value.parse::<String>().is_some_and(|text| *place.get_or_insert_with(|| text.clone()) == text)
        };
        match name {
            "model" => set(&mut self.model),
            "system_prompt" => {
                let has_prompt =
                    self.prompt.is_some() || self.messages.iter().flatten().any(|one| one.prompt.is_some());
                has_prompt && set(&mut self.system_prompt)
            }
            "priority" if self.priority.is_none() => {
                self.priority = value.parse().filter(|priority| (1..=5).contains(priority));
                self.priority.is_some()
            }
            _ if PARAMETERS.contains(&name) && self.parameters.get(name).is_none() => {
                self.parameters.insert(name, value.clone());
                true
            }
            _ => false,
        }
    }
}

/// Submits messages. Returns the batch ID, the message count and the unused fields.
async fn take(
    jobs: &JobService,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<(BatchId, u32, Warnings), ProblemResponse> {
    let (new, warnings) = NewMessages::parse(body)?;
    if new.queue_id.is_empty() {
        return Err(bad_field("queue_id", "is missing"));
    }
    let NewMessages { prompt, system_prompt, supportive_variable, model, parameters, priority, .. } = new;
    let messages = match (new.messages, prompt) {
        (Some(messages), None) => messages,
        (None, Some(prompt)) => vec![RawMessage { prompt: Some(prompt), ..RawMessage::default() }],
        (Some(_), Some(_)) => return Err(bad_field("prompt", "cannot be combined with `messages`")),
        (None, None) => return Err(bad_field("messages", "is missing")),
    };
    let webhook = new.webhook_url.map(|url| BatchWebhook { url, secret: None, events: new.webhook_event.ends() });
    let request = BatchRequest {
        webhook,
        priority,
        parameters: Some(parameters),
        metadata: new.metadata,
        ..BatchRequest::default()
    };
    let (key, headers) = (idempotency_key(headers)?, forwarded(headers));
    let submitted = Submitted { queue: new.queue_id, request, key, headers, ..Submitted::default() };
    let mut upload = jobs.submit(submitted).await.map_err(refused)?;
    let count = messages.len() as u32;
    for (index, mut message) in messages.into_iter().enumerate() {
        if message.prompt.is_some() {
            message.system_prompt = message.system_prompt.or_else(|| system_prompt.clone());
        }
        if message.body_field("model").is_none() {
            message.model = message.model.or_else(|| model.clone());
        }
        message.supportive_variable = message.supportive_variable.or_else(|| supportive_variable.clone());
        if let Err(error) = upload.push(message).await {
            upload.discard().await;
            return Err(refused(within(error, "messages", index)));
        }
    }
    let (batch, _) = upload.finish(*blake3::hash(body).as_bytes()).await.map_err(refused)?;
    Ok((batch, count, warnings))
}

fn created(batch: BatchId, count: u32, warnings: Warnings, message: &str) -> Response {
    let ids: Vec<String> = (0..count).map(|index| batch.message(index).to_string()).collect();
    let fields = json!({
        "batch_id": batch.to_string(),
        "message_id": ids.first(),
        "message_ids": ids,
        "request_count": count,
        "response_count": 0,
    });
    (StatusCode::CREATED, done(message, warnings.attach(fields))).into_response()
}

/// Submits a batch.
pub(super) async fn submit_batch(
    AuthorizedJobs(jobs): AuthorizedJobs,
    headers: HeaderMap,
    Raw(body): Raw,
) -> Result<Response, ProblemResponse> {
    let (batch, count, warnings) = take(&jobs, &headers, &body).await?;
    Ok(created(batch, count, warnings, "batch queued"))
}

/// Submits one message, or a list of them.
pub(super) async fn submit(
    AuthorizedJobs(jobs): AuthorizedJobs,
    headers: HeaderMap,
    Raw(body): Raw,
) -> Result<Response, ProblemResponse> {
    let (batch, count, warnings) = take(&jobs, &headers, &body).await?;
    Ok(created(batch, count, warnings, if count == 1 { "message queued" } else { "messages queued" }))
}

/// A message with its result.
pub(super) async fn read(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(message): Name,
) -> Result<Json<RawObject>, ProblemResponse> {
    let answer = jobs.message(&message).await.map_err(refused)?;
    let mut fields: RawObject = RawJson::of(&answer).parse().expect("a message is a JSON object");
    fields.insert("success", RawJson::of(&true));
    fields.insert("message", RawJson::of(""));
    Ok(Json(fields))
}

/// Cancels a message.
pub(super) async fn delete(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(message): Name,
) -> Result<Json<Value>, ProblemResponse> {
    let answer = jobs.cancel_message(&message).await.map_err(refused)?;
    Ok(done("message cancelled", json!({"message_id": message, "status": answer.status})))
}

/// All messages of a batch.
pub(super) async fn of_batch(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(batch): Name,
) -> Result<Response, ProblemResponse> {
    download(&jobs, &batch, ResultFormat::Json("messages")).await
}

/// All results of a batch.
pub(super) async fn results(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(batch): Name,
    parameters: Parameters,
) -> Result<Response, ProblemResponse> {
    let [format] = parameters.only(["format"])?;
    let format = match format.as_deref().unwrap_or("json") {
        "json" => ResultFormat::Json("results"),
        "csv" => ResultFormat::Csv,
        _ => return Err(bad_field("format", "must be json or csv")),
    };
    download(&jobs, &batch, format).await
}
