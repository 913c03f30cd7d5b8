//! Events that Raft groups report to their node.

use crate::NodeId;

/// Receives group events. Metrics count them, and simulations use them to check invariants and inject crashes.
pub trait Events: Send + Sync + 'static {
    /// Handles an event from a group. Must not block.
    fn on(&self, group: u32, event: GroupEvent);
}

/// An event in a Raft group.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum GroupEvent {
    /// A vote is about to be persisted and has not been sent yet.
    Voting,
    /// A vote is durable and may be sent.
    Voted {
        /// The term of the vote.
        term: u64,
        /// The node that receives the vote.
        candidate: NodeId,
    },
    /// Log entries became durable on this node.
    Stored {
        /// The write latency, in nanoseconds.
        took_ns: i64,
    },
    /// A snapshot is saved.
    SnapshotSaved {
        /// Its size in bytes.
        bytes: usize,
    },
    /// The group stopped because its disk failed. Recovery requires a node restart.
    Failed,
}
