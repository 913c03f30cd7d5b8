//! Counts the units that this node's calls hold in a bucket while it is reconciled with the ledger.
//!
//! A node has one watch for each bucket. A reconciliation needs those of all nodes, so two cannot free the same units.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use tollgate_limiter::Key;
use tollgate_peers::messaging::wire::WatchStep;

use super::BudgetHolds;

/// After this time, the watch of an abandoned reconciliation no longer blocks another.
pub(crate) const WATCH_LIFETIME: Duration = Duration::from_secs(30);

/// Further reconciliations are rejected.
const MAX_WATCHES: usize = 256;

/// The spend of this node's calls that is not in the ledger yet.
pub(crate) trait QueuedSpend: Send + Sync {
    /// Waits for the entries that are queued now. Returns whether they are committed.
    fn commit_queued(&self) -> BoxFuture<'_, bool>;
}

#[derive(Debug, Default)]
pub(super) struct Watches {
    by_bucket: BTreeMap<Key, Watch>,
    /// The writer of this node's spend, if it has one.
    ledger: Option<Weak<dyn QueuedSpend>>,
}

#[derive(Debug)]
struct Watch {
    id: u128,
    began: Instant,
    /// The units held at the beginning, plus all that were reserved since.
    units: u64,
}

impl Watches {
    pub(super) fn add(&mut self, key: Key, units: u64) {
        if let Some(watch) = self.by_bucket.get_mut(&key) {
            watch.units = watch.units.saturating_add(units);
        }
    }
}

impl BudgetHolds {
    pub(crate) fn set_ledger(&self, ledger: Weak<dyn QueuedSpend>) {
        self.watches.lock().ledger = Some(ledger);
    }

    /// Takes a step of the reconciliation with this `id`. Each step can be repeated.
    pub(crate) async fn watch(self: Arc<Self>, key: Key, id: u128, step: WatchStep) -> Option<u64> {
        let units = self.step(key, id, step)?;
        let ledger = self.watches.lock().ledger.as_ref().and_then(Weak::upgrade);
        match ledger.filter(|_| matches!(step, WatchStep::Read)) {
            Some(ledger) => ledger.commit_queued().await.then_some(units),
            None => Some(units),
        }
    }

    fn step(&self, key: Key, id: u128, step: WatchStep) -> Option<u64> {
        let (buckets, mut watches) = (self.buckets.lock(), self.watches.lock());
        let watches = &mut watches.by_bucket;
        watches.retain(|_, watch| watch.began.elapsed() < WATCH_LIFETIME);
        if matches!(step, WatchStep::Begin) && watches.len() < MAX_WATCHES {
            let units = self.units(buckets.get(&key));
            watches.entry(key).or_insert(Watch { id, began: Instant::now(), units });
        }

        let units = watches.get(&key).filter(|watch| watch.id == id)?.units;
        if matches!(step, WatchStep::End) {
            watches.remove(&key);
        }
        Some(units)
    }
}
