//! Sets a bucket's grants to its usage plus its advance. Every grant of a bucket is raised and lowered here.
//!
//! # Invariants
//!
//! - Grants are sized from the usage at the proposal, and never fall below it.
//! - A lower grant is noted in `pending`, so nothing beyond it is spent while it is in flight.
//! - The entry that records a durable receipt's settlement also lowers its grant, which makes an acknowledged refund durable.

use super::counters::Counter;
use super::limit_usage::LimitUsage;
use super::options::LeaderOptions;
use super::pending_grants::{GrantRequest, PendingGrants};
use super::window_usages::units_granted;
use super::{token_buckets, windows};
use crate::gcra::Ticks;
use crate::state::LimitState;
use crate::window::{SliceGrant, WindowRule, WindowUsage};
use crate::{BucketId, Grants, Pace, ShardTime};

/// One bucket in the log entry that is being built.
pub(super) struct Fitting<'a> {
    pub(super) grants: &'a mut Grants,
    pub(super) pending: &'a mut PendingGrants,
    pub(super) options: &'a LeaderOptions,
    pub(super) now: ShardTime,
    pub(super) bucket: BucketId,
    pub(super) granted: &'a LimitState,
    /// The bucket's horizon once the entry has committed.
    pub(super) covered: ShardTime,
    /// The units to grant beyond the usage.
    pub(super) advance: u64,
    /// Without a request, no grant rises.
    pub(super) request: Option<GrantRequest>,
}

impl<'a> Fitting<'a> {
    /// Adds the bucket's new grants to the entry. Returns whether its grants may then exceed its usage.
    pub(super) fn fit(&mut self, usage: &mut LimitUsage) -> bool {
        let key = self.bucket.key;

        // An absent bucket has spent all its grants. It stays in memory from here on, or its new ones would count too.
        if self.request.is_none() && usage.mark(key).is_none() {
            return false;
        }
        match usage {
            LimitUsage::Paced(algorithm, arrivals, _) => {
                let Some(pace) = algorithm.pace() else { return false };
                let arrival = arrivals.get(pace, key).unwrap_or_else(|| pace.ticks(self.granted.start(key)));
                arrivals.set(pace, key, arrival);
                self.fit_ceiling(pace, arrival)
            }
            LimitUsage::Windowed(algorithm, usages) => {
                let Some(rule) = WindowRule::of(algorithm) else { return false };
                let used = usages.expand(rule, key, self.slices());
                used.prune(self.now);
                match rule {
                    WindowRule::Counter(quota, expiry) => self.fit_counter(Counter { quota, expiry }, used),
                    WindowRule::Sliding(_) | WindowRule::Fixed(..) | WindowRule::Own(..) => self.fit_slices(rule, used),
                }
            }
            LimitUsage::Permits => false,
        }
    }

    /// The bucket's committed slices, unless this entry resets it.
    fn slices(&self) -> &'a [SliceGrant] {
        if self.pending.is_resetting(self.bucket) { &[] } else { self.granted.slices(self.bucket.key) }
    }

    fn fit_ceiling(&mut self, pace: Pace, arrival: Ticks) -> bool {
        let present = self.granted.ceiling(self.bucket.key).filter(|_| !self.pending.is_resetting(self.bucket));
        let present = present.unwrap_or(ShardTime::MIN);
        let ceiling = token_buckets::ceiling_for(pace, arrival, self.advance, self.options, self.now);
        let is_needed = match self.request {
            // The horizon covers at most a burst, and a debt can exceed that.
            Some(request) => ceiling != present && (ceiling.max(present) > self.covered || request.is_in_debt),
            None => ceiling < present && present > self.covered.max(self.now),
        };
        if is_needed {
            self.grants.ceilings.push((self.bucket, ceiling));
            if ceiling < present {
                let spendable = pace.at(pace.ticks(ceiling) + self.deducted(None)).plus(-1).max(ceiling);
                self.pending.note_lowered_ceiling(self.bucket, spendable);
            }
        }
        let ceiling = if is_needed { ceiling } else { present };
        ceiling > pace.at(arrival).max(self.now)
    }

    fn fit_slices(&mut self, rule: WindowRule, used: &WindowUsage) -> bool {
        let present = self.slices();
        let changes = windows::changed_slices(rule, used, present, self);
        let is_lower = |slice: &&SliceGrant| slice.units < units_granted(present, slice.start);
        let spendable = |slice: &SliceGrant| {
            let deducted = u64::try_from(self.deducted(Some(slice.start))).unwrap_or(0);
            SliceGrant { units: slice.units.saturating_add(deducted), ..*slice }
        };
        let lowered = changes.iter().filter(is_lower).map(spendable).collect();
        self.pending.note_lowered_slices(self.bucket, lowered);
        self.grants.slices.extend(changes.into_iter().map(|slice| (self.bucket, slice)));
        self.advance > 0
    }

    fn fit_counter(&mut self, counter: Counter, used: &WindowUsage) -> bool {
        let present = self.slices().first().copied().filter(|grant| grant.end > self.now);
        let count = used.count(self.now);
        let Some(grant) = counter.grant_for(count, present, self) else { return false };
        if Some(grant) != present {
            self.grants.slices.push((self.bucket, grant));
        }

        // Until the commit, a hit must fit both grants.
        let lowered = match present {
            Some(present) if grant.end < present.end => vec![SliceGrant { units: 0, ..grant }],
            Some(present) if grant.units < present.units => vec![grant],
            _ => Vec::new(),
        };
        self.pending.note_lowered_slices(self.bucket, lowered);
        grant.units > 0 && count.is_none_or(|count| (count.units, count.until) != (grant.units, grant.end))
    }

    /// The refunds that the new grant already excludes. While it is in flight, decisions must not deduct them again.
    fn deducted(&self, slice: Option<ShardTime>) -> i128 {
        self.pending.withheld.amount(self.bucket, self.granted.generation, slice).unwrap_or(0)
    }
}
