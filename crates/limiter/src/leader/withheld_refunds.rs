//! Withholds the refunds of durable receipts from a bucket's grants until their settlements commit.
//!
//! If a settlement is lost with its leader, the next leader refunds the retry. Had the first one spent the refund, the
//! units would be spent twice.

use std::collections::BTreeMap;

use crate::{BucketId, ShardTime};

/// The part of a bucket's grants that a refund has freed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Freed {
    /// The limit's generation.
    pub(super) generation: u32,
    /// The start of a window's slice; `None` in a token bucket.
    pub(super) slice: Option<ShardTime>,
    /// Units in a window, and ticks in a token bucket.
    pub(super) amount: i128,
}

/// The refunds of the next log entry and of the one in flight. Their settlements bound the size.
#[derive(Debug, Default)]
pub(super) struct Withheld {
    next: BTreeMap<BucketId, Vec<Freed>>,
    in_flight: BTreeMap<BucketId, Vec<Freed>>,
}

impl Withheld {
    pub(super) fn add(&mut self, bucket: BucketId, freed: Freed) {
        let all = self.next.entry(bucket).or_default();
        match all.iter_mut().find(|other| (other.generation, other.slice) == (freed.generation, freed.slice)) {
            Some(same) => same.amount += freed.amount,
            None => all.push(freed),
        }
    }

    #[inline]
    fn is_empty(&self) -> bool {
        self.next.is_empty() && self.in_flight.is_empty()
    }

    #[inline]
    pub(super) fn contains(&self, bucket: BucketId) -> bool {
        self.next.contains_key(&bucket) || self.in_flight.contains_key(&bucket)
    }

    /// The amount withheld from a slice or a token bucket, or `None` if a limit change has made it unknown.
    #[inline]
    pub(super) fn amount(&self, bucket: BucketId, generation: u32, slice: Option<ShardTime>) -> Option<i128> {
        if self.is_empty() {
            return Some(0);
        }
        self.of(bucket)
            .map(|freed| {
                (freed.generation == generation).then_some(if freed.slice == slice { freed.amount } else { 0 })
            })
            .sum()
    }

    /// The units withheld from the other slices of a window.
    pub(super) fn outside(&self, bucket: BucketId, slice: ShardTime) -> i128 {
        self.of(bucket).filter(|freed| freed.slice != Some(slice)).map(|freed| freed.amount).sum()
    }

    fn of(&self, bucket: BucketId) -> impl Iterator<Item = &Freed> {
        self.next.get(&bucket).into_iter().chain(self.in_flight.get(&bucket)).flatten()
    }

    /// Marks the next entry's refunds as in flight.
    pub(super) fn propose(&mut self) {
        assert!(self.in_flight.is_empty(), "an entry is proposed while another is in flight");
        self.in_flight = std::mem::take(&mut self.next);
    }

    /// Releases the refunds of the entry that has committed.
    pub(super) fn committed(&mut self) {
        self.in_flight.clear();
    }
}
