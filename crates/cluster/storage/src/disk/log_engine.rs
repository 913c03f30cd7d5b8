//! Wraps raft-engine: verifies the log before opening it, converts panics to errors, and distinguishes a full disk from
//! a failed one.

use std::any::Any;
use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use raft_engine::{Config, Engine, ReadableSize, RecoveryMode};

use super::data_directory::DataDirectory;
use super::log_encoding::{self, StoredEntry, StoredGroup};
use super::log_files::LogFiles;
use super::log_record::{RECORD_NUMBER_GROUP, RECORD_NUMBER_KEY};
use super::sync_mark::SyncMark;
use super::{DiskOptions, OpenError, OpenWarning, durable, log_scan};
use crate::log_bounds::LogBounds;
use crate::{GroupId, LogBatch};

/// The log files of all groups. One thread writes, and any thread may read. A thread must read from only one engine,
/// because raft-engine's thread-local block cache does not distinguish engines.
pub(super) struct LogEngine {
    engine: Engine<LogFiles>,
    pub(super) mark: Arc<SyncMark>,
}

/// The log state recovered at startup.
#[derive(Debug, Default)]
pub(super) struct RecoveredLog {
    pub(super) groups: BTreeMap<GroupId, StoredGroup>,
    /// The number that the next record gets.
    pub(super) next_record: u64,
    pub(super) warnings: Vec<OpenWarning>,
}

/// An error from writing the log.
#[derive(Debug)]
pub(super) enum WriteError {
    /// The disk is full. Nothing was written, so the write can be retried.
    Full(String),
    /// The outcome is unknown. Further writes are unsafe.
    Failed(String),
}

impl LogEngine {
    /// Verifies and opens a data directory's log, or creates an empty one.
    pub(super) fn open(data: &DataDirectory, options: &DiskOptions) -> Result<(Self, RecoveredLog), OpenError> {
        let (directory, mark) = (&data.log(), &data.sync_mark());
        let config = config(directory, options)?;

        // The log is created before the snapshot directory, so a missing log here means data loss.
        if data.state().exists() && log_scan::newest_file(directory)?.is_none() {
            let reason = "all log files are missing".to_owned();
            return Err(OpenError::DamagedLog { file: directory.clone(), offset: 0, reason });
        }
        let (mark, synced) = SyncMark::open(mark).map_err(|error| OpenError::from_io(mark, error))?;
        let verified = log_scan::verify(directory, synced)?;
        wait_for_lock(directory);
        let opened = guarded(|| Engine::open_with_file_system(config, Arc::new(LogFiles)));
        let opened = opened.unwrap_or_else(|panic| Err(other_error(panic)));
        let engine = opened.map_err(|error| open_error(directory, error))?;
        // raft-engine does not sync the directory entry of its first file, or of the directory itself.
        durable::sync_directory(directory).map_err(|error| OpenError::from_io(directory, error))?;
        let recovered = recover(&engine, directory, verified.warnings)?;

        // Check again: if the scan found no records, the last record number may be in the rewrite queue.
        log_scan::check_length(recovered.next_record, synced, directory, 0)?;
        for file in verified.obsolete {
            fs::remove_file(&file).map_err(|error| OpenError::from_io(&file, error))?;
        }
        Ok((Self { engine, mark: Arc::new(mark) }, recovered))
    }

    /// Writes `batches` as one record and syncs it. `before` holds the current on-disk bounds. Returns the record's
    /// size in bytes.
    pub(super) fn write(
        &self,
        number: u64,
        batches: &[LogBatch],
        before: &BTreeMap<GroupId, LogBounds>,
    ) -> Result<usize, WriteError> {
        // Encode for each attempt, because raft-engine cannot reuse a batch after a failed write.
        let mut record = log_encoding::encode(number, batches, before).map_err(|error| write_error(&error))?;
        let bytes = self.attempt(|engine| engine.write(&mut record, true))?;
        self.mark.set(number + 1);
        Ok(bytes)
    }

    /// Reclaims obsolete files, and rewrites small amounts of live data to free more. Returns the groups that have too
    /// much live data to rewrite.
    pub(super) fn reclaim(&self) -> Result<Vec<GroupId>, WriteError> {
        let regions = self.attempt(Engine::purge_expired_files)?;
        Ok(regions.into_iter().filter_map(|region| u32::try_from(region).ok()).map(GroupId).collect())
    }

    /// The entries of `range`, all of which must exist.
    pub(super) fn read(&self, group: GroupId, range: Range<u64>) -> raft_engine::Result<Vec<(u64, Vec<u8>)>> {
        let region = log_encoding::region(group);
        let mut messages = Vec::new();
        let read = guarded(|| {
            self.engine.fetch_entries_to::<StoredEntry>(region, range.start, range.end, None, &mut messages)
        });
        read.map_err(other_error)??;
        Ok(messages.into_iter().map(StoredEntry::decode).collect())
    }

    fn attempt<T>(&self, action: impl FnOnce(&Engine<LogFiles>) -> raft_engine::Result<T>) -> Result<T, WriteError> {
        match guarded(|| action(&self.engine)) {
            Ok(result) => result.map_err(|error| write_error(&error)),
            Err(panic) => Err(WriteError::Failed(panic)),
        }
    }
}

fn config(directory: &Path, options: &DiskOptions) -> Result<Config, OpenError> {
    let dir = directory.to_str().ok_or_else(|| OpenError::InvalidOptions {
        reason: format!("the path {} is not valid UTF-8", directory.display()),
    })?;

    if options.log_reclaim_bytes < options.log_file_bytes || options.log_file_bytes == 0 {
        let reason = "log_file_bytes must be positive and log_reclaim_bytes at least as large".to_owned();
        return Err(OpenError::InvalidOptions { reason });
    }

    Ok(Config {
        dir: dir.to_owned(),
        // `log_scan` has already removed any unfinished write, so raft-engine must not drop anything.
        recovery_mode: RecoveryMode::AbsoluteConsistency,
        recovery_threads: 1,
        batch_compression_threshold: ReadableSize(0),
        target_file_size: ReadableSize(options.log_file_bytes),
        purge_threshold: ReadableSize(options.log_reclaim_bytes),
        // The ratio counts entries, not bytes. With the default, the small entries of idle groups keep large purged ones.
        purge_rewrite_garbage_ratio: 0.1,
        enable_log_recycle: true,
        prefill_for_recycle: true,
        ..Config::default()
    })
}

/// Waits up to two seconds for raft-engine's lock. It releases the lock only by closing the file, which a child that
/// was just forked may still share. Errors are left for raft-engine to report.
fn wait_for_lock(directory: &Path) {
    const TRIES: u32 = 100;
    const PAUSE: Duration = Duration::from_millis(20);
    let Ok(lock) = File::open(directory.join("LOCK")) else { return };
    for _ in 0..TRIES {
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => thread::park_timeout(PAUSE),
            Ok(()) | Err(TryLockError::Error(_)) => break,
        }
    }
    drop(lock.unlock());
}

fn recover(engine: &Engine<LogFiles>, directory: &Path, warnings: Vec<OpenWarning>) -> Result<RecoveredLog, OpenError> {
    let damaged =
        |reason: &str| OpenError::DamagedLog { file: directory.to_owned(), offset: 0, reason: reason.to_owned() };
    let mut recovered = RecoveredLog { warnings, ..RecoveredLog::default() };
    for region in engine.raft_groups() {
        if let Ok(group) = u32::try_from(region) {
            let physical = engine.first_index(region).zip(engine.last_index(region));
            let stored = StoredGroup::read(|key| engine.get(region, key), physical).map_err(damaged)?;
            recovered.groups.insert(GroupId(group), stored);
        }
    }

    // Record numbers are consecutive, so a gap reveals a lost record.
    if let Some(number) = engine.get(RECORD_NUMBER_GROUP, RECORD_NUMBER_KEY) {
        let last = log_encoding::decode_u64(&number).ok_or_else(|| damaged("invalid record number"))?;
        recovered.next_record = last + 1;
    }

    Ok(recovered)
}

fn open_error(directory: &Path, error: raft_engine::Error) -> OpenError {
    match error {
        raft_engine::Error::Io(error) => OpenError::from_io(directory, error),
        other => OpenError::DamagedLog { file: directory.to_owned(), offset: 0, reason: other.to_string() },
    }
}

fn write_error(error: &raft_engine::Error) -> WriteError {
    match error {
        raft_engine::Error::Io(cause) if is_full(cause) => WriteError::Full(cause.kind().to_string()),
        // raft-engine returns `TryAgain` only for a full disk.
        raft_engine::Error::TryAgain(reason) => WriteError::Full(reason.clone()),
        _ => WriteError::Failed(error.to_string()),
    }
}

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn other_error(reason: String) -> raft_engine::Error {
    raft_engine::Error::Other(reason.into())
}

/// Runs `action`, and converts a panic into an error. raft-engine panics when a sync fails.
pub(super) fn guarded<T>(action: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(action)).map_err(|panic| panic_message(panic.as_ref()))
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").to_owned()
}
