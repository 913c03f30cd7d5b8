//! The output file and error file of a batch, which are generated from its results on each read.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::TryStreamExt;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use tollgate_api::RawJson;
use tollgate_job_service::{JobRequestError, JobService, MessageEncoder, ResultStream, json_line};
use tollgate_jobs::query::FoundMessage;
use tollgate_jobs::{BatchId, BatchPhase, MessagePhase, Outcome, Progress, Refusal};
use tollgate_llm::WireForm;

/// The purpose of result files.
pub(super) const OUTPUT_PURPOSE: &str = "batch_output";

/// Maximum number of cached sizes. Beyond it, the oldest batch's is evicted.
const MAX_SIZES: usize = 50_000;

/// Which results a file holds. The values are stored, as bits of a batch's `deleted_outputs`.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Kind {
    /// Successful requests.
    Output = 1,
    /// Failed, expired and cancelled requests.
    Errors = 2,
}

impl Kind {
    pub(super) const ALL: [Self; 2] = [Self::Output, Self::Errors];

    /// Parses the ID of a result file. Returns `None` for any other ID.
    pub(super) fn parse(file: &str) -> Option<(Self, BatchId)> {
        let (name, batch) = file.strip_prefix("file-")?.split_once('-')?;
        Some((Self::ALL.into_iter().find(|kind| kind.name() == name)?, batch.parse().ok()?))
    }

    pub(super) fn file_id(self, batch: BatchId) -> String {
        format!("file-{}-{batch}", self.name())
    }

    pub(super) fn lines(self, progress: &Progress) -> u32 {
        match self {
            Self::Output => progress.ended.succeeded,
            Self::Errors => progress.ended.total() - progress.ended.succeeded,
        }
    }

    /// Returns whether the batch produced this file, even if it was later deleted.
    pub(super) fn was_created(self, progress: &Progress) -> bool {
        progress.phase == BatchPhase::Ended && self.lines(progress) > 0
    }

    fn name(self) -> &'static str {
        match self {
            Self::Output => "output",
            Self::Errors => "errors",
        }
    }
}

/// Identifies a file's contents. They change only if the batch runs and ends again.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
struct Version {
    batch: BatchId,
    kind: Kind,
    endings: u32,
}

/// A node's cache of file sizes. Measuring a file reads all results of its batch.
#[derive(Clone, Default)]
pub(super) struct Sizes(Arc<Mutex<BTreeMap<Version, u64>>>);

/// A result file that exists.
pub(super) struct ResultFile {
    version: Version,
    pub created_unix_ms: i64,
    expires_unix_ms: Option<i64>,
    /// The total size of the batch's requests.
    pub request_bytes: u64,
    /// Whether the batch produced no other file.
    is_only_file: bool,
}

impl ResultFile {
    /// Returns `None` if the batch has no such file, or if it was deleted or has expired.
    pub(super) fn of(kind: Kind, batch: BatchId, progress: &Progress) -> Option<Self> {
        let is_deleted = progress.is_emptied || progress.details.deleted_outputs & kind as u8 != 0;
        (kind.was_created(progress) && !is_deleted).then(|| Self {
            version: Version { batch, kind, endings: progress.endings },
            created_unix_ms: progress.ended_unix_ms.unwrap_or_default(),
            expires_unix_ms: progress.results_expire_unix_ms(),
            request_bytes: progress.bytes,
            is_only_file: kind.lines(progress) == progress.messages(),
        })
    }

    /// Looks up a file. Returns `None` if `id` does not have the form of a result file's ID.
    pub(super) async fn find(jobs: &JobService, id: &str) -> Result<Option<Self>, JobRequestError> {
        let Some((kind, batch)) = Kind::parse(id) else { return Ok(None) };
        let (_, progress) = jobs.stored_batch(&batch.to_string()).await?;
        Ok(Some(Self::of(kind, batch, &progress).ok_or(Refusal::UnknownFile)?))
    }

    pub(super) fn id(&self) -> String {
        self.version.kind.file_id(self.version.batch)
    }

    /// Renders the file's metadata in OpenAI's format.
    pub(super) fn shown(&self, bytes: u64) -> Value {
        json!({
            "id": self.id(),
            "object": "file",
            "bytes": bytes,
            "created_at": self.created_unix_ms / 1_000,
            "expires_at": self.expires_unix_ms.map(|unix_ms| unix_ms / 1_000),
            "filename": format!("{}_{}.jsonl", self.version.batch, self.version.kind.name()),
            "purpose": OUTPUT_PURPOSE,
            "status": "processed",
            "status_details": null,
        })
    }

    pub(super) fn cached_size(&self, sizes: &Sizes) -> Option<u64> {
        sizes.0.lock().get(&self.version).copied()
    }

    pub(super) async fn size(&self, jobs: &JobService, sizes: &Sizes) -> Result<u64, JobRequestError> {
        if let Some(bytes) = self.cached_size(sizes) {
            return Ok(bytes);
        }
        let contents = self.contents(jobs).await?;
        let bytes = contents.try_fold(0, |bytes, part| async move { Ok(bytes + part.len() as u64) }).await?;

        let mut sizes = sizes.0.lock();
        if sizes.len() >= MAX_SIZES {
            sizes.pop_first();
        }
        sizes.insert(self.version, bytes);
        Ok(bytes)
    }

    pub(super) async fn contents(&self, jobs: &JobService) -> Result<ResultStream, JobRequestError> {
        let encoder: MessageEncoder = match self.version.kind {
            Kind::Output => |found| encode(found, Kind::Output),
            Kind::Errors => |found| encode(found, Kind::Errors),
        };
        jobs.encoded_messages(&self.version.batch.to_string(), encoder).await
    }

    pub(super) async fn delete(&self, jobs: &JobService) -> Result<(), JobRequestError> {
        // The stored results are removed once both bits are set.
        let bits = if self.is_only_file { Kind::Output as u8 | Kind::Errors as u8 } else { self.version.kind as u8 };
        jobs.delete_result_files(self.version.batch, bits).await
    }
}

/// A line of a result file. Exactly one of `response` and `error` is set.
#[derive(Serialize)]
struct Line<'a> {
    id: String,
    custom_id: &'a str,
    response: Option<LineResponse>,
    error: Option<Value>,
}

#[derive(Serialize)]
struct LineResponse {
    status_code: u16,
    request_id: String,
    body: RawJson,
}

/// Encodes a message if it belongs in a file of this kind.
fn encode(found: &FoundMessage, kind: Kind) -> Option<Vec<u8>> {
    let MessagePhase::Ended(end) = &found.message.phase else { return None };
    if (end.outcome == Outcome::Succeeded) != (kind == Kind::Output) {
        return None;
    }

    let call = &end.call;
    let error = match end.outcome {
        Outcome::Expired => Some(("batch_expired", "the batch expired before the request completed")),
        Outcome::Cancelled => Some(("batch_cancelled", "the request was cancelled before it completed")),
        Outcome::Failed if call.status < 300 => Some((code_of(&call.class), call.error.as_str())),
        Outcome::Failed | Outcome::Succeeded => None,
    };
    let response = error.is_none().then(|| {
        // A load balancer may respond with HTML, but clients expect an error object.
        let fallback = |_| serde_json::from_slice(&WireForm::OpenAi.error(call.status, &call.error, None));
        let body = serde_json::from_slice(&found.answer).or_else(fallback).unwrap_or_default();
        LineResponse { status_code: call.status, request_id: found.id.to_string(), body }
    });
    Some(json_line(&Line {
        id: format!("batch_req_{}", found.id),
        custom_id: &found.message.custom_id,
        response,
        error: error.map(|(code, message)| json!({"code": code, "message": message})),
    }))
}

/// Maps the class of a failure without a provider response to an error code.
fn code_of(class: &str) -> &'static str {
    match class {
        "invalid" | "capped" => "invalid_request",
        "rate_limit" => "rate_limit_exceeded",
        "timeout" => "request_timeout",
        _ => "server_error",
    }
}
