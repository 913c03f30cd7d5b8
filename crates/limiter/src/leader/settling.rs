//! Refunds receipts and settles reservations.
//!
//! # Invariants
//!
//! - A settlement applies at most once. Its record stays in `settling` until the replicated state has it or it expires.
//! - A settlement's record and its debt commit in the same log entry.
//! - A takeover without a handover voids earlier receipts, except durable ones and those of permits.

use super::Leader;
use super::limit_change::LimitChange;
use super::receipt_ends::converted;
use super::reset_records::has_survived;
use super::withheld_refunds::Freed;
use crate::window::WindowRule;
use crate::{
    Algorithm, BucketId, Entitlement, LimitId, Planted, Receipt, SettleError, Settled, Settlement, ShardTime, SpentAt,
    State,
};

impl Leader {
    /// Refunds or charges the difference between the reserved and the actual cost, at most once.
    ///
    /// The settlement takes effect immediately, but must not be acknowledged until the next proposal commits. Returns
    /// the units refunded and charged.
    ///
    /// # Errors
    /// Returns an error if the reservation has expired, or if this or another request has already settled it.
    pub fn settle(&mut self, state: &State, now: ShardTime, settlement: &Settlement) -> Result<Settled, SettleError> {
        let committed = state.settlement(settlement.id);
        if let Some(record) = committed.filter(|record| record.request == settlement.request) {
            return Err(SettleError::AlreadySettled(record));
        }

        if let Some(record) = self.settling.get(&settlement.id) {
            return Err(SettleError::UnderWay(*record));
        }

        if settlement.is_expired(now) {
            return Err(SettleError::Expired);
        }

        if let Some(record) = committed {
            return Err(SettleError::AlreadySettled(record));
        }

        // A limit bounds how far a settlement may overdraw its bucket.
        let max_actual = settlement.receipt.units.saturating_add(settlement.max_debt);
        let settled = self.adjust(state, now, settlement, settlement.actual.min(max_actual));

        // The receipt of a claim does not know its permit's units.
        debug_assert!(
            settled.returned <= settlement.receipt.units || settlement.receipt.is_of_permit(),
            "refund exceeds the reservation: {settled:?}"
        );
        debug_assert!(settled.charged <= settlement.max_debt, "charge exceeds max_debt: {settled:?}");
        let record = settlement.record(settled, now);
        self.settling.insert(settlement.id, record);
        self.pending.settle(settlement.id, record);
        Ok(settled)
    }

    /// Refunds or charges the difference between the receipt's units and the actual cost.
    fn adjust(&mut self, state: &State, now: ShardTime, settlement: &Settlement, actual: u64) -> Settled {
        let receipt = &settlement.receipt;
        let (unused, debt) = (receipt.units.saturating_sub(actual), actual.saturating_sub(receipt.units));
        if debt > 0 && !receipt.is_of_permit() {
            for heir in self.inline_limits.heirs_of(receipt.bucket.key) {
                let mut inherited = *settlement;
                inherited.receipt.bucket = heir;
                self.charge_debt(state, now, &inherited, debt);
            }
            return Settled { returned: 0, charged: self.charge_debt(state, now, settlement, debt) };
        }
        let refund =
            if receipt.is_durable() && !receipt.is_of_permit() { Self::refund_durably } else { Self::give_back };
        Settled { returned: refund(self, state, now, receipt, unused), charged: 0 }
    }

    /// Charges units that were already used, even beyond the capacity. Returns the number charged.
    fn charge_debt(&mut self, state: &State, now: ShardTime, settlement: &Settlement, units: u64) -> u64 {
        let bucket = self.locate_or_insert(state, now, settlement.receipt.bucket);
        let Some(algorithm) = state.algorithm(bucket.limit) else { return 0 };
        if let Algorithm::Concurrency { ttl_ns, .. } = settlement.inline.unwrap_or(algorithm) {
            // Permits issued without this Raft group count like any others, even beyond the capacity.
            self.pending.queue_permit(bucket, units, now.plus(ttl_ns), 0);
            return units;
        }

        // A counter's units expire by the limit that admitted them, whichever table holds the bucket.
        let algorithm = settlement.inline.filter(Algorithm::is_counter).unwrap_or(algorithm);
        let at = LimitChange::adjusted_at(self.limit_change.as_ref(), bucket.limit, now);
        self.add_debt(state, at, (bucket, &algorithm), Entitlement::default(), units).unwrap_or(0)
    }

    /// Adds units to a bucket's usage, even beyond its capacity. Returns them, or `None` if nothing has changed.
    pub(super) fn add_debt(
        &mut self,
        state: &State,
        now: ShardTime,
        (bucket, algorithm): (BucketId, &Algorithm),
        entitlement: Entitlement,
        units: u64,
    ) -> Option<u64> {
        let window = self.own_window(state, now, (bucket, algorithm), entitlement);
        let rule = window.map(|window| window.rule).or(WindowRule::of(algorithm));
        let (granted, usage) = self.limits.load(state, bucket.limit)?;
        (units > 0 && usage.charge_debt(granted, bucket.key, units, rule, now)).then_some(())?;
        self.open_month(now, bucket, window);
        self.pending.queue_debt(bucket);
        Some(units)
    }

    /// Refunds up to `units` of a receipt, excluding units that have already refilled. Returns the number refunded.
    ///
    /// Except for permits, nothing is refunded if a leadership has since ended without a handover.
    pub fn give_back(&mut self, state: &State, now: ShardTime, receipt: &Receipt, units: u64) -> u64 {
        let Some(granted) = state.limit(receipt.bucket.limit) else { return 0 };
        match receipt.spent {
            // Permits are replicated, so any later leader can release one. A release is never partial.
            SpentAt::Permit(permit) => {
                let released = self.pending.permit_units(receipt.bucket, permit, granted, now);
                self.pending.release(receipt.bucket, permit);
                released
            }
            SpentAt::Claim(claim) => {
                let permits = self.pending.permits_of_claim(receipt.bucket, claim, granted);
                let released =
                    permits.iter().map(|id| self.pending.permit_units(receipt.bucket, *id, granted, now)).sum();
                permits.into_iter().for_each(|id| self.pending.release(receipt.bucket, id));
                released
            }
            SpentAt::Interval { .. } | SpentAt::Slice { .. } if state.honours(receipt.issuer()) => {
                let refunded = self.refund(state, now, receipt, units).map_or(0, |(refunded, _)| refunded);
                if refunded > 0 {
                    self.lower_grants(receipt.bucket, now);
                }
                refunded
            }
            SpentAt::Interval { .. } | SpentAt::Slice { .. } | SpentAt::Nothing => 0,
        }
    }

    /// Subtracts up to `units` of a receipt from the usage in memory, unless the receipt is void.
    fn refund(&mut self, state: &State, now: ShardTime, receipt: &Receipt, units: u64) -> Option<(u64, Freed)> {
        if self.resets.is_void(receipt) || self.was_moved(receipt) {
            return None;
        }
        let limit = receipt.bucket.limit;
        let at = LimitChange::adjusted_at(self.limit_change.as_ref(), limit, now);
        let unseen_until = (!state.honours(receipt.issuer())).then(|| at.plus(state.deposed_ns(at)));
        let (granted, usage) = self.limits.load(state, limit)?;

        // After a conversion, as after a crash, the position of the units in a token bucket is unknown.
        let current = converted(granted, receipt)?;
        let unseen_until = unseen_until.or((current.generation != receipt.generation).then_some(at));
        usage.refund(granted, &current, units.min(current.units), at, unseen_until)
    }

    /// Refunds a durable receipt in the log entry that records its settlement. Returns the units refunded.
    fn refund_durably(&mut self, state: &State, now: ShardTime, receipt: &Receipt, units: u64) -> u64 {
        let has_survived = || has_survived(state, receipt, now) && !Planted::CrashVoidsRefunds.is_made();
        if !(state.honours(receipt.issuer()) || has_survived()) {
            return 0;
        }
        let Some((refunded, freed)) = self.refund(state, now, receipt, units).filter(|(_, freed)| freed.amount > 0)
        else {
            return 0;
        };
        if !Planted::RefundSpentBeforeCommit.is_made() {
            self.pending.withheld.add(receipt.bucket, freed);
        }
        self.pending.queue_debt(receipt.bucket);
        self.pending.mark_excess(receipt.bucket, true);
        refunded
    }

    /// Lowers a bucket's grants after a refund. That can wait for the beat if a crash may cost the bucket units anyway.
    pub(super) fn lower_grants(&mut self, bucket: BucketId, now: ShardTime) {
        let is_exact = self.advances.of(bucket).units == 0 && self.allowances.units(bucket.limit, now) == 0;
        self.pending.mark_excess(bucket, is_exact && self.commits_refunds(bucket.limit));
    }

    /// Returns whether [`Leader::give_back`] refunds a receipt as well as a settlement does. A receipt from before a crash
    /// needs a settlement, and so does a refund that a crash must not undo.
    pub fn may_give_back(&self, state: &State, receipt: &Receipt) -> bool {
        !receipt.is_of_permit() && state.honours(receipt.issuer()) && !self.commits_refunds(receipt.bucket.limit)
    }

    fn commits_refunds(&self, limit: LimitId) -> bool {
        limit.is_inline() || self.terms.is_budget(limit) || self.terms.of(limit).is_lossless()
    }

    /// Returns whether a receipt may refer to an outstanding permit, whose release needs a commit. This stays true
    /// until the release commits.
    pub fn may_have_permit(&self, state: &State, receipt: &Receipt) -> bool {
        match receipt.spent {
            SpentAt::Permit(_) => true,
            SpentAt::Claim(claim) => state
                .limit(receipt.bucket.limit)
                .is_some_and(|granted| !self.pending.permits_of_claim(receipt.bucket, claim, granted).is_empty()),
            SpentAt::Interval { .. } | SpentAt::Slice { .. } | SpentAt::Nothing => false,
        }
    }
}
