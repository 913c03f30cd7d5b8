//! The workers that run batch jobs.
//!
//! [`WorkerPool`] manages a node's workers. Each worker leases messages from the leader of its queue's job group, runs
//! them through [`Outside`] and reports the results. The leader of a group also delivers its completion webhooks.

#![warn(missing_docs)]

mod calls_in_flight;
mod contents;
mod courier;
mod outside;
mod payloads;
mod pool;
mod reporter;
mod troubles;
mod worker;
mod worker_log;

pub use contents::read_messages;
pub use outside::{Called, News, ObservedQueue, Outside, Task};
pub use pool::WorkerPool;
