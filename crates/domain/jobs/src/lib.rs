//! The replicated state machine of batch jobs: queues, batches and messages.
//!
//! ```text
//! Submit ─► waiting ─► Lease ─► leased ─► Report ─► ended ─┐
//!              ▲                   │                       ├─► all ended ─► finalizing ─► ended, webhook sent
//!              └── lost, limited, ─┘                       │
//!                  retryable failure      Cancel, expiry ──┘
//! ```
//!
//! A job group replicates this state: [`apply`](fn@apply) executes each [`Command`] deterministically on every replica.
//! The state lives in a [`Store`](tollgate_kv::Store). Each entry touches few records, so the state can exceed memory.
//! Callers pass in time and IDs. [`views`] provides local reads, and [`query`] serves reads from other nodes.
//!
//! # Invariants
//!
//! - The same commands produce the same records on every replica. This crate reads no clock and performs no I/O of its
//!   own.
//! - The group's time never goes back, even across leader changes.
//! - A lease's token is the index of the entry that granted it. A report without the current token has no effect.
//! - After a store error, the caller discards the entry's changes and stops the replica.

#![warn(missing_docs)]

mod apply;
#[cfg(any(test, feature = "testing"))]
mod audit;
mod batch;
mod clock;
mod closing;
mod command;
mod cost;
mod delivering;
mod details;
mod extension;
mod files;
mod flow;
mod holding;
mod ids;
mod keys;
mod leasing;
mod message;
mod planted;
mod provider_batch;
mod provider_batching;
mod provider_views;
pub mod query;
mod queue;
mod queues;
mod ready;
mod redriving;
mod resuming;
mod retention;
mod rules;
mod submitting;
mod tables;
mod tenant;
#[cfg(test)]
mod tests;
mod timer;
mod timers;
mod transaction;
mod trouble;
pub mod views;
mod waiting;
mod webhook;
mod workers;

pub use apply::apply;
#[cfg(any(test, feature = "testing"))]
pub use audit::audit;
pub use batch::{
    Batch, BatchPhase, Closed, Completion, Ended, IdempotencyKey, MAX_BATCH_BYTES, MAX_MESSAGES, NewBatch, Progress,
    Usage,
};
pub use clock::last_time;
pub use command::{
    Applied, Change, Command, DeadPlace, LeaseRequest, LeasedMessage, MAX_LOG_LINE_CHARACTERS, Redrive, Refusal,
    Selection, Time, WorkerBeat,
};
pub use details::{BatchOptions, CallDetails, Finish, MessageDetails, MessageState, ProgressDetails};
pub use files::{File, NewFile};
pub use ids::{BatchId, FileId, IdError, MessageId, QueueName, WorkerId};
pub use message::{
    CallResult, CallSummary, End, Lease, MAX_MESSAGE_BYTES, Message, MessagePhase, NewMessage, Outcome, Report,
    WaitCause,
};
pub use planted::Planted;
pub use provider_batch::{
    Claim, FoundProviderBatch, MAX_PROVIDER_BATCH_BYTES, MAX_PROVIDER_BATCH_MESSAGES, Member, ProviderBatch,
    ProviderBatchId, ProviderPhase, ProviderStep, Rejection, Throttle,
};
pub use queue::{
    HIGHEST_PRIORITY, LOWEST_PRIORITY, OnLimit, Queue, QueueLoad, QueuePhase, QueueSettings, Quota, Workers,
};
pub use tables::{DeadLetter, LogLine, WorkerLease};
pub use tenant::tenant_prefix;
pub use timers::{DueDelivery, due_deliveries, next_timer};
pub use webhook::{
    AttemptOutcome, BatchEvent, BatchOutcome, Delivery, DeliveryPhase, DeliveryState, SCHEDULE_MS, Webhook,
};
pub use workers::WORKER_LEASE_MS;
