//! Lists uploaded files and result files together, by creation time.

use std::collections::BTreeMap;

use axum::{Extension, Json};
use serde_json::Value;
use tollgate_job_service::{JobRequestError, JobService};
use tollgate_jobs::{File, FileId, Refusal};

use super::batches::page;
use super::files::{INPUT_PURPOSE, shown};
use super::origin::Origin;
use super::result_file::{Kind, OUTPUT_PURPOSE, ResultFile, Sizes};
use crate::jobs::authorized_jobs::AuthorizedJobs;
use crate::jobs::problems::refused;
use crate::jobs::protocol::page_size;
use crate::parameters::Parameters;
use crate::respond::{ProblemResponse, bad_field};

/// Maximum and default page size.
const MAX_LISTED: usize = 10_000;

/// Number of files or batches per read.
const SCANNED_AT_ONCE: usize = 1_000;

/// A page ends early after this many bytes were read to measure result files.
const MAX_MEASURED_BYTES: u64 = 256 << 20;

/// The sort key of a file. A file ID starts with its creation time, and the text breaks ties between result files.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
struct Position(FileId, String);

impl Position {
    fn of_upload(id: FileId) -> Self {
        Self(id, String::new())
    }

    fn of_result(created_unix_ms: i64, id: String) -> Self {
        Self(FileId::new(created_unix_ms, 0, 0), id)
    }

    /// Locates a cursor. Its file need not exist, because clients delete files while they iterate.
    async fn of_cursor(jobs: &JobService, id: String) -> Result<Self, ProblemResponse> {
        let Some((_, batch)) = Kind::parse(&id) else {
            return id.parse().map(Self::of_upload).map_err(|_| bad_field("after", "must be the ID of a file"));
        };
        let ended_unix_ms = match jobs.stored_batch(&batch.to_string()).await {
            Err(JobRequestError::Refused(Refusal::UnknownBatch)) => None,
            found => found.map_err(refused)?.1.ended_unix_ms,
        };
        Ok(Self::of_result(ended_unix_ms.unwrap_or(batch.unix_ms()), id))
    }
}

enum Entry {
    Upload(File),
    Result(ResultFile),
}

/// Selects the first `limit` files after a cursor.
struct Selection {
    after: Option<Position>,
    is_ascending: bool,
    limit: usize,
    entries: BTreeMap<Position, Entry>,
    has_more: bool,
}

/// Lists files, newest first by default.
pub(super) async fn list(
    AuthorizedJobs(jobs): AuthorizedJobs,
    Extension(sizes): Extension<Sizes>,
    parameters: Parameters,
) -> Result<Json<Value>, ProblemResponse> {
    let [after, limit, purpose, order, _] = parameters.only(["after", "limit", "purpose", "order", "api-version"])?;
    let is_ascending = match order.as_deref() {
        None | Some("desc") => false,
        Some("asc") => true,
        Some(_) => return Err(bad_field("order", "must be `asc` or `desc`")),
    };
    let limit = page_size(limit.as_deref(), MAX_LISTED)?.unwrap_or(MAX_LISTED);
    let after = match after {
        Some(id) => Some(Position::of_cursor(&jobs, id).await?),
        None => None,
    };

    let mut selection = Selection { after, is_ascending, limit, entries: BTreeMap::new(), has_more: false };
    if matches!(purpose.as_deref(), None | Some(INPUT_PURPOSE)) {
        selection.add_uploads(&jobs).await.map_err(refused)?;
    }
    if matches!(purpose.as_deref(), None | Some(OUTPUT_PURPOSE)) {
        selection.add_results(&jobs).await.map_err(refused)?;
    }
    selection.into_page(&jobs, &sizes).await.map(Json).map_err(refused)
}

impl Selection {
    fn add(&mut self, position: Position, entry: Entry) {
        let follows = |after: &Position| if self.is_ascending { position > *after } else { position < *after };
        if self.after.as_ref().is_none_or(follows) {
            self.entries.insert(position, entry);
        }
        if self.entries.len() > self.limit {
            drop(if self.is_ascending { self.entries.pop_last() } else { self.entries.pop_first() });
            self.has_more = true;
        }
    }

    async fn add_uploads(&mut self, jobs: &JobService) -> Result<(), JobRequestError> {
        let mut after = None::<String>;
        loop {
            let files = jobs.files(after.as_deref(), SCANNED_AT_ONCE).await?;
            after = files.get(SCANNED_AT_ONCE - 1).map(|file| file.uploaded.id.to_string());
            for file in files {
                self.add(Position::of_upload(file.uploaded.id), Entry::Upload(file));
            }
            if after.is_none() {
                return Ok(());
            }
        }
    }

    async fn add_results(&mut self, jobs: &JobService) -> Result<(), JobRequestError> {
        let mut after = None::<String>;
        loop {
            let batches =
                jobs.stored_batches(after.as_deref(), SCANNED_AT_ONCE, |batch| Origin::of(batch).is_some()).await?;
            after = batches.get(SCANNED_AT_ONCE - 1).map(|(batch, _)| batch.submitted.id.to_string());
            for (batch, progress) in &batches {
                for file in Kind::ALL.into_iter().filter_map(|kind| ResultFile::of(kind, batch.submitted.id, progress))
                {
                    self.add(Position::of_result(file.created_unix_ms, file.id()), Entry::Result(file));
                }
            }
            if after.is_none() {
                return Ok(());
            }
        }
    }

    async fn into_page(mut self, jobs: &JobService, sizes: &Sizes) -> Result<Value, JobRequestError> {
        let (mut files, mut measured_bytes) = (Vec::new(), 0);
        while measured_bytes < MAX_MEASURED_BYTES {
            let next = if self.is_ascending { self.entries.pop_first() } else { self.entries.pop_last() };
            match next {
                None => break,
                Some((_, Entry::Upload(file))) => files.push(shown(&file)),
                Some((_, Entry::Result(file))) => {
                    let is_cached = file.cached_size(sizes).is_some();
                    let bytes = match file.size(jobs, sizes).await {
                        // The file was removed after it was selected.
                        Err(JobRequestError::Refused(Refusal::UnknownBatch | Refusal::ResultsExpired)) => continue,
                        size => size?,
                    };
                    measured_bytes += if is_cached { 0 } else { file.request_bytes + bytes };
                    files.push(file.shown(bytes));
                }
            }
        }
        Ok(page(&files, self.has_more || !self.entries.is_empty()))
    }
}
