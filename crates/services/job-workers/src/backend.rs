//! The interface through which workers reach providers, webhook receivers and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tollgate_jobs::query::FoundMessage;
use tollgate_jobs::{AttemptOutcome, Batch, CallResult, Progress, Queue, QueueLoad, QueueName, QueueSettings, Webhook};

use crate::batch_api::BatchApi;

/// A leased message to run.
#[derive(Clone, Debug)]
pub struct Task {
    /// The message's queue.
    pub queue: QueueName,
    /// Settings of the queue.
    pub settings: QueueSettings,
    /// The message and its payload.
    pub message: FoundMessage,
    /// The attempt number, starting at 1.
    pub attempt: u32,
    /// The lease's fencing token.
    pub lease: u64,
}

/// An action that follows the commit of a report.
pub type OnCommit = Box<dyn FnOnce() + Send + Sync>;

/// The outcome of a [`Task`].
pub struct Called {
    /// The result to report.
    pub result: CallResult,
    /// How long the call waited for its limits before it was sent.
    pub limit_wait: Duration,
    /// Runs once the result is committed.
    pub on_commit: OnCommit,
}

impl From<CallResult> for Called {
    fn from(result: CallResult) -> Self {
        Self { result, limit_wait: Duration::ZERO, on_commit: Box::new(|| ()) }
    }
}

/// A completion webhook event.
#[derive(Clone, Debug)]
pub struct CompletionEvent {
    /// The batch.
    pub batch: Batch,
    /// The batch's final counts and state.
    pub ended: Progress,
    /// Which ending of the batch this event reports, starting at 1. A redriven batch ends again.
    pub ending: u32,
    /// The number of this delivery attempt, starting at 1.
    pub attempt: u32,
    /// The webhook to call.
    pub webhook: Webhook,
}

/// A snapshot of a queue, taken on its job group's leader.
#[derive(Clone, Debug)]
pub struct ObservedQueue {
    /// The queue.
    pub queue: Queue,
    /// The queue's message counts.
    pub load: QueueLoad,
    /// Whether any message can be leased now.
    pub is_ready: bool,
    /// Number of live workers. May be a few seconds stale.
    pub workers: u32,
}

/// The external systems that workers call. Simulations provide their own implementation.
pub trait WorkerBackend: Send + Sync + 'static {
    /// Makes one attempt at a message's provider call.
    fn call<'a>(&'a self, task: &'a Task) -> BoxFuture<'a, Called>;

    /// Makes one attempt to deliver a completion webhook.
    fn send_webhook<'a>(&'a self, completion: &'a CompletionEvent) -> BoxFuture<'a, AttemptOutcome>;

    /// Called every second with the queues whose groups this node leads.
    fn observe(&self, queues: &BTreeMap<QueueName, ObservedQueue>);

    /// Returns the providers' batch APIs, if they can be used. Called once.
    fn batch_api(&self) -> Option<Arc<dyn BatchApi>> {
        None
    }
}
