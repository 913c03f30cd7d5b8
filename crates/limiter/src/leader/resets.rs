//! Records bucket resets, so that units taken before a reset are not refunded after it.

use std::collections::{BTreeMap, BTreeSet};

use crate::state::{HandoverData, Reset};
use crate::{BucketId, Key, LimitId, Receipt, ShardTime, State};

/// Maximum number of recorded resets. Exceeding it voids all earlier receipts of the shard.
pub(super) const MAX_RESETS: usize = 65_536;

/// Stands for all moved buckets without a record of their own. No bucket has this key.
pub(super) const FURTHER_MOVES: BucketId = BucketId::new(LimitId(u64::MAX), Key::VACANT);

/// The resets of a shard that can still affect a receipt.
#[derive(Debug)]
pub(super) struct Resets {
    by_bucket: BTreeMap<BucketId, Reset>,
    /// Receipts up to this time are void, because there were too many resets to record.
    void_until: ShardTime,
}

impl Default for Resets {
    fn default() -> Self {
        Self { by_bucket: BTreeMap::new(), void_until: ShardTime::MIN }
    }
}

impl Resets {
    /// Restores the resets that the previous leader handed over.
    pub(super) fn adopted(handover_data: &HandoverData) -> Self {
        let void_until = handover_data.void_until.unwrap_or(ShardTime::MIN);
        Self { by_bucket: handover_data.resets.iter().copied().collect(), void_until }
    }

    /// Records a bucket's reset.
    pub(super) fn note(&mut self, bucket: BucketId, reset: Reset) {
        debug_assert!(reset.at <= reset.until, "{bucket:?} is reset at {}, and counts until {}", reset.at, reset.until);
        if self.by_bucket.len() >= MAX_RESETS {
            self.drop_expired(reset.at);
        }

        // If there are still too many, void all earlier receipts.
        if self.by_bucket.len() >= MAX_RESETS {
            self.by_bucket.clear();
            self.void_until = reset.at;
        }
        self.by_bucket.insert(bucket, reset);
        debug_assert!(self.by_bucket.len() <= MAX_RESETS, "{} resets", self.by_bucket.len());
    }

    /// An inline bucket has left its table. Callers can cause any number of moves, so these fill at most half of the records.
    /// Further moves share one record, which voids only inline receipts, and only after a change of leaders. Returns the
    /// bucket under which the move is recorded.
    pub(super) fn note_move(&mut self, bucket: BucketId, mut reset: Reset) -> BucketId {
        if self.by_bucket.len() < MAX_RESETS / 2 {
            self.note(bucket, reset);
            return bucket;
        }
        reset.until = self.by_bucket.get(&FURTHER_MOVES).map_or(reset.until, |earlier| earlier.until.max(reset.until));
        self.note(FURTHER_MOVES, reset);
        FURTHER_MOVES
    }

    /// The time from which every move of an inline bucket has its own record.
    pub(super) fn moves_known_since(&self) -> ShardTime {
        self.by_bucket.get(&FURTHER_MOVES).map_or(ShardTime::MIN, |reset| reset.at.plus(1))
    }

    /// Extends the retention of resets for changed limits, because earlier units take longer to refill at a slower
    /// pace.
    pub(super) fn extend(&mut self, state: &State, changed: &BTreeSet<LimitId>) {
        for (bucket, reset) in &mut self.by_bucket {
            if let Some(limit) = state.limit(bucket.limit).filter(|_| changed.contains(&bucket.limit)) {
                reset.until = reset.until.max(limit.counts_until(reset.at));
            }
        }
    }

    /// Drops each reset once all units taken before it have stopped counting.
    pub(super) fn drop_expired(&mut self, now: ShardTime) {
        self.by_bucket.retain(|_, reset| now < reset.until);
    }

    /// Returns whether a receipt predates a reset of its bucket.
    pub(super) fn is_void(&self, receipt: &Receipt) -> bool {
        let reset = self.by_bucket.get(&receipt.bucket).map_or(ShardTime::MIN, |reset| reset.at);
        receipt.taken <= reset.max(self.void_until)
    }

    /// Returns handover data with these resets and no refunds.
    pub(super) fn handover_data(&self) -> HandoverData {
        let void_until = Some(self.void_until).filter(|until| *until > ShardTime::MIN);
        let resets = self.by_bucket.iter().map(|(bucket, reset)| (*bucket, *reset)).collect();
        HandoverData { refunds: Vec::new(), resets, void_until }
    }
}
