//! The in-memory state of a shard's leader. It decides requests within the committed grants and proposes new grants.
//!
//! Each job of [`Leader`] has a module:
//!
//! | Job | Modules |
//! | --- | --- |
//! | Decide a request | `deciding` and `fast_path`, then `token_buckets`, `windows`, `counters` or `permits` |
//! | Treat one bucket differently | `own_windows`, `top_ups` and `blocks`, through `mark_overlay` |
//! | Read and write plain counters | `plain_counters`, through `counter_overlay` |
//! | Refund or adjust usage | `settling`, `credits`, `corrections`, `resetting` |
//! | Build a log entry | `proposing`, from the requests in `pending_grants` |
//! | Size a grant | `fitting`, to the usage plus one of the `advances`, or `allowances` instead, within `max_losses` |
//! | Succeed a crashed leader | `lost_allowances`, and `reset_records` for the receipts that survive |
//! | Change the limits | `reshaping`, and `inline_limits` for those defined in requests |
//! | Bound memory | `eviction` and `sweeps`, against the `memory_cap` |
//! | End the leadership | `handover` |
//!
//! The usage itself is in `limit_usage`, and `limit_usages` holds it for the limits that are in use.
//!
//! # Invariants
//!
//! - A leader belongs to one leadership, and its commands carry that number.
//! - At most one command is in flight. The caller upholds this.
//! - Usage beyond the committed grants is queued or in flight in `pending`.
//!
//! The cheap checks that guard exactness also run in release builds. A failed one panics. On a node, the next leader
//! then takes over as after a crash.
//!
//! Applying a command has only debug assertions, because every replica would fail alike.

mod advances;
mod allowances;
mod arrivals;
mod blocks;
mod corrections;
mod counter_overlay;
mod counter_scans;
mod counters;
mod credits;
mod deciding;
mod decision_context;
mod eviction;
mod fast_path;
mod fitting;
mod group_load;
mod handover;
mod inline_limits;
mod limit_change;
mod limit_usage;
mod limit_usages;
mod lost_allowances;
mod mark_overlay;
mod max_losses;
mod memory_cap;
mod options;
mod own_windows;
mod pending_grants;
mod permits;
mod plain_counters;
mod pool;
mod proposing;
mod receipt_ends;
mod reset_records;
mod resets;
mod resetting;
mod reshaping;
mod scan_steps;
mod settling;
mod sweeps;
mod tenant_shares;
#[cfg(test)]
mod tests;
mod token_buckets;
mod top_ups;
mod window_ends;
mod window_usages;
mod windows;
mod withheld_refunds;

use std::collections::BTreeMap;

pub use corrections::Correction;
pub use counter_scans::CounterScan;
pub use credits::Credit;
pub use decision_context::{AcquireOrigin, DecisionMode};
pub use group_load::GroupLoad;
pub use max_losses::CrashTerms;
pub use memory_cap::Budget;
pub use options::LeaderOptions;
pub use plain_counters::CounterRefusal;
pub use top_ups::ToppedUp;

use self::advances::Advances;
use self::allowances::Allowances;
use self::counter_overlay::CounterOverlay;
use self::inline_limits::InlineLimits;
use self::limit_change::LimitChange;
use self::limit_usages::LimitUsages;
use self::lost_allowances::LostAllowances;
use self::mark_overlay::MarkOverlay;
use self::max_losses::ConfiguredTerms;
use self::memory_cap::MemoryUsage;
use self::pending_grants::PendingGrants;
use self::resets::Resets;
use self::scan_steps::ScanSteps;
use self::sweeps::Sweeps;
use self::tenant_shares::Owners;
use crate::{LimitId, Limits, Planted, SettlementId, SettlementRecord, State};

/// Cap on the commit latency used to size grants, in nanoseconds. Slower commits delay requests but must not enlarge
/// grants, because a crash loses the units granted in advance.
const MAX_COMMIT_NS: i64 = 100_000_000;

/// Decides a shard's requests and tracks their usage in memory, for one leadership.
#[derive(Debug)]
pub struct Leader {
    leadership: u64,
    options: LeaderOptions,
    /// True after the first sync with the replicated state.
    has_synced: bool,
    limits: LimitUsages,
    pending: PendingGrants,
    /// Settlements that are applied in memory but not yet committed.
    settling: BTreeMap<SettlementId, SettlementRecord>,
    resets: Resets,
    /// A change of the limits that is in flight.
    limit_change: Option<LimitChange>,
    /// True if units were spent since the horizon was renewed.
    active: bool,
    /// True if the next proposal is due even without grants.
    is_stamp_due: bool,
    /// True if the next proposal takes the changes that no response waits for.
    is_beat_due: bool,
    /// False while a node of the previous release can be the next leader.
    is_finalized: bool,
    /// The limit whose buckets are swept next.
    sweep_next: LimitId,
    /// The limit that had the most buckets in memory at the last search for it.
    largest: Option<LimitId>,
    sweeps: Sweeps,
    /// The buckets and bytes that this leader counts against the memory cap.
    memory_usage: MemoryUsage,
    /// Bytes of buckets outside their tables, as of the last tick.
    heap_bytes: u64,
    /// Steps since the last bucket count, and since the last search for the largest limit.
    count_steps: ScanSteps,
    search_steps: ScanSteps,
    inline_limits: InlineLimits,
    /// The owners of rationed buckets.
    owners: Owners,
    advances: Advances,
    allowances: Allowances,
    lost: LostAllowances,
    /// The version of the cluster's limits that `terms` reflects.
    followed_version: u64,
    terms: ConfiguredTerms,
    counters: CounterOverlay,
    marks: MarkOverlay,
}

impl Leader {
    /// Creates a leader with no usage for the given leadership number.
    pub fn new(leadership: u64, options: LeaderOptions) -> Self {
        Self {
            leadership,
            owners: Owners::new(options.budget.clone()),
            counters: CounterOverlay::new(options.budget.clone()),
            marks: MarkOverlay::default(),
            options,
            has_synced: false,
            limits: LimitUsages::default(),
            pending: PendingGrants::new(leadership),
            settling: BTreeMap::new(),
            resets: Resets::default(),
            limit_change: None,
            active: false,
            is_stamp_due: false,
            is_beat_due: false,
            is_finalized: true,
            sweep_next: LimitId::default(),
            largest: None,
            sweeps: Sweeps::default(),
            memory_usage: MemoryUsage::default(),
            heap_bytes: 0,
            count_steps: ScanSteps::default(),
            search_steps: ScanSteps::default(),
            inline_limits: InlineLimits::default(),
            advances: Advances::default(),
            allowances: Allowances::default(),
            lost: LostAllowances::default(),
            followed_version: 0,
            terms: ConfiguredTerms::default(),
        }
    }

    /// Makes this leader count a limit as busy by the load of all leaders that share `group`, instead of its own.
    #[must_use]
    pub fn with_group_load(mut self, group: GroupLoad) -> Self {
        self.allowances = Allowances::new(group);
        self
    }

    /// Sets the commit latency used to size grants, in nanoseconds. It is capped at 100 ms.
    pub fn set_commit_ns(&mut self, commit_ns: i64) {
        let is_capped = !Planted::CommitTimeWithoutCap.is_made();
        debug_assert!(commit_ns >= 0, "negative commit latency: {commit_ns} ns");
        self.options.commit_ns = if is_capped { commit_ns.min(MAX_COMMIT_NS) } else { commit_ns };
    }

    /// Lets the next [`Leader::proposal`] open allowances, until [`Leader::close_allowances`]. Without allowances, a
    /// leader reports only units that the horizon or the bucket's own grant covers.
    pub fn permit_allowances(&mut self) {
        self.allowances.is_permitted = true;
    }

    /// Sets whether every node runs this release, which is the default. Until then, inline limits get no allowance, and
    /// only the receipts of budgets are [durable](crate::Receipt::is_durable).
    pub fn set_finalized(&mut self, is_finalized: bool) {
        self.is_finalized = is_finalized;
    }

    /// See [`Leader::set_finalized`].
    pub fn is_finalized(&self) -> bool {
        self.is_finalized
    }

    /// Sets the configured limits, for their [`CrashTerms`].
    pub fn follow_limits(&mut self, limits: &Limits) {
        if self.followed_version == limits.version() {
            return;
        }
        let changed = limits.changed_since(self.followed_version).unwrap_or_else(|| {
            self.terms = ConfiguredTerms::default();
            limits.iter().map(|(id, limit)| (id, Some(&**limit))).collect()
        });
        for (id, limit) in &changed {
            self.terms.set(*id, *limit);
        }

        // A lower `max_loss` applies at once.
        self.lower_advances(|id| changed.contains_key(id));
        self.followed_version = limits.version();
    }

    /// Disables allowances. Returns `true` if a proposal must commit before the limits can change.
    pub fn close_allowances(&mut self) -> bool {
        self.allowances.suspend()
    }

    /// Catches up with the replicated state. Returns `false` if this leadership has ended and must decide no more
    /// requests.
    ///
    /// Call this after each applied command, before any other method.
    pub fn sync_with(&mut self, state: &State) -> bool {
        if state.leadership() != self.leadership {
            return false;
        }

        if !std::mem::replace(&mut self.has_synced, true) {
            // The initial state contains the previous leader's handover data.
            self.adopt_handover_data(state);
            self.locate_inline(state);
            self.lost = LostAllowances::at_takeover(state);
            self.counters.update_shares(state);
        }

        // Convert the existing usage to the new algorithm.
        let applied = self.limit_change.take_if(|change| change.is_applied(state));
        if let Some(LimitChange { changed, conversions, .. }) = applied {
            changed.iter().for_each(|id| self.limits.convert(state, *id, conversions.get(id).copied()));
            self.resets.extend(state, &changed);

            // A smaller limit permits smaller advances.
            self.lower_advances(|id| changed.contains(id));
        }

        true
    }

    fn lower_advances(&mut self, is_changed: impl Fn(&LimitId) -> bool) {
        self.advances.of_limits(is_changed).for_each(|bucket| self.pending.mark_excess(bucket, true));
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.options.budget.replace(&mut self.memory_usage, MemoryUsage::default());
    }
}
