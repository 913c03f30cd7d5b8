//! Stores snapshots in sled.
//!
//! Saving writes the snapshot in chunks under a new generation, then writes a pointer to that generation. Both steps
//! are synced before the old generation is deleted. `sled`'s `flush` only passes its buffers to the kernel, so this
//! module syncs the file itself.
//!
//! ```text
//! group, 0                      pointer: generation, bytes of meta, bytes of data, crc of both
//! group, 1, generation, chunk   a chunk of the concatenated meta and data
//! ```
//! All numbers in keys are big-endian, so that keys sort by them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use rustix::io::Errno;
use thiserror::Error;

use super::durable;
use super::log_engine::guarded;
use crate::snapshot::Progress;
use crate::{GroupId, Snapshot};

const POINTER: u8 = 0;
const CHUNK: u8 = 1;
/// The chunk size. sled stores larger values in separate files, which a sync of its main file would not cover.
const CHUNK_BYTES: usize = 4096;
/// The read buffer size for checking files: one sled segment.
const READ_BYTES: usize = 512 << 10;

/// The snapshots of all groups. Used by one thread.
#[derive(Debug)]
pub(super) struct SnapshotStore {
    path: PathBuf,
    cache_bytes: u64,
    /// `None` while idle, and after an error, because sled then rejects all operations until it is reopened.
    database: Option<sled::Db>,
    /// An I/O error that prevents reopening sled, which would rely on cached pages that never reached the disk.
    failure: Option<String>,
}

/// An error from reading or writing snapshots.
#[derive(Debug, Error)]
pub(super) enum StoreError {
    /// The disk is full. The previous snapshot is intact.
    #[error("no space left on the disk")]
    Full,
    /// The files are corrupt.
    #[error("damaged: {0}")]
    Damaged(String),
    /// Any other I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl SnapshotStore {
    /// Opens or creates the store at `path`.
    pub(super) fn open(path: &Path, cache_bytes: u64) -> Result<Self, StoreError> {
        read_from_disk(path)?;
        let database = Some(open_database(path, cache_bytes)?);
        Ok(Self { path: path.to_owned(), cache_bytes, database, failure: None })
    }

    /// Returns the free disk space in bytes.
    pub(super) fn free_bytes(&self) -> io::Result<u64> {
        let disk = rustix::fs::statvfs(&self.path)?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    /// True if the files are open.
    pub(super) fn is_open(&self) -> bool {
        self.database.is_some()
    }

    /// Closes the files; the next use opens them again. sled syncs them, and panics if that fails.
    pub(super) fn close(&mut self) -> Result<(), String> {
        let database = self.database.take();
        guarded(|| drop(database)).inspect_err(|panic| self.failure = Some(panic.clone()))
    }

    /// The generation of each group's snapshot.
    pub(super) fn generations(&mut self) -> Result<BTreeMap<GroupId, u64>, StoreError> {
        self.with_database(|database| {
            let mut generations = BTreeMap::new();
            for item in database.iter() {
                let (key, value) = item?;
                if let Some((group, [POINTER])) = key.split_first_chunk() {
                    let pointer = Pointer::decode(&value)?;
                    generations.insert(GroupId(u32::from_be_bytes(*group)), pointer.generation);
                }
            }
            Ok(generations)
        })
    }

    /// Replaces the group's snapshot and returns the generation of the new one. When it returns, the snapshot is durable.
    pub(super) fn save(
        &mut self,
        group: GroupId,
        snapshot: &Snapshot,
        progress: Progress<'_>,
    ) -> Result<u64, StoreError> {
        check_space(self.free_bytes()?, snapshot)?;
        let path = self.path.clone();
        self.with_database(|database| {
            let generation = pointer(database, group)?.map_or(1, |old| old.generation + 1);
            remove_other_than(database, group, generation - 1, progress)?;
            write_chunks(database, group, generation, snapshot, progress)?;
            sync(database, &path)?;
            database.insert(pointer_key(group), Pointer::to(generation, snapshot).encode())?;
            sync(database, &path)?;
            remove_other_than(database, group, generation, progress)?;
            Ok(generation)
        })
    }

    /// Loads and verifies the group's snapshot.
    pub(super) fn load(&mut self, group: GroupId) -> Result<Option<Snapshot>, StoreError> {
        self.with_database(|database| {
            let Some(pointer) = pointer(database, group)? else {
                return Ok(None);
            };
            let mut content = Vec::new();
            for item in database.scan_prefix(generation_key(group, pointer.generation)) {
                content.extend_from_slice(&item?.1);
            }
            pointer.split(content).map(Some)
        })
    }

    /// Runs `action` on the database, reopening it if necessary. Treats a sled panic as corruption.
    fn with_database<T>(&mut self, action: impl FnOnce(&sled::Db) -> Result<T, StoreError>) -> Result<T, StoreError> {
        if let Some(failure) = &self.failure {
            return Err(io::Error::other(failure.clone()).into());
        }

        let opened = self.database.take().map_or_else(|| open_database(&self.path, self.cache_bytes), Ok);
        let outcome = opened.and_then(|database| {
            let database = self.database.insert(database);
            guarded(|| action(database)).unwrap_or_else(|panic| Err(StoreError::Damaged(panic)))
        });

        if let Err(error) = &outcome {
            self.failure = error.is_lasting().then(|| error.to_string());
            self.close().map_err(io::Error::other)?;
        }
        outcome
    }
}

impl Drop for SnapshotStore {
    fn drop(&mut self) {
        if let Err(reason) = self.close() {
            tracing::warn!(reason, "failed to sync snapshots on close");
        }
    }
}

impl StoreError {
    /// Returns whether the disk may have lost writes. Running out of space or file descriptors is transient.
    fn is_lasting(&self) -> bool {
        matches!(self, Self::Io(error) if !matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE)))
    }
}

/// Drops the cached pages of all files and rereads them from disk. This also finds read errors before sled does: sled
/// treats one as the end of its log, and erases the rest.
fn read_from_disk(directory: &Path) -> io::Result<()> {
    let read = |path: &Path| {
        if path.is_dir() {
            return read_from_disk(path);
        }
        durable::flush_cache(path)?;
        let mut file = BufReader::with_capacity(READ_BYTES, File::open(path)?);
        io::copy(&mut file, &mut io::sink()).map(drop)
    };

    let all = fs::read_dir(directory).and_then(|mut entries| entries.try_for_each(|entry| read(&entry?.path())));
    all.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Opens sled with retries, because its background threads may hold the files briefly after a close. The data directory
/// lock excludes other processes.
fn open_database(path: &Path, cache_bytes: u64) -> Result<sled::Db, StoreError> {
    const TRIES: u32 = 100;
    const PAUSE: Duration = Duration::from_millis(20);
    for _ in 1..TRIES {
        match try_open_database(path, cache_bytes) {
            Err(StoreError::Io(error)) if error.kind() == io::ErrorKind::Other => thread::park_timeout(PAUSE),
            opened => return opened,
        }
    }
    try_open_database(path, cache_bytes)
}

fn try_open_database(path: &Path, cache_bytes: u64) -> Result<sled::Db, StoreError> {
    let config = sled::Config::new()
        .path(path)
        .cache_capacity(cache_bytes)
        .mode(sled::Mode::LowSpace)
        // All required flushes are explicit, so a timer would only add writes.
        .flush_every_ms(None);
    remove_unfinished(path)?;
    guarded(|| config.open()).map_err(StoreError::Damaged)?.map_err(StoreError::from)
}

/// Removes sled's unfinished metadata files. sled would treat them as database corruption, and can regenerate them.
fn remove_unfinished(path: &Path) -> Result<(), StoreError> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_some_and(|kind| kind == "generating") {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// Rejects a snapshot that may not fit on the disk, because sled can hang after a full-disk error.
fn check_space(free: u64, snapshot: &Snapshot) -> Result<(), StoreError> {
    /// Headroom for sled, which writes whole segments and has several open concurrently.
    const SPARE_BYTES: u64 = 4 << 20;

    let content = (snapshot.meta.len() + snapshot.data.len()) as u64;
    if free < content * 2 + SPARE_BYTES { Err(StoreError::Full) } else { Ok(()) }
}

/// Writes the meta chunks, then the data chunks. They take effect only with the pointer, so they need no sled batch. Do
/// not use one: if sled fails to write a batch's head, `flush` hangs forever.
fn write_chunks(
    database: &sled::Db,
    group: GroupId,
    generation: u64,
    snapshot: &Snapshot,
    progress: Progress<'_>,
) -> Result<(), StoreError> {
    let chunks = snapshot.meta.chunks(CHUNK_BYTES).chain(snapshot.data.chunks(CHUNK_BYTES));
    for (number, chunk) in (0..).zip(chunks) {
        database.insert(chunk_key(group, generation, number), chunk)?;
        progress(chunk.len());
    }
    Ok(())
}

/// Removes the chunks of all generations except `kept`, including those of interrupted saves.
fn remove_other_than(database: &sled::Db, group: GroupId, kept: u64, progress: Progress<'_>) -> Result<(), StoreError> {
    // Exclude the retained generation from the scan, which would also read its values.
    let older = database.range(chunks_key(group)..generation_key(group, kept));
    let newer = database.range(generation_key(group, kept + 1)..generation_key(group, u64::MAX));
    for key in older.keys().chain(newer.keys()) {
        database.remove(key?)?;
        progress(CHUNK_BYTES);
    }
    Ok(())
}

fn sync(database: &sled::Db, path: &Path) -> Result<(), StoreError> {
    database.flush()?;
    sync_blobs(&path.join("blobs"))?;
    File::open(path.join("db"))?.sync_data()?;
    Ok(())
}

/// Syncs sled's blob files, which sled does not sync itself. They hold pages larger than a quarter of a segment. Pages
/// of snapshot chunks are expected to stay below that size.
fn sync_blobs(blobs: &Path) -> Result<(), StoreError> {
    for blob in fs::read_dir(blobs)? {
        match File::open(blob?.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            file => file?.sync_data()?,
        }
    }
    Ok(File::open(blobs)?.sync_all()?)
}

fn pointer(database: &sled::Db, group: GroupId) -> Result<Option<Pointer>, StoreError> {
    database.get(pointer_key(group))?.map(|value| Pointer::decode(&value)).transpose()
}

/// The current snapshot's generation, sizes and checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Pointer {
    generation: u64,
    meta_bytes: u64,
    data_bytes: u64,
    crc: u32,
}

impl Pointer {
    fn to(generation: u64, snapshot: &Snapshot) -> Self {
        Self {
            generation,
            meta_bytes: snapshot.meta.len() as u64,
            data_bytes: snapshot.data.len() as u64,
            crc: crc(&snapshot.meta, &snapshot.data),
        }
    }

    fn encode(self) -> Vec<u8> {
        let numbers = [self.generation, self.meta_bytes, self.data_bytes].map(u64::to_le_bytes);
        [&numbers.concat()[..], &self.crc.to_le_bytes()].concat()
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let fields = bytes.split_last_chunk().zip(bytes.as_chunks().0.first_chunk());
        let Some(((_, crc), [generation, meta_bytes, data_bytes])) = fields else {
            return Err(StoreError::Damaged("invalid snapshot pointer".to_owned()));
        };
        Ok(Self {
            generation: u64::from_le_bytes(*generation),
            meta_bytes: u64::from_le_bytes(*meta_bytes),
            data_bytes: u64::from_le_bytes(*data_bytes),
            crc: u32::from_le_bytes(*crc),
        })
    }

    /// Verifies the concatenated chunks, and splits them into meta and data.
    fn split(self, mut meta: Vec<u8>) -> Result<Snapshot, StoreError> {
        let is_complete = meta.len() as u64 == self.meta_bytes + self.data_bytes;
        if !is_complete || crc32fast::hash(&meta) != self.crc {
            return Err(StoreError::Damaged("snapshot length or checksum mismatch".to_owned()));
        }
        let data = meta.split_off(self.meta_bytes as usize).into();
        Ok(Snapshot { meta, data })
    }
}

fn crc(meta: &[u8], data: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(meta);
    hasher.update(data);
    hasher.finalize()
}

fn pointer_key(group: GroupId) -> Vec<u8> {
    [&group.0.to_be_bytes()[..], &[POINTER]].concat()
}

fn chunks_key(group: GroupId) -> Vec<u8> {
    [&group.0.to_be_bytes()[..], &[CHUNK]].concat()
}

fn generation_key(group: GroupId, generation: u64) -> Vec<u8> {
    [chunks_key(group), generation.to_be_bytes().to_vec()].concat()
}

fn chunk_key(group: GroupId, generation: u64, number: u32) -> Vec<u8> {
    [generation_key(group, generation), number.to_be_bytes().to_vec()].concat()
}

impl From<sled::Error> for StoreError {
    fn from(error: sled::Error) -> Self {
        match error {
            sled::Error::Io(error) if is_full(error.kind()) => Self::Full,
            sled::Error::Io(error) if is_damage(error.kind()) => Self::Damaged(error.to_string()),
            sled::Error::Io(error) => Self::Io(error),
            sled::Error::CollectionNotFound(_)
            | sled::Error::Unsupported(_)
            | sled::Error::ReportableBug(_)
            | sled::Error::Corruption { .. } => Self::Damaged(error.to_string()),
        }
    }
}

fn is_full(kind: io::ErrorKind) -> bool {
    matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn is_damage(kind: io::ErrorKind) -> bool {
    matches!(kind, io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput | io::ErrorKind::UnexpectedEof)
}
