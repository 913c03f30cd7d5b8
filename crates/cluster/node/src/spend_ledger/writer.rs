//! Commits a node's spend and pins in the background, and serves reads that include them.
//!
//! # Invariants
//!
//! - One batch is in flight at a time, and is retried until it commits. Replaying a batch is idempotent.
//! - A commit delays an LLM call by at most a second, and not at all while commits are failing.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tollgate_ledger::{
    LedgerBatch, Outbox, PinId, ResponsePin, SpendAmount, SpendLabels, SpendQuery, SpendRow, Ticket,
};

use crate::Node;
use crate::alerts::budget_holds::QueuedSpend;
use crate::spend_ledger::client::{LedgerClient, LedgerError};

/// How long entries accumulate if no caller waits for them.
const LINGER: Duration = Duration::from_millis(100);

pub(super) const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The longest delay that a commit adds to an LLM call.
const CALL_WAIT: Duration = Duration::from_secs(1);

/// How long a report waits for this node's entries. Covers an election.
pub(super) const REPORT_WAIT: Duration = Duration::from_secs(5);

/// One process's handle to the ledger. Dropping it stops the commits.
pub struct LedgerWriter {
    committer: Arc<Committer>,
    task: JoinHandle<()>,
}

struct Committer {
    client: LedgerClient,
    outbox: Mutex<Outbox>,
    progress: watch::Sender<Progress>,
    has_entries: Notify,
    has_waiter: Notify,
}

#[derive(Default)]
struct Progress {
    committed: Ticket,
    /// A commit failed or is overdue. Calls do not wait until the next one succeeds.
    is_stalled: bool,
}

impl LedgerWriter {
    /// Starts a writer with a unique ID. It first commits `saved`, the result of an earlier [`LedgerWriter::stop`].
    pub fn start(node: Arc<Node>, id: u128, saved: Vec<LedgerBatch>) -> Self {
        let holds = Arc::clone(node.budget_holds());
        let committer = Arc::new(Committer {
            client: LedgerClient::new(node),
            outbox: Mutex::new(Outbox::new(id, saved)),
            progress: watch::Sender::new(Progress::default()),
            has_entries: Notify::new(),
            has_waiter: Notify::new(),
        });
        holds.set_ledger(Arc::downgrade(&committer) as _);
        Self { task: tokio::spawn(Arc::clone(&committer).run()), committer }
    }

    /// Queues spend at a time in Unix milliseconds.
    pub fn record(&self, at_ms: i64, labels: SpendLabels, amount: SpendAmount) {
        if self.committer.client.is_enabled() {
            self.committer.outbox.lock().record(at_ms, labels, amount);
            self.committer.has_entries.notify_one();
        }
    }

    /// Queues a pin. It takes effect on this node immediately.
    pub fn pin(&self, id: &str, pin: ResponsePin) {
        let id = PinId::of(id);
        if !self.committer.outbox.lock().pin(id, pin) {
            tracing::warn!("failed to store an oversized response pin");
        }
        self.committer.has_entries.notify_one();
    }

    /// Waits up to a second for the queued entries, unless commits are failing. Returns whether they are committed.
    pub async fn flush(&self) -> bool {
        let ticket = self.committer.request_commit();
        self.committer.wait(CALL_WAIT, |progress| progress.committed >= ticket || progress.is_stalled).await;
        self.committer.progress.send_if_modified(|progress| {
            let is_overdue = progress.committed < ticket && !progress.is_stalled;
            progress.is_stalled |= is_overdue;
            is_overdue
        });
        self.committer.is_committed(ticket)
    }

    /// Reports all spend that was committed, or queued on this node, before the call. Rows sort by day, then labels.
    ///
    /// # Errors
    /// See [`LedgerError`].
    pub async fn report(&self, query: &SpendQuery) -> Result<Vec<SpendRow>, LedgerError> {
        if !self.committer.client.is_enabled() {
            return Err(LedgerError::Disabled);
        }
        if !self.committer.commit_queued().await {
            return Err(LedgerError::Unavailable);
        }
        self.committer.client.report(query).await
    }

    /// Looks up a pin. Falls back to this node's recent pins if the ledger cannot be read.
    ///
    /// # Errors
    /// Returns [`LedgerError::Unavailable`] if the pin may exist but cannot be read.
    pub async fn pinned(&self, id: &str) -> Result<Option<ResponsePin>, LedgerError> {
        let (id, client) = (PinId::of(id), &self.committer.client);
        let stored = async { if client.is_enabled() { client.pinned(id).await } else { Ok(None) } };
        let Some((ticket, local)) = self.committer.outbox.lock().pinned(id) else { return stored.await };
        if !self.committer.is_committed(ticket) || self.committer.progress.borrow().is_stalled {
            return Ok(Some(local));
        }

        // Another node may have replaced the pin.
        Ok(timeout(CALL_WAIT, stored).await.ok().and_then(Result::ok).unwrap_or(Some(local)))
    }

    /// Stops committing, and returns the batches that the next process must commit. Replaying them is idempotent.
    pub fn stop(&self) -> Vec<LedgerBatch> {
        self.task.abort();
        self.committer.progress.send_modify(|progress| progress.is_stalled = true);
        if self.committer.client.is_enabled() { self.committer.outbox.lock().uncommitted() } else { Vec::new() }
    }
}

impl Drop for LedgerWriter {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl QueuedSpend for Committer {
    fn commit_queued(&self) -> BoxFuture<'_, bool> {
        let ticket = self.request_commit();
        Box::pin(async move {
            self.wait(REPORT_WAIT, |progress| progress.committed >= ticket).await;
            self.is_committed(ticket)
        })
    }
}

impl Committer {
    fn is_committed(&self, ticket: Ticket) -> bool {
        self.progress.borrow().committed >= ticket
    }

    fn request_commit(&self) -> Ticket {
        let ticket = self.outbox.lock().recorded();
        if !self.is_committed(ticket) {
            self.has_waiter.notify_one();
        }
        ticket
    }

    async fn wait(&self, limit: Duration, is_done: impl FnMut(&Progress) -> bool) {
        let mut progress = self.progress.subscribe();
        drop(timeout(limit, progress.wait_for(is_done)).await);
    }

    async fn run(self: Arc<Self>) {
        if !self.client.is_enabled() {
            return self.progress.send_modify(|progress| progress.is_stalled = true);
        }

        loop {
            let ticket = self.outbox.lock().recorded();
            while self.progress.borrow().committed < ticket {
                let Some(batch) = self.outbox.lock().next_batch() else { break };
                self.commit(&batch).await;
                let committed = self.outbox.lock().acknowledge();
                self.progress.send_replace(Progress { committed, is_stalled: false });
            }

            self.has_entries.notified().await;
            timeout(LINGER, self.has_waiter.notified()).await.ok();
        }
    }

    /// Retries until the batch is committed.
    async fn commit(&self, batch: &LedgerBatch) {
        let mut last_error = None;
        while let Err(error) = self.client.commit(batch.clone()).await {
            if last_error.replace(error) != Some(error) {
                tracing::warn!(%error, "failed to commit LLM spend; retrying");
            }
            self.progress.send_modify(|progress| progress.is_stalled = true);
            sleep(RETRY_DELAY).await;
        }
    }
}
