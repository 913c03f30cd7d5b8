//! Snapshots of a group's state at a log position.

use bytes::Bytes;

/// A snapshot, stored as opaque bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// Description of the snapshot: its log position, membership, format.
    pub meta: Vec<u8>,
    /// The encoded state.
    pub data: Bytes,
}

/// Copies a state and encodes it as the data of a snapshot.
pub type SnapshotEncoder = Box<dyn FnOnce(Progress<'_>) -> Bytes + Send>;

/// Receives the number of bytes processed since its last call. It may block, to pace the work.
pub type Progress<'a> = &'a mut dyn FnMut(usize);
