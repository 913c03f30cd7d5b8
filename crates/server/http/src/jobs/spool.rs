//! Stores an upload in an anonymous temporary file, so that it can be parsed in several passes.

use std::fmt::Display;
use std::io::{self, Seek, Write};
use std::pin::pin;
use std::time::Duration;

use axum::extract::Request;
use axum::http::StatusCode;
use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt};
use tempfile::SpooledTempFile;
use tollgate_api::{BodyError, FieldError, Problem};
use tollgate_job_files::InputError;
use tollgate_job_service::JobService;

use crate::body::announced_bytes;
use crate::respond::{ProblemResponse, problem};

/// Maximum size of an upload in memory. A larger one is written to disk.
const IN_MEMORY: usize = 1 << 20;

/// Disk space that uploads leave free, besides the storage's own reserve. It is an eighth of a smaller disk.
const RESERVED_BYTES: u64 = 192 << 20;

/// Maximum upload size, enough for 200 MiB of messages with JSON escapes.
const MAX_UPLOAD_BYTES: u64 = 1 << 30;

/// Hash of an upload.
pub(super) type Digest = [u8; 32];

/// Timeout for each chunk of an upload.
const NEXT_PART: Duration = Duration::from_secs(30);

/// A complete upload.
pub(super) struct Spool {
    /// The contents, positioned at their start.
    pub(super) file: SpooledTempFile,
    pub(super) digest: Digest,
}

impl Spool {
    pub(super) async fn receive<E: Display>(
        jobs: &JobService,
        parts: impl Stream<Item = Result<Bytes, E>>,
    ) -> Result<Self, ProblemResponse> {
        let mut parts = pin!(parts);
        let mut file = SpooledTempFile::new_in(IN_MEMORY, jobs.folder());
        let (mut hasher, mut waiting) = (blake3::Hasher::new(), BytesMut::new());
        while let Some(part) = within_time(parts.next()).await?.transpose().map_err(interrupted)? {
            if hasher.update(&part).count() > MAX_UPLOAD_BYTES {
                return Err(upload_too_large());
            }
            waiting.extend_from_slice(&part);
            if waiting.len() >= IN_MEMORY {
                file = written(jobs, file, waiting.split().freeze()).await?;
            }
        }
        file = written(jobs, file, waiting.freeze()).await?;
        file.rewind().map_err(|error| unreadable(error.into()))?;
        Ok(Self { file, digest: *hasher.finalize().as_bytes() })
    }
}

/// Rejects a request whose `Content-Length` exceeds an upload and `other_bytes`. Call it before reading the body, because
/// the first read tells a client with `Expect: 100-continue` to send.
pub(super) fn check_announced_size(request: &Request, other_bytes: usize) -> Result<(), ProblemResponse> {
    let announced = announced_bytes(request.headers());
    let is_too_large = announced.is_some_and(|bytes: u64| bytes > MAX_UPLOAD_BYTES + other_bytes as u64);
    if is_too_large { Err(upload_too_large()) } else { Ok(()) }
}

fn upload_too_large() -> ProblemResponse {
    too_large(format!("the upload exceeds {} MiB", MAX_UPLOAD_BYTES >> 20))
}

#[expect(clippy::disallowed_methods, reason = "the HTTP API is not simulated")]
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.expect("reading and writing files does not panic")
}

async fn written(
    jobs: &JobService,
    mut file: SpooledTempFile,
    bytes: Bytes,
) -> Result<SpooledTempFile, ProblemResponse> {
    let folder = jobs.folder().to_owned();
    let written = blocking(move || {
        file.write_all(&bytes)?;
        if file.is_rolled() {
            let disk = rustix::fs::statvfs(&folder)?;
            let [free, total] = [disk.f_bavail, disk.f_blocks].map(|blocks| blocks.saturating_mul(disk.f_frsize));
            if free < RESERVED_BYTES.min(total / 8) {
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        Ok(file)
    })
    .await;
    written.map_err(|error: io::Error| {
        let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        let status = if is_full { StatusCode::INSUFFICIENT_STORAGE } else { StatusCode::SERVICE_UNAVAILABLE };
        problem(status, format!("failed to store the upload, so nothing was submitted: {error}")).into()
    })
}

/// Waits for the next chunk of an upload, with a timeout.
pub(super) async fn within_time<T>(next: impl Future<Output = T>) -> Result<T, ProblemResponse> {
    tokio::time::timeout(NEXT_PART, next).await.map_err(|_| {
        let detail = format!("the upload timed out: no data received for {} s", NEXT_PART.as_secs());
        problem(StatusCode::REQUEST_TIMEOUT, detail).into()
    })
}

fn interrupted(error: impl Display) -> ProblemResponse {
    problem(StatusCode::BAD_REQUEST, format!("the upload was interrupted, so nothing was submitted: {error}")).into()
}

pub(super) fn too_large(detail: String) -> ProblemResponse {
    Problem::new(413, "Content Too Large", detail).into()
}

/// Converts a reader's error to a problem response.
pub(super) fn unreadable(error: InputError) -> ProblemResponse {
    match error {
        InputError::Invalid { field, problem } => invalid(field, problem),
        InputError::Json(error) => Problem::from(BodyError::from(&error)).into(),
        InputError::TooLarge(detail) => too_large(detail),
        InputError::Io(_) | InputError::Aborted => problem(StatusCode::SERVICE_UNAVAILABLE, error.to_string()).into(),
    }
}

/// Rejects a part of an upload. The detail starts with its name, because clients show only the detail.
pub(super) fn invalid(field: &str, problem: impl Into<String>) -> ProblemResponse {
    Problem::from(FieldError::new(field, problem.into())).into()
}
