//! The proxy's spend ledger, response pins, recorded usage and pending budget settlements.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tollgate_llm::{ResponsePin, SpendAmount, SpendLabels, SpendQuery, SpendRow};
pub use tollgate_node::LedgerError;
use tollgate_node::{Clock, Entropy, LedgerBatch, LedgerWriter, Node, UsageBatch, UsageWriter};

use crate::journal::Journal;
use crate::ledger_file::LedgerFile;
use crate::options::ProxyOptions;
use crate::settlements::{BUDGET_GRACE, BudgetSettlement};

/// The file beside the call records in which a stopping node saves its pending budget settlements.
pub const SETTLEMENTS_FILE: &str = "uncommitted-settlements.bin";

/// The file beside the call records in which a stopping node saves its uncommitted spend.
const SPEND_FILE: &str = "uncommitted-spend.bin";

/// The file beside the call records in which a stopping node saves its uncommitted usage.
const USAGE_FILE: &str = "uncommitted-usage.bin";

/// Follows the model's name in the spend of calls that a crash has interrupted.
pub(crate) const LOST_SUFFIX: &str = " (lost)";

/// The spend to record for a call if the node crashes now. It is stored as JSON.
#[derive(Deserialize, Serialize)]
pub(crate) struct OpenSpend {
    pub(crate) at_ms: i64,
    pub(crate) labels: SpendLabels,
    pub(crate) amount: SpendAmount,
}

/// The cluster's record of spend and response pins. Uncommitted entries survive a clean restart, and calls that a crash
/// has interrupted are recorded after it.
pub struct Ledger {
    node: Arc<Node>,
    clock: Arc<dyn Clock>,
    writer: LedgerWriter,
    /// Remains until the next clean stop, because replaying it is idempotent.
    file: LedgerFile,
    pub(crate) journal: Journal<OpenSpend>,
    usage: UsageWriter,
    usage_file: LedgerFile,
    /// Pending settlements by reservation ID: at most one for each call admitted within a reservation's lifetime.
    settlements: Mutex<BTreeMap<u128, BudgetSettlement>>,
    /// Removed at the start, because a second replay would report a lost refund twice.
    settlements_file: LedgerFile,
}

impl Ledger {
    /// Starts committing entries, beginning with those that the previous process has left.
    pub fn start(node: Arc<Node>, clock: Arc<dyn Clock>, entropy: &dyn Entropy, options: &ProxyOptions) -> Arc<Self> {
        let folder = options.records.folder.clone();
        let file = LedgerFile::new(folder.clone(), SPEND_FILE);
        let usage_file = LedgerFile::new(folder.clone(), USAGE_FILE);
        let recording = Arc::clone(&node);
        let journal = Journal::start(&options.journals.join("calls"), entropy.bits(), move |id, calls| {
            record_lost(Arc::clone(&recording), id, calls)
        });
        let settlements_file = LedgerFile::new(folder, SETTLEMENTS_FILE);
        let writer = LedgerWriter::start(Arc::clone(&node), entropy.bits(), file.load());
        let usage = UsageWriter::start(Arc::clone(&node), entropy.bits(), usage_file.load());
        let ledger = Arc::new(Self {
            node,
            clock,
            writer,
            file,
            journal,
            usage,
            usage_file,
            settlements: Mutex::default(),
            settlements_file,
        });
        for settlement in ledger.settlements_file.take() {
            tokio::spawn(ledger.settle(settlement, Instant::now() + BUDGET_GRACE));
        }
        ledger
    }

    /// Adds the spend and usage that a stopped node saved in `source` to `target`. The ledger counts a batch once.
    ///
    /// # Errors
    /// Fails if `target` cannot be written.
    pub fn copy_saved_spend(source: PathBuf, target: PathBuf) -> io::Result<()> {
        LedgerFile::new(target.clone(), SPEND_FILE).append_from::<LedgerBatch>(source.clone())?;
        LedgerFile::new(target, USAGE_FILE).append_from::<UsageBatch>(source)
    }

    /// Returns a future that settles a call's budgets, and records a lost refund as spend. If the ledger stops first,
    /// the next process does both.
    pub(crate) fn settle(
        self: &Arc<Self>,
        budgets: BudgetSettlement,
        deadline: Instant,
    ) -> impl Future<Output = ()> + use<> {
        let (ledger, id) = (Arc::clone(self), budgets.settlement.reservation.id);
        self.settlements.lock().insert(id, budgets.clone());
        async move {
            let lost = budgets.commit(&ledger.node, &*ledger.clock, deadline).await;

            // Hold the lock, so that `stop` saves either the settlement or its spend.
            let mut pending = ledger.settlements.lock();
            if pending.remove(&id).is_some() && lost != SpendAmount::default() {
                tracing::warn!(?lost, "failed to refund a budget; reporting the amount as spend");
                ledger.record(budgets.at_ms, budgets.labels, SpendAmount { estimated_calls: 1, ..lost });
            }
        }
    }

    /// Queues spend at a time in Unix milliseconds. Its commit starts within 100 ms.
    pub fn record(&self, at_ms: i64, labels: SpendLabels, amount: SpendAmount) {
        let corrected_ms = Some(self.node.clock_error_ms()).filter(|error_ms| *error_ms != 0);
        self.writer.record(corrected_ms.map_or(at_ms, |error_ms| self.clock.wall_ms() + error_ms), labels, amount);
    }

    /// The recorded usage of limits.
    pub fn usage(&self) -> &UsageWriter {
        &self.usage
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

    /// Like [`Ledger::pin`], but does not wait for the commit.
    pub(crate) fn queue_pin(&self, id: &str, pin: ResponsePin) {
        self.writer.pin(id, pin);
    }

    /// Looks up the pin of a response or conversation.
    ///
    /// # Errors
    /// Returns [`LedgerError::Unavailable`] if the pin may exist but cannot be read.
    pub async fn pinned(&self, id: &str) -> Result<Option<ResponsePin>, LedgerError> {
        self.writer.pinned(id).await
    }

    /// Flushes, and saves the entries that remain. Call it after the last call has ended, and before the node stops.
    pub async fn stop(&self) {
        self.flush().await;
        let settlements: Vec<_> = std::mem::take(&mut *self.settlements.lock()).into_values().collect();
        let (file, settlements_file, batches) = (self.file.clone(), self.settlements_file.clone(), self.writer.stop());
        tokio::join!(self.journal.stop(), save(move || file.save(&batches).and(settlements_file.save(&settlements))));
    }

    /// Like [`Ledger::stop`], for the recorded usage. Call it after the node's last decision.
    pub async fn stop_recording(&self) {
        let (file, batches) = (self.usage_file.clone(), self.usage.stop().await);
        save(move || file.save(&batches)).await;
    }
}

/// Records the calls that the crash of the process `id` has interrupted, once. Returns whether that is done.
async fn record_lost(node: Arc<Node>, id: u128, calls: Vec<OpenSpend>) -> bool {
    let spend = calls.into_iter().map(|OpenSpend { at_ms, mut labels, amount }| {
        labels.model += LOST_SUFFIX;
        (at_ms, labels, SpendAmount { estimated_calls: 1, ..amount })
    });
    node.record_spend_once(id, spend).await != Err(LedgerError::Unavailable)
}

#[expect(clippy::disallowed_methods, reason = "a file system may hang, and simulations do not run the proxy")]
async fn save(write: impl FnOnce() -> io::Result<()> + Send + 'static) {
    if let Err(error) = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into())) {
        tracing::error!(%error, "failed to save uncommitted spend or usage");
    }
}
