//! Waiters for responses of a shard.

use crate::request::Requester;

/// The way back of a response, opaque to the shard.
pub trait Waiter {
    /// Identity of whoever waits.
    fn requester(&self) -> Requester;

    /// True if nobody waits for the response any more. Always false for a waiter on another node that can be reached.
    fn is_gone(&self) -> bool;

    /// True for a waiter on another node, which caches denials, and whose holds expire.
    fn is_remote(&self) -> bool {
        matches!(self.requester(), Requester::Remote { .. })
    }
}
