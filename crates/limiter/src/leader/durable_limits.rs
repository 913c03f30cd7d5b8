//! Tracks the budgets of a shard, whose reservations survive a leader crash.
//!
//! A successor counts all committed grants as spent, so it can subtract an earlier leader's receipt from them if:
//!
//! - No leader has spent the same refund. A refund is therefore withheld until its settlement record commits.
//! - The bucket was not reset since. A reset therefore leaves a record among the settlements, which needs no new
//!   encoding.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Algorithm, BucketId, Consistency, Limit, LimitId, Limits, Receipt, SettlementId, SettlementRecord, ShardTime, State,
};

/// How long a receipt stays refundable across a crash, and a reset stays recorded: twice the longest reservation that a
/// client can request.
const DURABLE_NS: i64 = 2 * 86_400_000_000_000;

/// The reservation id under which each bucket's last reset is recorded. Real ids are random.
const LAST_RESET: u128 = u128::from_be_bytes(*b"the latest reset");

/// The limits that issue durable receipts.
#[derive(Debug, Default)]
pub(super) struct DurableLimits {
    /// The version of the cluster's limits that this reflects.
    version: u64,
    /// The `max_loss` of each exact budget.
    max_losses: BTreeMap<LimitId, u64>,
    /// All limits in a budget's unit. One that is not a budget at present may still have durable receipts.
    recording_resets: BTreeSet<LimitId>,
    /// True if all nodes honour durable receipts.
    is_supported: bool,
}

impl DurableLimits {
    pub(super) fn follow(&mut self, limits: &Limits, is_supported: bool) {
        if self.version != limits.version() {
            if let Some(changed) = limits.changed_since(self.version) {
                changed.into_iter().for_each(|(id, limit)| self.set(id, limit));
            } else {
                *self = Self::default();
                limits.iter().for_each(|(id, limit)| self.set(id, Some(limit)));
            }
        }
        (self.version, self.is_supported) = (limits.version(), is_supported);
    }

    fn set(&mut self, id: LimitId, limit: Option<&Limit>) {
        self.max_losses.remove(&id);
        self.recording_resets.remove(&id);
        let Some(limit) = limit.filter(|limit| limit.has_budget_unit()) else { return };
        self.recording_resets.insert(id);

        // A successor knows neither eventual usage nor the client slices that bound a refund.
        let is_exact = limit.consistency == Consistency::Exact && limit.slices.is_none();
        if limit.is_budget() && is_exact && !matches!(limit.algorithm, Algorithm::LeakyBucket(_)) {
            self.max_losses.insert(id, limit.max_loss());
        }
    }

    /// The most units that a budget's bucket is granted beyond its demand; `None` for other limits.
    #[inline]
    pub(super) fn max_spare(&self, limit: LimitId) -> Option<u64> {
        self.max_losses.get(&limit).copied()
    }

    /// Returns whether a limit's new receipts are durable.
    #[inline]
    pub(super) fn is_durable(&self, limit: LimitId) -> bool {
        self.is_supported && self.max_losses.contains_key(&limit)
    }

    /// The record that voids a bucket's durable receipts at a reset, or `None` if it cannot have any.
    pub(super) fn reset_record(
        &self,
        bucket: BucketId,
        leadership: u64,
        now: ShardTime,
    ) -> Option<(SettlementId, SettlementRecord)> {
        let record =
            SettlementRecord { actual: leadership, until: now.plus(DURABLE_NS), ..SettlementRecord::default() };
        self.recording_resets.contains(&bucket.limit).then(|| (SettlementId::new(LAST_RESET, bucket.key), record))
    }

    /// Returns whether the committed grants still contain a receipt from before a crash.
    pub(super) fn has_survived(&self, state: &State, receipt: &Receipt, now: ShardTime) -> bool {
        let until = receipt.taken.plus(DURABLE_NS);
        let reset = state.settlement(SettlementId::new(LAST_RESET, receipt.bucket.key));
        receipt.issuer() < state.leadership()
            && now < until
            && self.recording_resets.contains(&receipt.bucket.limit)
            && reset.is_none_or(|reset| (reset.actual, reset.until) < (receipt.issuer(), until))
    }
}
