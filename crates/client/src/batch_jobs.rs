//! Async methods that submit batch jobs and download their results.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use tollgate_api::{BatchAnswer, BatchEstimate, ResultList, ResumeRequest};

use crate::api::Api;
use crate::call::Call;
use crate::error::Error;
use crate::target::Target;

/// Time allowed for processing the largest batch in one call, in milliseconds.
const BATCH_MS: u64 = 300_000;

impl<T: Target> Api<T> {
    /// Submits a file to a queue as a batch.
    ///
    /// # Errors
    /// See [`Api`]. To retry after an error without submitting twice, set [`BatchFile::idempotency_key`].
    pub async fn submit_file(&self, queue: &str, file: &BatchFile) -> Result<BatchAnswer, Error> {
        self.send(&file.call(queue)).await?.answer()
    }

    /// Validates a file and estimates its tokens and cost, without submitting it.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn estimate_file(&self, queue: &str, file: &BatchFile) -> Result<BatchEstimate, Error> {
        self.send(&file.call(queue).into_estimate()).await?.answer()
    }

    /// Returns a batch and its progress.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn batch(&self, id: &str) -> Result<BatchAnswer, Error> {
        self.send(&Call::batch(id)).await?.answer()
    }

    /// Cancels a batch. Messages that are already running may finish.
    ///
    /// # Errors
    /// See [`Api`].
    pub async fn cancel_batch(&self, id: &str) -> Result<BatchAnswer, Error> {
        self.send(&Call::cancel_batch(id)).await?.answer()
    }

    /// Runs the unfinished messages of a cancelled or expired batch.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::Refused`] with 410 if the results have expired.
    pub async fn resume_batch(&self, id: &str, request: &ResumeRequest) -> Result<BatchAnswer, Error> {
        self.send(&Call { wait_ms: BATCH_MS, ..Call::resume_batch(id, request) }).await?.answer()
    }

    /// Returns a batch's results so far. Parsing sorts JSON keys and rounds very large numbers;
    /// [`Api::download_batch_results`] preserves both.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::Refused`] with 410 if the results have expired.
    pub async fn batch_results(&self, id: &str) -> Result<ResultList, Error> {
        self.send(&ResultOptions::new("json").call(id)).await?.answer()
    }

    /// Returns a batch's results so far as the contents of a file.
    ///
    /// # Errors
    /// See [`Api`]; [`Error::Refused`] with 410 if the results have expired.
    pub async fn download_batch_results(&self, id: &str, options: &ResultOptions) -> Result<Vec<u8>, Error> {
        let reply = self.send(&options.call(id)).await?;
        reply.succeeded()?;
        Ok(reply.body.into())
    }
}

/// A CSV, TSV, xlsx, text, JSON or JSON Lines file of prompts, with the settings of its batch.
#[derive(Clone)]
#[must_use]
pub struct BatchFile {
    content: Bytes,
    settings: BTreeMap<String, String>,
    idempotency_key: Option<String>,
}

impl BatchFile {
    /// Creates an upload. The node detects the format from the file's name and content.
    pub fn new(name: &str, content: impl Into<Vec<u8>>) -> Self {
        Self { content: content.into().into(), settings: BTreeMap::new(), idempotency_key: None }
            .setting("filename", name)
    }

    /// Sets a setting of the HTTP upload, such as `column`, `prompt` or `max_cost_micros`. The node rejects unknown names.
    pub fn setting(mut self, name: &str, value: impl fmt::Display) -> Self {
        self.settings.insert(name.to_owned(), value.to_string());
        self
    }

    /// Makes a repeated submission return the same batch.
    pub fn idempotency_key(self, key: &str) -> Self {
        Self { idempotency_key: Some(key.to_owned()), ..self }
    }

    fn call(&self, queue: &str) -> Call {
        let call = Call::submit_file(queue, self.content.clone(), Vec::from_iter(self.settings.clone()));
        Call { wait_ms: BATCH_MS, idempotency_key: self.idempotency_key.clone().or(call.idempotency_key), ..call }
    }
}

/// Omits the settings, which may include a webhook secret.
impl fmt::Debug for BatchFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("BatchFile").field("bytes", &self.content.len()).finish_non_exhaustive()
    }
}

/// The format and options of downloaded results.
#[derive(Clone, Debug)]
#[must_use]
pub struct ResultOptions {
    format: String,
    keeps_columns: bool,
    has_bom: bool,
}

impl ResultOptions {
    /// Selects `json`, `jsonl`, `csv` or `xlsx`.
    pub fn new(format: &str) -> Self {
        Self { format: format.to_owned(), keeps_columns: false, has_bom: false }
    }

    /// Starts each CSV or xlsx row with the cells of the uploaded table.
    pub fn keep_columns(self) -> Self {
        Self { keeps_columns: true, ..self }
    }

    /// Starts CSV with a byte order mark, so that Excel reads it as UTF-8.
    pub fn bom(self) -> Self {
        Self { has_bom: true, ..self }
    }

    fn call(&self, id: &str) -> Call {
        let mut call = Call { wait_ms: BATCH_MS, ..Call::batch_results(id, &self.format) };
        let flags = [self.keeps_columns.then_some("keep_columns"), self.has_bom.then_some("bom")];
        call.query.extend(flags.into_iter().flatten().map(|name| (name.to_owned(), "true".to_owned())));
        call
    }
}
