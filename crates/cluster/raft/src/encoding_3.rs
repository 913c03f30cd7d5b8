//! Migrates a group's data from encoding 3 to the current encoding.
//!
//! Commands have changed their meaning since encoding 3, and replicas took their snapshots at different indexes. Replicas that each
//! converted their own snapshot and log would therefore diverge. Instead, a replica applies old entries to an [`OldState`] by the old
//! rules, and converts it permanently when it applies the first command in the current encoding. That command has the same index on
//! every replica, so all of them convert the same state.
//!
//! Nothing is rewritten in place: votes and log IDs stay valid, and Raft resolves uncommitted entries as usual.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io;

use openraft::EntryPayload;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tollgate_storage::{GroupId, Storage};

use crate::codec::{self, DecodeError};
use crate::type_config::{Entry, NodeId, SnapshotMeta};

pub(crate) const VERSION: u8 = 3;

/// The length of an entry's version byte and log ID (term, node and index).
const ENTRY_HEADER_BYTES: usize = 1 + 3 * size_of::<u64>();

/// The variant tag of a command payload.
const COMMAND_TAG: [u8; 4] = 1_u32.to_le_bytes();

/// The state of a group in encoding 3. All bytes that it reads or writes begin with their version.
pub trait OldState: Send + Sync + 'static {
    /// Replaces the state by the one at the start of `snapshot`, and returns the number of bytes read.
    ///
    /// # Errors
    /// Fails if the snapshot is malformed.
    fn load(&mut self, snapshot: &[u8]) -> Result<usize, DecodeError>;

    /// Encodes the state for [`OldState::load`].
    fn save(&self) -> Vec<u8>;

    /// Applies the next command of the log.
    ///
    /// # Errors
    /// Fails if the command is malformed.
    fn apply(&mut self, command: &[u8]) -> Result<(), DecodeError>;

    /// Returns the equivalent [`Machine`](crate::Machine) in the current encoding. The result must decode, and must depend only on
    /// the commands applied, not on the index of the snapshot that was loaded.
    fn converted(&self) -> Vec<u8>;
}

/// Creates the initial state of a group in encoding 3.
pub type NewOldState = fn() -> Box<dyn OldState>;

/// Returns whether a value is in encoding 3.
pub fn is_old(bytes: &[u8]) -> bool {
    bytes.first() == Some(&VERSION)
}

/// Encodes a value in encoding 3.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = codec::encode(value);
    bytes[0] = VERSION;
    bytes
}

/// Decodes a value in encoding 3.
///
/// # Errors
/// Fails if the input uses another encoding, is malformed, or has trailing bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (value, read) = decode_prefix(bytes)?;
    match bytes.len() - read {
        0 => Ok(value),
        extra => Err(DecodeError::Trailing { extra }),
    }
}

/// Decodes the value at the start of `bytes`, and returns it with the number of bytes read.
///
/// # Errors
/// Fails if the input uses another encoding or is malformed.
pub fn decode_prefix<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, usize), DecodeError> {
    match bytes {
        [VERSION, body @ ..] => {
            let (value, read) = bincode::serde::decode_from_slice(body, codec::configuration())?;
            Ok((value, 1 + read))
        }
        [found, ..] => Err(DecodeError::Version { found: *found }),
        [] => Err(DecodeError::Empty),
    }
}

/// Converts a value to the current encoding. Its layout must be the same in both encodings, as a vote's is.
pub fn upgrade_value(bytes: &[u8]) -> Cow<'_, [u8]> {
    if is_old(bytes) { [&[codec::VERSION], &bytes[1..]].concat().into() } else { bytes.into() }
}

/// Returns a log entry in the current encoding. An old command stays in encoding 3, as the entry's opaque payload.
pub(crate) fn upgrade_entry(bytes: &[u8]) -> Cow<'_, [u8]> {
    let command = bytes.get(ENTRY_HEADER_BYTES..).and_then(|payload| payload.strip_prefix(&COMMAND_TAG));
    let Some(command) = command.filter(|_| is_old(bytes)) else { return upgrade_value(bytes) };
    let length = (1 + command.len() as u64).to_le_bytes();
    [&[codec::VERSION], &bytes[1..ENTRY_HEADER_BYTES], &COMMAND_TAG, &length, &[VERSION], command].concat().into()
}

/// Returns the latest members of a group according to its stored data, without opening it.
///
/// # Errors
/// Fails if the data cannot be read.
pub async fn stored_members(storage: &dyn Storage, group: GroupId) -> io::Result<BTreeSet<NodeId>> {
    if let Some(bounds) = storage.log_bounds(group) {
        let entries = storage.entries(group, *bounds.start()..bounds.end() + 1).await.map_err(io::Error::other)?;
        for (_, bytes) in entries.iter().rev() {
            if let EntryPayload::Membership(members) = codec::decode::<Entry>(&upgrade_entry(bytes))?.payload {
                return Ok(members.nodes().map(|(node, _)| *node).collect());
            }
        }
    }

    let Some(snapshot) = storage.load_snapshot(group).await.map_err(io::Error::other)? else {
        return Ok(BTreeSet::new());
    };
    let meta: SnapshotMeta = codec::decode(&upgrade_value(&snapshot.meta))?;
    Ok(meta.last_membership.nodes().map(|(node, _)| *node).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::type_config::{LogId, leadership};

    #[test]
    fn old_entry_keeps_its_log_id_and_its_command() {
        let log_id = LogId::new(leadership(4, 2), 9);
        let upgraded = |old: Vec<u8>| codec::decode::<Entry>(&upgrade_entry(&old)).expect("the entry decodes");

        let entry = upgraded(encode(&(log_id, 1_u32, "command")));
        assert_eq!(entry.log_id, log_id);
        assert!(matches!(&entry.payload, EntryPayload::Normal(command) if command.0 == encode(&"command")));
        assert!(matches!(upgraded(encode(&(log_id, 0_u32))).payload, EntryPayload::Blank));

        let current = codec::encode(&entry);
        assert_eq!(upgrade_entry(&current), current);
    }

    #[test]
    fn truncated_entries_are_errors() {
        let entry = encode(&(LogId::new(leadership(4, 2), 9), 1_u32));
        for length in 0..entry.len() {
            assert!(codec::decode::<Entry>(&upgrade_entry(&entry[..length])).is_err(), "{length} bytes");
        }
    }
}
