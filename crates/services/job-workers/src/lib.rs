//! The workers that run batch jobs.
//!
//! [`WorkerPool`] manages a node's workers. Each worker leases messages from the leader of its queue's job group, runs
//! them through [`WorkerBackend`] and reports the results. The leader of a group also delivers its completion webhooks,
//! and drives its provider batches through a [`BatchApi`].

#![warn(missing_docs)]

mod backend;
mod batch_api;
mod calls_in_flight;
mod contents;
mod paused_queues;
mod payloads;
mod pool;
mod provider_batches;
mod reporter;
mod webhook_dispatcher;
mod worker;
mod worker_log;

pub use backend::{Called, CompletionEvent, ObservedQueue, OnCommit, Task, WorkerBackend};
pub use batch_api::{BatchApi, BatchProvider, BatchStatus, Line, ListedBatch, MemberOf, PreparedMessage, Submission};
pub use calls_in_flight::slow_queue_share;
pub use contents::read_messages;
pub use pool::WorkerPool;
