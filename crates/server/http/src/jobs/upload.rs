//! Uploads of batches: JSON, or lines of it that are taken as they come.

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

/// Media types of lines of JSON.
const JSON_LINES: [&str; 4] = ["application/jsonl", "application/x-ndjson", "application/x-jsonlines", "text/jsonl"];

/// Key by which a repeated submission is recognised.
const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The largest upload: 200 MiB of messages, whose texts may be escaped.
const MAX_UPLOAD_BYTES: u64 = 1 << 30;

/// Hash of an upload.
pub(super) type Digest = [u8; 32];

/// Deadline of the next part of an upload.
const NEXT_PART: Duration = Duration::from_secs(30);

/// Submits a batch of up to 50,000 messages and 200 MiB, which survives any crash from the answer on.
///
/// With a content type of `application/jsonl` the body has a message a line, and the settings are parameters.
#[cfg_attr(test, utoipa::path(
    post, path = "/v1/queues/{queue}/batches",
    params(
        ("queue" = String, Path, description = "Name of the queue"),
        ("skip_invalid" = Option<bool>, Query, description = "Leave lines out that are no messages, and list them"),
        ("priority" = Option<u8>, Query, description = "Of lines: as in the body"),
        ("expires_in" = Option<u64>, Query, description = "Of lines: as in the body"),
        ("not_before" = Option<String>, Query, description = "Of lines: as in the body"),
        ("webhook" = Option<String>, Query, description = "Of lines: address of a webhook, which the cluster's secret signs"),
        ("metadata" = Option<String>, Query, description = "Of lines: any object, as JSON"),
    ),
    request_body = BatchRequest,
    responses(
        (status = 201, description = "The batch", body = tollgate_api::BatchAnswer),
        (status = 400, description = "Messages or settings are invalid, and nothing was taken"),
        (status = 404, description = "There is no such queue"),
        (status = 408, description = "The body did not come in time"),
        (status = 409, description = "The queue is draining, or the idempotency key was used for another submission"),
        (status = 413, description = "The batch is too large"),
        (status = 415, description = "It is compressed"),
        (status = 422, description = "It is larger than the tenant's quota"),
        (status = 429, description = "The tenant's quota is used up"),
        (status = 503, description = "It could not be committed"),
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
        let detail = "send the messages as they are, without a `content-encoding`";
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

/// Ends an upload, unless whoever sent it has lost its token meanwhile: then the answer says so.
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

/// Takes messages as lines, with the settings of the batch as parameters.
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
        priority: parsed("priority", priority, "from 1, the highest, to 5")?,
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

/// Takes a batch that is one document.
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

/// An error of a message, named by its place in a list.
pub(crate) fn within(error: JobRequestError, list: &str, index: usize) -> JobRequestError {
    match error {
        JobRequestError::Invalid(error) => JobRequestError::Invalid(error.within(format!("{list}[{index}]"))),
        other => other,
    }
}

/// Takes lines as they come, so that no more than one of them is kept.
async fn take_lines(upload: &mut Upload, mut parts: BodyDataStream) -> Result<Digest, ProblemResponse> {
    let (mut lines, mut bytes) = (Lines::default(), 0);
    while let Some(part) = within_time(parts.next()).await? {
        lines.push(upload, &checked_part(part, &mut bytes)?).await?;
    }
    lines.finish(upload).await
}

/// A part of an upload, with which it has so many bytes, if it came whole and is not one too many.
pub(super) fn checked_part(part: Result<Bytes, axum::Error>, bytes: &mut u64) -> Result<Bytes, ProblemResponse> {
    let part = part.map_err(|error| {
        problem(StatusCode::BAD_REQUEST, format!("the upload broke off, and nothing was taken: {error}"))
    })?;
    *bytes += part.len() as u64;
    if *bytes > MAX_UPLOAD_BYTES {
        let detail = format!("an upload may have {} MiB", MAX_UPLOAD_BYTES >> 20);
        return Err(Problem::new(413, "Content Too Large", detail).into());
    }
    Ok(part)
}

/// The next part of an upload, if it comes in time.
pub(super) async fn within_time<T>(next: impl Future<Output = T>) -> Result<T, ProblemResponse> {
    tokio::time::timeout(NEXT_PART, next).await.map_err(|_| {
        let detail = format!("the upload did not go on within {} s", NEXT_PART.as_secs());
        problem(StatusCode::REQUEST_TIMEOUT, detail).into()
    })
}
