//! Holds granted batches until their reports arrive, so that a batch is not counted for both its grant and its report.
//!
//! A report may reach another node than its grant, so the two are matched by their number of items.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::BatchOutcome;

/// Time without a report after which a batch is counted by its grant.
const GRACE: Duration = Duration::from_secs(5);

/// How long unmatched reports offset unreported grants.
const SURPLUS_LIFETIME: Duration = Duration::from_secs(60);

/// Maximum number of pending batches. Beyond it, the oldest expires early.
const MAX_PENDING: usize = 16_384;

/// Number of recent batches searched for the one that a report belongs to.
const MAX_SEARCHED: usize = 256;

/// Granted batches with unreported items, oldest first.
#[derive(Default)]
pub(super) struct PendingBatches {
    batches: VecDeque<Pending>,
    /// Reported items that matched no batch, because they were late or granted elsewhere, and when they expire.
    surplus: u64,
    surplus_until: Option<Instant>,
}

struct Pending {
    deadline: Instant,
    items: u64,
    /// The outcome of the grant, or `None` once a report has been counted in its place.
    outcome: Option<BatchOutcome>,
}

impl PendingBatches {
    pub(super) fn granted(&mut self, outcome: BatchOutcome, items: u64, now: Instant) {
        self.batches.push_back(Pending { deadline: now + GRACE, items, outcome: Some(outcome) });
    }

    /// Matches a report to a batch. Returns the outcome of the grant if this is the batch's first report.
    pub(super) fn reported(&mut self, items: u64, now: Instant) -> Option<BatchOutcome> {
        let recent = self.batches.iter_mut().enumerate().rev().take(MAX_SEARCHED);
        let best_fit = recent.filter(|(_, batch)| batch.items >= items).min_by_key(|(_, batch)| batch.items);
        let Some((index, batch)) = best_fit else {
            self.surplus = self.surplus.saturating_add(items);
            self.surplus_until = Some(now + SURPLUS_LIFETIME);
            return None;
        };

        batch.items -= items;
        let outcome = batch.outcome.take();
        if batch.items == 0 {
            self.batches.remove(index);
        }
        outcome
    }

    /// Removes overdue batches, and calls `count` for each that had no report.
    pub(super) fn expire(&mut self, now: Instant, mut count: impl FnMut(BatchOutcome)) {
        if self.surplus_until.is_some_and(|until| until <= now) {
            self.surplus = 0;
        }
        while (self.batches.len() > MAX_PENDING || self.batches.front().is_some_and(|batch| batch.deadline <= now))
            && let Some(batch) = self.batches.pop_front()
        {
            if let (Some(outcome), 0) = (batch.outcome, self.surplus) {
                count(outcome);
            }
            self.surplus = self.surplus.saturating_sub(batch.items);
        }
    }
}
