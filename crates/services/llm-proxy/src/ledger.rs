//! The proxy's spend ledger and response pins.

use std::path::PathBuf;
use std::sync::Arc;

use tollgate_llm::{ResponsePin, SpendAmount, SpendLabels, SpendQuery, SpendRow};
pub use tollgate_node::LedgerError;
use tollgate_node::{Clock, Entropy, LedgerWriter, Node};

use crate::ledger_file::LedgerFile;

/// A node whose clock differs from the majority's by more than this dates spend by the majority's clock.
const MAX_SKEW_MS: u64 = 5_000;

/// The cluster's record of spend and response pins. Uncommitted entries survive a clean restart.
pub struct Ledger {
    node: Arc<Node>,
    clock: Arc<dyn Clock>,
    writer: LedgerWriter,
    file: LedgerFile,
}

impl Ledger {
    /// Starts committing entries, beginning with those that the previous process saved in `folder`.
    pub fn start(node: Arc<Node>, clock: Arc<dyn Clock>, entropy: &dyn Entropy, folder: PathBuf) -> Arc<Self> {
        let file = LedgerFile::new(folder);
        let writer = LedgerWriter::start(Arc::clone(&node), entropy.bits(), file.load());
        Arc::new(Self { node, clock, writer, file })
    }

    /// Queues spend at a time in Unix milliseconds. Its commit starts within 100 ms.
    pub fn record(&self, at_ms: i64, labels: SpendLabels, amount: SpendAmount) {
        let corrected_ms =
            self.node.agreed_wall_ms().filter(|agreed| agreed.abs_diff(self.clock.wall_ms()) > MAX_SKEW_MS);
        self.writer.record(corrected_ms.unwrap_or(at_ms), labels, amount);
    }

    /// Waits up to a second for queued entries to commit, unless commits are failing. Retries continue afterwards.
    pub async fn flush(&self) {
        self.writer.flush().await;
    }

    /// Reports the cluster's committed spend and this node's queued spend.
    ///
    /// # Errors
    /// See [`LedgerError`].
    pub async fn report(&self, query: &SpendQuery) -> Result<Vec<SpendRow>, LedgerError> {
        self.writer.report(query).await
    }

    /// Stores or replaces a pin, restarts its retention, and flushes.
    pub async fn pin(&self, id: &str, pin: ResponsePin) {
        self.writer.pin(id, pin);
        self.flush().await;
    }

    /// Looks up the pin of a response or conversation.
    ///
    /// # Errors
    /// Returns [`LedgerError::Unavailable`] if the pin may exist but cannot be read.
    pub async fn pinned(&self, id: &str) -> Result<Option<ResponsePin>, LedgerError> {
        self.writer.pinned(id).await
    }

    /// Flushes, and saves the entries that remain. Call it after the last call has ended, and before the node stops.
    #[expect(clippy::disallowed_methods, reason = "a file system may hang, and simulations do not run the proxy")]
    pub async fn stop(&self) {
        self.flush().await;
        let (file, batches) = (self.file.clone(), self.writer.stop());
        let saved = tokio::task::spawn_blocking(move || file.save(&batches)).await;
        if let Err(error) = saved.unwrap_or_else(|error| Err(error.into())) {
            tracing::error!(%error, "failed to save uncommitted LLM spend");
        }
    }
}
