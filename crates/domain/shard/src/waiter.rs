//! The interface to callers that wait for a shard's response.

use crate::request::Requester;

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
pub(crate) fn has_departed(waiter: &impl Waiter, departed: Requester) -> bool {
    waiter.requester() == departed && (waiter.is_remote() || waiter.is_gone())
}
