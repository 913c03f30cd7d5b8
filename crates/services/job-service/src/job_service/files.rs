//! Uploads, lists, reads and deletes batch input files.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::stream;
use tollgate_api::FieldError;
use tollgate_jobs::query::{Found, Query};
use tollgate_jobs::{
    Applied, BatchId, Change, File, FileId, NewFile, QueueName, QueueSettings, Refusal, tenant_prefix,
};
use tollgate_node::Node;

use super::{JobService, MAX_LISTED};
use crate::error::JobRequestError;
use crate::export::ResultStream;

/// Maximum file bytes per log entry.
const BYTES_AT_ONCE: usize = 384 << 10;

/// Maximum length of a file name, in characters.
const MAX_NAME_CHARACTERS: usize = 256;

/// Retention of results in a queue that is created on demand. OpenAI keeps them for 30 days, and Anthropic for 29.
const KEEP_RESULTS_MS: i64 = 30 * 24 * 60 * 60 * 1_000;

/// A file upload in progress. The file becomes visible when the upload finishes.
pub struct FileUpload {
    node: Arc<Node>,
    file: NewFile,
    part: u32,
    rest: BytesMut,
    is_finished: bool,
}

/// Deletes an unfinished upload, for example after the client disconnects.
impl Drop for FileUpload {
    fn drop(&mut self) {
        if self.part > 0 && !self.is_finished {
            let (node, id) = (Arc::clone(&self.node), self.file.id);
            // If this fails, the file expires after an hour.
            tokio::spawn(async move { drop(node.jobs().change(id.group(), Change::DeleteFile(id)).await) });
        }
    }
}

impl FileUpload {
    /// Appends bytes to the file.
    ///
    /// # Errors
    /// Fails if the file is too large or the job group does not accept the write.
    pub async fn push(&mut self, bytes: &[u8]) -> Result<(), JobRequestError> {
        self.rest.extend_from_slice(bytes);
        while self.rest.len() > BYTES_AT_ONCE {
            let part = self.rest.split_to(BYTES_AT_ONCE).freeze();
            self.send(part, false).await?;
        }
        Ok(())
    }

    /// Completes the upload and returns the file's ID. The file expires after `life`.
    ///
    /// # Errors
    /// See [`FileUpload::push`].
    pub async fn finish(mut self, life: Duration) -> Result<FileId, JobRequestError> {
        self.file.life_ms = life.as_millis() as i64;
        let rest = std::mem::take(&mut self.rest).freeze();
        self.send(rest, true).await?;
        self.is_finished = true;
        Ok(self.file.id)
    }

    async fn send(&mut self, bytes: Bytes, is_last: bool) -> Result<(), JobRequestError> {
        let change = Change::AppendFile { file: Box::new(self.file.clone()), part: self.part, bytes, is_last };
        self.part += 1;
        let changed = self.node.jobs().change(self.file.id.group(), change).await;
        match changed.map_err(|error| JobRequestError::of_change(&self.node, error))? {
            Applied::Refused(refusal) => Err(refusal.into()),
            _ => Ok(()),
        }
    }
}

impl JobService {
    /// Starts a file upload.
    ///
    /// # Errors
    /// Fails if the batch service is disabled.
    pub fn upload_file(&self, name: &str) -> Result<FileUpload, JobRequestError> {
        let file = NewFile {
            id: self.node().jobs().new_file_id()?,
            name: name.chars().take(MAX_NAME_CHARACTERS).collect(),
            tenant: self.api_service.job_tenant(&self.permissions),
            labels: self.permissions.labels(),
            life_ms: 0,
        };
        Ok(FileUpload { node: Arc::clone(self.node()), file, part: 0, rest: BytesMut::new(), is_finished: false })
    }

    /// Returns a file.
    ///
    /// # Errors
    /// Fails if the file does not exist or the caller may not see it.
    pub async fn file(&self, id: &str) -> Result<File, JobRequestError> {
        let id = file_id(id)?;
        if u32::from(id.group()) >= self.node().jobs().groups() {
            return Err(Refusal::UnknownFile.into());
        }
        let Found::Files(files) = self.node().jobs().query(id.group(), Query::File(id)).await? else {
            return Err(Refusal::UnknownFile.into());
        };
        files.into_iter().find(|file| self.sees(file)).ok_or_else(|| Refusal::UnknownFile.into())
    }

    fn sees(&self, file: &File) -> bool {
        file.is_complete && self.permissions.owns(tenant_prefix(&file.uploaded.tenant), &file.uploaded.labels)
    }

    /// Lists up to `most` files after `after`, newest first.
    ///
    /// # Errors
    /// Fails if a job group is unavailable.
    pub async fn files(&self, after: Option<&str>, most: usize) -> Result<Vec<File>, JobRequestError> {
        let (first, most) = (after.map(file_id).transpose()?, most.min(MAX_LISTED));
        let mut files = Vec::new();
        for group in 0..self.node().jobs().groups() as u8 {
            let (mut after, mut of_group) = (first, Vec::new());
            while of_group.len() < most {
                let query = Query::Files(after, MAX_LISTED);
                let Found::Files(page) = self.node().jobs().query(group, query).await? else { break };
                let Some(last) = page.last() else { break };
                after = Some(last.uploaded.id);
                of_group.extend(page.into_iter().filter(|file| self.sees(file)));
            }
            files.extend(of_group);
        }
        files.sort_by_key(|file| std::cmp::Reverse(file.uploaded.id));
        files.truncate(most);
        Ok(files)
    }

    /// Streams a file's contents.
    pub fn file_contents(&self, file: &File) -> ResultStream {
        let (node, id, parts) = (Arc::clone(self.node()), file.uploaded.id, file.parts);
        let part = move |part| {
            let node = Arc::clone(&node);
            async move {
                match node.jobs().query(id.group(), Query::FilePart(id, part)).await? {
                    Found::FilePart(Some(bytes)) => Ok(bytes),
                    _ => Err(Refusal::UnknownFile.into()),
                }
            }
        };
        stream::iter(0..parts).then(part).boxed()
    }

    /// Deletes a file.
    ///
    /// # Errors
    /// Fails if the file does not exist.
    pub async fn delete_file(&self, id: &str) -> Result<(), JobRequestError> {
        let id = self.file(id).await?.uploaded.id;
        self.change(id.group(), Change::DeleteFile(id)).await.map(drop)
    }

    /// Marks result files of an ended batch as deleted, by setting `bits` in its `deleted_outputs`.
    ///
    /// # Errors
    /// Fails if the batch does not exist or has not ended.
    pub async fn delete_result_files(&self, batch: BatchId, bits: u8) -> Result<(), JobRequestError> {
        self.find_batch(batch).await?;
        self.change(batch.group(), Change::DeleteOutput(batch, bits)).await.map(drop)
    }

    /// Creates a queue if it is missing, for compatibility APIs that have no queues.
    ///
    /// # Errors
    /// Fails if the name is invalid.
    pub async fn ensure_queue(&self, name: &str) -> Result<(), JobRequestError> {
        let queue = QueueName::new(name).map_err(|error| FieldError::new("queue", error.to_string()))?;
        if self.find_queue(&queue).await.is_ok() {
            return Ok(());
        }
        let change = Change::PutQueue {
            queue: queue.clone(),
            settings: Box::new(QueueSettings {
                keep_results_ms: KEEP_RESULTS_MS,
                // Both providers still show a batch after its results expire.
                keep_counts_ms: 2 * KEEP_RESULTS_MS,
                ..QueueSettings::default()
            }),
            exists: Some(false),
        };
        match self.change(self.node().jobs().group_of(&queue)?, change).await {
            Ok(_) | Err(JobRequestError::Refused(Refusal::QueueExists)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Parses a file ID. A malformed ID is reported as an unknown file.
fn file_id(id: &str) -> Result<FileId, JobRequestError> {
    id.parse().map_err(|_| Refusal::UnknownFile.into())
}
