//! The byte that precedes a value in the layout of this cluster version.
//!
//! A value without it begins with its encoding, 11. Release 0.4.0 takes the marker for an encoding too, and so reports
//! "encoded in format 21".

use tollgate_metadata::version::CLUSTER_VERSION;

const MARKER: u8 = CLUSTER_VERSION as u8;

pub(crate) fn marked(mut encoded: Vec<u8>) -> Vec<u8> {
    encoded.insert(0, MARKER);
    encoded
}

/// Returns the encoded value, or `None` if it is not marked.
pub(crate) fn unmarked(bytes: &[u8]) -> Option<&[u8]> {
    bytes.strip_prefix(&[MARKER])
}
