//! Parses an uploaded file on a blocking thread, and adds its messages to a batch.

use std::panic::{AssertUnwindSafe, catch_unwind};

use tempfile::SpooledTempFile;
use tokio::sync::{Semaphore, mpsc};
use tollgate_api::{FilePreview, Problem, parse_value};
use tollgate_job_files::{InputError, InputOptions, Item, Preview, Summary, is_workbook};
use tollgate_job_service::{JobRequestError, JobService, RawMessage, Submitted, Upload, UploadLine};

use super::form::Form;
use super::problems::refused;
use super::settings::Settings;
use super::spool::{Digest, Spool, blocking, invalid, unreadable};
use crate::respond::ProblemResponse;

/// Size at which parsed messages are handed over. A thread switch per message would dominate the upload.
const CHUNK_BYTES: usize = 256 << 10;

/// Maximum number of rows in a file. Invalid rows do not count toward the limit of a batch.
const MAX_ROWS: usize = 1_000_000;

/// Limits the workbooks that are open, because each holds its strings in memory. Further uploads wait.
static WORKBOOKS: Semaphore = Semaphore::const_new(2);

/// An upload that has all its messages and is not yet committed.
pub(super) struct Loaded {
    pub(super) upload: Upload,
    pub(super) digest: Digest,
    /// How the file was read.
    pub(super) notes: Vec<String>,
}

pub(super) async fn load(jobs: &JobService, submitted: Submitted, form: Form) -> Result<Loaded, ProblemResponse> {
    let Form { spool: Spool { file, digest }, settings, media_type } = form;
    let options = settings.input_options(media_type)?;

    // The parser waits while a chunk is queued, and stops when the receiver is dropped.
    let (sender, chunks) = mpsc::channel(1);
    let parsing = read_with(file, move |file| parse(file, &options, &sender));
    let mut upload = None;
    let (summary, taken) = futures::join!(parsing, take(jobs, submitted, &settings, chunks, &mut upload));

    match taken.and_then(|notes| Ok((summary.map_err(unreadable)?, notes))) {
        Ok((summary, notes)) => {
            let upload = upload.expect("every file starts with a layout");
            let notes = [summary.notes, notes, upload.notes()].concat();
            Ok(Loaded { upload, digest: settings.digest(digest, summary.format), notes })
        }
        Err(problem) => {
            if let Some(upload) = upload {
                upload.discard().await;
            }
            Err(problem)
        }
    }
}

/// Returns the columns and first rows of a file.
pub(super) async fn first_rows(form: Form) -> Result<FilePreview, ProblemResponse> {
    let options = form.settings.input_options(form.media_type)?;
    let read = read_with(form.spool.file, move |file| tollgate_job_files::preview(file, &options)).await;
    read.map(|Preview { columns, rows }| FilePreview { columns, rows }).map_err(unreadable)
}

/// Runs a file's parser on a blocking thread.
async fn read_with<T: Send + 'static>(
    mut file: SpooledTempFile,
    parser: impl FnOnce(SpooledTempFile) -> Result<T, InputError> + Send + 'static,
) -> Result<T, InputError> {
    let permit = if is_workbook(&mut file)? { WORKBOOKS.acquire().await.ok() } else { None };
    blocking(move || {
        let _permit = permit;
        // A workbook parser may panic on a damaged file.
        catch_unwind(AssertUnwindSafe(|| parser(file)))
            .unwrap_or_else(|_| Err(InputError::Invalid { field: "file", problem: "is damaged".to_owned() }))
    })
    .await
}

fn parse(
    file: SpooledTempFile,
    options: &InputOptions,
    sender: &mpsc::Sender<Vec<Item>>,
) -> Result<Summary, InputError> {
    let send = |chunk| sender.blocking_send(chunk).map_err(|_| InputError::Aborted);
    let (mut chunk, mut bytes, mut rows) = (Vec::new(), 0, 0);
    let summary = tollgate_job_files::read(file, options, &mut |item| {
        if let Item::Message { json: text, .. } | Item::Invalid { problem: text, .. } = &item {
            bytes += size_of::<Item>() + text.len();
            rows += 1;
        }
        if rows > MAX_ROWS {
            return Err(InputError::TooLarge(format!("the file has more than {MAX_ROWS} rows")));
        }
        chunk.push(item);
        if bytes >= CHUNK_BYTES {
            bytes = 0;
            send(std::mem::take(&mut chunk))?;
        }
        Ok(())
    })?;
    send(chunk).map(|()| summary)
}

/// Starts `upload` from the file's layout and adds the messages. Returns notes about the settings.
async fn take(
    jobs: &JobService,
    submitted: Submitted,
    settings: &Settings,
    mut chunks: mpsc::Receiver<Vec<Item>>,
    upload: &mut Option<Upload>,
) -> Result<Vec<String>, ProblemResponse> {
    let mut items = chunks.recv().await.unwrap_or_default().into_iter();
    // Without a layout the parser has failed, and the caller reports its error.
    let Some(Item::Layout(layout)) = items.next() else { return Ok(Vec::new()) };
    let (request, notes) = settings.request(&layout.settings)?;
    let skips_invalid = settings.skips_invalid();
    let submitted = Submitted { request, skips_invalid, columns: layout.columns, ..submitted };
    let upload = upload.insert(jobs.submit(submitted).await.map_err(refused)?);

    // An error in a JSON list is reported by its path, and any other by its line.
    let has_paths = layout.is_list && !skips_invalid;
    let path = |number: u64| format!("messages[{}]", number - 1);
    loop {
        for item in items {
            match item {
                Item::Message { number, json } if has_paths => {
                    let message: RawMessage = parse_value(json.as_bytes(), &path(number)).map_err(Problem::from)?;
                    let pushed = upload.push(message).await;
                    pushed.map_err(|error| refused(within(error, "messages", number as usize - 1)))?;
                }
                Item::Message { number, json } => {
                    upload.push_line(UploadLine { number, text: &json }).await.map_err(refused)?;
                }
                Item::Invalid { number, problem } if has_paths => return Err(invalid(&path(number), problem)),
                Item::Invalid { number, problem } => upload.reject_line(number, &problem),
                Item::Layout(_) => unreachable!("a file has one layout"),
            }
        }
        let Some(chunk) = chunks.recv().await else { return Ok(notes) };
        items = chunk.into_iter();
    }
}

/// Prefixes the field of a validation error with the message's index in `list`.
pub(crate) fn within(error: JobRequestError, list: &str, index: usize) -> JobRequestError {
    match error {
        JobRequestError::Invalid(error) => JobRequestError::Invalid(error.within(format!("{list}[{index}]"))),
        other => other,
    }
}
