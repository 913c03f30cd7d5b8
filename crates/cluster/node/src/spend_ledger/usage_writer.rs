//! Commits the usage that a node's meter has counted, and serves reports that include it.
//!
//! # Invariants
//!
//! - One batch is in flight at a time, and is retried until it commits. Replaying a batch is idempotent.
//! - The meter is emptied only when all earlier batches are committed, so a slow ledger gets fewer and larger sums.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tollgate_ledger::{UsageBatch, UsagePage, UsageQuery};

use crate::Node;
use crate::spend_ledger::client::{LedgerClient, LedgerError};
use crate::spend_ledger::writer::{REPORT_WAIT, RETRY_DELAY};

/// How long usage accumulates. With its commit, it is the most that a crash loses.
const LINGER: Duration = Duration::from_millis(500);

/// How long a commit waits for the charges of shadow limits.
const CHARGE_WAIT: Duration = Duration::from_millis(250);

/// How long a stopping node tries to commit.
const STOP_WAIT: Duration = Duration::from_secs(1);

/// One process's handle to the recorded usage. Dropping it stops the commits.
pub struct UsageWriter {
    committer: Arc<Committer>,
    task: JoinHandle<()>,
}

struct Committer {
    node: Arc<Node>,
    client: LedgerClient,
    /// Locked for the duration of a commit.
    outbox: Mutex<Outbox>,
}

struct Outbox {
    writer: u128,
    sequence: u64,
    /// Sealed batches never change, because an attempt with an unknown outcome may have applied them.
    batches: VecDeque<UsageBatch>,
}

impl UsageWriter {
    /// Starts a writer with a unique ID. It first commits `saved`, the result of an earlier [`UsageWriter::stop`].
    pub fn start(node: Arc<Node>, id: u128, saved: Vec<UsageBatch>) -> Self {
        if !saved.is_empty() {
            node.meter().has_entries.notify_one();
        }
        let outbox = Mutex::new(Outbox { writer: id, sequence: 0, batches: saved.into() });
        let committer = Arc::new(Committer { client: LedgerClient::new(Arc::clone(&node)), node, outbox });
        Self { task: tokio::spawn(Arc::clone(&committer).run()), committer }
    }

    /// Reads a page of a report. The first one includes all usage that was committed, or counted on this node, before
    /// the call. It advances the query to the next page.
    ///
    /// # Errors
    /// See [`LedgerError`].
    pub async fn page(&self, query: &mut UsageQuery) -> Result<UsagePage, LedgerError> {
        if query.version == 0 {
            timeout(REPORT_WAIT, self.committer.commit()).await.map_err(|_| LedgerError::Unavailable)??;
        }
        let page = self.committer.client.usage(query).await?;
        (query.after, query.version) = (page.next.clone(), page.version);

        // A local leader responds without suspending the task.
        tokio::task::yield_now().await;
        Ok(page)
    }

    /// Commits for a moment longer, and returns the batches that the next process must commit.
    pub async fn stop(&self) -> Vec<UsageBatch> {
        self.task.abort();
        drop(timeout(STOP_WAIT, self.committer.commit()).await);
        let mut outbox = self.committer.outbox.lock().await;
        outbox.seal(&self.committer.node);
        outbox.batches.iter().filter(|_| self.committer.client.is_enabled()).cloned().collect()
    }
}

impl Drop for UsageWriter {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Committer {
    async fn run(self: Arc<Self>) {
        while self.client.is_enabled() {
            self.node.meter().has_entries.notified().await;
            self.node.meter().clock_error_ms.store(self.node.clock_error_ms(), Ordering::Relaxed);
            sleep(LINGER).await;
            let mut has_failed = false;
            while let Err(error) = self.commit().await {
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::warn!(%error, "failed to commit recorded usage; retrying");
                }
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Commits everything that the meter has counted. It is safe to cancel.
    async fn commit(&self) -> Result<(), LedgerError> {
        let mut outbox = self.outbox.lock().await;
        outbox.commit(&self.client).await?;
        drop(timeout(CHARGE_WAIT, self.node.meter().charge_straddling()).await);
        outbox.seal(&self.node);
        outbox.commit(&self.client).await
    }
}

impl Outbox {
    fn seal(&mut self, node: &Node) {
        let (amounts, crossings) = node.meter().take();
        self.batches.extend(UsageBatch::seal((self.writer, &mut self.sequence), amounts, crossings));
    }

    async fn commit(&mut self, client: &LedgerClient) -> Result<(), LedgerError> {
        while let Some(batch) = self.batches.front() {
            client.commit_usage(batch.clone()).await?;
            self.batches.pop_front();
        }
        Ok(())
    }
}
