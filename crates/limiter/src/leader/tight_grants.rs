//! Sets a budget's grants to its usage plus its demand, so that a crash loses at most `max_loss` beyond that.
//!
//! The entry that records a settlement also lowers the grant, which makes an acknowledged refund durable.
//! A counter's grant also follows its usage in both directions.

use super::allowances::Headroom;
use super::bucket_grants::BucketGrants;
use super::counters::Counter;
use super::limit_usage::LimitUsage;
use super::options::LeaderOptions;
use super::pending_grants::{GrantRequest, PendingGrants};
use super::{token_buckets, windows};
use crate::gcra::Ticks;
use crate::window::{SliceGrant, WindowRule, WindowUsage};
use crate::{Grants, Pace, ShardTime};

/// The log entry that is being built.
pub(super) struct TightGrants<'a> {
    pub(super) grants: &'a mut Grants,
    pub(super) pending: &'a mut PendingGrants,
    pub(super) options: &'a LeaderOptions,
    /// The horizon once the entry has committed.
    pub(super) covered: ShardTime,
    pub(super) now: ShardTime,
}

impl TightGrants<'_> {
    /// Raises or lowers a bucket's grants. Without a `request`, it only removes an excess.
    pub(super) fn fit(&mut self, usage: &mut LimitUsage, bucket: &BucketGrants<'_>, request: Option<GrantRequest>) {
        // The bucket stays in memory, or its new grants would count as spent.
        let key = bucket.id.key;
        match usage {
            LimitUsage::Paced(algorithm, arrivals, _) => {
                let Some(pace) = algorithm.pace() else { return };
                let arrival = arrivals.get(pace, key).unwrap_or_else(|| pace.ticks(bucket.granted.start(key)));
                arrivals.set(pace, key, arrival);
                self.fit_ceiling(pace, arrival, bucket, request);
            }
            LimitUsage::Windowed(algorithm, usages) => {
                let Some(rule) = WindowRule::of(algorithm) else { return };
                let used = usages.expand(rule, key, bucket.slices());
                used.prune(self.now);
                if let WindowRule::Counter(quota, expiry) = rule {
                    self.fit_counter(Counter { quota, expiry }, used, bucket, request);
                } else {
                    self.fit_slices(rule, used, bucket, request);
                }
            }
            LimitUsage::Permits => {}
        }
    }

    fn fit_ceiling(&mut self, pace: Pace, arrival: Ticks, bucket: &BucketGrants<'_>, request: Option<GrantRequest>) {
        let headroom @ Headroom { max_units, .. } = bucket.headroom;
        let present = bucket.ceiling().unwrap_or(ShardTime::MIN);
        let ceiling = match request {
            Some(request) if request.units > 0 || max_units > 0 && !request.needs_only_usage => {
                token_buckets::with_headroom(
                    pace,
                    arrival,
                    (request.units, request.usable_ns),
                    headroom,
                    self.options,
                    self.now,
                )
            }
            Some(_) => pace.at(arrival),
            None => pace.at(pace.end(arrival, pace.ticks(self.now), max_units)).min(present),
        };

        // The horizon covers at most a burst, and a debt can exceed that.
        if ceiling != present
            && (ceiling.max(present) > self.covered || request.is_some_and(|request| request.is_in_debt))
        {
            self.grants.ceilings.push((bucket.id, ceiling));
            let spendable = pace.at(pace.ticks(ceiling) + self.deducted(bucket, None)).plus(-1).max(ceiling);
            self.pending.note_trim(bucket.id, spendable);
        }
    }

    fn fit_slices(
        &mut self,
        rule: WindowRule,
        used: &WindowUsage,
        bucket: &BucketGrants<'_>,
        request: Option<GrantRequest>,
    ) {
        let slices = windows::tight_slices(rule, used, request, bucket, self.options.commit_ns, self.now);
        if slices.is_empty() {
            return;
        }
        self.grants.slices.extend(slices.iter().map(|slice| (bucket.id, *slice)));
        let spendable = |slice: SliceGrant| {
            let deducted = u64::try_from(self.deducted(bucket, Some(slice.start))).unwrap_or(0);
            SliceGrant { units: slice.units.saturating_add(deducted), ..slice }
        };
        let spendable = slices.into_iter().map(spendable).collect();
        self.pending.note_lowered_slices(bucket.id, spendable);
    }

    fn fit_counter(
        &mut self,
        counter: Counter,
        used: &WindowUsage,
        bucket: &BucketGrants<'_>,
        request: Option<GrantRequest>,
    ) {
        let Some(grant) = counter.grant_for(used.count(self.now), request, bucket, self.options.commit_ns, self.now)
        else {
            return;
        };
        self.grants.slices.push((bucket.id, grant));

        // Until the commit, a hit must fit both grants.
        match bucket.slices() {
            [present] if grant.end < present.end => {
                self.pending.note_lowered_slices(bucket.id, vec![SliceGrant { units: 0, ..grant }])
            }
            [present] if grant.units < present.units => self.pending.note_lowered_slices(bucket.id, vec![grant]),
            _ => {}
        }
    }

    /// The refunds that the new grant already excludes. While it is in flight, decisions must not deduct them again.
    fn deducted(&self, bucket: &BucketGrants<'_>, slice: Option<ShardTime>) -> i128 {
        self.pending.withheld.amount(bucket.id, bucket.granted.generation, slice).unwrap_or(0)
    }
}
