//! Sends ledger requests to the leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use tollgate_alerts::QuotaWarning;
use tollgate_jobs::Change;
use tollgate_jobs::query::{Found, Query};
use tollgate_ledger::{
    LedgerBatch, LedgerFound, LedgerQuery, Outbox, PinId, ResponsePin, SpendAmount, SpendLabels, SpendQuery, SpendRow,
    UsageAmount, UsageBatch, UsageKey, UsagePage, UsageQuery,
};

use crate::alerts::warnings::WarningQueue;
use crate::{JobError, Node};

const GROUP: u8 = 0;

/// Bounds the memory of a report.
const MAX_REPORT_ROWS: usize = 100_000;

/// An error from reading the ledger.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum LedgerError {
    /// No leader confirmed the request in time.
    #[error("the spend ledger is unavailable; check that a majority of nodes is running and has free disk space")]
    Unavailable,
    /// The report has too many groups.
    #[error("the report exceeds {MAX_REPORT_ROWS} rows; select fewer days or dimensions, or add a filter")]
    TooManyRows,
    /// The cluster has no job groups.
    #[error("the spend ledger needs a job group, but this cluster was created with jobs.groups set to 0")]
    Disabled,
}

impl From<JobError> for LedgerError {
    fn from(error: JobError) -> Self {
        match error {
            JobError::Off => Self::Disabled,
            JobError::Unavailable(_) => Self::Unavailable,
        }
    }
}

impl Node {
    /// Adds spend, each amount with its time in Unix milliseconds, unless it was added under this `id` before. A retry
    /// on any node must pass the same times and labels.
    ///
    /// # Errors
    /// Fails if a commit is not confirmed. Part of the spend may have been added.
    pub async fn record_spend_once(
        &self,
        id: u128,
        spend: impl IntoIterator<Item = (i64, SpendLabels, SpendAmount)>,
    ) -> Result<(), LedgerError> {
        let mut outbox = Outbox::new(id, Vec::new());
        spend.into_iter().for_each(|(at_ms, labels, amount)| outbox.record(at_ms, labels, amount));
        for batch in outbox.uncommitted() {
            self.jobs().change(GROUP, Change::Ledger(batch)).await?;
        }
        Ok(())
    }

    /// Like [`Node::record_spend_once`], for the corrections of recorded usage.
    ///
    /// # Errors
    /// Fails if a commit is not confirmed.
    pub async fn record_usage_once(&self, id: u128, usage: Vec<(UsageKey, UsageAmount)>) -> Result<(), LedgerError> {
        // The spend of the same calls has the writer `id`.
        for batch in UsageBatch::seal((!id, &mut 0), usage, []) {
            self.jobs().change(GROUP, Change::RecordUsage(batch)).await?;
        }
        Ok(())
    }
}

impl WarningQueue for Node {
    fn oldest(&self, is_confirmed: bool) -> BoxFuture<'_, Option<Vec<(u64, QuotaWarning)>>> {
        Box::pin(async move {
            match self.jobs().query(GROUP, Query::Ledger(LedgerQuery::Warnings { is_confirmed })).await {
                Ok(Found::Ledger(LedgerFound::Warnings(warnings))) => Some(warnings),
                _ => None,
            }
        })
    }

    fn drop_through(&self, last: u64) -> BoxFuture<'_, Option<()>> {
        Box::pin(async move { self.jobs().change(GROUP, Change::DropWarnings(last)).await.ok().map(drop) })
    }
}

pub(super) struct LedgerClient {
    node: Arc<Node>,
}

impl LedgerClient {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.node.jobs().groups() > 0
    }

    pub(super) async fn commit(&self, batch: LedgerBatch) -> Result<(), LedgerError> {
        self.node.jobs().change(GROUP, Change::Ledger(batch)).await?;
        Ok(())
    }

    pub(super) async fn commit_usage(&self, batch: UsageBatch) -> Result<(), LedgerError> {
        self.node.jobs().change(GROUP, Change::RecordUsage(batch)).await?;
        Ok(())
    }

    pub(super) async fn usage(&self, query: &UsageQuery) -> Result<UsagePage, LedgerError> {
        match self.query(LedgerQuery::Usage(Box::new(query.clone()))).await? {
            LedgerFound::Usage(page) if page.version >= query.version => Ok(page),
            _ => Err(LedgerError::Unavailable),
        }
    }

    pub(super) async fn report(&self, query: &SpendQuery) -> Result<Vec<SpendRow>, LedgerError> {
        let (mut groups, mut after, mut version) = (BTreeMap::<_, SpendAmount>::new(), None, 0);
        loop {
            let page = match self.query(LedgerQuery::Spend(query.clone(), after)).await? {
                LedgerFound::Spend(page) if page.version >= version => page,
                _ => return Err(LedgerError::Unavailable),
            };
            for (group, amount) in page.groups {
                *groups.entry(group).or_default() += amount;
            }
            if groups.len() > MAX_REPORT_ROWS {
                return Err(LedgerError::TooManyRows);
            }
            if page.next.is_none() {
                return Ok(groups
                    .into_iter()
                    .map(|((day, labels), amount)| SpendRow { day, labels, amount })
                    .collect());
            }

            // A local leader responds without suspending the task.
            (after, version) = (page.next, page.version);
            tokio::task::yield_now().await;
        }
    }

    pub(super) async fn pinned(&self, id: PinId) -> Result<Option<ResponsePin>, LedgerError> {
        match self.query(LedgerQuery::Pin(id)).await? {
            LedgerFound::Pin(pin) => Ok(pin),
            _ => Err(LedgerError::Unavailable),
        }
    }

    async fn query(&self, query: LedgerQuery) -> Result<LedgerFound, LedgerError> {
        match self.node.jobs().query(GROUP, Query::Ledger(query)).await? {
            Found::Ledger(found) => Ok(found),
            _ => Err(LedgerError::Unavailable),
        }
    }
}
