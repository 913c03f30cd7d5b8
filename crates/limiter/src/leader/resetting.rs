//! Resets buckets to full.

use super::Leader;
use super::reset_records::{DURABLE_NS, LastReset, voiding_key};
use super::resets::FURTHER_MOVES;
use crate::state::{LimitState, Reset, longest_count_ns};
use crate::{BucketId, Key, Planted, SettlementId, SettlementRecord, ShardTime, State};

impl Leader {
    /// Resets a bucket to full when the next proposal commits. Until then, exact requests for the bucket wait.
    ///
    /// Do not call this while a deposed leader may still spend its grants ([`State::has_deposed`]), or those units
    /// could be spent twice. A reset frees all of the bucket's permits, including those still in use, and lifts its block.
    pub fn reset(&mut self, state: &State, bucket: BucketId, now: ShardTime) {
        debug_assert!(!state.has_deposed(now), "a deposed leader may still spend from {bucket:?}");
        self.unblock(state, bucket, now);
        if bucket.limit.is_inline() {
            return self.reset_inline(state, bucket, now);
        }
        let Some((granted, usage)) = self.limits.load(state, bucket.limit) else {
            return;
        };

        // From now on the bucket is full, and older receipts are void.
        self.pending.reset(bucket);
        usage.reset(granted, bucket.key, now);
        if !Planted::ResetForgetsReceipts.is_made() {
            self.void_receipts(bucket, granted, now);
        }
    }

    /// Like [`Leader::reset`], but does nothing and returns `false` if any leader has already handled this `request`.
    ///
    /// A request is retried if its response is late, and a second reset would erase the usage since the first. The
    /// request is therefore recorded like a settlement, in the same log entry as the reset.
    pub fn reset_once(&mut self, state: &State, bucket: BucketId, request: u128, now: ShardTime) -> bool {
        let id = SettlementId::new(request, bucket.key);
        if state.is_settled(id) || self.settling.contains_key(&id) {
            return false;
        }
        self.reset(state, bucket, now);
        let record = SettlementRecord::of_reset(request, now);
        self.settling.insert(id, record);
        self.pending.settle(id, record);
        true
    }

    /// Returns whether a reset of the bucket is not committed yet.
    pub fn is_resetting(&self, bucket: BucketId) -> bool {
        self.pending.is_resetting(bucket)
    }

    /// Voids the receipts that a bucket has issued so far, also for a successor after a crash.
    pub(super) fn void_receipts(&mut self, bucket: BucketId, granted: &LimitState, now: ShardTime) {
        let reset = Reset { at: now, until: granted.counts_until(now) };
        let noted = if bucket.limit.is_inline() {
            self.resets.note_move(bucket, reset)
        } else {
            self.resets.note(bucket, reset);
            bucket
        };

        if granted.algorithm.is_of_permits() || granted.algorithm.is_counter() {
            return;
        }

        // The previous release takes the record of a configured limit to last as long as any receipt.
        let lifetime_ns = if noted == FURTHER_MOVES || !self.is_finalized && !bucket.limit.is_inline() {
            DURABLE_NS
        } else if granted.has_lost_allowance(self.leadership, now) {
            longest_count_ns(&granted.algorithm)
        } else {
            longest_count_ns(&granted.algorithm).min(DURABLE_NS)
        };
        self.record_reset(voiding_key(noted), lifetime_ns, now);
    }

    /// Adds the record of a reset to the next entry.
    pub(super) fn record_reset(&mut self, key: Key, lifetime_ns: i64, now: ShardTime) {
        let (id, record) = LastReset { leadership: self.leadership, at: now }.record(key, lifetime_ns);
        if !Planted::ResetNotRecorded.is_made() {
            self.pending.settle(id, record);
        }
    }
}
