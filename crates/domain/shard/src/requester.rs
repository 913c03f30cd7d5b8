//! Identifies the caller that waits for a response, and detects that it has cancelled.

use serde::{Deserialize, Serialize};

/// Identifies the caller that waits for a response.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Requester {
    /// A task of the leader's node.
    Local,
    /// Another node.
    Remote {
        /// Identity of the process.
        incarnation: u64,
        /// Its number for the request.
        number: u64,
    },
}

/// The destination of a response, opaque to the shard.
pub trait Waiter {
    /// Identifies the waiting caller.
    fn requester(&self) -> Requester;

    /// True if the caller has stopped waiting. Always false for a waiter on a reachable remote node.
    fn is_gone(&self) -> bool;

    /// True for a waiter on another node, which caches denials, and whose holds expire.
    fn is_remote(&self) -> bool {
        matches!(self.requester(), Requester::Remote { .. })
    }
}

/// Returns whether a waiter belongs to the requester that has cancelled.
pub(crate) fn has_cancelled(waiter: &impl Waiter, cancelled: Requester) -> bool {
    waiter.requester() == cancelled && (waiter.is_remote() || waiter.is_gone())
}
