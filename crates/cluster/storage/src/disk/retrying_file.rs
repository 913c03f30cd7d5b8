//! A redb file backend that retries writes while the disk is full.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

use super::log_engine::is_full;
use super::shared::{Part, Shared};
use super::worker::StopSignal;
use crate::StorageHealth;

/// Interrupts the full-disk waits of a thread's files when the storage closes.
pub(super) type SharedStopSignal = Arc<Mutex<StopSignal>>;

/// A file whose writes block while the disk is full. After a failed write, redb would lose unsynced changes and reject
/// writes until reopened.
pub(super) struct RetryingFile {
    file: File,
    shared: Arc<Shared>,
    stop_signal: SharedStopSignal,
    retry_interval: Duration,
}

impl std::fmt::Debug for RetryingFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(&self.file, f)
    }
}

impl RetryingFile {
    /// Opens or creates the file.
    pub(super) fn open(
        path: &Path,
        shared: Arc<Shared>,
        stop_signal: SharedStopSignal,
        retry_interval: Duration,
    ) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        Ok(Self { file, shared, stop_signal, retry_interval })
    }

    /// Records a disk error in the storage health. Errors from views and from opening bypass the record thread's
    /// reporting.
    fn report(&self, error: io::Error) -> BackendError {
        self.shared.fail_on_disk_error(Part::Records, &error);
        BackendError::Io(error)
    }

    fn retry_while_full(&self, action: impl Fn() -> io::Result<()>) -> Result<(), BackendError> {
        loop {
            let error = match action() {
                Err(error) if is_full(&error) && self.shared.draw_reserve() => continue,
                Err(error) if is_full(&error) => error,
                result => return result.map_err(|error| self.report(error)),
            };
            self.shared.set_health(Part::Records, StorageHealth::Full { reason: error.to_string() });
            if self.stop_signal.lock().wait(self.retry_interval).is_err() {
                return Err(BackendError::Io(error));
            }
        }
    }
}

impl StorageBackend for RetryingFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read_exact_at(out, offset).map_err(|error| self.report(error))
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.retry_while_full(|| self.file.set_len(len))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.retry_while_full(|| self.file.sync_data())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.retry_while_full(|| self.file.write_all_at(data, offset))
    }
}
