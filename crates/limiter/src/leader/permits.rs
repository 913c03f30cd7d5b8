//! Decides requests and renews permits for concurrency limits.
//!
//! # Invariants
//!
//! - Pending permits count against the capacity like committed ones.
//! - An exact permit is reported only after it commits, and only to the request that it was issued for.

use std::borrow::Cow;

use super::Leader;
use super::decision_context::DecisionContext;
use crate::permits::{Permit, outstanding_units, reset_ns, wait_ns};
use crate::{BucketStatus, Decision, Planted, Receipt, Refusal, ShardTime, SpentAt, State};

impl DecisionContext<'_> {
    pub(super) fn decide_permit(&mut self, capacity: u64, ttl_ns: i64) -> Decision {
        let taken = self.taken().saturating_add(self.input.ahead);
        let units = self.units_to_fit();
        if units > capacity.saturating_sub(taken) {
            let wait_ns = self.permit_wait_ns(capacity, ttl_ns, units);
            return Decision::Denied(self.permit_status(capacity, ttl_ns, wait_ns));
        }

        if self.only_reads() {
            return self.admitted(self.permit_status(capacity, ttl_ns, 0), 0, SpentAt::Nothing);
        }

        let is_new = taken == 0 && self.granted.permits(self.input.bucket.key).is_empty();
        if !self.fits_memory_cap(is_new) {
            return Decision::Refused(Refusal::NoRoom);
        }

        self.awaits_commit = self.needs_grant();
        if !self.takes() {
            return self.admitted(self.permit_status(capacity, ttl_ns, 0), 0, SpentAt::Nothing);
        }

        if is_new {
            self.reserve_memory();
            self.pending.count_new_bucket(self.input.bucket.limit);
        }

        let lifetime_ns = self.input.ttl_ns.map_or(ttl_ns, |requested_ns| requested_ns.min(ttl_ns));
        let permit = self.pending.queue_permit(self.input.bucket, units, self.now.plus(lifetime_ns), self.input.claim);
        self.admitted(self.permit_status(capacity, ttl_ns, 0), self.input.cost, SpentAt::Permit(permit))
    }

    /// The committed permits of the bucket that are not released, and those under its base key.
    fn counted_permits(&self) -> Cow<'_, [Permit]> {
        let own = self.granted.permits(self.input.bucket.key);
        let inherited = self.origin.base.map_or(&[][..], |base| self.granted.permits(base));
        let released = self.pending.released(self.input.bucket);
        if inherited.is_empty() && released.is_empty() {
            return own.into();
        }
        own.iter().filter(|permit| !released.contains(&permit.id)).chain(inherited).copied().collect()
    }

    /// Units of the outstanding and pending permits.
    fn taken(&self) -> u64 {
        outstanding_units(&self.counted_permits(), self.now).saturating_add(self.pending_units())
    }

    /// Units of the uncommitted permits.
    fn pending_units(&self) -> u64 {
        self.pending.pending_units(self.input.bucket, self.granted, self.now)
    }

    /// Nanoseconds until enough permits expire. Pending permits count with a full lifetime.
    fn permit_wait_ns(&self, capacity: u64, ttl_ns: i64, units: u64) -> i64 {
        let units = units.saturating_add(self.input.ahead);
        let pending = self.pending_units();
        let wait_ns = wait_ns(&self.counted_permits(), capacity, pending, units, self.now);
        if pending > 0 { wait_ns.max(ttl_ns) } else { wait_ns.max(1) }
    }

    fn permit_status(&self, capacity: u64, ttl_ns: i64, retry_after_ns: i64) -> BucketStatus {
        let pending_ns = if self.pending_units() > 0 || self.input.ahead > 0 { ttl_ns } else { 0 };
        BucketStatus {
            limit: capacity,
            remaining: capacity.saturating_sub(self.taken()).saturating_sub(self.input.ahead),
            retry_after_ns,
            reset_after_ns: reset_ns(&self.counted_permits(), self.now).max(pending_ns),
        }
    }
}

impl Leader {
    /// Extends the permit of a receipt to `ttl_ns` from now, once the next proposal is committed.
    /// Returns false if the permit has expired or was released.
    ///
    /// The receipt of an inline limit keeps that limit for the same time, so that its settlement can still charge a debt.
    pub fn renew(&mut self, state: &State, now: ShardTime, receipt: &Receipt, ttl_ns: i64) -> bool {
        self.inline_limits.retain_for(receipt.bucket.limit, now.plus(ttl_ns));
        let (SpentAt::Permit(permit), Some(granted)) = (receipt.spent, state.limit(receipt.bucket.limit)) else {
            return false;
        };
        let ttl_ns = if Planted::RenewalIgnored.is_made() { 0 } else { ttl_ns };
        self.pending.renew((receipt.bucket, permit), granted, now, now.plus(ttl_ns))
    }
}
