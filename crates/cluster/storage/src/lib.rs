//! Persists a node's Raft logs, log metadata and snapshots as opaque bytes.
//!
//! A state that is too large for memory uses [`RecordStorage`] instead of snapshots.
//!
//! The [`Storage`] trait hides all disk I/O and storage threads, so a simulation can substitute its own disk.
//! [`DiskStorage`] is the production implementation. The feature `testing` adds `MemoryStorage`, `MemoryRecords`, and
//! the conformance checks in `contract`, which every implementation must pass.
//!
//! # Invariants
//!
//! - The methods of [`Storage`] never block on the disk. Each operation returns a [`Completion`].
//! - A [`LogBatch`] is atomic, and survives a crash only if all earlier ones do.
//! - A write is durable only after a sync. A snapshot is durable once it is saved, and the previous one stays intact
//!   until then.
//! - A full disk is not an error: writes wait for space.

mod batch;
mod completion;
#[cfg(feature = "testing")]
pub mod contract;
mod disk;
mod error;
mod group;
mod health;
mod log_bounds;
mod log_view;
#[cfg(feature = "testing")]
mod memory;
#[cfg(feature = "testing")]
mod memory_records;
mod metadata;
mod records;
mod snapshot;
mod storage;

pub use batch::LogBatch;
pub use completion::{Completion, Promise};
pub use disk::{DiskOptions, DiskStorage, FORMAT_VERSION, OpenError, OpenWarning, Replacement};
pub use error::{LogConflict, StorageError};
pub use group::GroupId;
pub use health::StorageHealth;
#[cfg(feature = "testing")]
pub use memory::MemoryStorage;
#[cfg(feature = "testing")]
pub use memory_records::MemoryRecords;
pub use metadata::MetadataKey;
pub use records::{IncomingRecords, RecordChange, RecordStorage, RecordStorages, RecordView};
pub use snapshot::{Progress, Snapshot, SnapshotEncoder};
pub use storage::Storage;
