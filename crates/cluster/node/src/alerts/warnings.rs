//! Moves quota warnings from the usage ledger's queue to the alerts' outbox, once.
//!
//! The two belong to different groups. The metadata group records the last warning with its messages, and the queue
//! drops it afterwards. A leader that finds that warning still queued drops it without sending it again.

use std::sync::Arc;

use futures::future::BoxFuture;
use tollgate_alerts::{Policy, QuotaWarning};
use tollgate_metadata::state::{Applied, Command};
use tollgate_peers::groups::MetaGroup;
use tollgate_raft::LeaderId;

use super::ledger::LedgerClock;

/// The queue in the usage ledger. Each call returns `None` if its job group does not respond.
pub(crate) trait WarningQueue: Send + Sync {
    /// Returns a page of warnings with their numbers. Unless it `is_confirmed`, the page can be outdated.
    fn oldest(&self, is_confirmed: bool) -> BoxFuture<'_, Option<Vec<(u64, QuotaWarning)>>>;

    /// Removes the warnings up to a number.
    fn drop_through(&self, last: u64) -> BoxFuture<'_, Option<()>>;
}

/// One round under a leadership of the metadata group.
pub(super) struct WarningTransfer {
    pub(super) queue: Arc<dyn WarningQueue>,
    pub(super) group: Arc<MetaGroup>,
    pub(super) leadership: LeaderId,
    pub(super) clock: LedgerClock,
    pub(super) policy: Policy,
}

impl WarningTransfer {
    /// Moves warnings until the queue is empty, the outbox is full or a step fails.
    pub(super) async fn run(self) {
        while self.move_page().await.is_some() {}
    }

    async fn move_page(&self) -> Option<()> {
        // Confirming a page costs a commit, which an empty queue is not worth.
        self.queue.oldest(false).await.filter(|page| !page.is_empty())?;
        let after = self.group.state().read(|state| state.last_warning());
        let page = self.queue.oldest(true).await?;
        if let Some((number, _)) = page.iter().find(|(number, warning)| Some((*number, warning.at_ms)) == after) {
            return self.queue.drop_through(*number).await;
        }

        let (warnings, at_ms) = (page.iter().map(|(_, warning)| warning), self.clock.now_ms());
        let (planned, messages) =
            self.group.state().read(|state| state.alerts().plan_warnings(warnings, &self.policy, at_ms));
        let (number, last) = page[..planned].last()?;
        let command = Command::Warn { after, last: (*number, last.at_ms), messages };
        self.group.propose(self.leadership, &command).await.ok().filter(|applied| *applied == Applied::Done)?;
        self.queue.drop_through(*number).await
    }
}
