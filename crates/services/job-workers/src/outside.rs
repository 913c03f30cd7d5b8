//! The interface through which workers reach providers, webhook receivers and metrics.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use tollgate_jobs::query::FoundMessage;
use tollgate_jobs::{AttemptOutcome, Batch, CallResult, Progress, Queue, QueueLoad, QueueName, QueueSettings, Webhook};

/// A leased message to run.
#[derive(Clone, Debug)]
pub struct Task {
    /// Its queue.
    pub queue: QueueName,
    /// Settings of the queue.
    pub settings: QueueSettings,
    /// The message and its payload.
    pub message: FoundMessage,
    /// Number of this attempt, from 1 on.
    pub attempt: u32,
}

/// A completion webhook event.
#[derive(Clone, Debug)]
pub struct News {
    /// The batch.
    pub batch: Batch,
    /// Its final counts and state.
    pub ended: Progress,
    /// Number of the ending, from 1 on: a batch whose failed messages are run again ends once more.
    pub ending: u32,
    /// Receiver of the event.
    pub webhook: Webhook,
}

/// A queue as the leader of its group sees it.
#[derive(Clone, Debug)]
pub struct ObservedQueue {
    /// The queue.
    pub queue: Queue,
    /// Numbers of its messages.
    pub load: QueueLoad,
    /// Whether any message can be leased now.
    pub is_ready: bool,
    /// Number of workers that were alive some seconds ago.
    pub workers: u32,
}

/// The external systems that workers call. Simulations provide their own implementation.
pub trait Outside: Send + Sync + 'static {
    /// Makes one attempt at a message's provider call.
    fn call<'a>(&'a self, task: &'a Task) -> BoxFuture<'a, CallResult>;

    /// Makes one attempt to deliver a completion webhook.
    fn tell<'a>(&'a self, news: &'a News) -> BoxFuture<'a, AttemptOutcome>;

    /// Called every second with the queues whose groups this node leads.
    fn observe(&self, queues: &BTreeMap<QueueName, ObservedQueue>);
}
