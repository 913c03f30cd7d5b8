//! The metadata leader's clock and write path for the alert ledger.

use std::sync::Arc;

use tokio::time::Instant;
use tollgate_alerts::{Applied as LedgerApplied, Entry};
use tollgate_metadata::state::{Applied, Command};
use tollgate_peers::environment::Clock;
use tollgate_peers::groups::MetaGroup;
use tollgate_raft::LeaderId;

/// The ledger's clock. It starts at this node's Unix time, or just after the last entry if that is later. It then
/// advances monotonically, so a wall clock step cannot expire a silence or a message.
#[derive(Clone)]
pub(crate) struct LedgerClock {
    clock: Arc<dyn Clock>,
    began: Instant,
    began_mono_ns: i64,
    began_ms: i64,
}

impl LedgerClock {
    /// Starts the clock at the current time, or just after `latest_ms` if that is later.
    pub(crate) fn begin(clock: Arc<dyn Clock>, latest_ms: i64) -> Self {
        let reading = clock.read();
        let began_ms = (reading.wall_ns / 1_000_000).max(latest_ms.saturating_add(1));
        Self { clock, began: Instant::now(), began_mono_ns: reading.mono_ns, began_ms }
    }

    /// Returns the current time, in Unix milliseconds.
    pub(crate) fn now_ms(&self) -> i64 {
        let since_ns = self.clock.mono_ns().saturating_sub(self.began_mono_ns);
        self.began_ms.saturating_add(since_ns / 1_000_000)
    }

    /// Returns the milliseconds from the clock's start to `at`.
    pub(crate) fn mono_ms(&self, at: Instant) -> i64 {
        at.saturating_duration_since(self.began).as_millis().try_into().unwrap_or(i64::MAX)
    }
}

/// Commits an entry under `leadership` only. Returns `None` if the commit is unconfirmed.
pub(crate) async fn write(group: &MetaGroup, leadership: LeaderId, entry: Entry) -> Option<LedgerApplied> {
    match group.propose(leadership, &Command::Alerts(Box::new(entry))).await {
        Ok(Applied::Alerts(applied)) => Some(applied),
        Ok(_) => None,
        Err(error) => {
            tracing::warn!(%error, "failed to commit alert state");
            None
        }
    }
}
