//! Stores a group's records in a redb file and applies changes on a dedicated thread.

use std::fs;
use std::io;
use std::ops::{Bound, ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use parking_lot::Mutex;
use redb::{
    Builder, Database, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable, Table, TableDefinition,
    WriteTransaction,
};
use tollgate_kv::{Read, Store, StoreError, Visit};

use super::data_directory::DataDirectory;
use super::durable;
use super::log_engine::guarded;
use super::retrying_file::{RetryingFile, SharedStopSignal};
use super::shared::{Part, Shared};
use super::worker::{StopSignal, Worker};
use crate::{
    Completion, GroupId, IncomingRecords, Promise, RecordChange, RecordStorage, RecordView, StorageError, StorageHealth,
};

const RECORDS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("records");

/// Disk space that an incoming snapshot leaves for the log of all groups. It is an eighth of a smaller disk.
const RESERVED_BYTES: u64 = 64 << 20;

/// The page cache size for each file.
const CACHE_BYTES: usize = 16 << 20;

/// The maximum queue length. A group makes one change at a time, so normal operation never reaches it.
const QUEUE_LIMIT: usize = 64;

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

/// The database, while it is open. Installing a snapshot replaces it.
type OpenDatabase = Arc<Mutex<Option<Arc<Database>>>>;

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
}

impl RecordStorage for DiskRecords {
    fn change(&self, change: RecordChange) -> Completion {
        self.request(|promise| RecordRequest::Change(change, promise))
    }

    fn sync(&self) -> Completion {
        self.request(RecordRequest::Sync)
    }

    fn view(&self) -> Result<RecordView, StorageError> {
        let database = self.database.lock().clone().ok_or_else(|| self.shared.rejection(Part::Records))?;
        let view = Records::open(database).map_err(|error| StorageError::Failed { reason: error.to_string() })?;
        Ok(Arc::new(view))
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
        rustix::fs::statvfs(&self.path).ok().is_none_or(|disk| {
            // Pages may be half empty, and the cache holds some that are not written yet.
            let reserved = (RESERVED_BYTES + CACHE_BYTES as u64).min(disk.f_blocks.saturating_mul(disk.f_frsize) / 8);
            disk.f_bavail.saturating_mul(disk.f_frsize) >= reserved + 2 * bytes as u64
        })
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
        transaction.open_table(RECORDS).map_err(failed)?;
        transaction.commit().map_err(failed)?;
        Ok(database)
    }
}

/// The state owned by the record thread.
struct RecordThread {
    files: Files,
    stop_signal: SharedStopSignal,
    database: Arc<Database>,
    /// The shared handle from which readers open views.
    visible: OpenDatabase,
    incoming: Option<Database>,
}

impl RecordThread {
    fn open(files: Files, stop_signal: SharedStopSignal, visible: OpenDatabase) -> Result<Self, StoreError> {
        let database = guarded(|| files.open_current(&stop_signal)).unwrap_or_else(|panic| Err(failed(panic)))?;
        remove_if_present(&files.incoming())?;
        files.sync_names()?;
        let database = Arc::new(database);
        *visible.lock() = Some(Arc::clone(&database));
        Ok(Self { files, stop_signal, database, visible, incoming: None })
    }

    /// Serves requests until the queue closes or a request fails.
    fn serve(mut self, requests: &Receiver<RecordRequest>) {
        for request in requests {
            let (promise, result) = match request {
                RecordRequest::Change(change, promise) => (promise, self.guard(|this| this.change(change))),
                RecordRequest::Sync(promise) => (promise, self.guard(|this| sync(&this.database))),
                RecordRequest::Receive(records, promise) if !self.files.has_space_for(&records) => {
                    let discarded = self.guard(Self::discard_incoming);
                    if discarded.is_ok() {
                        promise.resolve(Err(StorageError::NoSpaceForSnapshot));
                        continue;
                    }
                    (promise, discarded)
                }
                RecordRequest::Receive(records, promise) => (promise, self.guard(|this| this.receive(&records))),
                RecordRequest::Install(promise) => (promise, self.guard(Self::install)),
            };

            let Err(error) = result else {
                self.files.shared.set_health(Part::Records, StorageHealth::Healthy);
                promise.resolve(Ok(()));
                continue;
            };
            let reason = error.to_string();
            *self.visible.lock() = None;
            self.files.shared.set_health(Part::Records, StorageHealth::Failed { reason: reason.clone() });
            promise.resolve(Err(StorageError::Failed { reason }));
            return;
        }
    }

    fn guard(&mut self, action: impl FnOnce(&mut Self) -> Result<(), StoreError>) -> Result<(), StoreError> {
        guarded(|| action(self)).unwrap_or_else(|panic| Err(failed(panic)))
    }

    fn change(&self, change: RecordChange) -> Result<(), StoreError> {
        let transaction = begin(&self.database, Durability::None)?;
        let mut table = Changing(transaction.open_table(RECORDS).map_err(failed)?);
        change(&mut table)?;
        drop(table);
        transaction.commit().map_err(failed)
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
        let mut table = Changing(transaction.open_table(RECORDS).map_err(failed)?);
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
        self.database = Arc::new(self.files.open(&self.files.path, &self.stop_signal)?);
        *self.visible.lock() = Some(Arc::clone(&self.database));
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

fn failed(error: impl std::fmt::Display) -> StoreError {
    StoreError::Failed { reason: error.to_string() }
}

/// The records table in a write transaction.
struct Changing<'a>(Table<'a, &'static [u8], &'static [u8]>);

impl Read for Changing<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        get(&self.0, key)
    }

    fn scan(&self, range: Range<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        scan(&self.0, range, visit)
    }
}

impl Store for Changing<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.0.insert(key, value).map(drop).map_err(failed)
    }

    fn remove(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.0.remove(key).map(drop).map_err(failed)
    }

    fn as_read(&self) -> &dyn Read {
        self
    }
}

/// A point-in-time view of the records.
struct Records {
    table: ReadOnlyTable<&'static [u8], &'static [u8]>,
    /// Keeps the database open for the lifetime of the view.
    _database: Arc<Database>,
}

impl Records {
    fn open(database: Arc<Database>) -> Result<Self, StoreError> {
        let transaction = database.begin_read().map_err(failed)?;
        let table = transaction.open_table(RECORDS).map_err(failed)?;
        Ok(Self { table, _database: database })
    }
}

impl Read for Records {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        get(&self.table, key)
    }

    fn scan(&self, range: Range<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        scan(&self.table, range, visit)
    }
}

type Bytes = &'static [u8];

fn get(table: &impl ReadableTable<Bytes, Bytes>, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
    Ok(table.get(key).map_err(failed)?.map(|value| value.value().to_vec()))
}

fn scan(
    table: &impl ReadableTable<Bytes, Bytes>,
    range: Range<&[u8]>,
    visit: &mut Visit<'_>,
) -> Result<(), StoreError> {
    if range.start >= range.end {
        return Ok(());
    }
    let range = (Bound::Included(range.start), Bound::Excluded(range.end));
    for record in table.range(range).map_err(failed)? {
        let (key, value) = record.map_err(failed)?;
        if visit(key.value(), value.value()) == ControlFlow::Break(()) {
            break;
        }
    }
    Ok(())
}
