//! The world outside the cluster, as far as batches need it.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use tollgate_jobs::query::FoundMessage;
use tollgate_jobs::{AttemptOutcome, Batch, CallResult, Progress, Queue, QueueLoad, QueueName, QueueSettings, Webhook};

/// A message whose turn it is.
#[derive(Clone, Debug)]
pub struct Task {
    /// Its queue.
    pub queue: QueueName,
    /// Settings of the queue.
    pub settings: QueueSettings,
    /// The message, with what it asks.
    pub message: FoundMessage,
    /// Number of this attempt, from 1 on.
    pub attempt: u32,
}

/// The news that a batch has ended.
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
    /// A worker could have some of them now.
    pub is_ready: bool,
    /// Number of workers that were alive some seconds ago.
    pub workers: u32,
}

/// Providers that answer messages, and receivers of news. A simulation has others.
pub trait Outside: Send + Sync + 'static {
    /// Makes the call of a message, once.
    fn call<'a>(&'a self, task: &'a Task) -> BoxFuture<'a, CallResult>;

    /// Makes one attempt to deliver news.
    fn tell<'a>(&'a self, news: &'a News) -> BoxFuture<'a, AttemptOutcome>;

    /// Hears, each second, of the queues whose groups this node leads.
    fn observe(&self, queues: &BTreeMap<QueueName, ObservedQueue>);
}
