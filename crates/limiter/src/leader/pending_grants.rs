//! Collects the grants and other changes for the leader's next proposal, and tracks those in flight.
//!
//! # Invariants
//!
//! - An entry that cannot hold all buckets still takes every debt, charge and use of an allowance.
//! - While a lower grant is in flight, only the lower one is spendable.

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::FxHashMap;

use super::withheld_refunds::Withheld;
use crate::permits::{Permit, outstanding_units};
use crate::state::LimitState;
use crate::window::SliceGrant;
use crate::{Algorithm, BucketId, Grants, Key, LimitId, PermitId, Planted, SettlementId, SettlementRecord, ShardTime};

/// Maximum number of buckets tracked as having excess grants. Untracked buckets can lose more in a crash.
const MAX_EXCESS_BUCKETS: usize = 65_536;

/// Maximum number of buckets with new grants in one log entry. With 64 slices each, the entry has 12 MB, which is below
/// the maximum frame size between nodes.
const MAX_ENTRY_BUCKETS: usize = 4_096;

/// The contents of the next log entry, collected while the previous one is in flight.
#[derive(Debug)]
pub(super) struct PendingGrants {
    leadership: u64,
    /// Number of the latest permit.
    serial: u64,
    /// Most decisions on rarely used buckets add to this map, and a tree would cost each several cache misses.
    buckets: FxHashMap<BucketId, GrantRequest>,
    /// True if a response waits for the next entry, because its request was charged beyond the grants.
    has_charges: bool,
    /// True if a settlement waits for a debt in `buckets` to commit.
    is_debt_waiting: bool,
    /// Changes that go into the next log entry verbatim, such as permits, releases, settlements and resets.
    grants: Grants,
    /// Refunds that cannot be spent yet.
    pub(super) withheld: Withheld,
    /// Requested permits that are not known to be committed, by bucket.
    pending_permits: BTreeMap<BucketId, Vec<Permit>>,
    /// The first bucket of the next log entry, if not all buckets fit.
    take_next: BucketId,
    /// Buckets with a grant in flight, sorted.
    buckets_in_flight: Vec<BucketId>,
    /// Buckets with a reset in flight.
    resets_in_flight: Vec<BucketId>,
    /// Inline limits that the entry in flight removes.
    removals_in_flight: Vec<LimitId>,
    /// Permits that the entry in flight releases.
    releases_in_flight: Vec<(BucketId, PermitId)>,
    /// Idle buckets that return their advances. They are in the leader's memory, which bounds their number.
    returns: Vec<BucketId>,
    /// Buckets that may have excess grants after a refund or a cancelled request.
    excess: BTreeSet<BucketId>,
    /// True if a crash must not cost one of those buckets its excess.
    is_excess_urgent: bool,
    /// The lower grants in flight.
    lowered_ceilings: FxHashMap<BucketId, ShardTime>,
    lowered_slices: FxHashMap<BucketId, Vec<SliceGrant>>,
    /// Number of new buckets per limit with a requested grant, and with a grant in flight.
    new_buckets: BTreeMap<LimitId, usize>,
    new_buckets_in_flight: BTreeMap<LimitId, usize>,
    /// Number of new buckets that have spent beyond their grants. Like those in flight, they are in the leader's table.
    new_buckets_beyond_grants: BTreeMap<LimitId, usize>,
}

/// The effects of a committed log entry that the leader must handle.
pub(super) struct Committed {
    /// Buckets with released permits.
    pub(super) released: Vec<BucketId>,
    /// Buckets that may now be evictable, because they were reset, their grants were lowered or their usage is committed.
    pub(super) evictable: Vec<BucketId>,
}

/// The grant that one bucket needs from the next log entry.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GrantRequest {
    /// The cost of the request that asks for a new advance; 0 if the bucket keeps the one that it has.
    pub(super) cost: u64,
    /// The `max_loss` of that request's limit.
    pub(super) max_loss: Option<u64>,
    /// That request's quota, if it has its own.
    pub(super) quota: Option<u64>,
    /// True if the window's next slice needs a grant too.
    pub(super) next_slice: bool,
    /// True if a settlement overdrew the bucket or refunded a durable receipt. Its log entry must carry the usage.
    pub(super) is_in_debt: bool,
    /// True if the bucket has spent beyond its grants, so the next log entry must carry its usage.
    pub(super) has_uncommitted_usage: bool,
}

/// Why an entry sets a bucket's grants.
#[derive(Clone, Copy, Debug)]
pub(super) enum Change {
    Request(GrantRequest),
    /// The unspent units may exceed what a crash may cost.
    Excess,
    /// The bucket is idle.
    Return,
}

impl Change {
    pub(super) fn request(self) -> Option<GrantRequest> {
        if let Self::Request(request) = self { Some(request) } else { None }
    }
}

impl PendingGrants {
    pub(super) fn new(leadership: u64) -> Self {
        Self {
            leadership,
            serial: 0,
            buckets: FxHashMap::default(),
            has_charges: false,
            is_debt_waiting: false,
            grants: Grants::default(),
            withheld: Withheld::default(),
            pending_permits: BTreeMap::new(),
            take_next: BucketId::default(),
            buckets_in_flight: Vec::new(),
            resets_in_flight: Vec::new(),
            removals_in_flight: Vec::new(),
            releases_in_flight: Vec::new(),
            returns: Vec::new(),
            excess: BTreeSet::new(),
            is_excess_urgent: false,
            lowered_ceilings: FxHashMap::default(),
            lowered_slices: FxHashMap::default(),
            new_buckets: BTreeMap::new(),
            new_buckets_in_flight: BTreeMap::new(),
            new_buckets_beyond_grants: BTreeMap::new(),
        }
    }

    /// Returns whether any bucket needs other grants.
    pub(super) fn has_buckets(&self) -> bool {
        !self.buckets.is_empty() || !self.returns.is_empty() || !self.excess.is_empty()
    }

    /// Returns whether the next entry can take the usage of another bucket.
    pub(super) fn has_capacity(&self) -> bool {
        self.buckets.len() < MAX_ENTRY_BUCKETS
    }

    /// Requests that the bucket's grants are set to its usage, plus the advance that it has.
    pub(super) fn request(&mut self, bucket: BucketId) -> &mut GrantRequest {
        self.buckets.entry(bucket).or_default()
    }

    /// Queues the usage that a bucket has spent beyond its grants. `is_new` marks a newly created bucket.
    pub(super) fn queue_usage(&mut self, bucket: BucketId, is_new: bool) {
        self.request(bucket).has_uncommitted_usage = true;
        if is_new {
            *self.new_buckets_beyond_grants.entry(bucket.limit).or_default() += 1;
        }
    }

    /// Like [`PendingGrants::queue_usage`], for a request whose response waits for the next entry.
    pub(super) fn queue_charge(&mut self, bucket: BucketId, is_new: bool) {
        self.queue_usage(bucket, is_new);
        self.has_charges = true;
    }

    /// Returns whether a response waits for the next entry.
    pub(super) fn has_charges(&self) -> bool {
        self.has_charges
    }

    /// Returns whether the next log entry must not wait for a beat: a caller waits for it, it is half full, or it keeps a
    /// crash from costing more than it may.
    pub(super) fn is_urgent(&self) -> bool {
        self.has_charges
            || self.buckets.len() + self.returns.len() >= MAX_ENTRY_BUCKETS / 2
            || self.is_debt_waiting
            || self.is_excess_urgent
            || !self.grants.is_empty()
    }

    /// Returns whether a grant for the bucket is queued.
    pub(super) fn is_queued(&self, bucket: BucketId) -> bool {
        self.buckets.contains_key(&bucket)
    }

    /// Returns whether a higher or lower grant is in flight, which changes the usage assumed for an evicted bucket.
    pub(super) fn is_in_flight(&self, bucket: BucketId) -> bool {
        self.buckets_in_flight.binary_search(&bucket).is_ok()
            || self.lowered_ceilings.contains_key(&bucket)
            || self.lowered_slices.contains_key(&bucket)
    }

    /// Returns whether a grant or reset for the bucket is queued or in flight.
    pub(super) fn has_pending_change(&self, bucket: BucketId) -> bool {
        self.is_queued(bucket) || self.is_in_flight(bucket) || self.is_resetting(bucket)
    }

    /// Returns whether the bucket must stay in the leader's memory until a commit.
    pub(super) fn is_pinned(&self, bucket: BucketId) -> bool {
        self.buckets.get(&bucket).is_some_and(|request| request.has_uncommitted_usage)
            || self.is_in_flight(bucket)
            || self.is_resetting(bucket)
    }

    /// Returns whether the bucket has an uncommitted reset.
    #[inline]
    pub(super) fn is_resetting(&self, bucket: BucketId) -> bool {
        self.grants.reset.contains(&bucket) || self.resets_in_flight.contains(&bucket)
    }

    /// Returns whether an inline bucket has left a table in an entry that is not committed.
    pub(super) fn is_moving(&self, key: Key) -> bool {
        self.grants.reset.iter().chain(&self.resets_in_flight).any(|bucket| bucket.key == key)
    }

    /// The spendable part of a ceiling: while a lower ceiling is in flight, no more than the lower one.
    pub(super) fn spendable_ceiling(&self, bucket: BucketId, ceiling: ShardTime) -> ShardTime {
        let lowered = self.lowered_ceilings.get(&bucket).filter(|_| !Planted::SpentWhileReturning.is_made());
        lowered.map_or(ceiling, |lowered| ceiling.min(*lowered))
    }

    /// The spendable units of a granted slice: while a grant of fewer units is in flight, no more than those.
    pub(super) fn spendable_units(&self, bucket: BucketId, start: ShardTime, units: u64) -> u64 {
        let lowered = self.lowered_slices.get(&bucket).filter(|_| !Planted::SpentWhileReturning.is_made());
        lowered
            .into_iter()
            .flatten()
            .filter(|slice| slice.start == start)
            .fold(units, |units, slice| units.min(slice.units))
    }

    /// Marks a bucket so that the next log entry lowers any excess grant.
    pub(super) fn mark_excess(&mut self, bucket: BucketId, is_urgent: bool) {
        self.is_excess_urgent |= is_urgent;
        if self.excess.len() < MAX_EXCESS_BUCKETS {
            self.excess.insert(bucket);
        }
    }

    /// Queues the returns of advances.
    pub(super) fn queue_returns(&mut self, buckets: Vec<BucketId>) {
        self.returns.extend(buckets);
    }

    /// Records a lower ceiling as in flight.
    pub(super) fn note_lowered_ceiling(&mut self, bucket: BucketId, ceiling: ShardTime) {
        let before = self.lowered_ceilings.insert(bucket, ceiling);
        debug_assert!(before.is_none(), "{bucket:?} is lowered twice in one entry");
    }

    /// Records lower slice grants as in flight, if there are any.
    pub(super) fn note_lowered_slices(&mut self, bucket: BucketId, slices: Vec<SliceGrant>) {
        if !slices.is_empty() {
            let before = self.lowered_slices.insert(bucket, slices);
            debug_assert!(before.is_none(), "{bucket:?} is lowered twice in one entry");
        }
    }

    /// Counts a new bucket for which a grant is requested.
    pub(super) fn count_new_bucket(&mut self, limit: LimitId) {
        *self.new_buckets.entry(limit).or_default() += 1;
    }

    /// Returns the numbers of new buckets whose grants are queued or in flight. A limit may occur several times.
    pub(super) fn new_buckets(&self) -> impl Iterator<Item = (LimitId, usize)> {
        let counts = self.new_buckets.iter().chain(&self.new_buckets_in_flight).chain(&self.new_buckets_beyond_grants);
        counts.map(|(limit, count)| (*limit, *count))
    }

    /// Returns how many of a limit's [new buckets](PendingGrants::new_buckets) are in the leader's table already.
    pub(super) fn new_buckets_in_memory(&self, limit: LimitId) -> usize {
        let of_limit = |buckets: &BTreeMap<LimitId, usize>| buckets.get(&limit).copied().unwrap_or(0);
        of_limit(&self.new_buckets_in_flight) + of_limit(&self.new_buckets_beyond_grants)
    }

    /// Returns the buckets overdrawn by settlements in the next log entry.
    pub(super) fn debts(&self) -> BTreeSet<BucketId> {
        self.buckets.iter().filter(|(_, request)| request.is_in_debt).map(|(bucket, _)| *bucket).collect()
    }

    /// Queues the creation of an inline limit.
    pub(super) fn add_inline(&mut self, limit: LimitId, algorithm: Algorithm) {
        self.grants.inline_limits.insert(limit, Some(algorithm));
    }

    /// Returns whether an inline limit has an uncommitted removal.
    pub(super) fn is_removing(&self, limit: LimitId) -> bool {
        self.grants.inline_limits.get(&limit) == Some(&None) || self.removals_in_flight.contains(&limit)
    }

    /// Queues the removal of idle inline limits that have no buckets.
    pub(super) fn remove_inline(&mut self, idle: Vec<LimitId>) {
        self.grants.inline_limits.extend(idle.into_iter().map(|limit| (limit, None)));
    }

    /// Makes the next log entry sweep about `keys` buckets of the replicated state for expired grants.
    pub(super) fn sweep(&mut self, keys: u32) {
        self.grants.sweep = keys;
    }

    /// Cancels the bucket's queued grant.
    pub(super) fn withdraw(&mut self, bucket: BucketId) {
        debug_assert!(!self.is_in_flight(bucket), "a grant for {bucket:?} is in flight");
        self.buckets.remove(&bucket);
    }

    /// Adds the bucket's debt or durable refund to the next log entry.
    pub(super) fn queue_debt(&mut self, bucket: BucketId) {
        self.request(bucket).is_in_debt = true;
        self.is_debt_waiting = true;
    }

    pub(super) fn queue_permit(&mut self, bucket: BucketId, units: u64, expires: ShardTime, claim: u128) -> PermitId {
        debug_assert!(units > 0, "requested a permit of zero units");
        self.serial += 1;
        let id = PermitId { leadership: self.leadership, serial: self.serial };
        let permit = Permit { id, claim, units, expires };
        self.grants.permits.push((bucket, permit));
        self.pending_permits.entry(bucket).or_default().push(permit);
        id
    }

    /// Extends a permit until `expires`, unless it lasts longer already. Returns false if it has expired or is being released.
    pub(super) fn renew(
        &mut self,
        (bucket, id): (BucketId, PermitId),
        granted: &LimitState,
        now: ShardTime,
        expires: ShardTime,
    ) -> bool {
        let is_released =
            self.grants.released.iter().chain(&self.releases_in_flight).any(|other| *other == (bucket, id));
        let current =
            self.pending_permits(bucket).iter().chain(granted.permits(bucket.key)).find(|permit| permit.id == id);
        let Some(current) = current.filter(|permit| permit.expires > now && !is_released && !self.is_resetting(bucket))
        else {
            return false;
        };

        let renewed = Permit { expires: expires.max(current.expires), ..*current };
        self.grants.permits.push((bucket, renewed));
        let pending = self.pending_permits.entry(bucket).or_default();
        pending.retain(|permit| permit.id != id);
        pending.push(renewed);
        true
    }

    /// Returns the units of the bucket's uncommitted permits, including any that expired with a renewal pending.
    pub(super) fn pending_units(&self, bucket: BucketId, granted: &LimitState, now: ShardTime) -> u64 {
        let (pending, known) = (self.pending_permits(bucket), granted.permits(bucket.key));
        if pending.is_empty() {
            return 0;
        }

        // New permits need no search, which would make a burst of requests take cubic time.
        let newest = known.iter().map(|known| known.id).max();
        let is_committed = |permit: &Permit| {
            Some(permit.id) <= newest
                && known.iter().any(|known| known.id == permit.id && (known.expires > now || known == permit))
        };
        let released = self.released(bucket);
        let unknown = pending.iter().filter(|permit| !is_committed(permit) && !released.contains(&permit.id));
        unknown.fold(0, |sum, permit| sum.saturating_add(permit.units))
    }

    /// Returns the bucket's permits whose release is not committed yet. They count as free, because no permit that
    /// takes their place can commit before the release.
    pub(super) fn released(&self, bucket: BucketId) -> BTreeSet<PermitId> {
        let all = self.grants.released.iter().chain(&self.releases_in_flight);
        all.filter(|(other, _)| *other == bucket).map(|(_, permit)| *permit).collect()
    }

    /// Returns the units of an outstanding or pending permit, or 0 if it has expired or was released.
    pub(super) fn permit_units(&self, bucket: BucketId, id: PermitId, granted: &LimitState, now: ShardTime) -> u64 {
        let is_released = self.grants.released.contains(&(bucket, id));
        let all = granted.permits(bucket.key).iter().chain(self.pending_permits(bucket));
        let permit = all.copied().find(|permit| permit.id == id && !is_released);
        outstanding_units(permit.as_slice(), now)
    }

    /// Returns the outstanding and pending permits with the caller-chosen id `claim`.
    pub(super) fn permits_of_claim(&self, bucket: BucketId, claim: u128, granted: &LimitState) -> BTreeSet<PermitId> {
        let all = granted.permits(bucket.key).iter().chain(self.pending_permits(bucket));
        all.filter(|permit| claim != 0 && permit.claim == claim).map(|permit| permit.id).collect()
    }

    fn pending_permits(&self, bucket: BucketId) -> &[Permit] {
        self.pending_permits.get(&bucket).map_or(&[], Vec::as_slice)
    }

    /// Queues a permit's release. The permit may still be uncommitted, because the release follows it in the log.
    pub(super) fn release(&mut self, bucket: BucketId, permit: PermitId) {
        self.grants.released.push((bucket, permit));
    }

    pub(super) fn settle(&mut self, id: SettlementId, record: SettlementRecord) {
        self.grants.settled.push((id, record));
    }

    /// Queues a reset and drops the bucket's queued permits. Permits in flight commit first, so the reset removes them.
    pub(super) fn reset(&mut self, bucket: BucketId) {
        self.grants.permits.retain(|(other, _)| *other != bucket);
        self.pending_permits.remove(&bucket);
        self.grants.ceilings.retain(|(other, _)| *other != bucket);
        self.grants.slices.retain(|(other, _)| *other != bucket);
        self.grants.reset.push(bucket);
    }

    /// Takes the changes that go into the next log entry verbatim.
    pub(super) fn take(&mut self) -> Grants {
        let grants = std::mem::take(&mut self.grants);
        self.withheld.propose();
        self.resets_in_flight.extend_from_slice(&grants.reset);
        let removals = grants.inline_limits.iter().filter(|(_, algorithm)| algorithm.is_none());
        self.removals_in_flight.extend(removals.map(|(limit, _)| *limit));
        self.releases_in_flight.extend_from_slice(&grants.released);
        grants
    }

    /// Frees the map's spare capacity after a burst.
    pub(super) fn release_memory(&mut self) {
        if self.buckets.is_empty() {
            self.buckets.shrink_to_fit();
        }
        self.returns.shrink_to(2 * self.returns.len());
    }

    /// Takes the buckets that need a grant, sorted. No log entry may be in flight.
    ///
    /// If not all fit in one entry, every debt and all allowance usage are still taken. The next entry continues where
    /// this one ends.
    fn take_buckets(&mut self) -> Vec<(BucketId, GrantRequest)> {
        let mut taken: Vec<_> = self.buckets.drain().collect();
        self.buckets.shrink_to(2 * taken.len());
        if taken.len() <= MAX_ENTRY_BUCKETS {
            self.new_buckets_in_flight = std::mem::take(&mut self.new_buckets);
        } else {
            let may_wait = |request: &GrantRequest| !request.is_in_debt && !request.has_uncommitted_usage;
            let count = taken.iter().filter(|(_, request)| !may_wait(request)).count().max(MAX_ENTRY_BUCKETS);
            if count < taken.len() {
                let rank = |(bucket, request): &(BucketId, GrantRequest)| {
                    (may_wait(request), *bucket < self.take_next, *bucket)
                };
                let (_, (next, _), _) = taken.select_nth_unstable_by_key(count, rank);
                self.take_next = *next;
            }

            // Keep the count of new buckets until the last of them is proposed.
            self.buckets.extend(taken.drain(count..));
        }
        taken.sort_unstable_by_key(|(bucket, _)| *bucket);

        for (limit, count) in std::mem::take(&mut self.new_buckets_beyond_grants) {
            *self.new_buckets_in_flight.entry(limit).or_default() += count;
        }
        (self.has_charges, self.is_excess_urgent) = (false, false);
        self.is_debt_waiting &= !self.buckets.is_empty();
        self.buckets_in_flight = taken.iter().map(|(bucket, _)| *bucket).collect();
        taken
    }

    /// Takes each bucket whose grants the next entry sets, once. No log entry may be in flight.
    pub(super) fn take_changes(&mut self) -> Vec<(BucketId, Change)> {
        let requested = self.take_buckets().into_iter().map(|(bucket, request)| (bucket, Change::Request(request)));
        let returns = self.returns.split_off(self.returns.len().saturating_sub(MAX_ENTRY_BUCKETS));
        let excess = std::mem::take(&mut self.excess).into_iter().map(|bucket| (bucket, Change::Excess));

        // A request sets the grants anyway, and a reset discards them.
        let mut lowered: Vec<_> = returns.into_iter().map(|bucket| (bucket, Change::Return)).chain(excess).collect();
        lowered.retain(|(bucket, _)| !self.is_in_flight(*bucket) && !self.is_resetting(*bucket));
        lowered.sort_by_key(|(bucket, _)| *bucket);
        lowered.dedup_by_key(|(bucket, _)| *bucket);
        requested.chain(lowered).collect()
    }

    /// Clears the in-flight state when the taken buckets needed no log entry.
    pub(super) fn propose_nothing(&mut self) {
        self.new_buckets_in_flight.clear();
        self.buckets_in_flight.clear();
    }

    /// Records that the log entry in flight has committed.
    pub(super) fn grants_committed(&mut self) -> Committed {
        // The entry's permits are now in the replicated state.
        let mut next: Vec<_> = self.grants.permits.iter().map(|(_, permit)| permit.id).collect();
        next.sort_unstable();
        self.pending_permits.retain(|_, permits| {
            permits.retain(|permit| next.binary_search(&permit.id).is_ok());
            !permits.is_empty()
        });

        self.is_debt_waiting = self.buckets.values().any(|request| request.is_in_debt);
        self.new_buckets_in_flight.clear();
        self.removals_in_flight.clear();
        self.withheld.committed();

        let mut evictable = std::mem::take(&mut self.buckets_in_flight);
        evictable.extend(std::mem::take(&mut self.lowered_ceilings).into_keys());
        evictable.extend(std::mem::take(&mut self.lowered_slices).into_keys());
        evictable.append(&mut self.resets_in_flight);
        Committed { released: self.releases_in_flight.drain(..).map(|(bucket, _)| bucket).collect(), evictable }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_entry_takes_all_debts_and_usage_and_the_next_one_takes_the_rest() {
        let mut pending = PendingGrants::new(1);
        let all: Vec<_> =
            (1..).take(MAX_ENTRY_BUCKETS + 10).map(|bits| BucketId::new(LimitId(0), Key::from_bits(bits))).collect();
        let [.., in_debt, uncommitted] = all[..] else { unreachable!("there are thousands") };
        let mut granted = BTreeSet::new();
        for _ in 0..2 {
            all.iter().for_each(|bucket| _ = pending.request(*bucket));
            pending.queue_debt(in_debt);
            pending.queue_usage(uncommitted, false);

            let taken: Vec<_> = pending.take_buckets().into_iter().map(|(bucket, _)| bucket).collect();
            assert!(taken.len() == MAX_ENTRY_BUCKETS && taken.is_sorted() && taken.ends_with(&[in_debt, uncommitted]));
            assert!(all.iter().all(|bucket| pending.is_queued(*bucket) != pending.is_in_flight(*bucket)));
            granted.extend(taken);
            pending.grants_committed();
        }
        assert_eq!(granted.len(), all.len());
    }

    #[test]
    fn committed_usage_makes_a_bucket_evictable_unless_it_has_changed_since() {
        let mut pending = PendingGrants::new(1);
        let all @ [idle, spent, reset] = [1, 2, 3].map(|bits| BucketId::new(LimitId(0), Key::from_bits(bits)));
        all.into_iter().for_each(|bucket| pending.queue_usage(bucket, true));
        pending.take_buckets();
        assert!(pending.is_pinned(idle));

        pending.queue_usage(spent, false);
        pending.reset(reset);
        let mut evictable = pending.grants_committed().evictable;
        evictable.retain(|bucket| !pending.is_pinned(*bucket));
        assert_eq!(evictable, [idle]);
    }
}
