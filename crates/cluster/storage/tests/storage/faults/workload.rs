//! Workloads of numbered steps. Each step is atomic and synced, and its number determines the whole state after it.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tollgate_storage::{
    DiskOptions, DiskStorage, GroupId, IncomingRecords, LogBatch, MemoryStorage, MetadataKey, RecordStorage,
    RecordStorages, Snapshot, Storage, StorageHealth,
};

use crate::support::{block_on, done};

const BUSY: GroupId = GroupId(1);
/// Writes once, so that its entry must be rewritten before the first log file is recycled.
const IDLE: GroupId = GroupId(2);

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// One workload for each engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Workload {
    /// Appends, votes, truncations and purges, in files so small that they rotate and are recycled.
    Log,
    /// Snapshots that replace each other.
    Snapshots,
    /// Changes of records, and an installation.
    Records,
}

impl Workload {
    pub(super) const ALL: [Self; 3] = [Self::Log, Self::Snapshots, Self::Records];

    /// The number of steps that reaches everything the workload is for.
    pub(super) fn steps(self) -> u64 {
        match self {
            Self::Log => 12,
            Self::Snapshots | Self::Records => 2,
        }
    }

    /// The directory of its engine, as the trace names it.
    pub(super) fn directory(self) -> &'static str {
        match self {
            Self::Log => "/data/raft-log",
            Self::Snapshots => "/data/state",
            Self::Records => "/data/records",
        }
    }

    /// True for the paths of its engine. The log also takes those of no engine, such as `format` and `synced`.
    pub(super) fn owns(self, path: &Path) -> bool {
        let path = Path::new("/").join(path);
        Self::ALL.into_iter().find(|owner| path.starts_with(owner.directory())).unwrap_or(Self::Log) == self
    }

    /// Opens the storage, verifies its state, and runs so many further steps. Returns the step that it found.
    ///
    /// # Panics
    /// If the state is that of no step, or the storage goes on after an error.
    pub(super) fn run(self, root: &Path, steps: u64, acknowledge: impl Fn(u64)) -> Outcome<u64> {
        // No write depends on a timer, so that each run makes the same calls.
        let linger = Duration::from_secs(600);
        let options = DiskOptions { log_file_bytes: 1024, log_reclaim_bytes: 2048, linger, ..DiskOptions::default() };
        let (storage, warnings) = DiskStorage::open(&root.join("data"), &options)?;
        assert!(!storage.snapshot_lost(), "{warnings:?}");
        let records = (self == Self::Records).then(|| block_on(storage.open_records(BUSY))).transpose();
        let records = records.inspect_err(|error| assert_failed(&storage, error))?;
        let apply = |step| match &records {
            Some(records) => write_records(records, step),
            None if self == Self::Log => write_log(&storage, step),
            None => Ok(block_on(storage.save_snapshot(BUSY, snapshot(step)))?),
        };

        // Raft acts on the state that it finds, so that counts as acknowledged.
        let found = match &records {
            Some(records) => verify_records(records),
            None if self == Self::Log => verify_log(&storage),
            None => verify_snapshot(&storage),
        };
        let found = found.inspect_err(|error| assert_failed(&storage, &**error))?;
        acknowledge(found);

        for step in found + 1..=found + steps {
            apply(step).inspect_err(|error| {
                assert_failed(&storage, &**error);
                assert!(apply(step).is_err(), "a retry was acknowledged after: {error}");
            })?;
            acknowledge(step);
        }
        Ok(found)
    }
}

fn assert_failed(storage: &DiskStorage, error: &dyn Error) {
    let health = storage.health();
    assert!(matches!(health, StorageHealth::Failed { .. }), "health is {health:?} after: {error}");
}

/// Bytes that differ from step to step, of which the first is the step.
fn payload(step: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![step as u8; length];
    fastrand::Rng::with_seed(step).fill(&mut bytes[1..]);
    bytes
}

fn write_log(storage: &impl Storage, step: u64) -> Outcome {
    let next = storage.log_bounds(BUSY).map_or(1, |bounds| bounds.end() + 1);
    let entries = vec![payload(step, 500), payload(step, 130 + step as usize)];
    let mut batch = LogBatch::new();
    batch.put_metadata(BUSY, MetadataKey::Vote, payload(step, 9));
    match step {
        1 => batch.append(BUSY, next, entries).append(IDLE, 7, vec![payload(step, 600)]),
        2 => batch.put_metadata(IDLE, MetadataKey::Vote, payload(step, 9)),
        5 => batch.truncate_from(BUSY, next - 1),
        _ if step.is_multiple_of(4) => batch.truncate_from(BUSY, next - 1).append(BUSY, next - 1, entries),
        _ => batch.append(BUSY, next, entries).purge_to(BUSY, next - 2),
    };
    block_on(storage.write(batch))?;
    Ok(block_on(storage.sync())?)
}

fn verify_log(storage: &DiskStorage) -> Outcome<u64> {
    let found = storage.metadata(BUSY, MetadataKey::Vote).map_or(0, |vote| vote[0].into());
    let expected = MemoryStorage::default();
    (1..=found).try_for_each(|step| write_log(&expected, step))?;
    for group in [BUSY, IDLE] {
        let entries = block_on(storage.entries(group, 0..u64::MAX))?;
        assert!(entries == done(expected.entries(group, 0..u64::MAX)), "wrong entries at step {found}");
        assert_eq!(storage.metadata(group, MetadataKey::Vote), expected.metadata(group, MetadataKey::Vote));
    }
    Ok(found)
}

fn snapshot(step: u64) -> Snapshot {
    Snapshot { meta: payload(step, 20), data: payload(step, 5000).into() }
}

fn verify_snapshot(storage: &DiskStorage) -> Outcome<u64> {
    let Some(loaded) = block_on(storage.load_snapshot(BUSY))? else { return Ok(0) };
    let found = loaded.meta[0].into();
    assert!(loaded == snapshot(found), "wrong snapshot at step {found}");
    Ok(found)
}

const KEYS: [&[u8]; 2] = [b"first", b"second"];
/// Two values take more than one page.
const VALUE_BYTES: usize = 3000;

fn write_records(records: &Arc<dyn RecordStorage>, step: u64) -> Outcome {
    let value = payload(step, VALUE_BYTES);
    if step == 2 {
        let incoming = KEYS.map(|key| (key.into(), value.clone().into())).to_vec();
        block_on(records.receive(IncomingRecords { is_first: true, records: incoming }))?;
        return Ok(block_on(records.install())?);
    }
    block_on(records.change(Box::new(move |store| KEYS.iter().try_for_each(|key| store.put(key, &value)))))?;
    Ok(block_on(records.sync())?)
}

fn verify_records(records: &Arc<dyn RecordStorage>) -> Outcome<u64> {
    let view = records.view()?;
    let found = view.get(KEYS[0])?.map_or(0, |value| value[0].into());
    for key in KEYS {
        assert!(view.get(key)? == (found > 0).then(|| payload(found, VALUE_BYTES)), "wrong records at step {found}");
    }
    Ok(found)
}
