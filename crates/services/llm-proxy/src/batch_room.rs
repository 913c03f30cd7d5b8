//! Keeps the worst cases of batch messages within [half of a budget](tollgate_llm::batch_room), so that live calls fit.
//!
//! A bucket does not know which of its units are reserved. A node therefore measures what is unspent, which changes only
//! with real spend, and compares it with the remainder that each reservation leaves. The bucket orders those, so
//! the bound applies to the messages of all nodes together. It is approximate, because a measurement reads the bucket
//! and the nodes at different times. The budget itself stays exact.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::timeout;
use tollgate_limiter::{Limit, Matched};
use tollgate_llm::{Charge, Failure, leaves_room};
use tollgate_node::Verdict;

use crate::budget_reading::window_key;
use crate::call_error::CallError;
use crate::caller::Caller;
use crate::rejection::Failed;

/// The timeout for reading what provider batches hold.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The budgets of a batch message, before its reservation.
#[derive(Default)]
pub(crate) struct BatchRoom(Vec<Reading>);

struct Reading {
    limit: Arc<Limit>,
    free: u64,
    /// The free and the reserved units.
    unspent: u64,
}

impl BatchRoom {
    /// The unit of each budget, and its free and reserved amount.
    pub(crate) fn unspent(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|reading| (reading.limit.unit.as_str(), reading.unspent))
    }

    /// Checks a worst case before it is reserved. One that does not fit at all is left for its budget to deny.
    pub(crate) fn check_before(&self, worst: &Charge) -> Result<(), Failed> {
        self.check(worst, |reading| reading.free.checked_sub(worst.of(reading.limit.unit.as_str())))
    }

    /// Checks what a reservation has left, because other messages may have come first.
    pub(crate) fn check_after(&self, worst: &Charge, verdict: &Verdict) -> Result<(), Failed> {
        self.check(worst, |reading| {
            let decided = verdict.limits.iter().find(|decided| decided.limit.name == reading.limit.name);
            decided.map(|decided| decided.status.remaining)
        })
    }

    fn check(&self, worst: &Charge, free_after: impl Fn(&Reading) -> Option<u64>) -> Result<(), Failed> {
        let is_full = |reading: &&Reading| {
            let units = worst.of(reading.limit.unit.as_str());
            units > 0 && free_after(reading).is_some_and(|free| !leaves_room(reading.unspent, free, units))
        };
        let full = self.0.iter().find(is_full).map(|reading| CallError::NoBatchRoom(reading.limit.name.to_string()));
        full.map_or(Ok(()), |error| Err(Failed::new(Failure::Limited, error)))
    }
}

impl Caller {
    /// Reads a batch message's budgets. It omits one that cannot be read, which then cannot be reserved from either.
    pub(crate) async fn batch_room(&self, budgets: &[Matched]) -> BatchRoom {
        let mut readings = Vec::new();
        for budget in budgets.iter().filter(|budget| !budget.limit.is_ban) {
            let peeking = self.api_service.node().router().peek(Matched { cost: 0, ..budget.clone() });
            let Ok(Some(status)) = peeking.await else { continue };
            let (free, key) = (status.remaining, budget.bucket.key);

            // Units pass from a call to its provider batch, so this order misses none.
            let measure = async || {
                let in_calls = self.sharing.held(key).await;
                let in_batches = self.held_by_batches(budget).await.unwrap_or(u64::MAX);
                AtomicU64::new(free.saturating_add(in_calls).saturating_add(in_batches))
            };

            // The budget may have been raised or reset since the measurement.
            let measurement = self.measurements.of(key);
            let unspent = measurement.get_or_init(measure).await.fetch_max(free, Ordering::Relaxed).max(free);
            readings.push(Reading { limit: Arc::clone(&budget.limit), free, unspent: unspent.min(status.limit) });
        }
        BatchRoom(readings)
    }

    /// Returns the units that provider batches hold in a bucket's window, or `None` if a job group does not respond.
    pub(crate) async fn held_by_batches(&self, budget: &Matched) -> Option<u64> {
        let key = window_key(&budget.limit, budget.bucket.key, self.now_ms());
        let held = timeout(QUERY_TIMEOUT, self.api_service.node().jobs().held_by_provider_batches(&[key])).await;
        held.ok()??.pop()
    }
}
