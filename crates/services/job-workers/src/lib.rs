//! The workers of queues.
//!
//! [`WorkerPool`] keeps the workers of a node. Each leases messages of its queue from the leader of the queue's group, has them called by
//! [`Outside`], and reports what became of them. The node that leads a group also tells the receivers of webhooks of batches that have ended.

#![warn(missing_docs)]

mod calls_in_flight;
mod contents;
mod courier;
mod outside;
mod pool;
mod reporter;
mod worker;
mod worker_log;

pub use contents::read_messages;
pub use outside::{News, ObservedQueue, Outside, Task};
pub use pool::WorkerPool;
