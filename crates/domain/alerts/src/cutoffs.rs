//! Tracks the buckets of budgets that deny calls.
//!
//! A budget denies a call whose worst case does not fit, so the spent share does not show a cutoff. It begins with a
//! denial, and ends when the bucket admits another call or has enough units for the denied one.

use std::collections::BTreeMap;

use crate::{Labels, Values};

/// Further buckets are not tracked.
const MAX_CUTOFFS: usize = 10_000;

/// The buckets that are cut off.
#[derive(Debug, Default)]
pub struct Cutoffs(BTreeMap<Labels, Cutoff>);

#[derive(Debug)]
struct Cutoff {
    needed: u64,
    /// The latest reading since the denial. Only an admission lowers it.
    remaining: u64,
}

impl Cutoffs {
    /// Records that a bucket has denied a call that `needed` this many units.
    pub fn deny(&mut self, bucket: Labels, needed: u64) {
        if self.0.len() < MAX_CUTOFFS || self.0.contains_key(&bucket) {
            self.0.insert(bucket, Cutoff { needed, remaining: 0 });
        }
    }

    /// Adds later denials.
    pub fn append(&mut self, later: Self) {
        later.0.into_iter().for_each(|(bucket, cutoff)| self.deny(bucket, cutoff.needed));
    }

    /// Returns the buckets to read.
    pub fn buckets(&self) -> impl Iterator<Item = &Labels> {
        self.0.keys()
    }

    /// Ends the cutoffs that are over. `remaining` omits the budgets that were deleted, and has `None` for a failed read.
    pub fn update(&mut self, remaining: &BTreeMap<Labels, Option<u64>>) {
        self.0.retain(|bucket, cutoff| match remaining.get(bucket) {
            None => false,
            Some(None) => true,
            Some(Some(units)) => (std::mem::replace(&mut cutoff.remaining, *units)..cutoff.needed).contains(units),
        });
    }

    /// Returns the values of [`Signal::BudgetExhausted`](crate::Signal::BudgetExhausted).
    #[must_use]
    pub fn values(&self) -> Values {
        self.0.iter().map(|(bucket, cutoff)| (bucket.clone(), Some(cutoff.needed as f64))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cutoff_lasts_until_the_denied_call_fits_or_another_is_admitted() {
        for (claim, readings, lasts) in [
            ("nothing changes", &[Some(40), Some(40)][..], true),
            ("too few units return", &[Some(40), Some(49)], true),
            ("the shard does not respond", &[Some(40), None], true),
            ("the call would fit", &[Some(40), Some(50)], false),
            ("a smaller call is admitted", &[Some(40), Some(39)], false),
        ] {
            let mut cutoffs = Cutoffs::default();
            cutoffs.deny(Labels::new(), 50);
            readings.iter().for_each(|remaining| cutoffs.update(&[(Labels::new(), *remaining)].into()));
            assert_eq!(cutoffs.values().len(), usize::from(lasts), "{claim}");
        }
    }
}
