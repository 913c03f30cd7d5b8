//! Legacy API handlers for queues and workers.

use std::sync::Arc;
use std::time::Duration;

use crate::body::Raw;
use crate::parameters::Name;
use crate::respond::{ProblemResponse, bad_field};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep};
use tollgate_api::{Problem, QueueAnswer, QueueChange, RawObject, WorkerCount, parse_json};
use tollgate_api_service::ApiService;
use tollgate_job_service::{JobRequestError, JobService};
use tollgate_jobs::{QueuePhase, Refusal};

use super::forms::{done, or_default};
use super::providers::{self, LegacyProvider};
use super::warnings::Warnings;
use crate::jobs::authorized_jobs::AuthorizedJobs;
use crate::jobs::problems::refused;

/// Maximum wait for workers to start, or for cancelled batches to end.
const PATIENCE: Duration = Duration::from_secs(8);

/// Polling interval.
const PAUSE: Duration = Duration::from_millis(100);

/// A queue with its providers.
#[derive(Deserialize)]
#[serde(expecting = "an object with `queue_id` and `providers`")]
struct NewQueue {
    #[serde(alias = "name", alias = "queue_name")]
    queue_id: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    providers: Vec<LegacyProvider>,
    #[serde(default)]
    description: Value,
    system_prompt: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    metadata: Map<String, Value>,
}

fn shown(api_service: &ApiService, queue: &QueueAnswer) -> Value {
    let settings = &queue.settings;
    json!({
        "queue_id": settings.name,
        "name": settings.name,
        "status": queue.state,
        "providers": providers::of_queue(api_service, queue),
        "pending": queue.waiting,
        "processing": queue.in_flight,
        "failed": queue.dead,
        "created_at": queue.created_at,
        "metadata": settings.metadata,
    })
}

/// All queues.
pub(super) async fn list(
    State(api_service): State<Arc<ApiService>>,
    AuthorizedJobs(jobs): AuthorizedJobs,
) -> Result<Json<Value>, ProblemResponse> {
    let queues = jobs.queues().await.map_err(refused)?;
    let queues: Vec<Value> = queues.iter().map(|queue| shown(&api_service, queue)).collect();
    Ok(done("", json!({"queues": queues})))
}

/// A queue.
pub(super) async fn get(
    State(api_service): State<Arc<ApiService>>,
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
) -> Result<Json<Value>, ProblemResponse> {
    let queue = jobs.queue(&queue).await.map_err(refused)?;
    Ok(done("", shown(&api_service, &queue)))
}

/// Creates a queue and its providers.
pub(super) async fn create(
    State(api_service): State<Arc<ApiService>>,
    AuthorizedJobs(jobs): AuthorizedJobs,
    Raw(body): Raw,
) -> Result<Response, ProblemResponse> {
    let NewQueue { queue_id, providers, description, system_prompt, mut metadata } =
        parse_json(&body).map_err(Problem::from)?;
    let Some(name) = queue_id else { return Err(bad_field("queue_id", "is missing")) };
    if jobs.queue(&name).await.is_ok() {
        return Err(refused(Refusal::QueueExists.into()));
    }
    if !description.is_null() {
        metadata.insert("description".to_owned(), description);
    }
    let model = providers.first().and_then(|provider| provider.model().map(str::to_owned));
    let system_prompt = system_prompt.or_else(|| providers.first()?.system_prompt().map(str::to_owned));
    let warnings = unused(&parse_json(&body).map_err(Problem::from)?, &providers, system_prompt.as_deref());

    let mut added = Vec::new();
    for (index, provider) in providers.iter().enumerate() {
        match providers::add(&api_service, provider, &name, model.as_deref()).await {
            Ok(id) => added.push(id),
            Err(ProblemResponse(problem)) => {
                providers::remove(&api_service, &added).await;
                let field = format!("providers[{index}].{}", problem.field.as_deref().unwrap_or("provider_name"));
                return Err(problem.with_field(field).into());
            }
        }
    }
    let change = QueueChange {
        name: Some(name.clone()),
        providers: Some(added.clone()),
        model,
        system_prompt,
        metadata: Some(metadata),
        ..QueueChange::default()
    };
    match jobs.create_queue(&change).await {
        Ok(queue) => {
            Ok((StatusCode::CREATED, done("queue created", warnings.attach(shown(&api_service, &queue))))
                .into_response())
        }
        Err(error) => {
            providers::remove(&api_service, &added).await;
            Err(refused(error))
        }
    }
}

/// Names the fields of a new queue and its providers that have no effect.
fn unused(sent: &RawObject, providers: &[LegacyProvider], system_prompt: Option<&str>) -> Warnings {
    let mut warnings = Warnings::default();
    let known = ["description", "metadata", "name", "providers", "queue_id", "queue_name", "system_prompt"];
    warnings.check("", sent, |name| known.contains(&name));
    let sent: Vec<RawObject> = sent.get("providers").and_then(|list| list.parse()).unwrap_or_default();
    for (index, (provider, sent)) in providers.iter().zip(&sent).enumerate() {
        provider.warn(&mut warnings, &format!("providers[{index}]."), sent, system_prompt);
    }
    warnings
}

/// Cancels a queue's batches, then deletes the queue and the providers created for it.
pub(super) async fn delete(
    State(api_service): State<Arc<ApiService>>,
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
) -> Result<Json<Value>, ProblemResponse> {
    let mut own = providers::made_for(&api_service, &queue);
    // Drain first, so that no new batch arrives during the cancellation.
    jobs.set_phase(&queue, QueuePhase::Draining).await.map_err(refused)?;
    jobs.clear_queue(&queue).await.map_err(refused)?;
    let until = Instant::now() + PATIENCE;
    while let Err(error) = jobs.delete_queue(&queue).await {
        // Thousands of batches take a moment to end.
        if !matches!(error, JobRequestError::Refused(Refusal::QueueInUse { .. })) || Instant::now() >= until {
            return Err(refused(error));
        }
        sleep(PAUSE).await;
    }
    // Keep the providers that another queue uses.
    let others = jobs.queues().await.map_err(refused)?;
    own.retain(|id| !others.iter().any(|other| providers::has(other, id)));
    providers::remove(&api_service, &own).await;
    Ok(done("queue deleted", json!({"queue_id": queue})))
}

/// Cancels all batches of a queue.
pub(super) async fn clear(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
) -> Result<Json<Value>, ProblemResponse> {
    let cancelled = jobs.clear_queue(&queue).await.map_err(refused)?;
    Ok(done("queue cleared", json!({"queue_id": queue, "cancelled_batches": cancelled})))
}

/// Number of workers to add.
#[derive(Deserialize)]
#[serde(default)]
struct NewWorkers {
    count: u32,
}

impl Default for NewWorkers {
    fn default() -> Self {
        Self { count: 1 }
    }
}

/// Adds workers to a queue and waits for them to start.
pub(super) async fn add_workers(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(queue): Name,
    Raw(body): Raw,
) -> Result<Response, ProblemResponse> {
    let is_empty = matches!(body.trim_ascii(), b"" | b"null");
    let workers = if is_empty { Ok(NewWorkers::default()) } else { parse_json(&body) };
    let NewWorkers { count } = workers.map_err(Problem::from)?;
    if !(1..=64).contains(&count) {
        return Err(bad_field("count", "must be from 1 to 64"));
    }
    let before = ids(&jobs, &queue).await?.0;
    jobs.add_workers(&queue, count).await.map_err(refused)?;
    let until = Instant::now() + PATIENCE;
    let workers = loop {
        let (workers, wanted) = ids(&jobs, &queue).await?;
        if workers.len() as u32 == wanted || Instant::now() >= until {
            break workers;
        }
        sleep(PAUSE).await;
    };
    // The default per-node workers may count as the added ones, in which case no ID is new.
    let new: Vec<&String> = workers.iter().filter(|worker| !before.contains(worker)).collect();
    let new = if new.is_empty() { workers.iter().collect() } else { new };
    let mut warnings = Warnings::default();
    warnings.check("", &parse_json(&body).unwrap_or_default(), |name| name == "count");
    let fields = json!({"queue_id": queue, "worker_id": new.first(), "worker_ids": new});
    Ok((StatusCode::CREATED, done("workers started", warnings.attach(fields))).into_response())
}

/// Returns a queue's worker IDs and its desired worker count.
async fn ids(jobs: &JobService, queue: &str) -> Result<(Vec<String>, u32), ProblemResponse> {
    let list = jobs.workers(queue).await.map_err(refused)?;
    let WorkerCount { total, .. } = list.wanted;
    Ok((list.workers.into_iter().map(|worker| worker.id).collect(), total.unwrap_or_default()))
}

/// Log of a worker.
pub(super) async fn worker_log(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(worker): Name,
) -> Result<Json<Value>, ProblemResponse> {
    let log = jobs.worker_log(&worker).await.map_err(refused)?;
    let lines: Vec<String> = log.lines.iter().map(|line| format!("{} {}", line.at, line.text)).collect();
    Ok(done("", json!({"worker_id": worker, "logs": lines})))
}

/// Stops a worker.
pub(super) async fn dismiss_worker(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(worker): Name,
) -> Result<Json<Value>, ProblemResponse> {
    jobs.dismiss_worker(&worker).await.map_err(refused)?;
    Ok(done("the worker will stop after its calls finish", json!({"worker_id": worker})))
}
