//! Validates a request for an OpenAI batch and submits its input file.

use axum::http::HeaderMap;
use serde::Deserialize;
use serde_json::{Map, Value};
use tollgate_api::BatchRequest;
use tollgate_job_service::{JobService, Submitted};
use tollgate_jobs::BatchId;
use tollgate_text::Encoding;

use super::files::{check_anchor, life_s};
use super::input::Input;
use super::origin::Origin;
use crate::jobs::headers::{forwarded, idempotency_key};
use crate::jobs::problems::refused;
use crate::jobs::protocol::{DAY_S, queue_of};
use crate::respond::{ProblemResponse, bad_field};

/// The body of a request for a batch.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewBatch {
    input_file_id: String,
    endpoint: String,
    completion_window: String,
    metadata: Option<Map<String, Value>>,
    output_expires_after: Option<Expiry>,
    /// The input file's encoding. OpenAI has no such field.
    encoding: Option<String>,
}

/// The retention of result files, from the end of the batch.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Expiry {
    anchor: Option<String>,
    seconds: u64,
}

impl NewBatch {
    /// Submits the batch. An invalid file yields a failed batch, because OpenAI validates files asynchronously.
    pub(super) async fn submit(self, jobs: &JobService, headers: &HeaderMap) -> Result<BatchId, ProblemResponse> {
        let Self { input_file_id, endpoint, completion_window, metadata, output_expires_after, encoding } = self;
        let encoding = encoding.as_deref().map_or(Ok(Encoding::UTF_8), str::parse);
        let encoding = encoding.map_err(|error| bad_field("encoding", error.to_string()))?;
        let (expires_in, metadata) = (Some(window_s(&completion_window)?), metadata.unwrap_or_default());
        let submitted = Submitted {
            request: BatchRequest { expires_in, metadata, ..BatchRequest::default() },
            key: idempotency_key(headers)?,
            endpoint: Some(endpoint.clone()),
            headers: forwarded(headers),
            keep_results_ms: output_expires_after.as_ref().map(Expiry::life_ms).transpose()?,
            queue: queue_of(jobs, headers).await?,
            ..Submitted::default()
        };
        let file = jobs.file(&input_file_id).await.map_err(refused)?;
        let mut origin = Origin { input_file_id, endpoint, completion_window, ..Origin::default() };

        let input = Input::open(jobs, &file, encoding).await?;
        origin.model = input.model();
        let upload = jobs.submit(Submitted { protocol: origin.protocol(), ..submitted.clone() }).await;
        origin.errors = match input.submit(upload.map_err(refused)?).await.map_err(refused)? {
            Ok(id) => return Ok(id),
            Err(errors) => errors,
        };
        jobs.submit_empty(Submitted { key: None, protocol: origin.protocol(), ..submitted }).await.map_err(refused)
    }
}

impl Expiry {
    fn life_ms(&self) -> Result<i64, ProblemResponse> {
        if let Some(anchor) = &self.anchor {
            check_anchor("output_expires_after.anchor", anchor)?;
        }
        Ok(life_s("output_expires_after.seconds", Some(self.seconds))?.cast_signed() * 1_000)
    }
}

/// Parses a completion window, such as `24h`.
fn window_s(text: &str) -> Result<u64, ProblemResponse> {
    match text.strip_suffix('h').and_then(|hours| hours.parse::<u64>().ok()) {
        Some(hours @ 1..=720) => Ok(hours * DAY_S / 24),
        _ => Err(bad_field("completion_window", "must be 1 to 720 hours, such as `24h`")),
    }
}
