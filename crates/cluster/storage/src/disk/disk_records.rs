//! Stores a group's records in a redb file and applies changes on a dedicated thread.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use redb::{Builder, CompactionMode, Database, Durability, WriteTransaction};
use tollgate_kv::{Store, StoreError};

use super::compaction::{self, CompactionSchedule, FileUsage};
use super::data_directory::DataDirectory;
use super::durable;
use super::log_engine::guarded;
use super::record_table::{Changing, Records, failed};
use super::reserve::Space;
use super::retrying_file::{RetryingFile, SharedStopSignal};
use super::shared::{Part, Shared};
use super::stopwatch::Stopwatch;
use super::worker::{StopSignal, Worker};
use crate::{Completion, GroupId, IncomingRecords, Promise, RecordChange, RecordStorage, RecordView, StorageError};

/// Disk space that an incoming snapshot leaves for the log of all groups. It is an eighth of a smaller disk.
const RESERVED_BYTES: u64 = 64 << 20;

/// The page cache size for each file.
const CACHE_BYTES: usize = 16 << 20;

/// The maximum queue length. A group makes one change at a time, so normal operation never reaches it.
const QUEUE_LIMIT: usize = 64;

/// On a nearly full disk, the records are synced after this many inserted bytes. Pages that wait in the cache would
/// otherwise need more space than the reserve has.
const MAX_UNSYNCED_BYTES: u64 = 1 << 20;

/// The interval at which a thread checks whether a compaction has ended, or whether the views have closed.
const POLL: Duration = Duration::from_millis(1);

/// How often a compaction checks that the views have closed. Those of queries do, but that of a backup postpones it.
const VIEW_POLLS: u32 = 20;

/// A request to the record thread.
enum RecordRequest {
    Change(RecordChange, Promise),
    Sync(Promise),
    Receive(IncomingRecords, Promise),
    Install(Promise),
}

impl RecordRequest {
    fn promise(self) -> Promise {
        match self {
            Self::Change(_, promise) | Self::Sync(promise) | Self::Receive(_, promise) | Self::Install(promise) => {
                promise
            }
        }
    }
}

/// The database, while it is open. Installing a snapshot replaces it, and a compaction holds the lock.
type OpenDatabase = Arc<futures::lock::Mutex<Option<Arc<Database>>>>;

/// Locks the database outside an asynchronous task.
fn lock(database: &OpenDatabase) -> futures::lock::MutexGuard<'_, Option<Arc<Database>>> {
    loop {
        match database.try_lock() {
            Some(guard) => return guard,
            None => thread::park_timeout(POLL),
        }
    }
}

/// Records of one group.
pub(super) struct DiskRecords {
    worker: Worker<RecordRequest>,
    database: OpenDatabase,
    shared: Arc<Shared>,
    /// Keeps the directory locked.
    _directory: Arc<DataDirectory>,
}

impl DiskRecords {
    /// Starts the thread, which opens the file and resolves the promise.
    pub(super) fn open(
        directory: &Arc<DataDirectory>,
        group: GroupId,
        shared: &Arc<Shared>,
        retry_interval: Duration,
    ) -> io::Result<(Self, Completion)> {
        let folder = directory.records();
        fs::create_dir_all(&folder)?;
        let (promise, opened) = Completion::pending();
        let database = OpenDatabase::default();
        let files = Files { path: folder.join(format!("{group}.redb")), shared: Arc::clone(shared), retry_interval };
        let visible = Arc::clone(&database);
        let serve = move |requests: Receiver<RecordRequest>, stop_signal: StopSignal| {
            let stop_signal = Arc::new(Mutex::new(stop_signal));
            match RecordThread::open(files, stop_signal, visible) {
                Ok(record_thread) => {
                    promise.resolve(Ok(()));
                    record_thread.serve(&requests);
                }
                Err(error) => promise.resolve(Err(StorageError::Damaged { group, reason: error.to_string() })),
            }
        };
        let worker = Worker::start("tollgate-records", QUEUE_LIMIT, Part::Records, Arc::clone(shared), serve)?;
        let records = Self { worker, database, shared: Arc::clone(shared), _directory: Arc::clone(directory) };
        Ok((records, opened))
    }

    fn request(&self, request: impl FnOnce(Promise) -> RecordRequest) -> Completion {
        let (promise, completion) = Completion::pending();
        if let Err((request, rejection)) = self.worker.send(request(promise)) {
            request.promise().resolve(Err(rejection.to_error(Part::Records, &self.shared, 0)));
        }
        completion
    }

    fn view_of(&self, database: Option<Arc<Database>>) -> Result<RecordView, StorageError> {
        let database = database.ok_or_else(|| self.shared.rejection(Part::Records))?;
        let view = Records::open(database).map_err(|error| StorageError::Failed { reason: error.to_string() })?;
        Ok(Arc::new(view))
    }
}

impl RecordStorage for DiskRecords {
    fn change(&self, change: RecordChange) -> Completion {
        self.request(|promise| RecordRequest::Change(change, promise))
    }

    fn sync(&self) -> Completion {
        self.request(RecordRequest::Sync)
    }

    fn view(&self) -> Result<RecordView, StorageError> {
        let database = lock(&self.database).clone();
        self.view_of(database)
    }

    fn next_view(&self) -> BoxFuture<'_, Result<RecordView, StorageError>> {
        Box::pin(async {
            let database = self.database.lock().await.clone();
            self.view_of(database)
        })
    }

    fn receive(&self, records: IncomingRecords) -> Completion {
        self.request(|promise| RecordRequest::Receive(records, promise))
    }

    fn install(&self) -> Completion {
        self.request(RecordRequest::Install)
    }
}

/// The files of a group's records.
struct Files {
    path: PathBuf,
    shared: Arc<Shared>,
    retry_interval: Duration,
}

impl Files {
    fn incoming(&self) -> PathBuf {
        self.path.with_extension("incoming")
    }

    /// Returns whether these records can be staged without using the reserved space.
    fn has_space_for(&self, incoming: &IncomingRecords) -> bool {
        let bytes: usize = incoming.records.iter().map(|(key, value)| key.len() + value.len()).sum();
        Space::of(&self.path).is_none_or(|space| {
            // Pages may be half empty, and the cache holds some that are not written yet.
            let reserved = (RESERVED_BYTES + CACHE_BYTES as u64).min(space.total_bytes / 8);
            space.free_bytes >= reserved + 2 * bytes as u64
        })
    }

    fn usage(&self) -> FileUsage {
        // redb extends the file in large steps, which occupy no blocks until they are written.
        let bytes = self.path.metadata().map_or(0, |file| file.blocks() * 512);
        FileUsage::new(bytes, Space::of(&self.path), &self.shared.health())
    }

    fn report(&self, error: &io::Error) -> StoreError {
        self.shared.fail_on_disk_error(Part::Records, error);
        failed(error)
    }

    fn sync_names(&self) -> Result<(), StoreError> {
        durable::sync_directory(self.path.parent().unwrap_or(&self.path)).map_err(|error| self.report(&error))
    }

    /// Opens the group's database, or creates an empty one.
    fn open_current(&self, stop_signal: &SharedStopSignal) -> Result<Database, StoreError> {
        if self.path.try_exists().map_err(failed)? {
            durable::flush_cache(&self.path).map_err(|error| self.report(&error))?;
            return self.open(&self.path, stop_signal);
        }

        // redb rejects a partially created file, so create it under a temporary name and then rename it.
        let draft = self.path.with_extension("new");
        remove_if_present(&draft)?;
        let database = self.open(&draft, stop_signal)?;
        fs::rename(&draft, &self.path).map_err(failed)?;
        Ok(database)
    }

    fn open(&self, path: &Path, stop_signal: &SharedStopSignal) -> Result<Database, StoreError> {
        let (shared, stop_signal) = (Arc::clone(&self.shared), Arc::clone(stop_signal));
        let file = RetryingFile::open(path, shared, stop_signal, self.retry_interval).map_err(failed)?;
        let database = Builder::new().set_cache_size(CACHE_BYTES).create_with_backend(file).map_err(failed)?;

        // Create the table, because a read-only view cannot.
        let transaction = begin_durable(&database)?;
        Changing::open(&transaction)?;
        transaction.commit().map_err(failed)?;
        Ok(database)
    }
}

/// The state owned by the record thread.
struct RecordThread {
    files: Files,
    stop_signal: SharedStopSignal,
    /// The shared handle from which readers open views.
    visible: OpenDatabase,
    incoming: Option<Database>,
    schedule: CompactionSchedule,
    stopwatch: Stopwatch,
    /// The bytes inserted since the free space was last checked.
    unchecked_bytes: u64,
}

impl RecordThread {
    fn open(files: Files, stop_signal: SharedStopSignal, visible: OpenDatabase) -> Result<Self, StoreError> {
        let database = guarded(|| files.open_current(&stop_signal)).unwrap_or_else(|panic| Err(failed(panic)))?;
        remove_if_present(&files.incoming())?;
        files.sync_names()?;
        *lock(&visible) = Some(Arc::new(database));
        let (schedule, stopwatch) = (CompactionSchedule::new(files.usage().bytes), Stopwatch::start());
        Ok(Self { files, stop_signal, visible, incoming: None, schedule, stopwatch, unchecked_bytes: 0 })
    }

    /// Serves requests until the queue closes or an operation fails.
    fn serve(mut self, requests: &Receiver<RecordRequest>) {
        loop {
            let timeout = if self.schedule.is_pending() { compaction::INTERVAL } else { Duration::MAX };
            let served = match requests.recv_timeout(timeout) {
                Ok(request) => self.handle(request),
                Err(RecvTimeoutError::Timeout) => Ok(()),
                Err(RecvTimeoutError::Disconnected) => return,
            };
            if served.and_then(|()| self.maintain()).is_err() {
                return;
            }
        }
    }

    fn handle(&mut self, request: RecordRequest) -> Result<(), StorageError> {
        let (promise, result) = match request {
            RecordRequest::Change(change, promise) => (promise, self.guard(|this| this.change(change))),
            RecordRequest::Sync(promise) => (promise, self.guard(|this| sync(&*this.database()?))),
            RecordRequest::Receive(records, promise) if !self.files.has_space_for(&records) => {
                let discarded = self.guard(Self::discard_incoming);
                promise.resolve(discarded.clone().and(Err(StorageError::NoSpaceForSnapshot)));
                return discarded;
            }
            RecordRequest::Receive(records, promise) => (promise, self.guard(|this| this.receive(&records))),
            RecordRequest::Install(promise) => (promise, self.guard(Self::install)),
        };
        promise.resolve(result.clone());
        result
    }

    /// Runs an operation, and updates the health from its result. A failure closes the database.
    fn guard(&mut self, action: impl FnOnce(&mut Self) -> Result<(), StoreError>) -> Result<(), StorageError> {
        let Err(error) = guarded(|| action(self)).unwrap_or_else(|panic| Err(failed(panic))) else {
            self.files.shared.note_success(Part::Records);
            return Ok(());
        };

        // Closing writes to the file, and may panic on a failed disk, so the failure is recorded first.
        self.files.shared.fail(Part::Records, &error);
        let database = lock(&self.visible).take();
        drop(guarded(|| drop(database)));
        Err(StorageError::Failed { reason: error.to_string() })
    }

    fn database(&self) -> Result<Arc<Database>, StoreError> {
        lock(&self.visible).clone().ok_or_else(|| failed("the records are closed"))
    }

    fn change(&mut self, change: RecordChange) -> Result<(), StoreError> {
        let database = self.database()?;
        let transaction = begin(&database, Durability::None)?;
        let mut table = Changing::open(&transaction)?;
        change(&mut table)?;
        self.schedule.note_change(table.inserted_bytes, table.removed_bytes);
        self.unchecked_bytes += table.inserted_bytes;
        drop(table);
        transaction.commit().map_err(failed)?;

        if self.unchecked_bytes < MAX_UNSYNCED_BYTES {
            return Ok(());
        }
        self.unchecked_bytes = 0;
        let is_near_full = Space::of(&self.files.path).is_some_and(|space| space.free_bytes < RESERVED_BYTES);
        if is_near_full { sync(&database) } else { Ok(()) }
    }

    /// Compacts the file if that is due.
    fn maintain(&mut self) -> Result<(), StorageError> {
        let started = self.stopwatch.elapsed();
        let Some(usage) = self.schedule.due(started, || self.files.usage()) else { return Ok(()) };
        self.guard(|this| this.compact(usage))?;
        self.schedule.rest(started, self.stopwatch.elapsed());
        Ok(())
    }

    /// Compacts the file, unless it has few free pages, too many records, or a view that stays open.
    fn compact(&mut self, usage: FileUsage) -> Result<(), StoreError> {
        let max_live_bytes = self.schedule.max_live_bytes(usage);
        if usage.bytes > max_live_bytes && Records::open(self.database()?)?.exceed(max_live_bytes)? {
            self.schedule.postpone(self.stopwatch.elapsed(), max_live_bytes);
            return Ok(());
        }

        // A view keeps the pages that it reads, so they can be counted only without one.
        let mut visible = lock(&self.visible);
        for _ in (0..VIEW_POLLS).take_while(|_| visible.as_ref().is_some_and(|open| Arc::strong_count(open) > 1)) {
            thread::park_timeout(POLL);
        }
        let Some(database) = visible.as_mut().and_then(Arc::get_mut) else { return Ok(()) };
        if usage.is_worth(usage.bytes.saturating_sub(used_bytes(database)?)) {
            database.compact(CompactionMode::Balanced).map_err(failed)?;
            // Compaction's commits do not allow a quick repair.
            sync(database)?;
            let (file, bytes) = (self.files.path.display(), self.files.usage().bytes);
            tracing::info!(%file, before = usage.bytes, after = bytes, "compacted records");
        }
        self.schedule.note_compact();
        Ok(())
    }

    fn receive(&mut self, incoming: &IncomingRecords) -> Result<(), StoreError> {
        let path = self.files.incoming();
        if incoming.is_first {
            self.discard_incoming()?;
        }
        let database = match self.incoming.take() {
            Some(database) => database,
            None => self.files.open(&path, &self.stop_signal)?,
        };

        let transaction = begin(&database, Durability::None)?;
        let mut table = Changing::open(&transaction)?;
        incoming.records.iter().try_for_each(|(key, value)| table.put(key, value))?;
        drop(table);
        transaction.commit().map_err(failed)?;
        self.incoming = Some(database);
        Ok(())
    }

    fn discard_incoming(&mut self) -> Result<(), StoreError> {
        self.incoming = None;
        remove_if_present(&self.files.incoming())
    }

    fn install(&mut self) -> Result<(), StoreError> {
        let incoming = match self.incoming.take() {
            Some(incoming) => incoming,
            None => self.files.open(&self.files.incoming(), &self.stop_signal)?,
        };
        sync(&incoming)?;
        drop(incoming);

        // Open views continue to read the replaced file.
        fs::rename(self.files.incoming(), &self.files.path).map_err(failed)?;
        self.files.sync_names()?;
        let database = Arc::new(self.files.open(&self.files.path, &self.stop_signal)?);

        // The replaced database closes after the lock is released.
        let _replaced = lock(&self.visible).replace(database);
        self.schedule.note_compact();
        Ok(())
    }
}

fn remove_if_present(path: &Path) -> Result<(), StoreError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(error)),
        _ => Ok(()),
    }
}

fn begin(database: &Database, durability: Durability) -> Result<WriteTransaction, StoreError> {
    let mut transaction = database.begin_write().map_err(failed)?;
    transaction.set_durability(durability).map_err(failed)?;
    Ok(transaction)
}

/// Begins a transaction whose commit makes all earlier ones durable. Quick repair avoids a full file scan after a
/// crash.
fn begin_durable(database: &Database) -> Result<WriteTransaction, StoreError> {
    let mut transaction = begin(database, Durability::Immediate)?;
    transaction.set_quick_repair(true);
    Ok(transaction)
}

fn sync(database: &Database) -> Result<(), StoreError> {
    begin_durable(database)?.commit().map_err(failed)
}

/// Returns the bytes of the pages in use. This reads all of them.
fn used_bytes(database: &Database) -> Result<u64, StoreError> {
    // A commit frees the pages that were released before the last durable one.
    sync(database)?;
    sync(database)?;
    let transaction = database.begin_write().map_err(failed)?;
    let stats = transaction.stats().map_err(failed)?;
    transaction.abort().map_err(failed)?;
    Ok(stats.allocated_pages() * stats.page_size() as u64)
}
