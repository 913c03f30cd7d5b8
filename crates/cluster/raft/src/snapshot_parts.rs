//! Splits a snapshot into parts for transfer to another node.

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use tollgate_storage::RecordView;

use crate::codec::encode;
use crate::type_config::SnapshotData;

/// The maximum size of a snapshot part. It is far below the frame limit, so that parts do not delay heartbeats.
pub(crate) const MAX_PART_BYTES: u64 = 1 << 20;

/// Returns the part size in bytes. It shrinks with the snapshot threshold, so that simulations split small snapshots
/// too.
pub(crate) fn part_bytes(snapshot_log_bytes: u64) -> usize {
    snapshot_log_bytes.clamp(1, MAX_PART_BYTES) as usize
}

/// A cursor over the parts of a snapshot.
pub(crate) enum SnapshotParts {
    /// The unsent remainder of an encoded state.
    Encoded(Bytes),
    /// The records and the next key to send, which is `None` once all are sent.
    Records(RecordView, Option<Vec<u8>>),
}

impl SnapshotParts {
    pub(crate) fn new(snapshot: SnapshotData) -> io::Result<Self> {
        match snapshot {
            SnapshotData::Encoded(state) => Ok(Self::Encoded(state)),
            SnapshotData::Records(view) => Ok(Self::Records(view, Some(Vec::new()))),
            SnapshotData::Received => Err(io::Error::other("cannot forward a received snapshot")),
        }
    }

    /// The next part, of about `part_bytes`, and whether it is the last.
    pub(crate) fn next(&mut self, part_bytes: usize) -> io::Result<(Vec<u8>, bool)> {
        match self {
            Self::Encoded(state) => {
                let part = state.split_to(part_bytes.min(state.len()));
                Ok((part.to_vec(), state.is_empty()))
            }
            Self::Records(view, next) => {
                let from = next.take().unwrap_or_default();
                let (mut records, mut bytes) = (Vec::new(), 0);
                let take = &mut |key: &[u8], value: &[u8]| {
                    // One record may be larger than a part.
                    if bytes > 0 && bytes + key.len() + value.len() > part_bytes {
                        *next = Some(key.to_vec());
                        return ControlFlow::Break(());
                    }
                    bytes += key.len() + value.len();
                    records.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
                    ControlFlow::Continue(())
                };
                view.scan(&from[..]..&[u8::MAX][..], take).map_err(io::Error::other)?;
                Ok((encode(&records), next.is_none()))
            }
        }
    }
}
