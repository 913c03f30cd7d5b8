//! Tracks the buckets of inline limits, which are defined in requests.
//!
//! Each set of parameters is a separate limit, so its table is as compact as any other. A bucket's key is independent
//! of the rate and burst, and the bucket lives in one limit's table. A request with other parameters moves the bucket
//! and rescales it as a limit change would. Permits never move: all concurrency limits share one table, and each
//! request compares the outstanding permits with its own capacity.
//!
//! The shard's horizon does not cover inline limits. A new leader locates the buckets by their grants, and
//! `lost_allowances` accounts for those that have spent without one.

use std::collections::BTreeMap;

use super::limit_usage::LimitUsage;
use super::lost_allowances::refilled_at;
use super::{AcquireOrigin, Leader};
use crate::state::{Grants, LimitState};
use crate::{
    AcquireInput, Algorithm, BucketId, BucketStatus, Key, LimitId, Planted, Receipt, Settlement, ShardTime, State,
    Table,
};

/// How long an empty limit is kept if the lifetime of its reservations is unknown, in nanoseconds: an hour more than the longest `ttl_ms`.
const IDLE_NS: i64 = 25 * 3_600_000_000_000;

/// How long an empty limit outlives its last reservation, in nanoseconds: longer than a settlement is retried.
const GRACE_NS: i64 = 60_000_000_000;

/// A tick sweeps `1 / SWEPT_PART` of the bucket locations, and at least this many.
const SWEPT_KEYS: usize = 1_000;
const SWEPT_PART: usize = 8;

/// Maximum number of variants that inherit the later debts of one base key.
const MAX_HEIRS: usize = 16;

/// A leader's in-memory state for inline limits.
#[derive(Debug, Default)]
pub(super) struct InlineLimits {
    /// When each limit can be removed if it has no buckets. Until then a settlement may charge it a debt.
    retained_until: BTreeMap<LimitId, ShardTime>,
    /// The location of each bucket that is not full.
    locations: Table<Location>,
    /// For each base key, the variants that took over its usage during this leadership.
    heirs: Table<Vec<Key>>,
    /// The limits for which the entry in flight has a horizon.
    proposed_horizons: Vec<LimitId>,
}

impl InlineLimits {
    pub(super) fn note_proposal(&mut self, grants: &Grants) {
        self.proposed_horizons = grants
            .ceilings
            .iter()
            .filter(|(bucket, _)| bucket.key == Key::ALLOWANCE)
            .map(|(bucket, _)| bucket.limit)
            .collect();
    }

    /// Returns the variants that must also be charged a debt of `base`, because they hold only a copy of its usage.
    pub(super) fn heirs_of(&self, base: Key) -> Vec<BucketId> {
        let heirs = self.heirs.get(base).into_iter().flatten();
        heirs.filter_map(|key| Some(BucketId::new(self.table_of(*key)?, *key))).collect()
    }

    /// Keeps an inline limit for a reservation that lasts until `expires`.
    pub(super) fn retain_for(&mut self, limit: LimitId, expires: ShardTime) {
        self.retained_until.entry(limit).and_modify(|retained| *retained = expires.plus(GRACE_NS).max(*retained));
    }

    /// The inline limit whose table holds the bucket with this key.
    pub(super) fn table_of(&self, key: Key) -> Option<LimitId> {
        self.locations.get(key).map(|location| location.limit)
    }
}

/// The limit whose table holds a bucket.
#[derive(Clone, Copy, Debug, Default)]
struct Location {
    limit: LimitId,
    /// Earlier receipts are void, because they refer to other parameters.
    since: ShardTime,
}

/// The result of preparing a bucket for a request with an inline limit.
pub(super) enum Prepared {
    /// The bucket is in the table of the request's limit.
    Ready,
    /// A log entry must commit first.
    Wait,
    /// The bucket cannot move yet.
    Deny(BucketStatus),
    /// The request takes no units, or cannot be admitted. This is a copy of the bucket's usage, rescaled to the request's limit.
    ReadOnly(LimitUsage),
}

impl Leader {
    /// Rebuilds the bucket locations from the replicated state. Call this when the leadership begins.
    pub(super) fn locate_inline(&mut self, state: &State) {
        let Some(now) = state.stamp().map(|stamp| stamp.at) else { return };
        let since = if Planted::RestartVoidsInline.is_made() { now } else { self.resets.moves_known_since() };
        for (limit, granted) in state.limits().inline() {
            self.inline_limits.retained_until.insert(limit, now.plus(IDLE_NS));
            for key in granted.live_keys(now) {
                let before = self.inline_limits.locations.insert(key, Location { limit, since });
                debug_assert!(before.is_none(), "{key:?} is in two tables");
            }
        }
    }

    /// Ensures that a request's bucket is in the table of its inline limit.
    pub(super) fn prepare_inline(
        &mut self,
        state: &State,
        now: ShardTime,
        input: &AcquireInput,
        algorithm: Algorithm,
        origin: AcquireOrigin,
    ) -> Prepared {
        let bucket = input.bucket;
        debug_assert!(bucket.limit == LimitId::inline(&algorithm), "{bucket:?} does not match its algorithm");
        let Some(granted) = self.use_inline(state, now, (bucket.limit, algorithm), input.ttl_ns) else {
            return Prepared::Wait;
        };
        if algorithm.is_of_permits() {
            return Prepared::Ready;
        }

        let Some(location) = self.inline_limits.locations.get(bucket.key).copied() else {
            let inherited = origin.base.and_then(|base| self.inherited(state, base, algorithm));
            if (1..=algorithm.capacity()).contains(&input.cost) {
                self.inline_limits.locations.insert(bucket.key, Location { limit: bucket.limit, since: now });
                if let Some(from) = inherited {
                    self.copy_usage(state, now, from, bucket);
                    let heirs = self.inline_limits.heirs.get_or_insert_with(from.key, Vec::new);
                    if heirs.len() < MAX_HEIRS && !heirs.contains(&bucket.key) {
                        heirs.push(bucket.key);
                    }
                }
            } else if let Some(from) = inherited {
                return Prepared::ReadOnly(self.carried(state, now, from, (granted, bucket.key)));
            }
            return Prepared::Ready;
        };
        if location.limit == bucket.limit {
            return Prepared::Ready;
        }

        let from = BucketId::new(location.limit, bucket.key);
        if input.cost == 0 {
            return Prepared::ReadOnly(self.carried(state, now, from, (granted, bucket.key)));
        }

        // A conversion counts all usage as spent now, so denied requests that alternate would keep a bucket empty.
        if state.algorithm(from.limit).is_some_and(|old| old.needs_conversion_to(&algorithm)) {
            let carried = self.carried(state, now, from, (granted, bucket.key));
            if carried.units(bucket.key, now).saturating_add(input.cost) > algorithm.capacity() {
                return Prepared::ReadOnly(carried);
            }
        }

        // Moving the bucket would discard the grant that an earlier request waits for, and could starve that request.
        if self.pending.is_in_flight(from) || self.pending.is_resetting(bucket) {
            return Prepared::Wait;
        }

        // A faster rate would refill units that a deposed leader may still spend.
        let deposed_ns = state.deposed_ns(now);
        if deposed_ns > 0 {
            let (limit, retry_after_ns) = (algorithm.capacity(), deposed_ns);
            return Prepared::Deny(BucketStatus { limit, remaining: 0, retry_after_ns, reset_after_ns: deposed_ns });
        }
        self.move_inline(state, now, from, bucket);

        // What a bucket may have spent unseen in a window comes on top of the usage that it has carried over.
        let was_window = state.algorithm(from.limit).is_some_and(|old| old.pace().is_none());
        if let Some(pace) = algorithm.pace().filter(|_| was_window && origin.shares_allowance()) {
            let refilled = refilled_at(&self.lost.of_bucket(state, bucket, &algorithm, now), pace);
            let units = pace.units_rounded_up(pace.ticks(refilled.max(now)) - pace.ticks(now));
            self.add_usage(state, now, (bucket, origin.entitlement), units);
        }
        Prepared::Ready
    }

    /// Returns whether a settlement's inline limit is still uncommitted, as happens after admissions without a quorum.
    /// If so, adds the limit to the next log entry.
    pub fn awaits_inline(&mut self, state: &State, now: ShardTime, settlement: &Settlement) -> bool {
        let limit = settlement.receipt.bucket.limit;
        settlement.inline.is_some_and(|algorithm| self.use_inline(state, now, (limit, algorithm), None).is_none())
    }

    /// Marks an inline limit as used and returns its state, or `None` until the next log entry commits it.
    fn use_inline<'a>(
        &mut self,
        state: &'a State,
        now: ShardTime,
        (limit, algorithm): (LimitId, Algorithm),
        ttl_ns: Option<i64>,
    ) -> Option<&'a LimitState> {
        let until = now.plus(ttl_ns.map_or(IDLE_NS, |ttl_ns| ttl_ns.saturating_add(GRACE_NS)));
        let retained = self.inline_limits.retained_until.entry(limit).or_insert(until);
        *retained = until.max(*retained);
        let granted = state.limit(limit).filter(|_| !self.pending.is_removing(limit));
        if granted.is_none() {
            self.pending.add_inline(limit, algorithm);
        }
        granted
    }

    /// Moves a bucket to another limit's table. One log entry resets the old bucket and grants its usage to the new
    /// one, so a crash before the commit leaves the bucket in place.
    ///
    /// The move voids earlier receipts. They get no refund, either from a settlement or when another limit denies their
    /// request.
    fn move_inline(&mut self, state: &State, now: ShardTime, from: BucketId, to: BucketId) {
        debug_assert!(from.key == to.key && from.limit != to.limit, "{from:?} cannot move to {to:?}");
        if !Planted::OtherFiguresForget.is_made() {
            self.copy_usage(state, now, from, to);
        }
        if let Some((granted, usage)) = self.limits.load(state, from.limit) {
            self.pending.withdraw(from);
            self.pending.reset(from);
            usage.reset(granted, from.key, now);
            self.void_receipts(from, granted, now);
        }

        // The moving request keeps its receipt. Had the bucket left this table at this instant, a record would say so.
        let since = now.max(self.resets.moves_known_since());
        self.inline_limits.locations.insert(to.key, Location { limit: to.limit, since });
    }

    /// Returns where a bucket's usage is stored. An inline bucket stays in the table of its last request's parameters.
    pub fn location(&self, bucket: BucketId) -> BucketId {
        let table = self.inline_limits.table_of(bucket.key).filter(|_| bucket.limit.is_inline());
        BucketId::new(table.unwrap_or(bucket.limit), bucket.key)
    }

    /// Resets an inline bucket. Any caller may do this, so it voids receipts as a move does, and cannot exhaust the
    /// records that configured limits need.
    pub(super) fn reset_inline(&mut self, state: &State, bucket: BucketId, now: ShardTime) {
        // Even a bucket that no table holds may count a lost allowance.
        if let Some(lifetime_ns) = self.lost.longest_count_ns(state) {
            self.record_reset(bucket.key, lifetime_ns, now);
        }
        let bucket = self.location(bucket);
        let Some(granted) = state.limit(bucket.limit).filter(|_| !self.pending.is_removing(bucket.limit)) else {
            return;
        };
        if !granted.algorithm.is_of_permits() {
            // A bucket without a location is already full.
            if self.inline_limits.table_of(bucket.key).is_none() {
                return;
            }
            self.inline_limits.locations.insert(bucket.key, Location { limit: bucket.limit, since: now.plus(1) });
        }
        self.pending.reset(bucket);
        if let Some((_, usage)) = self.limits.load(state, bucket.limit) {
            usage.reset(granted, bucket.key, now);
        }
        self.void_receipts(bucket, granted, now);
    }

    /// The bucket under a base key, if it has usage of a limit with the same period.
    fn inherited(&self, state: &State, base: Key, algorithm: Algorithm) -> Option<BucketId> {
        let limit = self.inline_limits.locations.get(base)?.limit;
        (state.algorithm(limit)?.period() == algorithm.period()).then_some(BucketId::new(limit, base))
    }

    /// Gives a bucket the usage of another one. The next entry commits it.
    fn copy_usage(&mut self, state: &State, now: ShardTime, from: BucketId, to: BucketId) {
        let Some(granted) = state.limit(to.limit) else { return };
        let carried = self.carried(state, now, from, (granted, to.key));
        if let Some((_, usage)) = self.limits.load(state, to.limit)
            && carried.len() > 0
            && carried.carry(granted, to.key, (usage, to.key), now)
        {
            self.pending.queue_debt(to);
        }
    }

    /// The usage of `from`, rescaled for another limit and stored under `key`. It is empty if the bucket is full.
    fn carried(&self, state: &State, now: ShardTime, from: BucketId, (limit, key): (&LimitState, Key)) -> LimitUsage {
        let mut carried = LimitUsage::new(limit);
        if let Some(granted) = state.limit(from.limit) {
            let unspent = LimitUsage::new(granted);
            self.limits.get(from.limit).unwrap_or(&unspent).carry(granted, from.key, (&mut carried, key), now);
        }
        carried
    }

    /// Returns the bucket that currently holds the usage of `bucket`.
    pub(super) fn locate_or_insert(&mut self, state: &State, now: ShardTime, bucket: BucketId) -> BucketId {
        let is_of_permits = || state.limit(bucket.limit).is_some_and(|limit| limit.algorithm.is_of_permits());
        if !bucket.limit.is_inline() || is_of_permits() {
            return bucket;
        }
        let here = Location { limit: bucket.limit, since: now };
        let is_gone = |limit| state.limit(limit).is_none() || self.pending.is_removing(limit);
        let location = self.inline_limits.locations.get_or_insert_with(bucket.key, || here);
        if is_gone(location.limit) {
            *location = here;
        }
        BucketId::new(location.limit, bucket.key)
    }

    /// Returns `false` if a request with other parameters has moved the bucket to another table.
    pub(super) fn is_current_location(&self, bucket: BucketId) -> bool {
        !bucket.limit.is_inline()
            || self.inline_limits.locations.get(bucket.key).is_none_or(|location| location.limit == bucket.limit)
    }

    /// Returns whether the bucket has moved since the receipt was issued.
    pub(super) fn was_moved(&self, receipt: &Receipt) -> bool {
        let bucket = receipt.bucket;
        let is_here = |location: &Location| location.limit == bucket.limit && location.since <= receipt.taken;
        bucket.limit.is_inline() && !self.inline_limits.locations.get(bucket.key).is_some_and(is_here)
    }

    /// Removes limits that have no buckets and no requests, and drops the locations of full buckets.
    pub(super) fn sweep_inline(&mut self, state: &State, now: ShardTime) {
        let InlineLimits { retained_until, locations, heirs, proposed_horizons } = &mut self.inline_limits;
        let (limits, pending) = (&self.limits, &self.pending);
        let keys = SWEPT_KEYS.max(locations.len() / SWEPT_PART);
        locations.sweep(keys, |key, location| {
            // A horizon revives ceilings that have passed, so their buckets must not start again in another table.
            let is_granted = state.limit(location.limit).is_some_and(|granted| {
                let has_horizon = granted.inline_horizon().is_some() || proposed_horizons.contains(&location.limit);
                if has_horizon { granted.ceiling(key).is_some() } else { granted.is_live(key, now) }
            });
            let has_spent = || limits.get(location.limit).is_some_and(|usage| usage.has_spent(key, now));
            let has_pending_change = || pending.has_pending_change(BucketId::new(location.limit, key));
            !is_granted && !has_spent() && !has_pending_change()
        });

        heirs.sweep(keys, |_, heirs| heirs.iter().all(|key| locations.get(*key).is_none()));

        let is_empty = |id: &LimitId| {
            let has_none = limits.get(*id).is_none_or(|usage| usage.len() == 0);
            has_none && state.limit(*id).is_some_and(|limit| limit.buckets() == 0)
        };
        let expired = retained_until.iter().filter(|(_, until)| **until <= now).map(|(id, _)| *id);
        let idle: Vec<_> = expired.filter(is_empty).collect();
        if !idle.is_empty() {
            self.pending.remove_inline(idle);
        }
        retained_until.retain(|id, until| *until > now || state.limit(*id).is_some());
    }
}
