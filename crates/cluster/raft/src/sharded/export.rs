//! Cuts a sealed machine into the pieces that its next group imports.

use bytes::Bytes;

use super::entry::Piece;
use crate::codec::fingerprint;

/// The size of a piece, small enough not to delay the commands that share its entry.
const PIECE_BYTES: usize = 256 << 10;

/// An encoded machine. Every replica of the source group produces the same bytes, so a new leader continues a copy.
pub struct Export {
    bytes: Bytes,
    hash: u128,
}

impl Export {
    pub(super) fn new(encoded: Vec<u8>) -> Self {
        Self { hash: fingerprint(&encoded), bytes: encoded.into() }
    }

    /// Returns the piece for a target that has `received` this many bytes.
    pub fn piece<D>(&self, received: u64, departure: D) -> Piece<D> {
        let start = self.bytes.len().min(usize::try_from(received).unwrap_or(usize::MAX));
        let end = self.bytes.len().min(start + PIECE_BYTES);
        let is_last = end == self.bytes.len();
        Piece { offset: received, bytes: self.bytes.slice(start..end), end: is_last.then_some((self.hash, departure)) }
    }
}
