//! Queue selection, pagination and result encoding for the OpenAI and Anthropic batch APIs.

use crate::respond::{ProblemResponse, bad_field};
use axum::http::HeaderMap;
use serde_json::{Value, json};
use tollgate_job_service::JobService;
use tollgate_jobs::{Batch, Progress};

use super::problems::refused;

/// The header that selects a queue, and the default queue.
const QUEUE: &str = "x-tollgate-queue";
const DEFAULT_QUEUE: &str = "default";

/// A day in seconds.
pub(super) const DAY_S: u64 = 24 * 60 * 60;

/// A page of a list, with the ids of its first and last entry.
pub(super) fn page(entries: &[Value], has_more: bool) -> Value {
    let id = |entry: Option<&Value>| entry.map(|entry| entry["id"].clone());
    let (first_id, last_id) = (id(entries.first()), id(entries.last()));
    json!({"data": entries, "first_id": first_id, "last_id": last_id, "has_more": has_more})
}

/// Parses the `limit` parameter of a list.
pub(super) fn page_size(limit: Option<&str>, max: usize) -> Result<Option<usize>, ProblemResponse> {
    let Some(limit) = limit else { return Ok(None) };
    let size = limit.parse().ok().filter(|size| (1..=max).contains(size));
    size.map(Some).ok_or_else(|| bad_field("limit", format!("must be from 1 to {max}")))
}

/// Returns when a batch expires. Resuming a batch replaces its original deadline.
pub(super) fn expires_unix_ms(batch: &Batch, progress: &Progress) -> Option<i64> {
    let original = batch.submitted.expires_in_ms.map(|in_ms| batch.created_unix_ms + in_ms);
    progress.details.expires_unix_ms.or(original)
}

/// Returns the queue that a request selects. Creates the default queue on first use.
pub(super) async fn queue_of(jobs: &JobService, headers: &HeaderMap) -> Result<String, ProblemResponse> {
    match headers.get(QUEUE) {
        Some(queue) => {
            let queue = queue.to_str().map_err(|_| bad_field(QUEUE, "must be the name of a queue"))?;
            Ok(queue.to_owned())
        }
        None => {
            jobs.ensure_queue(DEFAULT_QUEUE).await.map_err(refused)?;
            Ok(DEFAULT_QUEUE.to_owned())
        }
    }
}
