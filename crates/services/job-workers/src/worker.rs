//! The worker loop: leases messages from a queue, runs them and reports the results.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tollgate_jobs::query::{Found, Query};
use tollgate_jobs::{
    Applied, CallResult, CallSummary, Change, LeaseRequest, LeasedMessage, QueueName, QueueSettings, Refusal, Report,
    WorkerBeat, WorkerId,
};
use tollgate_node::{Clock, Node};

use crate::backend::{Called, Task, WorkerBackend};
use crate::calls_in_flight::{CallInFlight, CallsInFlight};
use crate::contents;
use crate::payloads::{Payload, PayloadMemory};
use crate::provider_batches::{self, ProviderBatches};
use crate::reporter::{FromWorker, linger};
use crate::worker_log::WorkerLog;

/// Maximum messages per lease request.
const LEASED_AT_ONCE: usize = 32;

/// Long-poll timeout while waiting for messages.
const WAIT: Duration = Duration::from_secs(5);

/// Retry delay after a failed poll for messages.
const PAUSE: Duration = Duration::from_millis(500);

/// How long calls may continue after the pool is stopped. The node drains the pool first to give them longer.
const DRAIN: Duration = Duration::from_secs(6);

/// Retry delay after a call panics, in milliseconds.
const BROKEN_PAUSE_MS: i64 = 1_000;

/// The report that returns a message to its queue without a call.
const RETURNED: CallResult = CallResult::Postponed { wait_ms: 0, is_limited: false };

/// Dependencies of the workers of a node.
pub(crate) struct WorkerContext {
    pub(crate) node: Arc<Node>,
    pub(crate) backend: Arc<dyn WorkerBackend>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) memory: PayloadMemory,
    pub(crate) provider_batches: Option<Arc<ProviderBatches>>,
    /// The report channels, indexed by job group.
    pub(crate) reporters: Vec<mpsc::UnboundedSender<FromWorker>>,
    /// Set when the node starts shutting down. No call starts afterwards.
    pub(crate) is_draining: AtomicBool,
    /// Set when the pool is stopped.
    pub(crate) stopping: watch::Sender<bool>,
}

/// A worker of a queue.
pub(crate) struct Worker {
    pub(crate) context: Arc<WorkerContext>,
    pub(crate) id: WorkerId,
    pub(crate) queue: QueueName,
    pub(crate) group: u8,
    pub(crate) stopping: watch::Receiver<bool>,
    pub(crate) log: Arc<WorkerLog>,
    /// Calls in flight of the queue on this node, shared by its workers.
    pub(crate) calls: Arc<CallsInFlight>,
    /// The sequence number of the last lease request.
    pub(crate) requests: u64,
    /// Set when the worker stops leasing messages. Its calls may still be in flight.
    pub(crate) is_leaving: Arc<AtomicBool>,
}

/// A leased message and its call slot.
struct Taken {
    leased: LeasedMessage,
    payload: Payload,
    settings: QueueSettings,
    place: CallInFlight,
}

/// The worker must stop: it was dismissed, or it has lost track of its leases.
struct Over;

impl Worker {
    /// Runs messages until the worker is stopped, then drains its in-flight calls.
    pub(crate) async fn run(mut self) {
        // Register now, so that an idle worker is visible. If this fails, the next heartbeat registers it.
        self.log.note(self.context.clock.wall_ms(), "started");
        let me = WorkerBeat { worker: self.id, queue: self.queue.clone(), log: Vec::new() };
        drop(self.context.node.jobs().change(self.group, Change::Heartbeat(vec![me])).await);
        let mut calls = JoinSet::new();
        while let Some(messages) = self.next().await {
            for Taken { leased, payload, settings, mut place } in messages {
                let (context, log, group) = (Arc::clone(&self.context), Arc::clone(&self.log), self.group);
                let queue = self.queue.clone();
                calls.spawn(async move {
                    let loaded = context.memory.load(&context.node, payload).await;
                    let Some((message, _memory)) = loaded.filter(|_| !context.is_draining.load(Ordering::Relaxed))
                    else {
                        return context.report(group, leased, RETURNED.into(), place);
                    };
                    let task = Task { queue, settings, message, attempt: leased.attempt, lease: leased.lease };
                    // Catch a panic, or the message would stay leased forever.
                    let running = AssertUnwindSafe(context.run(&task, &mut place)).catch_unwind();
                    let Some(called) = running.await.unwrap_or_else(|_| Some(broken().into())) else { return };
                    place.end(&called.result);
                    log.note_result(context.clock.wall_ms(), leased.id, leased.attempt, &called.result);
                    context.report(group, leased, called, place);
                });
            }
            while calls.try_join_next().is_some() {}
        }

        self.is_leaving.store(true, Ordering::Relaxed);
        let mut stopping = self.context.stopping.subscribe();
        let late = async {
            // The drain timeout applies only during node shutdown.
            drop(stopping.wait_for(|stopping| *stopping).await);
            sleep(DRAIN).await;
        };
        tokio::select! {
            () = async { while calls.join_next().await.is_some() {} } => {}
            () = late => tracing::warn!(queue = %self.queue, "timed out draining worker; cancelling its calls"),
        }
        calls.shutdown().await;
        // Release the remaining messages after the pending reports.
        let (sender, committed) = oneshot::channel();
        drop(self.context.reporters[usize::from(self.group)].send(FromWorker::Ended(self.id, sender)));
        drop(committed.await);
    }

    /// Returns the next messages, or `None` if the worker must stop.
    async fn next(&mut self) -> Option<Vec<Taken>> {
        loop {
            let mut stopping = self.stopping.clone();
            let place = tokio::select! {
                biased;
                _ = stopping.wait_for(|stopping| *stopping) => return None,
                place = self.place() => place.ok()?,
            };
            let Some(place) = place else { continue };
            let messages = self.lease(place).await.ok()?;
            if !messages.is_empty() {
                return Some(messages);
            }
        }
    }

    fn request(&self, most: u32) -> LeaseRequest {
        LeaseRequest { queue: self.queue.clone(), worker: self.id, most, number: self.requests }
    }

    /// Waits for ready messages without holding a slot, then acquires one.
    async fn place(&self) -> Result<Option<CallInFlight>, Over> {
        match self.context.node.jobs().lease(&self.request(0), WAIT).await {
            Ok(Applied::Refused(Refusal::Dismissed)) => Err(Over),
            Ok(_) => Ok(self.calls.enter().await),
            Err(_) => {
                sleep(PAUSE).await;
                Ok(None)
            }
        }
    }

    /// Leases up to one message per available call slot.
    async fn lease(&mut self, first: CallInFlight) -> Result<Vec<Taken>, Over> {
        self.requests += 1;
        let node = &self.context.node;
        let others = std::iter::from_fn(|| self.calls.try_enter());
        let taken: Vec<_> = [first].into_iter().chain(others.take(LEASED_AT_ONCE - 1)).collect();
        let leased = match node.jobs().lease(&self.request(taken.len() as u32), Duration::ZERO).await {
            Ok(Applied::Leased(leased)) if !leased.is_empty() => leased,
            Ok(Applied::Refused(Refusal::Dismissed)) => return Err(Over),
            Ok(_) => return Ok(Vec::new()),
            Err(error) => {
                // The request may have leased messages. Stopping the worker releases them.
                tracing::debug!(queue = %self.queue, %error, "lease request has unknown outcome; replacing worker");
                return Err(Over);
            }
        };

        let ids: Vec<_> = leased.iter().map(|leased| leased.id).collect();
        let found = contents::read_with(node, self.group, &ids, |found| (found.id, self.context.memory.admit(found)));
        // A message must not run with settings that were replaced before it was leased.
        let (found, queue) = tokio::join!(found, node.jobs().query(self.group, Query::Queue(self.queue.clone())));
        let queue = if let Ok(Found::Queues(mut queues)) = queue { queues.pop() } else { None };
        let mut found = found.ok().map(BTreeMap::from_iter).zip(queue.map(|(_, queue, _)| queue.settings));
        let messages = leased.into_iter().zip(taken).filter_map(|(leased, place)| match &mut found {
            // Skip messages that were deleted.
            Some((found, settings)) => {
                found.remove(&leased.id).map(|payload| Taken { leased, payload, settings: settings.clone(), place })
            }
            None => {
                self.context.report(self.group, leased, RETURNED.into(), place);
                None
            }
        });
        Ok(messages.collect())
    }
}

impl WorkerContext {
    /// Makes a message's call. Returns `None` if a provider batch has taken the message over.
    async fn run(&self, task: &Task, place: &mut CallInFlight) -> Option<Called> {
        if let Some(batches) = self.provider_batches.as_ref().filter(|batches| batches.api.is_used_by(&task.settings)) {
            return Box::pin(provider_batches::join(batches, task)).await.map(Called::from);
        }
        place.begin();
        Some(self.backend.call(task).await)
    }

    /// Queues a message's result for commit. The reporter runs until the process exits.
    fn report(&self, group: u8, leased: LeasedMessage, called: Called, place: CallInFlight) {
        let due = Instant::now() + linger(&called);
        let report = Box::new(Report { message: leased.id, lease: leased.lease, result: called.result });
        let on_commit = Box::new(move || {
            (called.on_commit)();
            drop(place);
        });
        drop(self.reporters[usize::from(group)].send(FromWorker::Report { report, on_commit, due }));
    }
}

/// The result of a call that panicked.
fn broken() -> CallResult {
    let (class, error) = ("internal".to_owned(), "an internal error aborted the call".to_owned());
    let call = CallSummary { class, error, ..CallSummary::default() };
    CallResult::Failed { call, answer: Bytes::new(), retry_in_ms: Some(BROKEN_PAUSE_MS) }
}
