//! Tracks the budget buckets that this node's calls use, and the units that they have reserved but not settled.

mod watches;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tollgate_alerts::Labels;
use tollgate_limiter::{BucketId, Key, LimitId, Limits, Matched};
use tollgate_router::request::Request;

use self::watches::Watches;
pub(crate) use self::watches::{QueuedSpend, WATCH_LIFETIME};
use super::budget_labels::labels_of;

/// Beyond this many buckets, one is tracked only while it has calls in flight.
const MAX_BUCKETS: usize = 4_096;

/// An idle bucket stays in this many reports, so that its alert fires even if the evaluator changes meanwhile.
const IDLE_REPORTS: u32 = 8;

/// Maximum number of denying buckets in one sample. The others are reported after their next denial.
const MAX_DENIALS: usize = 256;

/// The reservations of provider batches, which the job groups store.
pub(crate) trait BatchHolds: Send + Sync {
    /// Returns the units that are held in each bucket, or `None` if a job group does not respond.
    fn held<'a>(&'a self, keys: &'a [Key]) -> BoxFuture<'a, Option<Vec<u64>>>;
}

/// The open budget reservations of one node.
#[derive(Debug, Default)]
pub struct BudgetHolds {
    /// The node's region; empty if it has none.
    region: String,
    /// A new limit with a deleted one's name has the same keys, but not its reservations.
    limits: Arc<ArcSwap<Limits>>,
    buckets: Mutex<BTreeMap<Key, Held>>,
    /// Locked after the buckets.
    watches: Mutex<Watches>,
    /// The buckets that have denied a call since the last sample, each with the units that the call needed.
    denials: Mutex<BTreeMap<Labels, u64>>,
    /// Set once the node has started.
    pub(crate) provider_batches: OnceLock<Weak<dyn BatchHolds>>,
}

#[derive(Debug, Default)]
struct Held {
    limit: Option<LimitId>,
    labels: Labels,
    /// Wide enough that no sum of reservations overflows.
    units: u128,
    /// The most units since the last report.
    peak: u128,
    /// Reports since the bucket was last used.
    idle_reports: u32,
}

/// Counts one call's reserved units until it is dropped.
#[derive(Debug)]
pub struct BudgetHold {
    units: Vec<(BucketId, u64)>,
    all: Arc<BudgetHolds>,
}

impl BudgetHolds {
    pub(crate) fn new(region: String, limits: Arc<ArcSwap<Limits>>) -> Self {
        Self { region, limits, ..Self::default() }
    }

    /// Submits a request's `budgets` for alerting. `reserved` returns its amount of a unit, which is 0 after a denial.
    /// Keep the result until the reservation is settled.
    pub fn add(
        self: &Arc<Self>,
        request: &Request<'_>,
        budgets: &[Matched],
        reserved: impl Fn(&str) -> u64,
    ) -> BudgetHold {
        let add = |Matched { bucket, limit, .. }: &Matched| {
            let (labels, units) = (
                labels_of(bucket.limit, limit, &self.region, request.prefix, request.labels_for(limit)),
                reserved(limit.unit.as_str()),
            );
            let mut all = self.buckets.lock();
            let held = all.entry(bucket.key).or_default();
            let limit = Some(bucket.limit);
            if held.limit != limit {
                *held = Held::default();
            }
            let total = held.units + u128::from(units);
            *held = Held { limit, labels, units: total, peak: held.peak.max(total), idle_reports: 0 };
            self.watches.lock().add(bucket.key, units);
            (*bucket, units)
        };
        BudgetHold { units: budgets.iter().map(add).collect(), all: Arc::clone(self) }
    }

    /// Reports that a budget has denied a call that `needed` this many units, and that no refund would change that.
    pub fn report_denial(&self, request: &Request<'_>, Matched { bucket, limit, .. }: &Matched, needed: u64) {
        let labels = labels_of(bucket.limit, limit, &self.region, request.prefix, request.labels_for(limit));
        let mut denials = self.denials.lock();
        if denials.len() < MAX_DENIALS {
            denials.insert(labels, needed);
        }
    }

    pub(crate) fn take_denials(&self) -> BTreeMap<Labels, u64> {
        std::mem::take(&mut self.denials.lock())
    }

    /// The units that this node's calls hold in a bucket.
    pub fn of(&self, key: Key) -> u64 {
        self.units(self.buckets.lock().get(&key))
    }

    fn units(&self, held: Option<&Held>) -> u64 {
        let is_current = |held: &&Held| held.limit.is_some_and(|id| self.limits.load().with_id(id).is_some());
        held.filter(is_current).map_or(0, |held| held.units.try_into().unwrap_or(u64::MAX))
    }

    /// Returns the buckets used lately, each with the most units held since the last report.
    pub(crate) fn report(&self) -> Vec<(Labels, u64)> {
        let mut report = Vec::new();
        self.buckets.lock().retain(|_, held| {
            report.push((held.labels.clone(), held.peak.try_into().unwrap_or(u64::MAX)));
            held.peak = held.units;
            held.idle_reports += u32::from(held.units == 0);
            held.idle_reports < IDLE_REPORTS
        });
        report
    }
}

impl Drop for BudgetHold {
    fn drop(&mut self) {
        let mut all = self.all.buckets.lock();
        for (BucketId { limit, key }, units) in &self.units {
            let Some(held) = all.get_mut(key).filter(|held| held.limit == Some(*limit)) else { continue };
            held.units -= u128::from(*units);
            if held.units == 0 && all.len() > MAX_BUCKETS {
                all.remove(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tollgate_limiter::Receipt;

    use super::*;

    fn hold(all: &Arc<BudgetHolds>, bits: u128, units: u64) -> BudgetHold {
        let bucket = Receipt::of_nothing(Key::from_bits(bits)).bucket;
        all.buckets.lock().insert(
            bucket.key,
            Held { limit: Some(bucket.limit), units: units.into(), peak: units.into(), ..Held::default() },
        );
        BudgetHold { units: vec![(bucket, units)], all: Arc::clone(all) }
    }

    #[test]
    fn a_settled_bucket_is_reported_eight_more_times_and_its_peak_once() {
        let all = Arc::<BudgetHolds>::default();
        let held = hold(&all, 1, 5);
        let reports = || (0..20).flat_map(|_| all.report()).map(|(_, units)| units).collect::<Vec<_>>();
        assert_eq!(reports(), [5; 20]);
        drop(held);
        assert_eq!(reports(), [5, 0, 0, 0, 0, 0, 0, 0]);
    }

    #[test]
    fn idle_buckets_are_bounded() {
        let all = Arc::<BudgetHolds>::default();
        drop((1..5_000).map(|bits| hold(&all, bits, 5)).collect::<Vec<_>>());
        assert_eq!(all.report().len(), MAX_BUCKETS);
    }
}
