//! Tracks the budgets of a shard, whose reservations survive a leader crash.
//!
//! A successor counts all committed grants as spent, so it can subtract an earlier leader's receipt from them if:
//!
//! - No leader has spent the same refund. A refund is therefore withheld until its settlement record commits.
//! - The bucket was not reset since. A reset therefore leaves a record among the settlements.

use std::collections::BTreeSet;

use crate::{
    Algorithm, BucketId, Consistency, Limit, LimitId, Receipt, SettlementId, SettlementRecord, ShardTime, State,
};

/// How long a receipt stays refundable across a crash, and a reset stays recorded: twice the longest reservation that a
/// client can request.
const DURABLE_NS: i64 = 2 * 86_400_000_000_000;

/// The reservation id under which each bucket's last reset is recorded. Real ids are random.
const LAST_RESET: u128 = u128::from_be_bytes(*b"the latest reset");

/// The limits that issue durable receipts.
#[derive(Debug, Default)]
pub(super) struct DurableLimits {
    /// The exact budgets.
    budgets: BTreeSet<LimitId>,
    /// All limits in a budget's unit. One that is not a budget at present may still have durable receipts.
    recording_resets: BTreeSet<LimitId>,
}

impl DurableLimits {
    pub(super) fn set(&mut self, id: LimitId, limit: Option<&Limit>) {
        self.budgets.remove(&id);
        self.recording_resets.remove(&id);
        let Some(limit) = limit.filter(|limit| limit.has_budget_unit()) else { return };
        self.recording_resets.insert(id);

        // A successor knows neither eventual usage nor the client slices that bound a refund.
        let is_exact = limit.consistency == Consistency::Exact && limit.slices.is_none();
        if limit.is_budget() && is_exact && !matches!(limit.algorithm, Algorithm::LeakyBucket(_)) {
            self.budgets.insert(id);
        }
    }

    /// Returns whether a limit's new receipts are durable.
    #[inline]
    pub(super) fn is_durable(&self, limit: LimitId) -> bool {
        self.budgets.contains(&limit)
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
