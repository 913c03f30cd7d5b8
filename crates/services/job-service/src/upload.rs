//! Validates a batch's messages and uploads them to its job group in bounded log entries.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use tollgate_api::{BatchEstimate, FieldError, InvalidLine};
use tollgate_jobs::{
    Applied, BatchId, Change, Completion, IdempotencyKey, MAX_BATCH_BYTES, MAX_MESSAGE_BYTES, MAX_MESSAGES, NewBatch,
    NewMessage, Refusal,
};
use tollgate_llm::text_bytes;
use tollgate_llm_proxy::Forecast;
use tollgate_node::Node;

use crate::admission::Admission;
use crate::conversation::{operation_of, to_body, versioned};
use crate::documents;
use crate::error::JobRequestError;
use crate::message::{RawMessage, parse_line};

/// Message bytes per log entry. A larger message is split into parts.
const BYTES_AT_ONCE: usize = 384 << 10;

/// Maximum messages per log entry. Even a small message takes time to apply.
const MESSAGES_AT_ONCE: usize = 2_000;

/// Maximum number of invalid lines that are reported individually.
const INVALID_LINES_TOLD: usize = 100;

/// Maximum length of the error message for one line.
const MAX_ERROR_CHARACTERS: usize = 300;

/// Approximate number of bytes per token.
const BYTES_PER_TOKEN: usize = 4;

/// A line of an upload.
#[derive(Clone, Copy, Debug)]
pub struct UploadLine<'a> {
    /// The line number, starting at 1.
    pub number: u64,
    /// The line's contents.
    pub text: &'a str,
}

/// The invalid lines that an upload skipped.
#[derive(Debug, Default)]
pub struct SkippedLines {
    /// The first 100 skipped lines.
    pub lines: Vec<InvalidLine>,
    /// The total number of skipped lines.
    pub count: u64,
}

/// An upload's idempotency key.
pub(crate) struct UploadKey {
    /// The key, scoped to its tenant.
    pub(crate) key: String,
    /// The batch ID and hash of an earlier submission with this key. If set, nothing is uploaded.
    pub(crate) known: Option<(BatchId, [u8; 32])>,
}

/// Validation rules of an upload, and defaults for its messages.
pub(crate) struct UploadRules {
    pub(crate) admission: Admission,
    /// Whether the batch has a system prompt.
    pub(crate) has_system_prompt: bool,
    /// The size of the batch's settings that each message inherits.
    pub(crate) inherited_bytes: usize,
    /// Whether invalid lines are skipped.
    pub(crate) skips_invalid: bool,
    /// If set, every message must use this API path and have a unique `custom_id`.
    pub(crate) endpoint: Option<String>,
    /// The batch's explicit priority, if any.
    pub(crate) priority: Option<u8>,
    /// The batch's earliest start time, in Unix milliseconds.
    pub(crate) not_before_ms: i64,
}

/// A batch upload in progress. The batch becomes visible when the upload finishes.
pub struct Upload {
    node: Arc<Node>,
    batch: NewBatch,
    key: Option<UploadKey>,
    has_begun: bool,
    sent: u32,
    /// Messages buffered for the next log entry, each with its earliest start time.
    waiting: Vec<(NewMessage, i64)>,
    waiting_bytes: usize,
    total_bytes: u64,
    has_prompts: bool,
    has_bodies: bool,
    custom_ids: BTreeSet<String>,
    rules: UploadRules,
    invalid: Vec<InvalidLine>,
    invalid_count: u64,
}

impl Upload {
    pub(crate) fn new(node: Arc<Node>, batch: NewBatch, key: Option<UploadKey>, rules: UploadRules) -> Self {
        Self {
            node,
            batch,
            key,
            has_begun: false,
            sent: 0,
            waiting: Vec::new(),
            waiting_bytes: 0,
            total_bytes: 0,
            has_prompts: false,
            has_bodies: false,
            custom_ids: BTreeSet::new(),
            rules,
            invalid: Vec::new(),
            invalid_count: 0,
        }
    }

    /// Returns whether the idempotency key was already used. If so, only the body's hash needs checking.
    pub fn is_repeated(&self) -> bool {
        self.key.as_ref().is_some_and(|key| key.known.is_some())
    }

    /// Returns a note if some of the messages so far do not inherit all model settings.
    pub fn notes(&self) -> Vec<String> {
        let has_settings = self.rules.has_system_prompt || self.rules.admission.has_queue_defaults();
        let note = "messages with a `body` inherit neither a system prompt nor the queue's parameters";
        (self.has_bodies && has_settings).then(|| note.to_owned()).into_iter().collect()
    }

    /// Adds a line of JSON. Invalid lines are collected and reported at the end.
    ///
    /// # Errors
    /// Fails if the job group does not accept the write.
    pub fn push_line<'a>(&'a mut self, line: UploadLine<'a>) -> BoxFuture<'a, Result<(), JobRequestError>> {
        Box::pin(async move {
            if line.text.trim_ascii().is_empty() || self.is_repeated() {
                return Ok(());
            }
            // Drop the parser's line number: the error is reported with its line in the upload.
            let parsed =
                parse_line(line.text.trim_ascii()).map_err(|error| error.replace(" at line 1 column ", " at column "));
            let taken = match parsed {
                Ok(message) => self.add(message).map_err(|error| error.to_string()),
                Err(error) => Err(error),
            };
            if let Err(error) = taken {
                self.reject_line(line.number, &error);
            }
            self.send_full().await
        })
    }

    /// Records an invalid line, to be reported at the end.
    pub fn reject_line(&mut self, number: u64, error: &str) {
        self.invalid_count += 1;
        if self.invalid.len() < INVALID_LINES_TOLD {
            // Truncate the error, which may quote the entire input.
            let error = error.chars().take(MAX_ERROR_CHARACTERS).collect();
            self.invalid.push(InvalidLine { line: number, error });
        }
    }

    /// Adds a message.
    ///
    /// # Errors
    /// Fails if the message is invalid or the job group does not accept the write.
    pub fn push(&mut self, message: RawMessage) -> BoxFuture<'_, Result<(), JobRequestError>> {
        Box::pin(async move {
            if self.is_repeated() {
                return Ok(());
            }
            self.add(message)?;
            self.send_full().await
        })
    }

    fn add(&mut self, mut message: RawMessage) -> Result<(), FieldError> {
        let takes_system_prompt = message.prompt.is_some() || message.messages.is_some();
        to_body(&mut message, &self.batch.options.defaults, &self.rules.admission.settings)?;
        message.validate()?;
        // A stored message has the versioned path.
        message.url = message.url.as_deref().map(versioned);
        operation_of(message.url.as_deref())?;
        if !message.cells.is_empty() && self.batch.options.columns.is_empty() {
            return Err(FieldError::new("cells", "is reserved for the rows of a table: use `supportive_variable`"));
        }
        if message.destination.is_some() {
            return Err(FieldError::new(
                "destination",
                "is reserved: name a provider in `model`, as in `openai/gpt-4o`",
            ));
        }
        if let Some(endpoint) = &self.rules.endpoint {
            if message.url != Some(versioned(endpoint)) {
                return Err(FieldError::new("url", format!("must be {endpoint}, the batch's endpoint")));
            }
            if message.custom_id.is_empty() {
                return Err(FieldError::new("custom_id", "is missing"));
            }
        }
        if self.custom_ids.contains(&message.custom_id) {
            return Err(FieldError::new("custom_id", format!("{:?} is used by another message", message.custom_id)));
        }
        let not_before_ms = documents::unix_ms(message.not_before.as_deref())?;
        message.priority = message.priority.or(self.rules.priority);
        message.destination = self.rules.admission.destination_of(&self.node, &message);
        let payload = serde_json::to_vec(&message).expect("a message serializes to JSON");
        if payload.len() > MAX_MESSAGE_BYTES {
            let field = if message.body.is_some() { "body" } else { "prompt" };
            return Err(FieldError::new(
                field,
                format!("makes the message larger than {} MiB", MAX_MESSAGE_BYTES >> 20),
            ));
        }
        self.rules.admission.admit(&self.node, &self.batch, &message)?;

        // Stop tracking IDs at the maximum, because the upload will be rejected anyway.
        if !message.custom_id.is_empty() && self.custom_ids.len() < MAX_MESSAGES as usize {
            self.custom_ids.insert(message.custom_id.clone());
        }
        self.has_prompts |= takes_system_prompt;
        self.has_bodies |= message.body.is_some();
        let tokens = estimated_tokens(&message, &payload, self.rules.inherited_bytes);
        self.total_bytes += payload.len() as u64;
        self.waiting_bytes += payload.len();
        let new = NewMessage {
            custom_id: message.custom_id,
            key: message.key,
            priority: message.priority,
            delay_ms: 0,
            tokens,
            payload: payload.into(),
        };
        self.waiting.push((new, not_before_ms));
        Ok(())
    }

    /// Sends the buffered messages if they fill an entry. After an invalid line that is not skipped, sends nothing.
    async fn send_full(&mut self) -> Result<(), JobRequestError> {
        // Dry runs and rejected uploads never wait for a commit, and must not monopolize the thread.
        tokio::task::coop::consume_budget().await;
        let is_refused = self.invalid_count > 0 && !self.rules.skips_invalid;
        if is_refused {
            self.waiting.clear();
            self.waiting_bytes = 0;
        }
        let is_full = self.waiting_bytes >= BYTES_AT_ONCE || self.waiting.len() >= MESSAGES_AT_ONCE;
        if is_full { self.send(None).await } else { Ok(()) }
    }

    async fn send(&mut self, completion: Option<Completion>) -> Result<(), JobRequestError> {
        self.check_size()?;
        if self.rules.admission.estimate.is_some() {
            self.sent += std::mem::take(&mut self.waiting).len() as u32;
            self.waiting_bytes = 0;
            return Ok(());
        }

        // A large last message is split, and the batch must not complete before all its parts are sent.
        let last = self.sent + self.waiting.len() as u32;
        let rest = self.waiting.last_mut().map(|(last, _)| {
            let first = last.payload.split_to(BYTES_AT_ONCE.min(last.payload.len()));
            std::mem::replace(&mut last.payload, first)
        });
        let rest = rest.unwrap_or_default();
        // Delays are relative to the log entry, so compute them just before sending it.
        let now_ms = self.node.wall_ms();
        let delay_ms = |not_before_ms: i64| not_before_ms.saturating_sub(now_ms).max(0);
        let messages = std::mem::take(&mut self.waiting).into_iter();
        let messages = messages.map(|(message, at)| NewMessage { delay_ms: delay_ms(at), ..message }).collect();
        let from = self.sent;
        self.sent = last;
        self.waiting_bytes = 0;
        let completes = completion.clone().filter(|_| rest.is_empty());
        if self.has_begun {
            self.change(Change::Append { batch: self.batch.id, from, messages, completion: completes }).await?;
        } else {
            self.has_begun = true;
            let batch = Box::new(NewBatch { delay_ms: delay_ms(self.rules.not_before_ms), ..self.batch.clone() });
            self.change(Change::Submit { batch, messages, completion: completes }).await?;
        }
        if rest.is_empty() {
            return Ok(());
        }
        self.send_parts(last - 1, rest).await?;
        if completion.is_some() {
            let (batch, messages) = (self.batch.id, Vec::new());
            self.change(Change::Append { batch, from: last, messages, completion }).await?;
        }
        Ok(())
    }

    async fn send_parts(&mut self, index: u32, mut rest: Bytes) -> Result<(), JobRequestError> {
        let message = self.batch.id.message(index);
        for part in 1.. {
            if rest.is_empty() {
                break;
            }
            let bytes = rest.split_to(BYTES_AT_ONCE.min(rest.len()));
            self.change(Change::AppendPayload { message, part, bytes }).await?;
        }
        Ok(())
    }

    async fn change(&mut self, change: Change) -> Result<(), JobRequestError> {
        let changed = self.node.jobs().change(self.batch.id.group(), change).await;
        match changed.map_err(|error| JobRequestError::of_change(&self.node, error))? {
            // If the idempotency key was already used, this is the earlier batch's ID.
            Applied::Submitted(id) => {
                self.batch.id = id;
                Ok(())
            }
            Applied::Refused(refusal) => Err(refusal.into()),
            _ => Ok(()),
        }
    }

    /// Completes the upload, and returns the batch ID and the skipped lines. If the idempotency key was already used
    /// with the same body `digest`, returns the existing batch.
    ///
    /// # Errors
    /// Fails on invalid lines that are not skipped, or if the job group does not accept the write.
    pub async fn finish(mut self, digest: [u8; 32]) -> Result<(BatchId, SkippedLines), JobRequestError> {
        if let Some((batch, known)) = self.key.as_ref().and_then(|key| key.known) {
            return if known == digest { Ok((batch, SkippedLines::default())) } else { Err(Refusal::KeyReused.into()) };
        }
        if let Err(error) = self.check_complete() {
            self.discard().await;
            return Err(error);
        }
        let idempotency = self.key.as_ref().map(|key| IdempotencyKey { key: key.key.clone(), digest });
        if let Err(error) = self.send(Some(Completion { idempotency })).await {
            self.discard().await;
            return Err(error);
        }
        self.has_begun = false;
        Ok((self.batch.id, SkippedLines { lines: std::mem::take(&mut self.invalid), count: self.invalid_count }))
    }

    /// Completes a dry run.
    ///
    /// # Errors
    /// Fails if a submission of the same messages would be invalid or too large.
    ///
    /// # Panics
    /// Panics if the upload is not a dry run.
    pub async fn estimate(mut self) -> Result<BatchEstimate, JobRequestError> {
        self.check_complete()?;
        self.check_size()?;
        let mut totals = self.rules.admission.estimate.take().expect("only a dry run is estimated");
        let forecast = self.rules.admission.forecast.take().expect("a dry run has a forecast");
        let Forecast { rounds, least_cap, warnings } = forecast.predict(self.batch.options.max_cost_micros).await;
        totals.warnings = warnings;
        if totals.uses_batch_api {
            totals.batch_api_rounds = rounds;
            totals.notes.extend(least_cap.map(|tokens| {
                format!("responses without `max_tokens` are capped to save rounds, at {tokens} tokens or more")
            }));
        }
        Ok(BatchEstimate { skipped: std::mem::take(&mut self.invalid), skipped_count: self.invalid_count, ..totals })
    }

    fn check_size(&self) -> Result<(), Refusal> {
        let fits =
            self.sent as usize + self.waiting.len() <= MAX_MESSAGES as usize && self.total_bytes <= MAX_BATCH_BYTES;
        if fits { Ok(()) } else { Err(Refusal::TooLarge) }
    }

    /// Applies the rules that depend on all messages.
    fn check_complete(&mut self) -> Result<(), JobRequestError> {
        let has_messages = self.sent > 0 || !self.waiting.is_empty();
        if self.invalid_count > 0 && !(self.rules.skips_invalid && has_messages) {
            let (lines, count) = (std::mem::take(&mut self.invalid), self.invalid_count);
            return Err(JobRequestError::InvalidLines { lines, count });
        }
        if !has_messages {
            return Err(FieldError::new("messages", "must have at least one message").into());
        }
        if self.rules.has_system_prompt && !self.has_prompts {
            return Err(FieldError::new("system_prompt", "requires `prompt` messages: move it into each `body`").into());
        }
        Ok(())
    }

    /// Submits an empty batch, which ends immediately.
    ///
    /// # Errors
    /// Fails if the job group does not accept the write.
    pub(crate) async fn finish_empty(mut self) -> Result<BatchId, JobRequestError> {
        self.send(Some(Completion::default())).await?;
        self.has_begun = false;
        Ok(self.batch.id)
    }

    /// Aborts the upload and releases its quota.
    pub async fn discard(mut self) {
        if std::mem::take(&mut self.has_begun) {
            drop(self.node.jobs().change(self.batch.id.group(), Change::Discard(self.batch.id)).await);
        }
    }
}

/// Estimates a message's input tokens for quotas and fair scheduling. An image counts far less than its size.
fn estimated_tokens(message: &RawMessage, payload: &[u8], inherited_bytes: usize) -> u32 {
    let bytes = if message.body.is_some() { text_bytes(payload) } else { payload.len() };
    let unsent: usize = message.cells.iter().map(String::len).sum();
    u32::try_from((bytes.saturating_sub(unsent) + inherited_bytes) / BYTES_PER_TOKEN).unwrap_or(u32::MAX).max(1)
}

/// Discards an unfinished upload and releases its quota.
impl Drop for Upload {
    fn drop(&mut self) {
        if self.has_begun {
            let (node, id) = (Arc::clone(&self.node), self.batch.id);
            // If this fails, the upload expires after an hour.
            tokio::spawn(async move { drop(node.jobs().change(id.group(), Change::Discard(id)).await) });
        }
    }
}
