//! Copies a group's state in pages, for a backup or a recovery.

use std::io;

use bytes::Bytes;
use tollgate_storage::{IncomingRecords, RecordView};

use crate::codec::{DecodeError, decode, decode_state};
use crate::machine::Machine;
use crate::snapshot_parts::{MAX_PART_BYTES, SnapshotParts};

/// The state of a machine at one log position. Its pages have about 1 MiB.
pub struct StateCopy(SnapshotParts);

impl StateCopy {
    /// Pages through the result of [`MachineCell::encode`](crate::MachineCell::encode).
    pub fn of_machine(encoded: Bytes) -> Self {
        Self(SnapshotParts::Encoded(encoded))
    }

    /// Pages through the records of a stored machine, including its log position.
    pub fn of_records(view: RecordView) -> Self {
        Self(SnapshotParts::Records(view, Some(Vec::new())))
    }

    /// Returns the next page, and whether it is the last.
    ///
    /// # Errors
    /// Fails if the records cannot be read.
    pub fn next_page(&mut self) -> io::Result<(Vec<u8>, bool)> {
        self.0.next(MAX_PART_BYTES as usize)
    }

    /// Decodes the concatenated pages of a machine.
    ///
    /// # Errors
    /// Fails if they are incomplete, or in another encoding.
    pub fn decode_machine<M: Machine>(pages: &[u8]) -> Result<M, DecodeError> {
        decode_state(pages)
    }

    /// Decodes one page of records.
    ///
    /// # Errors
    /// Fails like [`StateCopy::decode_machine`].
    pub fn decode_records(page: &[u8], is_first: bool) -> Result<IncomingRecords, DecodeError> {
        Ok(IncomingRecords { is_first, records: decode(page)? })
    }
}
