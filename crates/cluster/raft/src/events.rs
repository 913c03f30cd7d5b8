//! Reports of the groups to their node.

use crate::NodeId;

/// Receives what happens in groups: for metrics, and for simulations, which check it and crash nodes at these points.
pub trait Events: Send + Sync + 'static {
    /// Something happened in a group. Must not block.
    fn on(&self, group: u32, event: GroupEvent);
}

/// Something that happened in a group.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum GroupEvent {
    /// A vote is about to be stored, before anybody is told of it.
    Voting,
    /// A vote is stored, and may be told.
    Voted {
        /// The term of the vote.
        term: u64,
        /// The node it is for.
        candidate: NodeId,
    },
    /// Entries of the log are durable here.
    Stored {
        /// Time since they were given to the storage, in nanoseconds.
        took_ns: i64,
    },
    /// A snapshot is saved.
    SnapshotSaved {
        /// Its size in bytes.
        bytes: usize,
    },
    /// The group stopped for good, because its disk failed. Only a restart of the node helps.
    Failed,
}
