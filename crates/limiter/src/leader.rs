//! The in-memory state of a shard's leader. It decides requests within the committed grants and proposes new grants.

mod allowances;
mod arrivals;
mod bucket;
mod budget;
mod context;
mod corrections;
mod counted;
mod credits;
mod deciding;
mod durable_limits;
mod inline_limits;
mod options;
mod paced;
mod pending_grants;
mod permitted;
mod receipt_ends;
mod resets;
mod reshaping;
mod shares;
mod spending;
mod tight_grants;
mod warm;
mod window_ends;
mod window_uses;
mod windowed;
mod withheld;

use std::collections::BTreeMap;

pub use budget::Budget;
pub use context::{AcquireOrigin, DecisionMode};
pub use corrections::Correction;
pub use credits::Credit;
pub use options::LeaderOptions;

use self::allowances::{Allowances, inline_horizons};
use crate::limits::Limits;
use crate::state::{Handed, Reset, share_of};
use crate::window::WindowRule;
use crate::{
    Algorithm, BucketId, Command, Grants, LimitId, LimitSpec, PermitId, Planted, Receipt, SettleError, Settled,
    Settlement, SettlementId, SettlementRecord, ShardTime, SpentAt, Stamp, State,
};
use bucket::Bucket;
use budget::Holding;
use durable_limits::DurableLimits;
use inline_limits::InlineLimits;
use pending_grants::{Committed, PendingGrants};
use resets::{MAX_RESETS, Resets};
use reshaping::{Reshaping, Spent, spent_beyond_horizon};
use shares::Owners;
use spending::{Lowered, Spending};
use tight_grants::TightGrants;
use withheld::Freed;

/// Cap on the commit latency used to size grants, in nanoseconds. Slower commits delay requests but must not enlarge
/// grants, because a crash loses the units granted in advance.
const MAX_COMMIT_NS: i64 = 100_000_000;

/// Maximum number of bucket ceilings in a limit change. The rest go in earlier log entries.
const MAX_RESHAPE_BUCKETS: usize = 65_536;

/// Maximum bytes of refund history in a handover. Receipts of the remaining buckets become non-refundable.
const MAX_HANDED_BYTES: usize = 32 << 20;

/// Approximate number of buckets that a log entry sweeps when the budget is full.
const SWEEP_WHEN_FULL: u32 = 65_536;

/// Minimum interval between sweeps for a full budget, in nanoseconds.
const SWEEP_PAUSE_NS: i64 = 100_000_000;

/// Minimum interval between log entries that hold only advance grants, in commit latencies. A bucket that spends at its
/// refill rate requests a grant ten commit latencies ahead, or later if a tenth of its burst caps the grant.
const COMMITS_PER_EARLY_ENTRY: i64 = 5;

/// Up to this many limits are scanned in every step. More are scanned once every `STEPS_PER_LOOK` steps.
const FEW_LIMITS: usize = 256;
const STEPS_PER_LOOK: usize = 64;

/// Number of steps since the last scan of all limits.
#[derive(Debug, Default)]
struct Steps(usize);

impl Steps {
    /// Counts a step. If a scan is due, returns the number of steps that it covers.
    fn steps_due(&mut self, limits: usize) -> Option<usize> {
        self.0 += 1;
        let is_due = limits <= FEW_LIMITS || self.0 >= STEPS_PER_LOOK;
        is_due.then(|| std::mem::take(&mut self.0))
    }
}

/// Decides a shard's requests and tracks their usage in memory, for one leadership.
#[derive(Debug)]
pub struct Leader {
    leadership: u64,
    options: LeaderOptions,
    /// True after the first sync with the replicated state.
    has_begun: bool,
    limits: BTreeMap<LimitId, Spending>,
    wanted: PendingGrants,
    /// Settlements that are applied in memory but not yet committed.
    settling: BTreeMap<SettlementId, SettlementRecord>,
    resets: Resets,
    /// A change of the limits that is in flight.
    reshaping: Option<Reshaping>,
    /// True if units were spent since the horizon was renewed.
    active: bool,
    /// The limit whose buckets are swept next.
    sweep_next: LimitId,
    /// Time of the last sweep requested for a full budget.
    swept: ShardTime,
    /// Time of the last proposal.
    proposed: ShardTime,
    /// Buckets that the budget counts for this leader.
    holding: Holding,
    /// Bytes of buckets outside their tables, as of the last tick.
    heap_bytes: u64,
    /// Steps since the last bucket count, and since the last eviction pass.
    counting: Steps,
    forgetting: Steps,
    inline_limits: InlineLimits,
    /// The owners of rationed buckets.
    owners: Owners,
    allowances: Allowances,
    durable: DurableLimits,
}

impl Leader {
    /// Creates a leader with no usage for the given leadership number.
    pub fn new(leadership: u64, options: LeaderOptions) -> Self {
        Self {
            leadership,
            owners: Owners::new(options.budget.clone()),
            options,
            has_begun: false,
            limits: BTreeMap::new(),
            wanted: PendingGrants::new(leadership),
            settling: BTreeMap::new(),
            resets: Resets::default(),
            reshaping: None,
            active: false,
            sweep_next: LimitId::default(),
            swept: ShardTime::MIN,
            proposed: ShardTime::MIN,
            holding: Holding::default(),
            heap_bytes: 0,
            counting: Steps::default(),
            forgetting: Steps::default(),
            inline_limits: InlineLimits::default(),
            allowances: Allowances::default(),
            durable: DurableLimits::default(),
        }
    }

    /// Sets the commit latency used to size grants, in nanoseconds. It is capped at 100 ms.
    pub fn set_commit_ns(&mut self, commit_ns: i64) {
        let is_capped = !Planted::CommitTimeWithoutCap.is_made();
        debug_assert!(commit_ns >= 0, "negative commit latency: {commit_ns} ns");
        self.options.commit_ns = if is_capped { commit_ns.min(MAX_COMMIT_NS) } else { commit_ns };
    }

    /// Sets whether the next [`Leader::proposal`] may open allowances, and the limits whose `max_loss` bounds them.
    /// Without allowances, a leader commits every unit before reporting it.
    pub fn permit_allowances(&mut self, limits: &Limits, is_permitted: bool) {
        self.allowances.govern(limits, is_permitted, self.options.horizon_lead_ns);
    }

    /// Sets the limits that determine which buckets belong to [budgets](crate::Limit::is_budget). A budget is granted at
    /// most its `max_loss` in advance. If every node supports that, its receipts are also [durable](Receipt::is_durable).
    pub fn follow_budgets(&mut self, limits: &Limits, supports_durable: bool) {
        self.durable.follow(limits, supports_durable);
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

        if !std::mem::replace(&mut self.has_begun, true) {
            // The initial state contains the previous leader's handover data.
            self.limits = state.limits().map(|(id, limit)| (id, Spending::new(limit))).collect();
            self.adopt_handed(state);
            self.locate_inline(state);
        }

        // Convert the existing usage to the new algorithm.
        if let Some(Reshaping { changed, .. }) = self.reshaping.take_if(|change| change.is_applied(state)) {
            for id in &changed {
                let old = self.limits.remove(id);
                if let Some(limit) = state.limit(*id) {
                    self.limits.insert(*id, old.map_or_else(|| Spending::new(limit), |old| old.reshaped(limit)));
                }
            }
            self.resets.extend(state, &changed);
        }

        true
    }

    /// Adopts the refunds and resets that the previous leader handed over.
    fn adopt_handed(&mut self, state: &State) {
        let handed = state.handed();
        for (id, generation, key, moved) in &handed.refunds {
            if let Some(spending) = self.limits.get_mut(id) {
                spending.adopt_refunds(*generation, *key, moved.clone());
            }
        }
        self.resets = Resets::adopted(handed);
    }

    /// Requests a sweep in the next log entry, unless one was requested recently.
    fn ask_for_sweep(&mut self, now: ShardTime) {
        if now.since(self.swept) >= SWEEP_PAUSE_NS && !Planted::SweepOnlyOnApply.is_made() {
            self.swept = now;
            self.wanted.sweep(SWEEP_WHEN_FULL);
        }
    }

    /// Returns whether a reset of the bucket is not committed yet.
    pub fn is_resetting(&self, bucket: BucketId) -> bool {
        self.wanted.is_resetting(bucket)
    }

    /// Returns whether a receipt may refer to an outstanding permit, whose release needs a commit. This stays true
    /// until the release commits.
    pub fn may_have_permit(&self, state: &State, receipt: &Receipt) -> bool {
        match receipt.spent {
            SpentAt::Permit(_) => true,
            SpentAt::Claim(claim) => state
                .limit(receipt.bucket.limit)
                .is_some_and(|granted| !self.wanted.permits_of_claim(receipt.bucket, claim, granted).is_empty()),
            SpentAt::Interval { .. } | SpentAt::Slice { .. } | SpentAt::Nothing => false,
        }
    }

    /// Refunds up to `units` of a receipt, excluding units that have already refilled. Returns the number refunded.
    ///
    /// Except for permits, nothing is refunded if a leadership has since ended without a handover.
    pub fn give_back(&mut self, state: &State, now: ShardTime, receipt: &Receipt, units: u64) -> u64 {
        let Some(granted) = state.limit(receipt.bucket.limit) else { return 0 };
        match receipt.spent {
            // Permits are replicated, so any later leader can release one. A release is never partial.
            SpentAt::Permit(permit) => {
                let out = self.wanted.permit_units(receipt.bucket, permit, granted, now);
                self.wanted.release(receipt.bucket, permit);
                out
            }
            SpentAt::Claim(claim) => {
                let permits = self.wanted.permits_of_claim(receipt.bucket, claim, granted);
                let out = permits.iter().map(|id| self.wanted.permit_units(receipt.bucket, *id, granted, now)).sum();
                permits.into_iter().for_each(|id| self.wanted.release(receipt.bucket, id));
                out
            }
            SpentAt::Interval { .. } | SpentAt::Slice { .. } if state.honours(receipt.issuer()) => {
                let back = self.refund(state, now, receipt, units).map_or(0, |(back, _)| back);
                if back > 0 {
                    self.wanted.leave_unused(receipt.bucket);
                }
                back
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
        let at = Reshaping::adjusted_at(self.reshaping.as_ref(), limit, now);
        let unseen_until = (!state.honours(receipt.issuer())).then(|| at.plus(state.deposed_ns(at)));
        self.limits.get_mut(&limit)?.give_back(state.limit(limit)?, receipt, units.min(receipt.units), at, unseen_until)
    }

    /// Refunds a durable receipt in the log entry that records its settlement. Returns the units refunded.
    fn refund_durably(&mut self, state: &State, now: ShardTime, receipt: &Receipt, units: u64) -> u64 {
        let has_survived =
            || self.durable.has_survived(state, receipt, now) && !Planted::CrashVoidsBudgetRefunds.is_made();
        if !(state.honours(receipt.issuer()) || has_survived()) {
            return 0;
        }
        let Some((back, freed)) = self.refund(state, now, receipt, units).filter(|(_, freed)| freed.amount > 0) else {
            return 0;
        };
        if !Planted::RefundSpentBeforeCommit.is_made() {
            self.wanted.withheld.add(receipt.bucket, freed);
        }
        self.wanted.owe(receipt.bucket);
        self.wanted.leave_unused(receipt.bucket);
        back
    }

    /// Adds `units` to the bucket's next grant, for a request queued behind those that got
    /// [`Decision::Wait`](crate::Decision::Wait) from [`Leader::decide`]. Callers of [`Leader::charge`] do not need it.
    pub fn expect(&mut self, bucket: BucketId, units: u64) {
        if self.stands_here(bucket) {
            self.wanted.wait_for(bucket, units, 0);
        }
    }

    /// Releases the permit that [`Leader::decide`] has requested for a cancelled request.
    pub fn release(&mut self, bucket: BucketId, permit: PermitId) {
        self.wanted.release(bucket, permit);
    }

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

        if settlement.is_late(now) {
            return Err(SettleError::Expired);
        }

        if let Some(record) = committed {
            return Err(SettleError::AlreadySettled(record));
        }

        // A limit bounds how far a settlement may overdraw its bucket.
        let most = settlement.receipt.units.saturating_add(settlement.max_debt);
        let settled = self.adjust(state, now, settlement, settlement.actual.min(most));
        debug_assert!(settled.returned <= settlement.receipt.units, "refund exceeds the reservation: {settled:?}");
        debug_assert!(settled.charged <= settlement.max_debt, "charge exceeds max_debt: {settled:?}");
        let record = settlement.record(settled, now);
        self.settling.insert(settlement.id, record);
        self.wanted.settle(settlement.id, record);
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
        let bucket = self.holder(state, now, settlement.receipt.bucket);
        let (Some(granted), Some(spending)) = (state.limit(bucket.limit), self.limits.get_mut(&bucket.limit)) else {
            return 0;
        };

        if let Algorithm::Concurrency { ttl_ns, .. } = settlement.inline.unwrap_or(granted.algorithm) {
            // Permits issued without this Raft group count like any others, even beyond the capacity.
            self.wanted.permit(bucket, units, now.plus(ttl_ns), 0);
            return units;
        }

        let at = Reshaping::adjusted_at(self.reshaping.as_ref(), bucket.limit, now);
        if !spending.charge_debt(granted, bucket.key, units, settlement.inline, at) {
            return 0;
        }

        self.active = true;
        self.wanted.owe(bucket);
        units
    }

    /// Resets a bucket to full when the next proposal commits. Until then, exact requests for the bucket wait.
    ///
    /// Do not call this while a deposed leader may still spend its grants ([`State::has_deposed`]), or those units
    /// could be spent twice. A reset frees all of the bucket's permits, including those still in use.
    pub fn reset(&mut self, state: &State, bucket: BucketId, now: ShardTime) {
        debug_assert!(!state.has_deposed(now), "a deposed leader may still spend from {bucket:?}");
        if bucket.limit.is_inline() {
            return self.reset_inline(state, bucket, now);
        }
        let (Some(granted), Some(spending)) = (state.limit(bucket.limit), self.limits.get_mut(&bucket.limit)) else {
            return;
        };

        // From now on the bucket is full, and older receipts are void.
        self.wanted.reset(bucket);
        spending.reset(granted, bucket.key);
        if Planted::ResetForgetsReceipts.is_made() {
            return;
        }
        self.resets.note(bucket, Reset { at: now, until: granted.counts_until(now) });
        if let Some((id, record)) = self.durable.reset_record(bucket, self.leadership, now) {
            self.wanted.settle(id, record);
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
        self.wanted.settle(id, record);
        true
    }

    /// Returns the command that replaces the shard's limits with `shapes`. `version` must be later than the state's.
    ///
    /// If the change needs too many ceilings for one log entry, this returns a preparatory command. Commit it and call
    /// again.
    ///
    /// The command must be the only one in flight. Until [`Leader::sync_with`] sees the change applied, exact requests
    /// for the changed limits wait and [`Leader::proposal`] returns `None`. This keeps grants for the old limits from
    /// applying to the new ones.
    pub fn reshape(&mut self, state: &State, stamp: Stamp, version: u64, shapes: Vec<LimitSpec>) -> Command {
        let removed = state.missing_from(&shapes);
        match self.amend(state, stamp, version, shapes, removed) {
            Command::Amend { leadership, shapes, ceilings, .. } => {
                Command::Reshape { leadership, stamp, version, shapes, ceilings }
            }
            before => before,
        }
    }

    /// Like [`Leader::reshape`], but changes only the limits in `shapes` and `removed`. `version` may equal the
    /// state's.
    pub fn amend(
        &mut self,
        state: &State,
        stamp: Stamp,
        version: u64,
        mut shapes: Vec<LimitSpec>,
        removed: Vec<LimitId>,
    ) -> Command {
        assert!(!self.close_allowances(), "cannot change limits while an allowance is open");
        self.reshaping = Some(Reshaping::new(state, version, &shapes, &removed, stamp.at));

        // Replicas do not look up calendars: their time zone databases may differ.
        for shape in &mut shapes {
            shape.home = WindowRule::of(&shape.algorithm).map(|rule| rule.slice(stamp.at));
        }

        let leadership = self.leadership;

        // Buckets spent beyond the horizon need their own ceilings, which may not fit in one command.
        let spent = spent_beyond_horizon(&self.limits, state, stamp.at, &shapes);
        if spent.len() > MAX_RESHAPE_BUCKETS {
            let first = spent.into_iter().take(MAX_RESHAPE_BUCKETS);
            let ceilings = first.map(|Spent { bucket, before, .. }| (bucket, before)).collect();
            return Command::Grant { leadership, stamp, grants: Grants { ceilings, ..Grants::default() } };
        }

        let ceilings = spent.into_iter().map(|Spent { bucket, after, .. }| (bucket, after)).collect();
        Command::Amend { leadership, stamp, version, shapes, removed, ceilings }
    }

    /// Returns when [`Leader::proposal`] will propose the pending advance grants, or `None` if there are none.
    pub fn next_early_proposal(&self) -> Option<ShardTime> {
        let pause_ns = self.options.commit_ns.saturating_mul(COMMITS_PER_EARLY_ENTRY);
        self.wanted.patience_ns().map(|patience_ns| self.proposed.plus(pause_ns.max(patience_ns)))
    }

    /// Returns one command with everything that is due. Call [`Leader::grants_committed`] before proposing again.
    ///
    /// Advance grants are delayed by a few commit latencies so that one log entry batches more of them.
    ///
    /// Returns `None` if a limit change is in flight, or if nothing is due. In the latter case, decide any waiting
    /// requests again immediately.
    pub fn proposal(&mut self, state: &State, stamp: Stamp) -> Option<Command> {
        debug_assert_eq!(state.leadership(), self.leadership, "the leadership is over");
        if self.reshaping.is_some() {
            return None;
        }

        let mut horizon = if self.is_horizon_due(state, stamp.at) { self.next_horizon(state, stamp.at) } else { None };
        let is_early = self.next_early_proposal().is_some_and(|next| stamp.at < next);
        if is_early && horizon.is_none() && !self.wanted.is_urgent() && !self.allowances.is_closing_due() {
            return None;
        }

        // Under load every entry renews the horizon, so fewer buckets outrun it and wait for an entry of their own.
        if self.active && self.allowances.is_any_busy() && self.wanted.patience_ns().is_some() {
            horizon = self.next_horizon(state, stamp.at);
        }
        debug_assert!(horizon.is_none_or(|horizon| horizon >= stamp.at), "horizon is in the past");

        // Usage within the horizon needs no ceiling.
        let covered = state.horizon().max(horizon.unwrap_or(ShardTime::MIN));
        // An entry is needed even if the charged units have refilled: it shows that no other leader has spent them.
        let is_awaited = self.wanted.has_charges();
        let mut grants = self.wanted.take();
        grants.horizon = horizon;
        self.grant_wanted(state, stamp.at, covered, &mut grants);
        self.lower_unused(state, stamp.at, &mut grants);
        self.allowances.propose(&mut grants, state, stamp.at, self.options.horizon_lead_ns);
        self.allowances.propose_horizons(&mut grants, state, stamp.at, &self.options);

        // Piggyback pending ceiling trims on this entry.
        for id in self.wanted.take_trims(!grants.is_empty()) {
            let (Some(granted), Some(spending)) = (state.limit(id.limit), self.limits.get(&id.limit)) else { continue };
            if let Some(ceiling) = spending.trimmed_ceiling(granted, id.key, &self.options) {
                grants.ceilings.push((id, ceiling));
                self.wanted.trimming(id, ceiling);
            }
        }

        if grants.is_empty() && !is_awaited {
            self.wanted.propose_nothing();
            return None;
        }

        self.proposed = stamp.at;
        self.inline_limits.note_proposal(&grants);
        Some(Command::Grant { leadership: self.leadership, stamp, grants })
    }

    /// Adds the grants that buckets have requested. `covered` is the horizon once the entry has committed.
    fn grant_wanted(&mut self, state: &State, now: ShardTime, covered: ShardTime, grants: &mut Grants) {
        for (id, want) in self.wanted.take_buckets() {
            let (Some(granted), Some(spending)) = (state.limit(id.limit), self.limits.get_mut(&id.limit)) else {
                continue;
            };

            let (options, max_spare) = (&self.options, self.durable.max_spare(id.limit));
            let headroom =
                self.allowances.headroom(id.limit, &granted.algorithm, options.horizon_lead_ns).within(max_spare);
            let bucket = Bucket { id, granted, headroom, is_reset: self.wanted.is_resetting(id) };
            if max_spare.is_some() || granted.algorithm.is_counter() {
                TightGrants { grants, wanted: &mut self.wanted, options, covered, now }.fit(
                    spending,
                    &bucket,
                    Some(want),
                );
            } else {
                spending.grants_for(grants, &bucket, want, options, id.limit.covered(covered), now);
            }
            if want.units > max_spare.map_or(granted.algorithm.capacity() / 10, |_| 0) {
                self.wanted.ask_for_much(id);
            }
        }
    }

    /// Lowers grants that far exceed their buckets' needs, because a crash would lose the excess.
    fn lower_unused(&mut self, state: &State, now: ShardTime, grants: &mut Grants) {
        for id in self.wanted.take_unused() {
            // The limit may have been deleted.
            let (Some(granted), Some(spending)) = (state.limit(id.limit), self.limits.get_mut(&id.limit)) else {
                continue;
            };
            let (options, max_spare) = (&self.options, self.durable.max_spare(id.limit));
            let headroom =
                self.allowances.headroom(id.limit, &granted.algorithm, options.horizon_lead_ns).within(max_spare);
            let covered = id.limit.covered(state.horizon());
            if max_spare.is_some() || granted.algorithm.is_counter() {
                let bucket = Bucket { id, granted, headroom, is_reset: false };
                TightGrants { grants, wanted: &mut self.wanted, options, covered, now }.fit(spending, &bucket, None);
                continue;
            }
            match spending.lowered(granted, id.key, headroom.most, covered, options, now) {
                Lowered::None => {}
                Lowered::Ceiling(ceiling) => {
                    grants.ceilings.push((id, ceiling));
                    self.wanted.trimming(id, ceiling);
                }
                Lowered::Slices(slices) if slices.is_empty() => {}
                Lowered::Slices(slices) => {
                    grants.slices.extend(slices.iter().map(|slice| (id, *slice)));
                    self.wanted.lowering(id, slices);
                }
            }
        }
    }

    /// Records that the last [`Leader::proposal`] is committed and applied. Returns the buckets with released permits.
    ///
    /// The charges from before the proposal can then be reported. Decide all requests that got
    /// [`Decision::Wait`](crate::Decision::Wait) again, including those that arrived after the proposal.
    pub fn grants_committed(&mut self, state: &State) -> Vec<BucketId> {
        let now = state.stamp().map_or(ShardTime::MIN, |stamp| stamp.at);
        self.allowances.committed();
        self.inline_limits.note_proposal(&Grants::default());
        let Committed { released, spare } = self.wanted.grants_committed();
        if self.reshaping.is_none() {
            self.forget_if_spare(&spare, state, now);
        }
        self.settling.retain(|id, record| !state.is_settled(*id) && record.until > now);
        released
    }

    /// Evicts those of the buckets that the replicated state describes exactly.
    fn forget_if_spare(&mut self, buckets: &[BucketId], state: &State, now: ShardTime) {
        for id in buckets.iter().filter(|bucket| !self.wanted.pins(**bucket)) {
            if let (Some(granted), Some(spending)) = (state.limit(id.limit), self.limits.get_mut(&id.limit)) {
                spending.forget_if_spare(granted, id.key, now);
            }
        }
    }

    fn next_horizon(&mut self, state: &State, now: ShardTime) -> Option<ShardTime> {
        self.active = false;
        let spends_ahead = state.limits().any(|(id, limit)| !id.is_inline() && limit.algorithm.pace().is_some());
        spends_ahead.then(|| now.plus(self.options.horizon_lead_ns))
    }

    fn is_horizon_due(&self, state: &State, now: ShardTime) -> bool {
        self.active
            && (state.horizon().since(now) < self.options.horizon_lead_ns / 2 || Planted::DenialsAreCommitted.is_made())
    }

    /// Returns whether [`Leader::proposal`] may have a command before [`Leader::next_early_proposal`].
    pub fn is_proposal_due(&self, state: &State, now: ShardTime) -> bool {
        self.is_horizon_due(state, now) || self.wanted.is_urgent()
    }

    /// The number of buckets that the budget counts for this leader.
    pub fn buckets(&self) -> u64 {
        self.holding.buckets
    }

    /// Scans about `keys` buckets and evicts the full ones. Half of the scan goes to the largest limit, and half
    /// rotates through the limits.
    ///
    /// Does nothing while a limit change is in flight. The change applies from its proposal time, so a bucket that has
    /// refilled since may not be full at the new pace.
    pub fn forget(&mut self, state: &State, now: ShardTime, keys: usize) {
        let Some(steps) = self.forgetting.steps_due(self.limits.len()).filter(|_| self.reshaping.is_none()) else {
            return;
        };
        let keys = keys.saturating_mul(steps);
        let largest = self.limits.iter().max_by_key(|(_, spending)| spending.len()).map(|(id, _)| *id);
        let next = self.limits.range(self.sweep_next..).next().or_else(|| self.limits.iter().next());
        let Some(next) = next.map(|(id, _)| *id) else { return };
        self.sweep_next = LimitId(next.0.wrapping_add(1));
        for id in largest.into_iter().chain([next]) {
            self.forget_of(id, state, now, keys.div_ceil(2));
        }
    }

    /// Drops expired resets and evicts buckets from memory. If the budget is nearly full, also requests a sweep of the
    /// replicated state, even without traffic. Call this once a second.
    pub fn tick(&mut self, state: &State, now: ShardTime, keys: usize) {
        self.allowances.tick();
        self.wanted.release_memory();
        if self.reshaping.is_none() {
            self.resets.forget(now);
            self.sweep_inline(state, now);
            self.owners.sweep(|BucketId { limit, key }| {
                let limit = self.inline_limits.table_of(key).unwrap_or(limit);
                state.limit(limit).is_some_and(|granted| granted.is_live(key, now))
                    || self.limits.get(&limit).is_some_and(|spending| spending.has_spent(key, now))
                    || self.wanted.is_asked(BucketId::new(limit, key))
            });
        }
        let in_state = state.limits().map(|(_, limit)| limit.heap_bytes()).sum();
        let in_leader: usize = self.limits.values().map(Spending::heap_bytes).sum();
        self.heap_bytes = self.options.budget.replicated(in_state) + in_leader as u64;
        self.count(state);

        if self.may_forget_gradually() {
            // An empty scan must not use up a limit's turn.
            if keys > 0 {
                self.forget(state, now, keys);
            }
            return;
        }
        self.forget_of_all(state, now, keys);
        if !self.options.budget.is_nearly_full() {
            return;
        }
        if state.granted_buckets() + state.settlements() > 0 {
            self.ask_for_sweep(now);
        }
    }

    /// Returns whether calls of [`Leader::forget`] can replace the scan of a [`Leader::tick`]. With many limits or a
    /// nearly full budget, their rotation through the limits is too slow.
    pub fn may_forget_gradually(&self) -> bool {
        !self.options.budget.is_nearly_full() && self.limits.len() <= FEW_LIMITS
    }

    /// Scans about `keys` buckets, divided among the limits by size, and evicts the full ones.
    fn forget_of_all(&mut self, state: &State, now: ShardTime, keys: usize) {
        if self.reshaping.is_some() {
            return;
        }
        let lengths: Vec<_> = self.limits.iter().map(|(id, spending)| (*id, spending.len())).collect();
        let all = lengths.iter().map(|(_, length)| length).sum();
        for (id, length) in lengths {
            self.forget_of(id, state, now, share_of(keys, length, all));
        }
    }

    fn forget_of(&mut self, id: LimitId, state: &State, now: ShardTime, keys: usize) {
        if let (Some(granted), Some(spending)) = (state.limit(id), self.limits.get_mut(&id)) {
            let is_pinned = |key| self.wanted.pins(BucketId::new(id, key));
            let trimmable = spending.forget(granted, &self.options, now, keys, is_pinned);
            self.wanted.trim(id, trimmable);
        }
    }

    /// Reports this shard's bucket count to the budget.
    ///
    /// Slow buckets are only in the replicated table, fast ones only in the leader's table, and those with advance
    /// grants in both. A limit's buckets are usually of one kind, so the larger table gives the count. With mixed use,
    /// up to half of them go uncounted.
    pub fn report(&mut self, state: &State) {
        // New buckets are counted as they are created, so the total may be slightly stale.
        if self.counting.steps_due(self.limits.len()).is_some() {
            self.count(state);
        }
    }

    fn count(&mut self, state: &State) {
        let budget = &self.options.budget;
        let settlement_bytes = budget.settlement_bytes(state.settlements());
        let mut holding = Holding { buckets: 0, bucket_bytes: self.heap_bytes, settlement_bytes };

        // Merge the two sorted maps. With thousands of limits, most have no buckets in this shard.
        let mut used = self.limits.iter().filter(|(_, spending)| spending.len() > 0).peekable();
        for (id, granted) in state.limits() {
            while used.next_if(|(other, _)| **other < id).is_some() {}
            let known = used.next_if(|(other, _)| **other == id).map_or(0, |(_, spending)| spending.len());

            // The leader's table already contains the buckets in flight.
            let (asked, in_flight) = self.wanted.new_buckets(id);
            let known = known.saturating_sub(in_flight);
            let buckets = (granted.buckets() - usize::from(granted.has_allowance())).max(known) + asked + in_flight;
            holding = holding.with_buckets(buckets as u64, budget.bucket_bytes(&granted.algorithm));
        }
        budget.replace(&mut self.holding, holding);
    }

    /// Stops spending and returns the commands of a graceful handover. No other command may be in flight.
    ///
    /// The commands set the grants to the exact usage, in chunks of at most `most` buckets, and then end the
    /// leadership. If all commit in order, the next leader loses no units and honours existing receipts.
    pub fn hand_over(mut self, state: &State, stamp: Stamp, most: usize) -> Vec<Command> {
        debug_assert_eq!(state.leadership(), self.leadership, "only the current leader can hand over");
        let first = self.due_at_handover(state, stamp.at);
        let mut rest = Grants::default();
        for (id, spending) in &self.limits {
            if let Some(granted) = state.limit(*id) {
                spending.exact_grants(&mut rest, *id, granted, stamp.at);
            }
        }

        // A horizon would revive the ceiling of a bucket that has just moved.
        rest.ceilings.retain(|(bucket, _)| self.stands_here(*bucket));

        let leadership = self.leadership;
        let grant = |grants| Command::Grant { leadership, stamp, grants };
        let mut commands: Vec<_> = Some(first).filter(|first| !first.is_empty()).map(grant).into_iter().collect();

        // The successor needs the refunds and resets that only this leader knows.
        let handed = self.handed(state, stamp.at).parts(most).into_iter();
        let handed = handed.map(|handed| Grants { handed, ..Grants::default() });
        commands.extend(rest.chunks(most).into_iter().chain(handed).map(grant));
        let mut closing = Grants { reset: inline_horizons(state, ShardTime::MAX).collect(), ..Grants::default() };
        self.close_allowances();
        self.allowances.propose(&mut closing, state, stamp.at, self.options.horizon_lead_ns);
        commands.extend(Some(closing).filter(|closing| !closing.is_empty()).map(grant));
        commands.push(Command::HandOver { leadership, stamp });
        commands
    }

    /// Takes the pending log entry and adds the debts of its settlements. A crash must not persist one without the
    /// other.
    fn due_at_handover(&mut self, state: &State, now: ShardTime) -> Grants {
        let mut due = self.wanted.take();
        if Planted::SettledBeforeDebt.is_made() {
            return due;
        }
        for id in self.wanted.debts() {
            if let (Some(granted), Some(spending)) = (state.limit(id.limit), self.limits.get(&id.limit)) {
                spending.exact_grant(&mut due, id, granted, now);
            }
        }
        due
    }

    /// Refunds and resets for the next leader.
    fn handed(&self, state: &State, now: ShardTime) -> Handed {
        let mut handed = self.resets.handed();
        let mut bytes = 0;
        for (id, spending) in &self.limits {
            let until = state.limit(*id).map_or(now, |limit| limit.counts_until(now));
            for (generation, key, moved) in spending.refunds() {
                let refund = (*id, generation, key, moved.clone());
                bytes += Handed::bytes_of(&refund);
                if bytes <= MAX_HANDED_BYTES {
                    handed.refunds.push(refund);
                } else if handed.resets.len() < MAX_RESETS {
                    // The bucket's receipts cannot be resolved without its refund history, so void them.
                    handed.resets.push((BucketId::new(*id, key), Reset { at: now, until }));
                } else {
                    // There are too many buckets to list, so void all receipts.
                    return Handed { void_until: Some(now), ..Handed::default() };
                }
            }
        }

        handed
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        self.options.budget.replace(&mut self.holding, Holding::default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AcquireInput, Applied, ClockReading, Consistency, Decision, Key, LimitName, Pace, Quota};

    const SECOND: i64 = 1_000_000_000;
    const BUCKETS: usize = 62_500;

    fn key(number: usize) -> Key {
        let name = LimitName::new("cold").expect("a valid name");
        Key::of_bucket("app", &name, [Some(number.to_string().as_str())])
    }

    fn exact(bucket: BucketId, cost: u64) -> AcquireInput {
        AcquireInput {
            bucket,
            cost,
            consistency: Consistency::Exact,
            ahead: 0,
            permit: None,
            ttl_ns: None,
            claim: 0,
            inline: None,
            usable_ns: 0,
        }
    }

    fn stamp(at: i64) -> Stamp {
        Stamp { at: ShardTime::from_nanos(at), reading: ClockReading::default() }
    }

    /// A shard that counts by one limit, and its leader.
    fn led(pace: Pace) -> (State, Leader) {
        let mut state = State::default();
        let Applied::TookOver(leadership) = state.apply(&Command::TakeOver { stamp: stamp(SECOND), node: 1 }) else {
            unreachable!("a takeover never fails")
        };
        let options =
            LeaderOptions { horizon_lead_ns: 2 * SECOND, commit_ns: 1_000_000, budget: Budget::new(u64::MAX) };
        let mut leader = Leader::new(leadership, options);
        reshape(&mut state, &mut leader, &[pace]);
        (state, leader)
    }

    /// The limits change, and are numbered from 0 on.
    fn reshape(state: &mut State, leader: &mut Leader, paces: &[Pace]) {
        let shapes = (0..).map(LimitId).zip(paces).map(|(id, pace)| LimitSpec::new(id, Algorithm::TokenBucket(*pace)));
        let command = leader.reshape(state, stamp(SECOND), state.limits_version() + 1, shapes.collect());
        state.apply(&command);
        leader.sync_with(state);
    }

    #[test]
    fn only_requests_of_limits_that_a_change_in_flight_changes_wait_for_it() {
        let pace = |rate| Pace::new(rate, SECOND, 10).expect("a legal pace");
        let (mut state, mut leader) = led(pace(1));
        let four = [pace(1); 4];
        reshape(&mut state, &mut leader, &four);
        let ask = |limit, cost| exact(BucketId::new(LimitId(limit), key(1)), cost);

        let now = ShardTime::from_nanos(SECOND);

        // Enough is granted to each of them.
        (0..4).for_each(|limit| assert!(matches!(leader.decide(&state, now, &ask(limit, 5)), Decision::Wait(_))));
        let grants = leader.proposal(&state, stamp(SECOND)).expect("they are due");
        state.apply(&grants);
        leader.grants_committed(&state);
        (0..4).for_each(|limit| assert!(leader.decide(&state, now, &ask(limit, 1)).spends()));
        let (unchanged, paced, windowed) = (pace(1), pace(2), Quota::new(10, SECOND).expect("a legal quota"));
        let shapes = vec![
            LimitSpec::new(LimitId(0), Algorithm::TokenBucket(unchanged)),
            LimitSpec::new(LimitId(1), Algorithm::TokenBucket(paced)),
            LimitSpec::new(LimitId(2), Algorithm::SlidingWindow(windowed)),
        ];
        let change = leader.reshape(&state, stamp(SECOND), state.limits_version() + 1, shapes);
        let waits = |leader: &mut Leader, state: &State, limit| {
            matches!(leader.decide(state, now, &ask(limit, 1)), Decision::Wait(_))
        };

        let waiting = [0, 1, 2, 3].map(|limit| waits(&mut leader, &state, limit));
        assert_eq!(waiting, [false, true, true, true], "unchanged, of another pace, of another algorithm, gone");
        state.apply(&change);
        leader.sync_with(&state);
        assert!(!waits(&mut leader, &state, 0));
    }

    #[test]
    fn a_new_bucket_counts_once_before_its_grant_commits_and_after() {
        let pace = Pace::new(1, 3_600 * SECOND, 10).expect("a legal pace");
        let quota = Quota::new(10, 3_600 * SECOND).expect("a legal quota");
        let concurrency = Algorithm::Concurrency { permits: 10, ttl_ns: SECOND };
        for algorithm in [Algorithm::TokenBucket(pace), Algorithm::FixedWindow(quota, None), concurrency] {
            let (mut state, mut leader) = led(pace);
            let shapes = vec![LimitSpec::new(LimitId(7), algorithm)];
            let change = leader.reshape(&state, stamp(SECOND), state.limits_version() + 1, shapes);
            state.apply(&change);
            leader.sync_with(&state);
            let ask = exact(BucketId::new(LimitId(7), key(1)), 1);

            let decision = leader.decide(&state, ShardTime::from_nanos(SECOND), &ask);
            assert!(matches!(decision, Decision::Wait(_)), "{decision:?}");
            let mut held = Vec::new();
            let mut count = |leader: &mut Leader, state: &State| {
                leader.report(state);
                held.push(leader.options.budget.held());
            };

            count(&mut leader, &state);
            let grants = leader.proposal(&state, stamp(SECOND)).expect("it is due");
            count(&mut leader, &state);
            state.apply(&grants);
            leader.grants_committed(&state);
            count(&mut leader, &state);
            assert_eq!(held, [1, 1, 1], "{algorithm:?}: asked for, in flight, granted");
        }
    }

    /// A shard in which every bucket of a limit was used once, and the leader has looked at each since.
    fn used_once(algorithm: Algorithm) -> (State, Leader) {
        let (mut state, mut leader) = led(Pace::new(1, SECOND, 10).expect("a legal pace"));
        state.apply(&leader.reshape(&state, stamp(SECOND), 2, vec![LimitSpec::new(LimitId(0), algorithm)]));
        leader.sync_with(&state);
        for (batch, first) in (0..BUCKETS).step_by(500).enumerate() {
            let now = SECOND + batch as i64 * 2_000_000;
            for round in 0..2 {
                for number in first..first + 500 {
                    let consistency = Consistency::Exact;
                    let ask = AcquireInput {
                        bucket: BucketId::new(LimitId(0), key(number)),
                        cost: 1,
                        consistency,
                        ahead: 0,
                        permit: None,
                        ttl_ns: None,
                        claim: 0,
                        inline: None,
                        usable_ns: 0,
                    };

                    // The commit took a millisecond, so the interval ends before its ceiling does.
                    let decided = ShardTime::from_nanos(now + round * 1_000_000);
                    let decision = leader.decide(&state, decided, &ask);
                    assert_eq!(matches!(decision, Decision::Wait(_)), round == 0, "{decision:?}");
                }

                let Some(command) = leader.proposal(&state, stamp(now)) else { continue };
                state.apply(&command);
                leader.grants_committed(&state);
            }

            leader.forget(&state, ShardTime::from_nanos(now + 30_000_000), 2_000);
        }

        leader.forget(&state, ShardTime::from_nanos(2 * SECOND), BUCKETS);
        (state, leader)
    }

    #[test]
    fn a_reset_is_remembered_for_as_long_as_what_was_taken_before_it_counts_whatever_else_changes() {
        let pace = |rate, burst| Pace::new(rate, SECOND, burst).expect("a legal pace");
        let (mut state, mut leader) = led(pace(1_000, 1_000));
        // A thousand units that were taken a moment ago, at the slower pace.
        reshape(&mut state, &mut leader, &[pace(1, 1_000), pace(1, 1)]);
        let now = ShardTime::from_nanos(SECOND);
        leader.reset(&state, BucketId::new(LimitId(0), key(1)), now);
        (2..5).for_each(|rate| reshape(&mut state, &mut leader, &[pace(1, 1_000), pace(rate, 1)]));
        let until: Vec<_> = leader.resets.handed().resets.iter().map(|(_, reset)| reset.until).collect();
        assert_eq!(until, [now.plus(1_000 * SECOND)]);
    }

    #[test]
    fn a_window_that_is_seldom_used_costs_at_most_96_bytes_and_the_budget_counts_no_less() {
        let day = Quota::new(1_000, 86_400 * SECOND).expect("a legal quota");
        for (algorithm, most) in [(Algorithm::FixedWindow(day, None), 64), (Algorithm::SlidingWindow(day), 96)] {
            let (state, mut leader) = used_once(algorithm);
            leader.tick(&state, ShardTime::from_nanos(2 * SECOND), 2 * BUCKETS);
            let bytes = state.bytes() + leader.limits.values().map(Spending::bytes).sum::<usize>();
            assert!(leader.heap_bytes == 0 && bytes <= most * BUCKETS, "{algorithm:?}: {}", bytes / BUCKETS);
            assert!(leader.options.budget.bytes() as usize >= bytes * 99 / 100, "{algorithm:?}");
        }
    }

    #[test]
    fn a_bucket_that_is_seldom_used_costs_at_most_40_bytes_in_all() {
        for per in [3, 60, 3_600] {
            let (state, leader) =
                used_once(Algorithm::TokenBucket(Pace::new(1, per * SECOND, 10).expect("a legal pace")));
            assert_eq!(state.granted_buckets(), BUCKETS, "every bucket has a ceiling");
            let of_leader: usize = leader.limits.values().map(Spending::bytes).sum();
            let bytes = state.bytes() + of_leader;
            assert!(bytes <= 40 * BUCKETS, "{} bytes a bucket, {of_leader} in all of the leader", bytes / BUCKETS);
        }
    }

    #[test]
    fn a_variant_inherits_the_usage_and_the_later_debts_of_its_base() {
        let pace = Pace::new(100, 86_400 * SECOND, 100).expect("a legal pace");
        let (algorithm, now) = (Algorithm::TokenBucket(pace), ShardTime::from_nanos(SECOND));
        let (mut state, mut leader) = led(pace);
        let take = |state: &mut State, leader: &mut Leader, key, base| loop {
            let ask =
                AcquireInput { inline: Some(algorithm), ..exact(BucketId::new(LimitId::inline(&algorithm), key), 1) };
            if let Decision::Admitted(status, receipt) =
                leader.decide_in(DecisionMode::MayWait, state, now, &ask, AcquireOrigin { base, tenant: None })
            {
                return (status.remaining, receipt);
            }
            let grants = leader.proposal(state, stamp(SECOND)).expect("the request waits for a grant");
            state.apply(&grants);
            leader.grants_committed(state);
        };
        let (_, receipt) = take(&mut state, &mut leader, key(1), None);
        assert_eq!(take(&mut state, &mut leader, key(2), Some(key(1))).0, 98);

        let settlement = Settlement {
            id: SettlementId::new(1, key(1)),
            receipt,
            actual: 51,
            expires: Some(now.plus(SECOND)),
            request: 1,
            follows: false,
            max_debt: u64::MAX,
            inline: None,
        };
        assert_eq!(leader.settle(&state, now, &settlement).map(|settled| settled.charged), Ok(50));
        assert_eq!(take(&mut state, &mut leader, key(2), Some(key(1))).0, 47);
    }
}
