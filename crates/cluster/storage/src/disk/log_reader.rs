//! The thread that reads uncached log entries from disk, for lagging replicas and at group startup.

use std::ops::Range;
use std::sync::mpsc::Receiver;

use super::log_engine::LogEngine;
use super::shared::{Part, Shared};
use crate::{GroupId, Promise, StorageError};

/// Maximum queued reads. It allows two for each of up to 321 groups, and two for each of a group's up to six followers.
/// Further reads fail with [`StorageError::Overloaded`].
pub(super) const QUEUE_LIMIT: usize = 8_192;

/// Entries with their indexes.
pub(super) type Entries = Vec<(u64, Vec<u8>)>;

/// A range to read.
#[derive(Debug)]
pub(super) struct ReadRequest {
    pub(super) group: GroupId,
    pub(super) range: Range<u64>,
    pub(super) promise: Promise<Entries>,
}

/// Serves requests until the queue closes. Requires a dedicated thread: see [`LogEngine`].
pub(super) fn serve(engine: &LogEngine, shared: &Shared, requests: Receiver<ReadRequest>) {
    for ReadRequest { group, range, promise } in requests {
        promise.resolve(read(engine, shared, group, &range));
    }
}

fn read(engine: &LogEngine, shared: &Shared, group: GroupId, range: &Range<u64>) -> Result<Entries, StorageError> {
    let first_try = try_read(engine, shared, group, range);
    // Retry once: the writer may have purged, truncated or moved entries since the bounds were read. That happens once
    // in thousands of writes, so a second failure is a real error.
    let entries = first_try.or_else(|_| try_read(engine, shared, group, range));
    if let Err(raft_engine::Error::Io(error)) = &entries {
        shared.fail(Part::Log, &format!("cannot read the log of group {group}: {error}"));
    }
    entries.map_err(|error| StorageError::Damaged { group, reason: error.to_string() })
}

fn try_read(engine: &LogEngine, shared: &Shared, group: GroupId, range: &Range<u64>) -> raft_engine::Result<Entries> {
    let present = shared.view().bounds(group).clamp(range);
    if present.is_empty() {
        return Ok(Vec::new());
    }
    engine.read(group, present)
}
