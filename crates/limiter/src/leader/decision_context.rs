//! The context of one decision, and the steps that all algorithms share.

use serde::{Deserialize, Serialize};

use super::allowances::Allowances;
use super::durable_limits::DurableLimits;
use super::memory_cap::MemoryUsage;
use super::options::LeaderOptions;
use super::pending_grants::PendingGrants;
use super::tenant_shares::Owners;
use crate::planted::Planted;
use crate::state::LimitState;
use crate::{AcquireInput, BucketStatus, Consistency, Decision, Key, Receipt, ShardTime, SpentAt, TenantId};

/// Optional facts about a request, beside its [`AcquireInput`].
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct AcquireOrigin {
    /// The base key of an inline limit's bucket. A new bucket starts with the usage under that key, and its permits count, too.
    pub base: Option<Key>,
    /// The tenant whose share a new bucket uses.
    pub tenant: Option<TenantId>,
}

/// Selects the side effects of a decision.
///
/// The variants describe missing grants for [`Leader::decide_in`](crate::Leader::decide_in). In every mode,
/// [`Leader::charge`](crate::Leader::charge) admits beyond the grants instead, and sets `awaits_commit`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DecisionMode {
    /// Takes the units. If they are not granted yet, requests the grant.
    MayWait,
    /// Takes the units if they are granted. [`Decision::Wait`] then requests nothing.
    Immediate,
    /// Like `Immediate`, but takes nothing: an admission shows the bucket as it is.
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

/// What happens to a request that fits its limit but exceeds the committed grants.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Shortfall {
    /// It is charged, and its response waits for the commit.
    Charge,
    /// It gets [`Decision::Wait`]. Only [`Leader::decide_in`](crate::Leader::decide_in) offers this.
    Wait,
}

/// The request and the leader state that one decision uses.
pub(super) struct DecisionContext<'a> {
    pub(super) now: ShardTime,
    pub(super) input: &'a AcquireInput,
    pub(super) origin: AcquireOrigin,
    pub(super) mode: DecisionMode,
    pub(super) shortfall: Shortfall,
    /// Set if the admission exceeds the committed grants.
    pub(super) awaits_commit: bool,
    pub(super) owners: &'a mut Owners,
    pub(super) horizon: ShardTime,
    pub(super) leadership: u64,
    pub(super) options: &'a LeaderOptions,
    pub(super) granted: &'a LimitState,
    pub(super) pending: &'a mut PendingGrants,
    pub(super) memory_usage: &'a mut MemoryUsage,
    pub(super) allowances: &'a mut Allowances,
    pub(super) durable: &'a DurableLimits,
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

    /// The most units that the bucket may be granted in advance.
    pub(super) fn max_spare(&self) -> u64 {
        self.durable.max_spare(self.input.bucket.limit).unwrap_or(u64::MAX)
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
            DecisionMode::MayWait | DecisionMode::Immediate => {
                self.options.budget.has_capacity(self.origin.tenant) || self.pending.is_queued(self.input.bucket)
            }
            // The request's other limits may need new buckets too.
            DecisionMode::Check => !self.options.budget.is_rationed(),
            DecisionMode::Checked | DecisionMode::Probe => true,
        }
    }

    /// Returns whether the request takes its units if they fit.
    pub(super) fn takes(&self) -> bool {
        self.mode.takes()
    }

    pub(super) fn note_load(&mut self) {
        self.allowances.note(self.input.bucket, self.input.cost);
    }

    /// Maximum delay of a commit that no request waits for. It is well below half of the horizon's lead.
    pub(super) fn max_delay_ns(&self) -> i64 {
        self.options.horizon_lead_ns / 4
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

            // A bucket that keeps spending gets a grant of its own before the allowance runs out.
            if uncommitted > allowance / 2 && self.pending.is_queued(bucket) {
                self.pending.request_in_advance(bucket);
            }
            self.pending.queue_allowance_usage(bucket, is_new, self.max_delay_ns());
        }
        true
    }

    /// Lets a request spend beyond the committed grants, if the next entry has capacity for its usage.
    pub(super) fn draw_on_next_entry(&mut self, is_new: bool) -> bool {
        let has_capacity = self.pending.has_capacity() || self.mode == DecisionMode::Checked;
        self.awaits_commit = self.shortfall == Shortfall::Charge && has_capacity;
        if self.awaits_commit && self.takes() {
            self.note_load();
            self.pending.queue_charge(self.input.bucket, is_new);
        }
        self.awaits_commit
    }

    /// Counts a new bucket against the memory cap.
    pub(super) fn reserve_memory(&mut self) {
        let memory_cap = &self.options.budget;
        if let Some(tenant) = self.origin.tenant {
            self.owners.claim(tenant, self.input.bucket);
        }
        let more = self.memory_usage.with_buckets(1, memory_cap.bucket_bytes(&self.granted.algorithm));
        memory_cap.replace(self.memory_usage, more);
    }

    /// Requests a grant and makes the request wait. `is_new` counts the bucket against the memory cap.
    ///
    /// `fits` checks a number of units against the limit. A request that will be denied after those ahead of it still
    /// waits for its turn, but adds no units to the grant.
    pub(super) fn wait_for_grant(&mut self, is_new: bool, fits: impl Fn(u64) -> bool) -> Decision {
        debug_assert!(self.needs_grant() && self.input.cost > 0, "{:?} needs no grant", self.input);
        if self.mode != DecisionMode::MayWait || self.shortfall == Shortfall::Charge {
            return Decision::Wait(None);
        }
        let bucket = self.input.bucket;
        if is_new && !self.pending.is_queued(bucket) {
            self.reserve_memory();
            self.pending.count_new_bucket(bucket.limit);
        }
        self.note_load();
        let waited_for = self.pending.units_waited_for(bucket);
        let units = if fits(waited_for.saturating_add(self.input.cost)) { self.input.cost } else { 0 };
        self.pending.request_for_waiter(bucket, units, self.input.usable_ns);
        Decision::Wait(None)
    }

    pub(super) fn admitted(&self, status: BucketStatus, units: u64, spent: SpentAt) -> Decision {
        let bucket = self.input.bucket;
        let mark = if self.durable.is_durable(bucket.limit) && self.needs_grant() { Receipt::DURABLE } else { 0 };
        let (leadership, generation) = (self.leadership | mark, self.granted.generation);
        Decision::Admitted(status, Receipt { bucket, units, spent, taken: self.now, leadership, generation })
    }
}
