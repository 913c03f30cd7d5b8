//! Presents the entries, votes and positions that are stored in encoding 3 as current ones.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use tollgate_raft::codec;
use tollgate_storage::{Completion, GroupId, LogBatch, MetadataKey, Snapshot, SnapshotEncoder, Storage, StorageHealth};

use super::old_state::{VERSION, is_old};

/// The length of an entry's version byte and log ID (term, node and index).
const ENTRY_HEADER_BYTES: usize = 1 + 3 * size_of::<u64>();

/// The variant tag of a command payload.
const COMMAND_TAG: [u8; 4] = 1_u32.to_le_bytes();

/// Returns the storage through which Raft's data must be read.
pub fn readable_storage(storage: &Arc<dyn Storage>) -> Arc<dyn Storage> {
    Arc::new(Readable(Arc::clone(storage)))
}

/// Returns whether the node's identity is stored as `dbef14d` wrote it. That build reads the identity first, and so
/// rejects the directory once it is saved again, which must precede all other writes.
pub fn is_unmigrated(storage: &dyn Storage) -> bool {
    storage.metadata(GroupId(0), MetadataKey::Identity).is_some_and(|bytes| is_old(&bytes))
}

/// Returns the node's encoded identity, if it has one.
pub fn stored_identity(storage: &dyn Storage) -> Option<Vec<u8>> {
    storage.metadata(GroupId(0), MetadataKey::Identity).map(upgrade_value)
}

/// Converts a value whose layout is the same in both encodings, as a vote's is.
fn upgrade_value(mut bytes: Vec<u8>) -> Vec<u8> {
    if is_old(&bytes) {
        bytes[0] = codec::VERSION;
    }
    bytes
}

/// Converts a log entry. An old command stays in encoding 3, as the entry's opaque payload.
fn upgrade_entry(bytes: Vec<u8>) -> Vec<u8> {
    let command = bytes.get(ENTRY_HEADER_BYTES..).and_then(|payload| payload.strip_prefix(&COMMAND_TAG));
    let Some(command) = command.filter(|_| is_old(&bytes)) else { return upgrade_value(bytes) };
    let length = (1 + command.len() as u64).to_le_bytes();
    [&[codec::VERSION], &bytes[1..ENTRY_HEADER_BYTES], &COMMAND_TAG, &length, &[VERSION], command].concat()
}

fn map<T: Send + 'static>(completion: Completion<T>, convert: fn(T) -> T) -> Completion<T> {
    let (promise, converted) = Completion::pending();
    completion.on_resolved(move |result| promise.resolve(result.map(convert)));
    converted
}

struct Readable(Arc<dyn Storage>);

impl Storage for Readable {
    fn entries(&self, group: GroupId, range: Range<u64>) -> Completion<Vec<(u64, Vec<u8>)>> {
        let upgrade =
            |entries: Vec<_>| entries.into_iter().map(|(index, bytes)| (index, upgrade_entry(bytes))).collect();
        map(self.0.entries(group, range), upgrade)
    }

    fn metadata(&self, group: GroupId, key: MetadataKey) -> Option<Vec<u8>> {
        self.0.metadata(group, key).map(upgrade_value)
    }

    fn load_snapshot(&self, group: GroupId) -> Completion<Option<Snapshot>> {
        let upgrade =
            |saved: Option<Snapshot>| saved.map(|saved| Snapshot { meta: upgrade_value(saved.meta), ..saved });
        map(self.0.load_snapshot(group), upgrade)
    }

    fn write(&self, batch: LogBatch) -> Completion {
        self.0.write(batch)
    }

    fn sync(&self) -> Completion {
        self.0.sync()
    }

    fn write_synced(&self, batch: LogBatch) -> Completion {
        self.0.write_synced(batch)
    }

    fn wait_for_capacity(&self) -> Completion {
        self.0.wait_for_capacity()
    }

    fn log_bounds(&self, group: GroupId) -> Option<RangeInclusive<u64>> {
        self.0.log_bounds(group)
    }

    fn encode_snapshot(&self, encode: SnapshotEncoder) -> Completion<Bytes> {
        self.0.encode_snapshot(encode)
    }

    fn save_snapshot(&self, group: GroupId, snapshot: Snapshot) -> Completion {
        self.0.save_snapshot(group, snapshot)
    }

    fn groups_to_purge(&self) -> Vec<GroupId> {
        self.0.groups_to_purge()
    }

    fn health(&self) -> StorageHealth {
        self.0.health()
    }

    fn refresh_health(&self) -> Completion {
        self.0.refresh_health()
    }
}

#[cfg(test)]
mod tests {
    use tollgate_raft::group_state::{EntryContent, LogId};
    use tollgate_raft::leadership;

    use super::*;
    use crate::encoding_3::old_state::encode;

    fn upgraded(old: &[u8]) -> Result<(LogId, EntryContent), codec::DecodeError> {
        codec::decode(&upgrade_entry(old.to_vec()))
    }

    #[test]
    fn an_old_entry_keeps_its_log_id_and_its_command() {
        let log_id = LogId::new(leadership(4, 2), 9);
        let entry = upgraded(&encode(&(log_id, 1_u32, "command"))).expect("the entry decodes");
        assert_eq!(entry.0, log_id);
        assert!(matches!(&entry.1, EntryContent::Normal(command) if command.0 == encode(&"command")));
        assert!(matches!(upgraded(&encode(&(log_id, 0_u32))), Ok((_, EntryContent::Blank))));

        let current = codec::encode(&entry);
        assert_eq!(upgrade_entry(current.clone()), current);
    }

    #[test]
    fn truncated_entries_are_errors() {
        let entry = encode(&(LogId::new(leadership(4, 2), 9), 1_u32));
        for length in 0..entry.len() {
            assert!(upgraded(&entry[..length]).is_err(), "{length} bytes");
        }
    }
}
