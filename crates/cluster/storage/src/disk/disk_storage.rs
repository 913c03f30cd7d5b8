//! The public handle of the on-disk storage, including startup and shutdown.

use std::collections::BTreeMap;
use std::io;
use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::backlog::{self, Backlog};
use super::data_directory::DataDirectory;
use super::disk_records::DiskRecords;
use super::log_engine::{LogEngine, RecoveredLog, guarded};
use super::log_reader::{self, ReadRequest};
use super::log_writer::{self, LogRequest, LogWriter};
use super::reserve::Reserve;
use super::shared::{Part, Shared};
use super::snapshot_thread::{self, OpenedSnapshots, SnapshotRequest, SnapshotThread};
use super::worker::Worker;
use super::{DiskOptions, OpenError, OpenWarning, directory_watch};
use crate::log_view::{GroupView, LogView};
use crate::{
    Completion, GroupId, LogBatch, MetadataKey, Promise, RecordStorage, RecordStorages, Snapshot, SnapshotEncoder,
    Storage, StorageError, StorageHealth,
};

/// A [`Storage`] backed by a data directory.
///
/// Dropping it flushes queued writes, unless the disk is full, and waits for its threads to exit.
#[derive(Debug)]
pub struct DiskStorage {
    // Fields are in drop order: saving a snapshot writes to the log, and the directory lock must be released last.
    watch: Worker<Promise>,
    snapshots: Worker<SnapshotRequest>,
    reader: Worker<ReadRequest>,
    log: Arc<LogQueue>,
    _mark: Worker<()>,
    shared: Arc<Shared>,
    snapshot_lost: bool,
    retry_interval: Duration,
    directory: Arc<DataDirectory>,
}

/// The log writer's request queue.
#[derive(Debug)]
struct LogQueue {
    writer: Worker<LogRequest>,
    backlog: Arc<Backlog>,
    shared: Arc<Shared>,
}

impl DiskStorage {
    /// Deletes all stored state in the data directory at `path`, which must not be open. Other files stay.
    ///
    /// # Errors
    /// Fails if the directory is in use or cannot be written.
    pub fn erase(path: &Path) -> Result<(), OpenError> {
        DataDirectory::open(path)?.erase().map_err(|error| OpenError::from_io(path, error))
    }

    /// Opens the data directory at `path`, and initializes it if it is missing or empty. Blocks for a few milliseconds
    /// on an empty directory, and otherwise until it has read the log (see [`DiskOptions`] for its size).
    ///
    /// The warnings describe problems found during recovery. The caller decides whether to continue.
    ///
    /// # Errors
    /// See [`OpenError`]. Damage to acknowledged data is an error and is never skipped.
    pub fn open(path: &Path, options: &DiskOptions) -> Result<(Self, Vec<OpenWarning>), OpenError> {
        Self::open_guarded(path, DataDirectory::open, options)
    }

    /// Like [`DiskStorage::open`], but also opens a directory whose [`Replacement`](super::Replacement) was interrupted.
    ///
    /// # Errors
    /// Fails like [`DiskStorage::open`].
    pub fn open_to_replace(path: &Path, options: &DiskOptions) -> Result<(Self, Vec<OpenWarning>), OpenError> {
        Self::open_guarded(path, DataDirectory::open_to_replace, options)
    }

    fn open_guarded(
        path: &Path,
        open: fn(&Path) -> Result<DataDirectory, OpenError>,
        options: &DiskOptions,
    ) -> Result<(Self, Vec<OpenWarning>), OpenError> {
        // An open that fails drops its engines, which then panic if they cannot sync.
        let opened = guarded(|| Self::open_engines(path, open(path)?, options));
        opened.unwrap_or_else(|panic| Err(OpenError::from_io(path, io::Error::other(panic))))
    }

    fn open_engines(
        path: &Path,
        directory: DataDirectory,
        options: &DiskOptions,
    ) -> Result<(Self, Vec<OpenWarning>), OpenError> {
        let (engine, recovered) = LogEngine::open(&directory, options)?;
        let opened = snapshot_thread::open(&directory, options)?;
        let mut warnings = recovered.warnings.clone();
        warnings.extend(opened.warning.clone());
        warnings.extend(lost_snapshots(&recovered, &opened.generations));
        let snapshot_lost = warnings.iter().any(|warning| matches!(warning, OpenWarning::SnapshotLost { .. }));
        let parts = Parts { directory, engine, recovered, opened, options: options.clone(), snapshot_lost };
        let storage = parts.start().map_err(|error| OpenError::from_io(path, error))?;
        Ok((storage, warnings))
    }

    /// Returns whether any group's latest snapshot is missing or stale. Such a group can recover locally only if it has
    /// its complete log. Otherwise, it must be rebuilt from its peers.
    pub fn snapshot_lost(&self) -> bool {
        self.snapshot_lost
    }
}

/// Returns a warning for each group whose snapshot is missing or older than the generation in its log.
fn lost_snapshots(log: &RecoveredLog, generations: &BTreeMap<GroupId, u64>) -> Vec<OpenWarning> {
    let groups = log.groups.iter();
    let lost = groups.filter(|(group, stored)| stored.snapshot_generation > generations.get(group).copied());
    lost.map(|(group, _)| OpenWarning::SnapshotLost { group: *group }).collect()
}

/// An opened storage whose threads have not started yet.
struct Parts {
    directory: DataDirectory,
    engine: LogEngine,
    recovered: RecoveredLog,
    opened: OpenedSnapshots,
    options: DiskOptions,
    snapshot_lost: bool,
}

impl Parts {
    fn start(self) -> io::Result<DiskStorage> {
        let shared = Arc::new(Shared::new(view_of(&self.recovered), Reserve::new(self.directory.path())));
        let engine = Arc::new(self.engine);
        let retry_interval = self.options.retry_interval;
        let _mark = Arc::clone(&engine.mark).keep_synced(&shared)?;
        let log = start_writer(&engine, &shared, self.options, self.recovered.next_record)?;
        let reader = start_reader(engine, &shared)?;
        let snapshots = start_snapshot_thread(self.opened, &log, &shared, retry_interval)?;
        let snapshot_lost = self.snapshot_lost;
        let directory = Arc::new(self.directory);
        let watch = directory_watch::start(&directory, &shared)?;
        Ok(DiskStorage { watch, snapshots, reader, log, _mark, shared, snapshot_lost, retry_interval, directory })
    }
}

fn view_of(recovered: &RecoveredLog) -> LogView {
    let mut view = LogView::default();
    for (group, stored) in &recovered.groups {
        view.insert(*group, GroupView::new(stored.bounds, stored.metadata.clone()));
    }
    view
}

fn start_writer(
    engine: &Arc<LogEngine>,
    shared: &Arc<Shared>,
    options: DiskOptions,
    next_record: u64,
) -> io::Result<Arc<LogQueue>> {
    let backlog = Arc::new(Backlog::default());
    let writer = LogWriter {
        engine: Arc::clone(engine),
        shared: Arc::clone(shared),
        options,
        backlog: Arc::clone(&backlog),
        next_record,
    };

    let serve = |requests, stop_signal| writer.serve(requests, stop_signal);
    let writer = Worker::start("tollgate-log", backlog::LIMIT, Part::Log, Arc::clone(shared), serve)?;
    Ok(Arc::new(LogQueue { writer, backlog, shared: Arc::clone(shared) }))
}

fn start_reader(engine: Arc<LogEngine>, shared: &Arc<Shared>) -> io::Result<Worker<ReadRequest>> {
    let view = Arc::clone(shared);
    let serve = move |requests, _| log_reader::serve(&engine, &view, requests);
    Worker::start("tollgate-read", log_reader::QUEUE_LIMIT, Part::Log, Arc::clone(shared), serve)
}

fn start_snapshot_thread(
    opened: OpenedSnapshots,
    log: &Arc<LogQueue>,
    shared: &Arc<Shared>,
    retry_interval: Duration,
) -> io::Result<Worker<SnapshotRequest>> {
    let log = Arc::clone(log);
    // Do not wait for this write. Losing it only prevents the detection of a lost snapshot.
    let on_saved = move |group, generation| drop(log.write(LogBatch::snapshot_saved(group, generation), false));
    let snapshot_thread = SnapshotThread {
        store: opened.store,
        shared: Arc::clone(shared),
        retry_interval,
        sizes: BTreeMap::new(),
        on_saved,
    };
    let serve = move |requests, stop_signal| snapshot_thread.serve(&requests, &stop_signal);
    Worker::start("tollgate-snap", snapshot_thread::QUEUE_LIMIT, Part::Snapshots, Arc::clone(shared), serve)
}

impl LogQueue {
    fn write(&self, batch: LogBatch, needs_sync: bool) -> Completion {
        let bytes = batch.approximate_bytes();
        if bytes > log_writer::BATCH_LIMIT_BYTES {
            let limit_bytes = log_writer::BATCH_LIMIT_BYTES;
            return Completion::ready(Err(StorageError::TooLarge { bytes, limit_bytes }));
        }
        let (promise, completion) = Completion::pending();
        self.send(LogRequest::Write { batch, needs_sync, promise });
        completion
    }

    fn sync(&self) -> Completion {
        let (promise, completion) = Completion::pending();
        self.send(LogRequest::Sync { promise });
        completion
    }

    fn send(&self, request: LogRequest) {
        let bytes = request.bytes();
        if let Err(error) = self.backlog.add(bytes) {
            return request.reject(error);
        }
        if let Err((request, rejection)) = self.writer.send(request) {
            self.backlog.remove(bytes);
            request.reject(rejection.to_error(Part::Log, &self.shared, bytes));
        }
    }
}

impl Storage for DiskStorage {
    fn write(&self, batch: LogBatch) -> Completion {
        self.log.write(batch, false)
    }

    fn write_synced(&self, batch: LogBatch) -> Completion {
        self.log.write(batch, true)
    }

    fn sync(&self) -> Completion {
        self.log.sync()
    }

    fn wait_for_capacity(&self) -> Completion {
        self.log.backlog.wait_for_capacity()
    }

    fn entries(&self, group: GroupId, range: Range<u64>) -> Completion<Vec<(u64, Vec<u8>)>> {
        if let Some(entries) = self.shared.view().recent_entries(group, &range) {
            return Completion::ready(Ok(entries));
        }
        let (promise, completion) = Completion::pending();
        if let Err((request, rejection)) = self.reader.send(ReadRequest { group, range, promise }) {
            request.promise.resolve(Err(rejection.to_error(Part::Log, &self.shared, 0)));
        }
        completion
    }

    fn log_bounds(&self, group: GroupId) -> Option<RangeInclusive<u64>> {
        self.shared.view().indexes(group)
    }

    fn metadata(&self, group: GroupId, key: MetadataKey) -> Option<Vec<u8>> {
        self.shared.view().metadata(group, key)
    }

    fn encode_snapshot(&self, encode: SnapshotEncoder) -> Completion<Bytes> {
        let (promise, completion) = Completion::pending();
        self.send_snapshot(SnapshotRequest::Encode { encode, promise });
        completion
    }

    fn save_snapshot(&self, group: GroupId, snapshot: Snapshot) -> Completion {
        let (promise, completion) = Completion::pending();
        self.send_snapshot(SnapshotRequest::Save { group, snapshot, promise });
        completion
    }

    fn load_snapshot(&self, group: GroupId) -> Completion<Option<Snapshot>> {
        let (promise, completion) = Completion::pending();
        self.send_snapshot(SnapshotRequest::Load { group, promise });
        completion
    }

    fn groups_to_purge(&self) -> Vec<GroupId> {
        self.shared.groups_to_purge().iter().copied().collect()
    }

    fn health(&self) -> StorageHealth {
        self.shared.health()
    }

    fn refresh_health(&self) -> Completion {
        let (promise, completion) = Completion::pending();
        if let Err((promise, rejection)) = self.watch.send(promise) {
            promise.resolve(Err(rejection.to_error(Part::Directory, &self.shared, 0)));
        }
        completion
    }
}

impl DiskStorage {
    fn send_snapshot(&self, request: SnapshotRequest) {
        if let Err((request, rejection)) = self.snapshots.send(request) {
            request.reject(rejection.to_error(Part::Snapshots, &self.shared, 0));
        }
    }
}

impl RecordStorages for DiskStorage {
    fn open_records(&self, group: GroupId) -> BoxFuture<'static, Result<Arc<dyn RecordStorage>, StorageError>> {
        let opening = DiskRecords::open(&self.directory, group, &self.shared, self.retry_interval);
        async move {
            let (records, opened) = opening.map_err(|error| StorageError::Failed { reason: error.to_string() })?;
            opened.await?;
            Ok(Arc::new(records) as Arc<dyn RecordStorage>)
        }
        .boxed()
    }
}
