//! Uploads of batches as one JSON document in a provider's format.
//!
//! Settings may follow the messages, so the document is spooled and parsed twice.

use std::io::Seek;

use axum::extract::Request;
use serde::de::DeserializeOwned;
use tempfile::SpooledTempFile;
use tokio::sync::mpsc;
use tollgate_api::{Problem, parse_json, parse_value};
use tollgate_job_files::{InputError, read_document};
use tollgate_job_service::{JobService, RawMessage, Upload};

use super::file::within;
use super::problems::refused;
use super::spool::{Digest, Spool, blocking, check_announced_size, unreadable};
use crate::respond::ProblemResponse;

/// Number of messages that the parser may read ahead of the upload.
const READ_AHEAD: usize = 2;

/// A document that was received.
pub(super) struct Document {
    spool: Spool,
    /// The field with the messages.
    list: &'static str,
}

impl Document {
    /// Receives a request body. `list` names the field that contains the messages.
    pub(super) async fn receive(
        jobs: &JobService,
        request: Request,
        list: &'static str,
    ) -> Result<Self, ProblemResponse> {
        check_announced_size(&request, 0)?;
        Ok(Self { spool: Spool::receive(jobs, request.into_body().into_data_stream()).await?, list })
    }

    /// Parses the batch settings, skipping the messages.
    pub(super) async fn read_frame<T: DeserializeOwned>(&mut self) -> Result<T, ProblemResponse> {
        let (mut file, list) = (std::mem::replace(&mut self.spool.file, SpooledTempFile::new(0)), self.list);
        let (frame, file) = blocking(move || (read_document(&mut file, list, &mut |_| Ok(())), file)).await;
        self.spool.file = file;
        parse_json(frame.map_err(unreadable)?.to_json().as_bytes()).map_err(|error| Problem::from(error).into())
    }

    /// Adds the messages to `upload`. Returns the hash of the document.
    pub(super) async fn upload<T>(self, upload: &mut Upload) -> Result<Digest, ProblemResponse>
    where
        T: DeserializeOwned + Into<RawMessage> + Send + 'static,
    {
        let Self { spool: Spool { mut file, digest }, list } = self;
        let (sender, mut messages) = mpsc::channel(READ_AHEAD);
        let reading = blocking(move || {
            file.rewind()?;
            read_document(&mut file, list, &mut |json| sender.blocking_send(json).map_err(|_| InputError::Aborted))
        });
        // This future owns the receiver, so a rejected message closes the channel and stops the parser.
        let taking = async move {
            let mut index = 0;
            while let Some(json) = messages.recv().await {
                let parsed = parse_value::<T>(json.get().as_bytes(), &format!("{list}[{index}]"));
                let message = parsed.map_err(Problem::from)?.into();
                upload.push(message).await.map_err(|error| refused(within(error, list, index)))?;
                index += 1;
            }
            Ok::<_, ProblemResponse>(())
        };
        let (read, taken) = futures::join!(reading, taking);
        taken?;
        read.map_err(unreadable)?;
        Ok(digest)
    }
}
