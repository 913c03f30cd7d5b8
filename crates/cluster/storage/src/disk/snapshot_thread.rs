//! The thread that saves and loads snapshots. It is separate from the log writer, so large snapshots do not delay
//! commits.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use bytes::Bytes;

use super::data_directory::DataDirectory;
use super::pacer::Pacer;
use super::shared::{Part, Shared};
use super::snapshot_store::{SnapshotStore, StoreError};
use super::worker::StopSignal;
use super::{DiskOptions, OpenError, OpenWarning, durable};
use crate::snapshot::Progress;
use crate::{GroupId, Promise, Snapshot, SnapshotEncoder, StorageError, StorageHealth};

/// Maximum queued requests: about three for each of up to 321 groups. Further requests fail with
/// [`StorageError::Overloaded`].
pub(super) const QUEUE_LIMIT: usize = 1_024;

/// Idle time after which the store is closed. An open sled database uses far more memory than its cache size.
const IDLE: Duration = Duration::from_millis(100);

/// A request to the snapshot thread.
pub(super) enum SnapshotRequest {
    Encode { encode: SnapshotEncoder, promise: Promise<Bytes> },
    Save { group: GroupId, snapshot: Snapshot, promise: Promise },
    Load { group: GroupId, promise: Promise<Option<Snapshot>> },
}

impl SnapshotRequest {
    pub(super) fn reject(self, error: StorageError) {
        match self {
            Self::Encode { promise, .. } => promise.resolve(Err(error)),
            Self::Save { promise, .. } => promise.resolve(Err(error)),
            Self::Load { promise, .. } => promise.resolve(Err(error)),
        }
    }
}

/// The snapshots that a data directory holds.
pub(super) struct OpenedSnapshots {
    pub(super) store: SnapshotStore,
    pub(super) generations: BTreeMap<GroupId, u64>,
    pub(super) warning: Option<OpenWarning>,
}

/// Opens the snapshot store, and moves a damaged one aside. The caller decides whether it can recover from the log or
/// from peers.
pub(super) fn open(directory: &DataDirectory, options: &DiskOptions) -> Result<OpenedSnapshots, OpenError> {
    let path = directory.state();
    match try_open(&path, options) {
        Ok((store, generations)) => Ok(OpenedSnapshots { store, generations, warning: None }),
        Err(StoreError::Damaged(reason)) => {
            let moved_to = directory.damaged_state();
            fs::rename(&path, &moved_to).map_err(|error| OpenError::from_io(&path, error))?;
            let (store, generations) = try_open(&path, options).map_err(|error| open_error(&path, error))?;
            let warning = Some(OpenWarning::SnapshotsMovedAside { moved_to, reason });
            Ok(OpenedSnapshots { store, generations, warning })
        }
        Err(error) => Err(open_error(&path, error)),
    }
}

fn try_open(path: &Path, options: &DiskOptions) -> Result<(SnapshotStore, BTreeMap<GroupId, u64>), StoreError> {
    let mut store = SnapshotStore::open(path, options.snapshot_cache_bytes)?;
    let generations = store.generations()?;

    // sled never syncs its configuration file, and treats a torn one as database corruption.
    File::open(path.join("conf"))?.sync_all()?;
    durable::sync_directory(path)?;
    Ok((store, generations))
}

fn open_error(path: &Path, error: StoreError) -> OpenError {
    match error {
        StoreError::Full => OpenError::NoSpace { path: path.to_owned() },
        StoreError::Damaged(reason) => OpenError::Io { path: path.to_owned(), source: io::Error::other(reason) },
        StoreError::Io(error) => OpenError::from_io(path, error),
    }
}

/// The state of the snapshot thread, which owns the store.
pub(super) struct SnapshotThread<OnSaved> {
    pub(super) store: SnapshotStore,
    pub(super) shared: Arc<Shared>,
    pub(super) retry_interval: Duration,
    /// The size of each group's last snapshot, in bytes.
    pub(super) sizes: BTreeMap<GroupId, u64>,
    /// Records the saved generation in the log, so that its loss can be detected.
    pub(super) on_saved: OnSaved,
}

impl<OnSaved: Fn(GroupId, u64)> SnapshotThread<OnSaved> {
    /// Serves requests until the queue closes.
    pub(super) fn serve(mut self, requests: &Receiver<SnapshotRequest>, stop_signal: &StopSignal) {
        let mut pacer = Pacer::new(requests);
        // Identifies the last locally encoded snapshot. Any other comes from a waiting leader, so its save is not
        // paced.
        let mut own_data = None;
        loop {
            // A closed store needs no idle timeout.
            match pacer.receive(if self.store.is_open() { IDLE } else { Duration::MAX }) {
                Ok(SnapshotRequest::Encode { encode, promise }) => {
                    if self.has_ample_space() {
                        pacer.slow_down(self.sizes.len());
                    }
                    let data = encode(&mut |bytes| pacer.advance(bytes));
                    own_data = Some(data.as_ptr_range());
                    promise.resolve(Ok(data));
                }
                Ok(SnapshotRequest::Save { group, snapshot, promise }) => {
                    if own_data.take_if(|own| *own == snapshot.data.as_ptr_range()).is_some() && self.has_ample_space()
                    {
                        pacer.slow_down(self.sizes.len());
                    }
                    promise.resolve(self.save(group, &snapshot, stop_signal, &mut |bytes| pacer.advance(bytes)));
                }
                Ok(SnapshotRequest::Load { group, promise }) => promise.resolve(self.load(group)),
                Err(RecvTimeoutError::Timeout) => self.close(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// Returns whether the disk can hold the log that grows during a round of paced snapshots.
    fn has_ample_space(&self) -> bool {
        const MIN_BYTES: u64 = 1 << 30;
        self.store.free_bytes().is_ok_and(|free| free >= MIN_BYTES.max(8 * self.sizes.values().sum::<u64>()))
    }

    /// Saves the snapshot, retrying while the disk is full.
    fn save(
        &mut self,
        group: GroupId,
        snapshot: &Snapshot,
        stop_signal: &StopSignal,
        progress: Progress<'_>,
    ) -> Result<(), StorageError> {
        loop {
            match self.store.save(group, snapshot, progress) {
                Ok(generation) => {
                    self.shared.note_success(Part::Snapshots);
                    (self.on_saved)(group, generation);
                    self.note_size(group, snapshot);
                    self.shared.groups_to_purge().remove(&group);
                    return Ok(());
                }
                // A snapshot stops the growth of the log, but a large one would only empty the reserve.
                Err(StoreError::Full)
                    if 4 * snapshot.data.len() as u64 <= self.shared.reserve.bytes() && self.shared.draw_reserve() =>
                {
                    continue;
                }
                // Waiting for disk space is safe, because the log retains all entries that the snapshot covers.
                Err(error @ StoreError::Full) => {
                    self.shared.log_slack_bytes.store(0, Ordering::Relaxed);
                    self.shared.set_health(Part::Snapshots, StorageHealth::Full { reason: error.to_string() });
                }
                Err(error @ (StoreError::Damaged(_) | StoreError::Io(_))) => return Err(self.fail(group, &error)),
            }

            stop_signal.wait(self.retry_interval).map_err(|_| StorageError::Stopped)?;
        }
    }

    fn load(&mut self, group: GroupId) -> Result<Option<Snapshot>, StorageError> {
        let loaded = self.store.load(group);
        if let Ok(Some(snapshot)) = &loaded {
            self.note_size(group, snapshot);
        }
        loaded.map_err(|error| match error {
            StoreError::Damaged(reason) => StorageError::Damaged { group, reason },
            StoreError::Full | StoreError::Io(_) => self.fail(group, &error),
        })
    }

    /// Scales the log's allowed growth with the snapshot sizes, which keeps the snapshot cost per entry constant. The
    /// log can occupy ten times that allowance.
    fn note_size(&mut self, group: GroupId, snapshot: &Snapshot) {
        self.sizes.insert(group, snapshot.data.len() as u64);
        let slack = (self.sizes.values().sum::<u64>() / 2).min(self.store.free_bytes().unwrap_or(0) / 32);
        self.shared.log_slack_bytes.store(slack, Ordering::Relaxed);
    }

    fn close(&mut self) {
        if let Err(reason) = self.store.close() {
            self.shared.fail(Part::Snapshots, &reason);
        }
    }

    fn fail(&self, group: GroupId, error: &StoreError) -> StorageError {
        let reason = format!("failed to access the snapshot of group {group}: {error}");
        self.shared.set_health(Part::Snapshots, StorageHealth::Failed { reason: reason.clone() });
        StorageError::Failed { reason }
    }
}
