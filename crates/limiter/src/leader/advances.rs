//! Advances: the units that a bucket is granted beyond its usage, so that its next requests need no commit.
//!
//! One rule sizes them for every algorithm. A bucket starts with eight requests, and doubles that whenever it needs
//! more within a second. When it has been idle for about two seconds, it returns the rest and starts again. All
//! buckets of a limit return theirs when it gets an allowance.
//!
//! # Invariants
//!
//! - No advance exceeds the bound of its limit, which `max_losses` sets.
//! - A bucket whose grants exceed its usage is listed here, or its return is pending. Only buckets in the leader's
//!   memory stay listed, so the memory cap bounds the list.

use rustc_hash::FxHashMap;

use crate::{BucketId, LimitId, Planted, ShardTime};

/// The size of a first advance, in requests. Visitors come in bursts of a few.
const FIRST_REQUESTS: u64 = 8;

/// A bucket that needs another advance within this time is hot, in nanoseconds.
const HOT_NS: i64 = 1_000_000_000;

/// A bucket is idle once its usage has been unchanged for this long, in nanoseconds. That is two ticks.
const IDLE_NS: i64 = 1_500_000_000;

/// The buckets whose grants may exceed their usage.
#[derive(Debug, Default)]
pub(super) struct Advances(FxHashMap<BucketId, Advance>);

/// The last advance of a bucket.
#[derive(Clone, Copy, Debug)]
pub(super) struct Advance {
    pub(super) units: u64,
    pub(super) granted: ShardTime,
    /// The bucket's usage mark at the last tick, and the first tick that saw it.
    seen: Option<(i64, ShardTime)>,
}

impl Advance {
    const NONE: Self = Self { units: 0, granted: ShardTime::MIN, seen: None };
}

impl Advances {
    /// Returns the bucket's advance, which is empty for an idle bucket.
    #[inline]
    pub(super) fn of(&self, bucket: BucketId) -> Advance {
        self.0.get(&bucket).copied().unwrap_or(Advance::NONE)
    }

    /// Sizes the advance that a request of `cost` has asked for, and returns its units. Without a cost, the size stays.
    pub(super) fn renew(&mut self, bucket: BucketId, cost: u64, max_units: u64, now: ShardTime) -> u64 {
        let before = self.of(bucket);
        let Some(requests) = max_units.checked_div(cost) else { return self.lower(bucket, max_units) };
        let is_hot = now.since(before.granted) < HOT_NS;
        let grown = if is_hot { before.units.saturating_mul(2) } else { before.units };
        let units = grown.min(max_units).max(cost * requests.min(FIRST_REQUESTS));
        if units > 0 || before.units > 0 {
            self.0.insert(bucket, Advance { units, granted: now, seen: None });
        }
        units
    }

    /// Caps the bucket's advance, and returns its units.
    pub(super) fn lower(&mut self, bucket: BucketId, max_units: u64) -> u64 {
        self.0.get_mut(&bucket).map_or(0, |advance| {
            advance.units = advance.units.min(max_units);
            advance.units
        })
    }

    /// Lists a bucket whose grants exceed its usage for another reason, such as a refund.
    pub(super) fn watch(&mut self, bucket: BucketId) {
        self.0.entry(bucket).or_insert(Advance::NONE);
    }

    /// The listed buckets of the limits for which `is_selected` holds.
    pub(super) fn of_limits(&self, is_selected: impl Fn(&LimitId) -> bool) -> impl Iterator<Item = BucketId> {
        self.0.keys().copied().filter(move |bucket| is_selected(&bucket.limit))
    }

    /// Removes and returns the idle buckets. `mark` changes whenever a bucket spends, and is `None` for an evicted one.
    pub(super) fn take_idle(&mut self, now: ShardTime, mark: impl Fn(BucketId) -> Option<i64>) -> Vec<BucketId> {
        let mut idle = Vec::new();
        self.0.retain(|bucket, advance| {
            let Some(mark) = mark(*bucket) else { return false };
            let since = advance.seen.filter(|(seen, _)| *seen == mark).map_or(now, |(_, since)| since);
            advance.seen = Some((mark, since));
            let is_idle = now.since(since) >= IDLE_NS && !Planted::AdvanceNeverReturned.is_made();
            idle.extend(is_idle.then_some(*bucket));
            !is_idle
        });
        self.0.shrink_to(2 * self.0.len());
        idle
    }

    /// Memory used by the list, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<(BucketId, Advance)>()
    }
}
