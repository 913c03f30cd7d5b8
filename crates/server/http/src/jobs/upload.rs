//! Receives batch uploads, as one JSON document or as streamed JSON Lines.

use std::time::Duration;

use crate::confirmation::{Confirmation, refusal};
use crate::place::{Name, Parameters};
use crate::respond::{ProblemResponse, bad_field, problem};
use axum::Extension;
use axum::body::BodyDataStream;
use axum::extract::Request;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE, LOCATION};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::StreamExt;
use serde::de::DeserializeOwned;
use tollgate_api::{BatchRequest, BatchWebhook, JobMessage, MAX_JOB_TEXT_BYTES, Problem};
use tollgate_job_service::{JobDesk, JobRequestError, SkippedLines, Submitted, Upload};
use tollgate_jobs::BatchId;

use super::desk::Desk;
use super::document::Document;
use super::lines::Lines;
use super::problems::{parsed, refused};

/// Media types that select JSON Lines.
const JSON_LINES: [&str; 4] = ["application/jsonl", "application/x-ndjson", "application/x-jsonlines", "text/jsonl"];

/// The header that identifies a retried submission.
const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// Maximum upload size, enough for 200 MiB of messages with JSON escapes.
const MAX_UPLOAD_BYTES: u64 = 1 << 30;

/// Hash of an upload.
pub(super) type Digest = [u8; 32];

/// Timeout for each chunk of an upload.
const NEXT_PART: Duration = Duration::from_secs(30);

/// Submits a batch.
///
/// A batch can contain up to 50,000 messages and 200 MiB. It is durable once this request succeeds.
///
/// With the content type `application/jsonl`, send one message per line and pass the settings as query parameters.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/queues/{queue}/batches",
    params(
        ("queue" = String, Path, description = "Name of the queue"),
        ("skip_invalid" = Option<bool>, Query, description = "JSON Lines only: skip invalid lines and list them in the response"),
        ("priority" = Option<u8>, Query, description = "JSON Lines only: priority of the batch, from 1 (highest) to 5"),
        ("expires_in" = Option<u64>, Query, description = "JSON Lines only: seconds until the batch expires"),
        ("not_before" = Option<String>, Query, description = "JSON Lines only: earliest start time, in RFC 3339 format"),
        ("webhook" = Option<String>, Query, description = "JSON Lines only: URL of the completion webhook, which is signed with the cluster's secret"),
        ("metadata" = Option<String>, Query, description = "JSON Lines only: a JSON object to store with the batch"),
    ),
    request_body = BatchRequest,
    responses(
        (status = 201, description = "The batch was submitted", body = tollgate_api::BatchAnswer),
        (status = 400, description = "A message or setting is invalid; nothing was submitted"),
        (status = 404, description = "The queue does not exist"),
        (status = 408, description = "The upload timed out"),
        (status = 409, description = "The queue is draining, or the idempotency key was used for another submission"),
        (status = 413, description = "The batch is too large"),
        (status = 415, description = "The request body is compressed, which is not supported"),
        (status = 422, description = "The batch is larger than the tenant's entire quota"),
        (status = 429, description = "The tenant's quota is exhausted"),
        (status = 503, description = "The change could not be committed"),
        (status = 507, description = "The disk is full"),
    )
))]
pub(super) async fn submit(
    Desk(desk): Desk,
    Extension(confirmation): Extension<Confirmation>,
    Name(queue): Name,
    parameters: Parameters,
    request: Request,
) -> Result<Response, ProblemResponse> {
    if request.headers().get(CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        let detail = "compressed uploads are not supported; send the body without a `content-encoding`";
        return Err(problem(StatusCode::UNSUPPORTED_MEDIA_TYPE, detail).into());
    }
    let key = idempotency_key(request.headers())?;
    let (upload, digest) = if has_lines(request.headers()) {
        upload_lines(&desk, (queue, key), parameters, request).await?
    } else {
        upload_document(&desk, (queue, key), parameters, request).await?
    };

    let (id, skipped) = match finish(upload, digest, &confirmation).await? {
        Ok(finished) => finished,
        Err(refusal) => return Ok(refusal),
    };
    let batch = desk.submitted(id, skipped).await.map_err(refused)?;
    Ok((StatusCode::CREATED, [(LOCATION, format!("/v1/batches/{id}"))], axum::Json(batch)).into_response())
}

/// Commits an upload. If the caller has lost access, discards it and returns the error response.
pub(super) async fn finish(
    upload: Upload,
    digest: Digest,
    confirmation: &Confirmation,
) -> Result<Result<(BatchId, SkippedLines), Response>, ProblemResponse> {
    if let Err(error) = confirmation.confirm() {
        upload.discard().await;
        return Ok(Err(refusal(&error).into_response()));
    }
    upload.finish(digest).await.map(Ok).map_err(refused)
}

/// Receives a JSON Lines batch, whose settings are query parameters.
async fn upload_lines(
    desk: &JobDesk,
    (queue, key): (String, Option<String>),
    parameters: Parameters,
    request: Request,
) -> Result<(Upload, Digest), ProblemResponse> {
    let [skips_invalid, priority, expires_in, not_before, webhook, metadata] =
        parameters.only(["skip_invalid", "priority", "expires_in", "not_before", "webhook", "metadata"])?;
    let metadata = metadata.map(|json| serde_json::from_str(&json)).transpose();
    let metadata = metadata.map_err(|_| bad_field("metadata", "must be a JSON object"))?;
    let settings = BatchRequest {
        priority: parsed("priority", priority, "from 1 (highest) to 5")?,
        expires_in: parsed("expires_in", expires_in, "a whole number of seconds")?,
        not_before,
        webhook: webhook.map(|url| BatchWebhook { url, secret: None, events: Vec::new() }),
        metadata: metadata.unwrap_or_default(),
        ..BatchRequest::default()
    };
    let skips_invalid = parsed("skip_invalid", skips_invalid, "true or false")?.unwrap_or(false);
    let submitted = Submitted { queue, request: settings, key, skips_invalid, ..Submitted::default() };
    let mut upload = desk.submit(submitted).await.map_err(refused)?;
    match take_lines(&mut upload, request.into_body().into_data_stream()).await {
        Ok(digest) => Ok((upload, digest)),
        Err(problem) => {
            upload.discard().await;
            Err(problem)
        }
    }
}

/// Receives a batch as one JSON document.
async fn upload_document(
    desk: &JobDesk,
    (queue, key): (String, Option<String>),
    parameters: Parameters,
    request: Request,
) -> Result<(Upload, Digest), ProblemResponse> {
    let [] = parameters.only([])?;
    desk.check_queue(&queue).await.map_err(refused)?;
    let mut document = Document::receive(desk, request, "messages").await?;
    let request: BatchRequest = document.read_frame().await?;
    let submitted = Submitted { queue, request, key, ..Submitted::default() };
    take_document::<JobMessage>(desk, submitted, document).await
}

/// Submits the messages of a document.
pub(super) async fn take_document<T>(
    desk: &JobDesk,
    submitted: Submitted,
    document: Document,
) -> Result<(Upload, Digest), ProblemResponse>
where
    T: DeserializeOwned + Into<JobMessage> + Send + 'static,
{
    let mut upload = desk.submit(submitted).await.map_err(refused)?;
    match document.upload::<T>(&mut upload).await {
        Ok(digest) => Ok((upload, digest)),
        Err(problem) => {
            upload.discard().await;
            Err(problem)
        }
    }
}

pub(super) fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, ProblemResponse> {
    let Some(key) = headers.get(IDEMPOTENCY_KEY) else { return Ok(None) };
    let key = key.to_str().ok().filter(|key| (1..=MAX_JOB_TEXT_BYTES).contains(&key.len()));
    let wrong = || bad_field(IDEMPOTENCY_KEY, format!("must be 1 to {MAX_JOB_TEXT_BYTES} ASCII characters"));
    key.map(|key| Some(key.to_owned())).ok_or_else(wrong)
}

fn has_lines(headers: &HeaderMap) -> bool {
    let media_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let media_type = media_type.split(';').next().unwrap_or_default().trim();
    JSON_LINES.iter().any(|lines| media_type.eq_ignore_ascii_case(lines))
}

/// Prefixes the field of a validation error with the message's index in `list`.
pub(crate) fn within(error: JobRequestError, list: &str, index: usize) -> JobRequestError {
    match error {
        JobRequestError::Invalid(error) => JobRequestError::Invalid(error.within(format!("{list}[{index}]"))),
        other => other,
    }
}

/// Streams lines into `upload`, buffering at most one.
async fn take_lines(upload: &mut Upload, mut parts: BodyDataStream) -> Result<Digest, ProblemResponse> {
    let (mut lines, mut bytes) = (Lines::default(), 0);
    while let Some(part) = within_time(parts.next()).await? {
        lines.push(upload, &checked_part(part, &mut bytes)?).await?;
    }
    lines.finish(upload).await
}

/// Adds a chunk's length to `bytes`. Fails on a read error or if the upload is too large.
pub(super) fn checked_part(part: Result<Bytes, axum::Error>, bytes: &mut u64) -> Result<Bytes, ProblemResponse> {
    let part = part.map_err(|error| {
        problem(StatusCode::BAD_REQUEST, format!("the upload was interrupted, so nothing was submitted: {error}"))
    })?;
    *bytes += part.len() as u64;
    if *bytes > MAX_UPLOAD_BYTES {
        let detail = format!("the upload exceeds {} MiB", MAX_UPLOAD_BYTES >> 20);
        return Err(Problem::new(413, "Content Too Large", detail).into());
    }
    Ok(part)
}

/// Waits for the next chunk of an upload, with a timeout.
pub(super) async fn within_time<T>(next: impl Future<Output = T>) -> Result<T, ProblemResponse> {
    tokio::time::timeout(NEXT_PART, next).await.map_err(|_| {
        let detail = format!("the upload timed out: no data received for {} s", NEXT_PART.as_secs());
        problem(StatusCode::REQUEST_TIMEOUT, detail).into()
    })
}
