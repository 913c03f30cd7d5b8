//! Decodes and validates the requests in an uploaded file.

use std::io;

use futures::TryStreamExt;
use tollgate_api::FieldError;
use tollgate_job_files::MAX_RECORD_BYTES;
use tollgate_job_service::{JobRequestError, JobService, RawMessage, Upload};
use tollgate_jobs::{BatchId, File, MAX_MESSAGES};
use tollgate_text::{DecodeError, Encoding, TextReader};

use super::line_error::LineError;
use crate::jobs::problems::refused;
use crate::jobs::spool::{Digest, Spool, blocking};
use crate::respond::ProblemResponse;

/// Bounds of the requests that are parsed ahead of the upload. One long line may exceed the size.
const PAGE_BYTES: usize = 1 << 20;
const PAGE_REQUESTS: usize = 1_000;

/// Validation stops at this many errors, because they are stored with the batch.
const MAX_ERRORS: usize = 100;

/// An input file that is being read.
pub(super) struct Input {
    /// The unread lines, with their numbers.
    lines: Box<dyn Iterator<Item = (u64, io::Result<String>)> + Send>,
    /// The next requests. Empty at the end of the file.
    page: Vec<(u64, Result<RawMessage, LineError>)>,
    digest: Digest,
}

impl Input {
    /// Opens a file, which is in `encoding` unless it has a byte order mark.
    pub(super) async fn open(jobs: &JobService, file: &File, encoding: Encoding) -> Result<Self, ProblemResponse> {
        // The reader blocks, so it reads a local copy.
        let mut failure = None;
        let contents = jobs.file_contents(file).inspect_err(|error| failure = Some(error.clone()));
        let spool = Spool::receive(jobs, contents).await;
        // An unavailable job group must yield a status that clients retry.
        let Spool { file: copy, digest } = spool.map_err(|problem| failure.map_or(problem, refused))?;

        // The same bytes are other requests in another encoding.
        let keyed = || *blake3::keyed_hash(&digest, encoding.to_string().as_bytes()).as_bytes();
        let digest = if encoding == Encoding::UTF_8 { digest } else { keyed() };

        let lines = Box::new((1..).zip(tollgate_text::lines(TextReader::new(copy, encoding), MAX_RECORD_BYTES)));
        Ok(blocking(move || Self { lines, page: Vec::new(), digest }.with_next_page()).await)
    }

    /// Returns the model that the first request names.
    pub(super) fn model(&self) -> Option<String> {
        let (_, first) = self.page.first()?;
        let model: String = first.as_ref().ok()?.body_field("model")?.parse()?;
        (model.len() <= tollgate_api::MAX_JOB_TEXT_BYTES).then_some(model)
    }

    /// Submits all requests, or returns the validation errors and submits none.
    pub(super) async fn submit(self, mut upload: Upload) -> Result<Result<BatchId, Vec<LineError>>, JobRequestError> {
        let digest = self.digest;
        let errors = if upload.is_repeated() { Ok(Vec::new()) } else { self.push_all(&mut upload).await };
        if errors.as_ref().is_ok_and(Vec::is_empty) {
            return upload.finish(digest).await.map(|(id, _)| Ok(id));
        }
        upload.discard().await;
        errors.map(Err)
    }

    async fn push_all(mut self, upload: &mut Upload) -> Result<Vec<LineError>, JobRequestError> {
        let (mut errors, mut count) = (Vec::new(), 0);
        while !self.page.is_empty() {
            for (line, request) in std::mem::take(&mut self.page) {
                if let Some(error) = reason_to_stop(count, &errors) {
                    errors.push(error);
                    return Ok(errors);
                }
                count += 1;

                let error = match request {
                    Ok(request) => match upload.push(request).await {
                        Ok(()) => continue,
                        Err(JobRequestError::Invalid(error)) => LineError::from(error),
                        Err(error) => return Err(error),
                    },
                    Err(error) => error,
                };
                // The upload still validates later requests, but stops storing them.
                upload.reject_line(line, &error.message);
                errors.push(LineError { line: Some(line), ..error });
            }
            self = blocking(move || self.with_next_page()).await;
        }
        if count == 0 {
            errors.push(LineError::new("empty_file", "the file has no requests"));
        }
        Ok(errors)
    }

    fn with_next_page(mut self) -> Self {
        let mut bytes = 0;
        while bytes < PAGE_BYTES && self.page.len() < PAGE_REQUESTS {
            match self.lines.next() {
                None => break,
                Some((_, Ok(text))) if text.trim_ascii().is_empty() => {}
                Some((line, Ok(text))) => {
                    bytes += text.len();
                    self.page.push((line, parse(&text)));
                }
                Some((line, Err(error))) => self.page.push((line, Err(unreadable(&error)))),
            }
        }
        self
    }
}

/// Returns why no further request is read after `count` requests.
fn reason_to_stop(count: u32, errors: &[LineError]) -> Option<LineError> {
    if count == MAX_MESSAGES {
        return Some(LineError::new("too_many_tasks", &format!("the file has more than {MAX_MESSAGES} requests")));
    }
    (errors.len() == MAX_ERRORS)
        .then(|| LineError::new("too_many_errors", &format!("validation stopped after {MAX_ERRORS} invalid lines")))
}

fn unreadable(error: &io::Error) -> LineError {
    LineError::new("invalid_file_format", &DecodeError::advise_encoding(error).unwrap_or_else(|| error.to_string()))
}

fn parse(line: &str) -> Result<RawMessage, LineError> {
    if !line.trim_ascii_start().starts_with('{') {
        return Err(LineError::new("invalid_json_line", "the line is not a valid JSON object: use JSON Lines"));
    }
    let request: RawMessage = serde_json::from_str(line)?;
    let fields =
        [("custom_id", request.custom_id.is_empty()), ("url", request.url.is_none()), ("body", request.body.is_none())];
    match fields.into_iter().find(|(_, is_missing)| *is_missing) {
        Some((field, _)) => Err(FieldError::new(field, "is missing").into()),
        None => Ok(request),
    }
}
