//! Measures the spent share of budgets for the alert evaluator, and checks whether those that denied calls have recovered.
//!
//! A bucket's usage includes open reservations, most of which will be refunded. A survey therefore reads the buckets,
//! and then subtracts the most that each node's calls have held since the previous survey, and what provider batches hold.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use tollgate_alerts::{Cutoffs, Labels, Values};
use tollgate_limiter::{BucketStatus, Matched};
use tollgate_metadata::view::View;
use tollgate_peers::messaging::client::Peers;
use tollgate_peers::messaging::wire::Request;
use tollgate_raft::NodeId;
use tollgate_router::router::Router;

use super::budget_holds::BudgetHolds;
use super::budget_labels::bucket_of;
use crate::meter::Meter;

/// Maximum concurrent bucket reads, which leaves the shards' queues to requests.
const CONCURRENT_READS: usize = 64;

/// Maximum number of idle buckets that stay in the survey without a firing alert.
const MAX_PENDING: usize = 10_000;

/// Timeout of a node's report.
const TIMEOUT: Duration = Duration::from_secs(1);

/// One round of measurements.
pub(super) struct BudgetSurvey {
    pub(super) router: Arc<Router>,
    pub(super) view: Arc<View>,
    pub(super) peers: Arc<Peers>,
    pub(super) holds: Arc<BudgetHolds>,
    pub(super) meter: Arc<Meter>,
    pub(super) nodes: Vec<NodeId>,
    /// The buckets that the previous survey selected.
    pub(super) buckets: BTreeSet<Labels>,
    /// The buckets with a firing alert, and the highest percentage at which one fired.
    pub(super) firing: BTreeMap<Labels, f64>,
    /// The lowest percentage above which a rule fires.
    pub(super) threshold: f64,
    pub(super) cutoffs: Cutoffs,
}

/// The result of a survey.
#[derive(Debug, Default)]
pub(super) struct SurveyResult {
    /// The spent percentage of each bucket.
    pub(super) values: Values,
    /// The buckets for the next survey: those in use, and those that may be above the threshold.
    pub(super) next: BTreeSet<Labels>,
    /// The buckets that are still cut off.
    pub(super) cutoffs: Cutoffs,
}

struct Reading<'a> {
    labels: &'a Labels,
    matched: Matched,
    status: Option<BucketStatus>,
}

impl BudgetSurvey {
    pub(super) async fn run(mut self) -> SurveyResult {
        self.buckets.extend(self.firing.keys().cloned());
        let spend = self.measure_spend().await;

        let cut_off = self.read_buckets(self.cutoffs.buckets()).await.into_iter();
        let remaining = cut_off.map(|bucket| (bucket.labels.clone(), bucket.status.map(|it| it.remaining))).collect();
        self.cutoffs.update(&remaining);
        SurveyResult { cutoffs: self.cutoffs, ..spend }
    }

    async fn measure_spend(&self) -> SurveyResult {
        let statuses = self.read_buckets(self.buckets.iter()).await;
        let (held, is_complete) = self.collect_holds().await;
        let percent = |labels: &Labels, status: BucketStatus, in_batches: u64| {
            let held = held.get(labels).copied().unwrap_or(0).saturating_add(in_batches);
            spent_percent(status, held, self.firing.get(labels).copied().unwrap_or(0.0))
        };

        // Only a bucket that would fire is worth a query to the job groups. A provider batch may end meanwhile, so
        // the bucket is read again afterwards.
        let is_high = |bucket: &&Reading<'_>| {
            let warns_at = bucket.matched.limit.warn_at.first().map_or(f64::INFINITY, |lowest| f64::from(*lowest));
            let percent = bucket.status.map(|status| percent(bucket.labels, status, 0));
            percent.is_some_and(|percent| percent > self.threshold || percent >= warns_at)
        };
        let high: Vec<_> = statuses.iter().filter(is_high).collect();
        let in_batches = self.held_by_provider_batches(&high).await;
        let later = self.read_buckets(high.iter().map(|bucket| bucket.labels)).await;
        let later: BTreeMap<_, _> = later.into_iter().map(|bucket| (bucket.labels, bucket.status)).collect();

        let mut surveyed = SurveyResult::default();
        for Reading { labels, matched, status } in statuses {
            let value = status.filter(|_| is_complete).and_then(|status| match later.get(labels) {
                None => Some(percent(labels, status, 0)),
                Some(later) => {
                    let without_batches = percent(labels, status, *in_batches.get(labels)?);
                    Some(without_batches.min(spent_percent((*later)?, 0, 0.0)))
                }
            });
            if let Some((status, value)) = status.zip(value).filter(|_| held.contains_key(labels)) {
                self.meter.watch_budget(&matched, labels, status, value);
            }
            if value.is_none_or(|value| value > self.threshold) && surveyed.next.len() < MAX_PENDING {
                surveyed.next.insert(labels.clone());
            }
            surveyed.values.insert(labels.clone(), value);
        }
        surveyed.next.extend(held.into_keys());
        surveyed
    }

    /// Reads the buckets whose budgets still exist. The status is `None` if the shard does not respond.
    async fn read_buckets<'a>(&self, buckets: impl Iterator<Item = &'a Labels>) -> Vec<Reading<'a>> {
        let limits = self.router.limits();
        let buckets: Vec<_> =
            buckets.filter_map(|labels| Some((labels, bucket_of(labels, &limits, &self.view)?))).collect();
        let mut readings = Vec::new();
        for chunk in buckets.chunks(CONCURRENT_READS) {
            let reads: Vec<_> = chunk.iter().map(|(_, matched)| self.router.peek(matched.clone())).collect();
            for ((labels, matched), status) in chunk.iter().zip(join_all(reads).await) {
                readings.push(Reading { labels, matched: matched.clone(), status: status.ok().flatten() });
            }
        }
        readings
    }

    /// Returns the units that provider batches hold in each bucket, or nothing if a job group does not respond.
    async fn held_by_provider_batches<'a>(&self, buckets: &[&Reading<'a>]) -> BTreeMap<&'a Labels, u64> {
        let Some(batches) = self.holds.provider_batches.get().and_then(Weak::upgrade) else { return BTreeMap::new() };
        let keys: Vec<_> = buckets.iter().map(|bucket| bucket.matched.bucket.key).collect();
        let held = batches.held(&keys).await.unwrap_or_default();
        buckets.iter().map(|bucket| bucket.labels).zip(held).collect()
    }

    /// Sums the holds of all live nodes, and returns whether each one responded. A dead node's reservations are spent.
    async fn collect_holds(&self) -> (BTreeMap<Labels, u64>, bool) {
        let request = Request::BudgetHolds;
        let others = self.nodes.iter().filter(|node| **node != self.peers.me() && self.peers.is_alive(**node));
        let calls: Vec<_> =
            others.map(|node| self.peers.call::<Vec<(Labels, u64)>>(*node, &request, TIMEOUT)).collect();
        let reports = join_all(calls).await;

        let (mut held, is_complete) = (BTreeMap::<_, u64>::new(), reports.iter().all(Result::is_ok));
        for (labels, units) in reports.into_iter().flatten().flatten().chain(self.holds.report()) {
            let sum = held.entry(labels).or_default();
            *sum = sum.saturating_add(units);
        }
        (held, is_complete)
    }
}

/// The percentage that is spent for certain. Reservations neither fire an alert nor resolve one that `fired_at` a value.
fn spent_percent(status: BucketStatus, held: u64, fired_at: f64) -> f64 {
    let used = status.limit.saturating_sub(status.remaining);
    let percent = |units: u64| units as f64 * 100.0 / status.limit.max(1) as f64;
    fired_at.clamp(percent(used.saturating_sub(held)), percent(used))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_neither_fire_nor_resolve_an_alert() {
        for (remaining, held, fired_at, expected) in
            [(5, 90, 0.0, 5.0), (5, 30, 81.0, 81.0), (5, 0, 81.0, 95.0), (60, 10, 81.0, 40.0)]
        {
            let status = BucketStatus { limit: 100, remaining, retry_after_ns: 0, reset_after_ns: 0 };
            assert_eq!(spent_percent(status, held, fired_at), expected);
        }
    }
}
