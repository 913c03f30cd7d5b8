//! Handlers for `/openai/v1/files`. Clients upload input files. Result files are generated from their batch on each
//! read.

use std::ops::RangeInclusive;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::extract::multipart::{Field, MultipartError};
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use serde_json::{Value, json};
use tollgate_job_service::{FileUpload, JobService};
use tollgate_jobs::{File, Refusal};

use super::result_file::{ResultFile, Sizes};
use crate::body::announced_bytes;
use crate::confirmation::{Confirmation, refusal};
use crate::jobs::authorized_jobs::AuthorizedJobs;
use crate::jobs::form::parts_of;
use crate::jobs::problems::refused;
use crate::jobs::protocol::DAY_S;
use crate::jobs::spool::within_time;
use crate::parameters::Name;
use crate::respond::{ProblemResponse, bad_field, bad_request};

/// The only supported purpose of uploads.
pub(super) const INPUT_PURPOSE: &str = "batch";

/// Maximum size of a text field in the multipart form.
const MAX_FIELD_BYTES: usize = 1 << 10;

/// Maximum form size: a 200 MiB file plus multipart overhead.
const MAX_FORM_BYTES: u64 = 201 << 20;

/// Default file retention and its allowed range, in seconds.
const USUAL_LIFE_S: u64 = 30 * DAY_S;
const LIVES_S: RangeInclusive<u64> = DAY_S / 24..=30 * DAY_S;

/// Validates the retention of a file. `None` stands for a value that is not a number.
pub(super) fn life_s(field: &str, seconds: Option<u64>) -> Result<u64, ProblemResponse> {
    let seconds = seconds.filter(|seconds| LIVES_S.contains(seconds));
    seconds.ok_or_else(|| bad_field(field, "must be from 3600 (an hour) to 2592000 (30 days)"))
}

/// Validates the event that starts the retention of a file.
pub(super) fn check_anchor(field: &str, anchor: &str) -> Result<(), ProblemResponse> {
    if anchor == "created_at" { Ok(()) } else { Err(bad_field(field, "must be `created_at`")) }
}

/// Renders an uploaded file's metadata in OpenAI's format.
pub(super) fn shown(file: &File) -> Value {
    let created_at = file.created_unix_ms / 1_000;
    json!({
        "id": file.uploaded.id.to_string(),
        "object": "file",
        "bytes": file.bytes,
        "created_at": created_at,
        "expires_at": created_at + file.uploaded.life_ms / 1_000,
        "filename": file.uploaded.name,
        "purpose": INPUT_PURPOSE,
        "status": "processed",
        "status_details": null,
    })
}

/// Stores an uploaded file.
pub(super) async fn create(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Extension(confirmation): Extension<Confirmation>,
    headers: HeaderMap,
    request: Request,
) -> Result<Response, ProblemResponse> {
    let announced = announced_bytes(&headers);
    if announced.is_some_and(|announced: u64| announced > MAX_FORM_BYTES) {
        return Err(refused(Refusal::FileTooLarge.into()));
    }
    let (upload, life) = take(&jobs, request).await?;
    let upload = upload.ok_or_else(|| bad_field("file", "is missing"))?;
    // The token may have been revoked during the upload.
    if let Err(error) = confirmation.confirm() {
        return Ok(refusal(&error).into_response());
    }
    let id = upload.finish(life).await.map_err(refused)?;
    let file = jobs.file(&id.to_string()).await.map_err(refused)?;
    Ok(Json(shown(&file)).into_response())
}

/// Reads the form fields in any order. Returns the file and its retention.
async fn take(jobs: &JobService, request: Request) -> Result<(Option<FileUpload>, Duration), ProblemResponse> {
    let (mut multipart, buffered) = parts_of(request).await?;
    let mut upload = None;
    let (mut has_purpose, mut seconds) = (false, USUAL_LIFE_S);
    while let Some(mut field) = within_time(multipart.next_field()).await?.map_err(broken)? {
        match field.name() {
            Some("file") if upload.is_some() => return Err(bad_field("file", "is given twice")),
            Some("file") => {
                let name = field.file_name().unwrap_or("file").to_owned();
                let upload = upload.insert(jobs.upload_file(&name).map_err(refused)?);
                while let Some(bytes) = within_time(field.chunk()).await?.map_err(broken)? {
                    buffered.reset();
                    upload.push(&bytes).await.map_err(refused)?;
                }
            }
            Some("purpose") => {
                if text_of(&mut field).await? != INPUT_PURPOSE {
                    return Err(bad_field("purpose", "must be `batch`: no other purpose is supported"));
                }
                has_purpose = true;
            }
            // Azure documents the dotted names.
            Some("expires_after[seconds]" | "expires_after.seconds") => {
                seconds = life_s("expires_after[seconds]", text_of(&mut field).await?.parse().ok())?;
            }
            Some("expires_after[anchor]" | "expires_after.anchor") => {
                check_anchor("expires_after[anchor]", &text_of(&mut field).await?)?;
            }
            other => {
                let problem = "is unknown: use `file`, `purpose`, `expires_after[anchor]` and `expires_after[seconds]`";
                return Err(bad_field(other.unwrap_or_default(), problem));
            }
        }
    }
    if !has_purpose {
        return Err(bad_field("purpose", "is missing: it must be `batch`"));
    }
    Ok((upload, Duration::from_secs(seconds)))
}

async fn text_of(field: &mut Field<'_>) -> Result<String, ProblemResponse> {
    let mut text = Vec::new();
    while let Some(bytes) = within_time(field.chunk()).await?.map_err(broken)? {
        text.extend_from_slice(&bytes);
        if text.len() > MAX_FIELD_BYTES {
            let name = field.name().unwrap_or_default().to_owned();
            return Err(bad_field(&name, format!("must have at most {MAX_FIELD_BYTES} bytes")));
        }
    }
    String::from_utf8(text).map_err(|error| bad_request(error.to_string()))
}

#[expect(clippy::needless_pass_by_value, reason = "`map_err` passes the error by value")]
fn broken(error: MultipartError) -> ProblemResponse {
    bad_request(format!("failed to read the multipart form, so no file was stored: {}", error.body_text()))
}

/// Returns a file's metadata.
pub(super) async fn get(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Extension(sizes): Extension<Sizes>,
    Name(id): Name,
) -> Result<Json<Value>, ProblemResponse> {
    Ok(Json(match ResultFile::find(&jobs, &id).await.map_err(refused)? {
        Some(file) => file.shown(file.size(&jobs, &sizes).await.map_err(refused)?),
        None => shown(&jobs.file(&id).await.map_err(refused)?),
    }))
}

/// Streams a file's contents.
pub(super) async fn content(AuthorizedJobs(jobs): AuthorizedJobs, Name(id): Name) -> Result<Response, ProblemResponse> {
    let contents = match ResultFile::find(&jobs, &id).await.map_err(refused)? {
        Some(file) => file.contents(&jobs).await.map_err(refused)?,
        None => jobs.file_contents(&jobs.file(&id).await.map_err(refused)?),
    };
    Ok(([(CONTENT_TYPE, "application/octet-stream")], Body::from_stream(contents)).into_response())
}

/// Deletes a file.
pub(super) async fn delete(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Name(id): Name,
) -> Result<Json<Value>, ProblemResponse> {
    match ResultFile::find(&jobs, &id).await.map_err(refused)? {
        Some(file) => file.delete(&jobs).await.map_err(refused)?,
        None => jobs.delete_file(&id).await.map_err(refused)?,
    }
    Ok(Json(json!({"id": id, "object": "file", "deleted": true})))
}
