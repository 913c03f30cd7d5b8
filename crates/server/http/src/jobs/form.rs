//! Receives a batch's file and settings, from a raw body or a multipart form.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Body;
use axum::extract::multipart::{Field, MultipartError};
use axum::extract::{DefaultBodyLimit, FromRequest, Multipart, Request};
use axum::http::header::CONTENT_TYPE;
use futures::StreamExt;
use tollgate_job_service::JobService;

use super::settings::{Settings, WEBHOOK_SECRET};
use super::spool::{Spool, check_announced_size, invalid, too_large, within_time};
use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, bad_request};

/// Maximum total size of a form's settings.
const MAX_SETTINGS_BYTES: usize = 1 << 20;

/// Maximum number of bytes that the form parser may receive without yielding file data. It buffers them all.
const MAX_BUFFERED_BYTES: usize = 2 << 20;

/// A file and its settings.
pub(super) struct Form {
    pub(super) spool: Spool,
    pub(super) settings: Settings,
    pub(super) media_type: Option<String>,
}

impl Form {
    pub(super) async fn receive(
        jobs: &JobService,
        Parameters(given): Parameters,
        request: Request,
    ) -> Result<Self, ProblemResponse> {
        if given.contains_key(WEBHOOK_SECRET) {
            return Err(invalid(WEBHOOK_SECRET, "must not be in the URL; send it as a part of a multipart form"));
        }
        let media_type = request.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let media_type = media_type.map(str::to_ascii_lowercase);
        if media_type.as_ref().is_some_and(|media_type| media_type.starts_with("multipart/")) {
            return Self::receive_parts(jobs, given, request).await;
        }
        check_announced_size(&request, 0)?;
        let settings = Settings::parse(given)?;
        let spool = Spool::receive(jobs, request.into_body().into_data_stream()).await?;
        Ok(Self { spool, settings, media_type })
    }

    async fn receive_parts(
        jobs: &JobService,
        mut given: BTreeMap<String, String>,
        request: Request,
    ) -> Result<Self, ProblemResponse> {
        check_announced_size(&request, MAX_BUFFERED_BYTES)?;
        let (mut parts, buffered) = parts_of(request).await?;

        let (mut file, mut settings_bytes) = (None, 0);
        while let Some(part) = within_time(parts.next_field()).await?.map_err(|error| malformed(&error))? {
            let name: String = part.name().unwrap_or_default().chars().take(64).collect();
            let is_repeated = if name == "file" {
                let (filename, media_type) =
                    (part.file_name().map(str::to_owned), part.content_type().map(str::to_owned));
                let chunks = part.inspect(|_| buffered.reset());
                file.replace((Spool::receive(jobs, chunks).await?, filename, media_type)).is_some()
            } else {
                let text = text_of(part, &name, &mut settings_bytes).await?;
                given.insert(name.clone(), text).is_some()
            };
            if is_repeated {
                return Err(invalid(&name, "is given twice"));
            }
        }

        let (spool, filename, media_type) = file.ok_or_else(|| invalid("file", "is missing from the form"))?;
        // Even an empty name marks the upload as a file, which may be one plain line.
        given.entry("filename".to_owned()).or_insert(filename.unwrap_or_default());
        Ok(Self { spool, settings: Settings::parse(given)?, media_type })
    }
}

/// Counts the bytes that the form parser has received since it last yielded file data.
#[derive(Clone, Default)]
pub(super) struct Buffered(Arc<AtomicUsize>);

impl Buffered {
    /// Records that the parser has yielded file data.
    pub(super) fn reset(&self) {
        self.0.store(0, Ordering::Relaxed);
    }
}

/// Starts parsing a multipart form.
pub(super) async fn parts_of(request: Request) -> Result<(Multipart, Buffered), ProblemResponse> {
    let buffered = Buffered::default();
    let mut request = request.map(|body| metered(body, buffered.clone()));
    DefaultBodyLimit::disable().apply(&mut request);

    // The parser reads for as long as chunks are ready, so yield between them. Yield before the end too: the parser
    // reports an incomplete form if the first boundary and the end arrive in its second poll.
    let request = request.map(|body| {
        Body::from_stream(futures::stream::unfold(body.into_data_stream(), |mut chunks| async move {
            tokio::task::yield_now().await;
            chunks.next().await.map(|chunk| (chunk, chunks))
        }))
    });
    let parts = Multipart::from_request(request, &()).await.map_err(|error| bad_request(error.body_text()))?;
    Ok((parts, buffered))
}

/// Adds the size of each chunk to `buffered`, and fails at its limit.
fn metered(body: Body, Buffered(buffered): Buffered) -> Body {
    Body::from_stream(body.into_data_stream().map(move |chunk| {
        let chunk = chunk.map_err(io::Error::other)?;
        let is_bounded = buffered.fetch_add(chunk.len(), Ordering::Relaxed) <= MAX_BUFFERED_BYTES;
        if is_bounded { Ok(chunk) } else { Err(io::Error::other("the form has too much data outside its file")) }
    }))
}

/// Reads a setting, and adds its size to `total_bytes`.
async fn text_of(mut part: Field<'_>, name: &str, total_bytes: &mut usize) -> Result<String, ProblemResponse> {
    let mut text = Vec::new();
    while let Some(chunk) = within_time(part.chunk()).await?.map_err(|error| malformed(&error))? {
        *total_bytes += chunk.len();
        if *total_bytes > MAX_SETTINGS_BYTES {
            let limit = MAX_SETTINGS_BYTES >> 20;
            return Err(too_large(format!("the parts of the form other than `file` exceed {limit} MiB")));
        }
        text.extend_from_slice(&chunk);
    }
    // `curl -F 'prompt=<template.txt'` sends a file's bytes.
    tollgate_text::decode(&text).map_err(|error| invalid(name, error.to_string()))
}

fn malformed(error: &MultipartError) -> ProblemResponse {
    bad_request(format!("failed to read the multipart form, so nothing was submitted: {}", error.body_text()))
}
