//! Marks: what a shard remembers about a bucket beside its usage, and often for longer.
//!
//! # Invariants
//!
//! - An expired mark has no effect, whether or not a sweep has dropped it.
//! - Without marks, the table equals its default. Snapshots omit it then, so it must not keep a sweep's position.

use serde::{Deserialize, Serialize};

use crate::{BucketId, Key, ShardTime, Table};

/// A fact about a bucket.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(crate) enum Mark {
    /// Fills the unused slots of a table.
    #[default]
    Vacant,
    /// The latest window of a limit with an anchor.
    Month(Month),
    /// Units on top of the quota, in the window that contains `at`. That is Unix time if the limit has an anchor.
    TopUp { units: u64, at: ShardTime },
    /// A top-up with one ID has added this many units.
    TopUpId { units: u64 },
    /// The key is blocked until this time, for the `count`th time in a row.
    Block { until: ShardTime, count: u8 },
}

/// A bucket's own month.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Month {
    /// Identifies the slice of its usage.
    pub(crate) start: ShardTime,
    /// Its start and end in Unix time, which a correction of the shard's calendar does not change.
    pub(crate) wall_start: ShardTime,
    pub(crate) wall_end: ShardTime,
    /// The day from which it was computed.
    pub(crate) day: u8,
}

/// Selects one of a bucket's marks.
#[derive(Clone, Copy)]
pub(crate) enum MarkKind {
    Month,
    TopUp,
    /// The top-ups of one part of a sliding window. The mark of [`MarkKind::TopUp`] shows that any exist.
    SlidingTopUp(u8),
    TopUpId(u128),
    Block,
}

impl MarkKind {
    /// Returns the key of a bucket's mark. Keys are stored, so the result must be the same in every version.
    #[inline]
    pub(crate) fn key(self, bucket: BucketId) -> Key {
        let (kind, id) = match self {
            Self::Month => (1_u128, 0),
            Self::TopUp => (2, 0),
            Self::TopUpId(id) => (3, id),
            Self::Block => (4, 0),
            Self::SlidingTopUp(part) => (5, part.into()),
        };

        // An inline bucket keeps its marks under another rate, and a recreated limit starts without any.
        let subject = kind << 64 | u128::from(bucket.whatever_figures().limit.0);
        Key::from_bits(bucket.key.bits() ^ subject.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835) ^ id)
    }
}

/// A mark and its expiry.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(crate) struct MarkRecord {
    pub(crate) mark: Mark,
    pub(crate) expires: ShardTime,
}

impl MarkRecord {
    pub(crate) fn unexpired(&self, now: ShardTime) -> Option<Mark> {
        (now < self.expires).then_some(self.mark)
    }
}

/// The marks that a log entry changes.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct MarkWrites(
    /// Sorted by key. `None` deletes a mark.
    pub(crate) Vec<(Key, Option<MarkRecord>)>,
);

/// All marks of a shard.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(crate) struct MarkTable(Table<MarkRecord>);

impl MarkTable {
    /// Average bytes of a mark.
    pub(crate) const BYTES_PER_MARK: usize = Table::<MarkRecord>::BYTES_PER_KEY;

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub(crate) fn get(&self, key: Key, now: ShardTime) -> Option<Mark> {
        self.0.get(key)?.unexpired(now)
    }

    /// Applies the writes of a log entry. Also sweeps two marks for each, which keeps up with any rate of new ones.
    pub(super) fn write(&mut self, writes: &MarkWrites, now: ShardTime) {
        for &(key, record) in &writes.0 {
            match record {
                Some(record) => self.0.insert(key, record),
                None => self.0.remove(key),
            };
        }
        self.sweep(now, 2 * writes.0.len());
    }

    /// Scans about `keys` marks, and drops the expired ones.
    pub(super) fn sweep(&mut self, now: ShardTime, keys: usize) {
        self.0.sweep(keys, |_, record| record.expires <= now);
        if self.is_empty() {
            *self = Self::default();
        }
    }

    /// Returns whether each mark of a sample has expired. Each `turn` reads about `keys` other marks.
    pub(super) fn sample(&self, now: ShardTime, turn: usize, keys: usize) -> impl Iterator<Item = bool> {
        self.0.sample(turn, keys).map(move |record| record.expires <= now)
    }
}
