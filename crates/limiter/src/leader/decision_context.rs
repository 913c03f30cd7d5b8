//! The context of one decision, and the steps that all algorithms share.

use serde::{Deserialize, Serialize};

use super::advances::Advances;
use super::allowances::Allowances;
use super::max_losses::CrashTerms;
use super::memory_cap::MemoryUsage;
use super::options::LeaderOptions;
use super::pending_grants::PendingGrants;
use super::tenant_shares::Owners;
use crate::planted::Planted;
use crate::state::{GrantKind, LimitState};
use crate::window::SliceGrant;
use crate::{
    AcquireInput, BucketId, BucketStatus, Consistency, Decision, Entitlement, Key, Limit, Lockout, Receipt, ShardTime,
    SpentAt, TenantId,
};

/// Optional facts about a request, beside its [`AcquireInput`].
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct AcquireOrigin {
    /// The base key of an inline limit's bucket. A new bucket starts with the usage under that key, and its permits count, too.
    pub base: Option<Key>,
    /// The tenant whose share a new bucket uses.
    pub tenant: Option<TenantId>,
    /// The terms of an inline limit. The leader knows those of the configured ones.
    pub terms: CrashTerms,
    /// What the request's labels select for a window.
    pub entitlement: Entitlement,
    /// The lockout of the limit. Without one, the request ignores blocks.
    pub lockout: Option<Lockout>,
}

impl AcquireOrigin {
    /// Returns the facts about a request for a limit, which is inline if it has a `base` key.
    #[inline]
    pub fn new(limit: &Limit, base: Option<Key>, tenant: Option<TenantId>, entitlement: Entitlement) -> Self {
        let terms = base.map(|_| CrashTerms::of(limit)).unwrap_or_default();
        Self { base, tenant, terms, entitlement, lockout: limit.lockout }
    }

    /// Returns whether an inline limit's allowance is for this request. One with its own `max_loss` shares the table, but
    /// neither spends from the allowance nor loses it.
    pub(super) fn shares_allowance(self) -> bool {
        self.terms.max_loss.is_none()
    }
}

/// Selects the side effects of a decision.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DecisionMode {
    /// Takes the units. If the memory cap has no capacity for the bucket, requests a sweep.
    Take,
    /// Like `Take`, but takes nothing: an admission shows the bucket as it is.
    Check,
    /// Takes the units that a `Check` has just admitted, whether or not other requests have filled a table since.
    Checked,
    /// Like `Check`, but admits whatever is within the limit, even without a grant or capacity for a new bucket.
    Probe,
}

impl DecisionMode {
    /// Returns whether an admitted request takes its units.
    #[inline]
    pub(super) fn takes(self) -> bool {
        !matches!(self, Self::Check | Self::Probe)
    }
}

/// The request and the leader state that one decision uses.
pub(super) struct DecisionContext<'a> {
    pub(super) now: ShardTime,
    pub(super) input: &'a AcquireInput,
    pub(super) origin: AcquireOrigin,
    pub(super) mode: DecisionMode,
    /// Set if the admission exceeds the committed grants.
    pub(super) awaits_commit: bool,
    pub(super) owners: &'a mut Owners,
    pub(super) horizon: ShardTime,
    pub(super) leadership: u64,
    pub(super) options: &'a LeaderOptions,
    pub(super) granted: &'a LimitState,
    pub(super) pending: &'a mut PendingGrants,
    pub(super) memory_usage: &'a mut MemoryUsage,
    pub(super) advances: &'a Advances,
    pub(super) allowances: &'a mut Allowances,
    /// The allowances of windows that earlier leaders may have spent from the bucket.
    pub(super) lost: &'a [SliceGrant],
    /// True if the receipt stays refundable across a crash.
    pub(super) is_durable: bool,
}

impl DecisionContext<'_> {
    /// Units that must fit: the request's, or one for a peek.
    pub(super) fn units_to_fit(&self) -> u64 {
        self.input.cost.max(1)
    }

    /// Returns whether the limit alone decides the request, because no units will be taken.
    pub(super) fn only_reads(&self) -> bool {
        self.input.cost == 0 || self.mode == DecisionMode::Probe
    }

    /// Returns whether units must be granted before they are spent.
    pub(super) fn needs_grant(&self) -> bool {
        self.input.consistency == Consistency::Exact
    }

    /// The refunds that the request must not spend yet, or `None` if it must wait for their commit.
    #[inline]
    pub(super) fn withheld(&self, slice: Option<ShardTime>) -> Option<i128> {
        if self.needs_grant() {
            self.pending.withheld.amount(self.input.bucket, self.granted.generation, slice)
        } else {
            Some(0)
        }
    }

    /// Returns whether the bucket already exists or fits in the memory cap.
    pub(super) fn fits_memory_cap(&self, is_new: bool) -> bool {
        match self.mode {
            _ if !is_new => true,
            DecisionMode::Take => {
                self.options.budget.buckets().has_capacity_for(self.origin.tenant, 1)
                    || self.pending.is_queued(self.input.bucket)
            }
            // The request's other limits may need new buckets too.
            DecisionMode::Check => !self.options.budget.buckets().is_rationed(),
            DecisionMode::Checked | DecisionMode::Probe => true,
        }
    }

    /// Returns whether the request takes its units if they fit.
    pub(super) fn takes(&self) -> bool {
        self.mode.takes()
    }

    pub(super) fn note_load(&mut self) {
        if self.origin.shares_allowance() {
            self.allowances.note(self.input.bucket);
        }
    }

    /// The units that the bucket may have spent beyond its committed grants.
    pub(super) fn allowance(&self) -> u64 {
        // A successor would look for a bucket in the table that it is leaving.
        let BucketId { limit, key } = self.input.bucket;
        if self.origin.shares_allowance() && !self.pending.is_moving(key) {
            self.allowances.units(limit, self.now)
        } else {
            0
        }
    }

    /// Spends from `allowance` if it covers the resulting `uncommitted` usage. Both arguments have the same unit.
    pub(super) fn draw_on_allowance(&mut self, uncommitted: i128, allowance: i128, is_new: bool) -> bool {
        let bucket = self.input.bucket;
        let is_covered =
            uncommitted <= allowance || Planted::AllowanceRenewedEarly.is_made() && self.pending.is_in_flight(bucket);
        if allowance == 0 || !is_covered || !(self.pending.has_capacity() || self.mode == DecisionMode::Checked) {
            return false;
        }
        if self.takes() {
            self.note_load();
            self.pending.queue_usage(bucket, is_new);
        }
        true
    }

    /// Lets a request spend beyond the committed grants, if the next entry has capacity for its usage.
    pub(super) fn draw_on_next_entry(&mut self, is_new: bool) -> bool {
        self.awaits_commit = self.pending.has_capacity() || self.mode == DecisionMode::Checked;
        if self.awaits_commit && self.takes() {
            self.request_advance();
            self.pending.queue_charge(self.input.bucket, is_new);
        }
        self.awaits_commit
    }

    /// Requests the successor of an advance that is half spent, unless it is in flight.
    pub(super) fn renew_advance(&mut self) {
        if !self.pending.is_in_flight(self.input.bucket) {
            self.request_advance();
        }
    }

    /// Requests a grant for the bucket's usage, with a new advance for requests like this one.
    pub(super) fn request_advance(&mut self) {
        self.note_load();
        let request = self.pending.request(self.input.bucket);
        (request.cost, request.max_loss) = (request.cost.max(self.input.cost), self.origin.terms.max_loss);
        request.quota = self.origin.entitlement.quota;
    }

    /// Counts a new bucket against the memory cap.
    pub(super) fn reserve_memory(&mut self) {
        let memory_cap = &self.options.budget;
        if let Some(tenant) = self.origin.tenant {
            self.owners.claim(tenant, self.input.bucket);
        }
        let more = self.memory_usage.with_buckets(1, memory_cap.bucket_bytes(GrantKind::of(&self.granted.algorithm)));
        memory_cap.replace(self.memory_usage, more);
    }

    pub(super) fn admitted(&self, status: BucketStatus, units: u64, spent: SpentAt) -> Decision {
        let bucket = self.input.bucket;
        let mark = if self.is_durable { Receipt::DURABLE } else { 0 };
        let (leadership, generation) = (self.leadership | mark, self.granted.generation);
        Decision::Admitted(status, Receipt { bucket, units, spent, taken: self.now, leadership, generation })
    }
}
