//! Combines the reports of the nodes into cluster-wide values.

use std::collections::BTreeMap;

use tollgate_alerts::sample::{Requests, quantile_ms};
use tollgate_api::{DecisionRates, KeyDenials, LimitDenials, MemberStatus};
use tollgate_node::NodeId;

use super::node_report::{NodeReport, RECENT_S};

/// Maximum length of each ranking in the overview.
pub(super) const TOP: usize = 10;

pub(super) type Reports = [(NodeId, NodeReport)];

/// Sums counts and latency histograms. Percentiles cannot be averaged, so they are computed from the sum.
pub(super) fn sum<'a>(parts: impl Iterator<Item = &'a Requests>) -> Requests {
    let mut sum = Requests::default();
    parts.for_each(|part| sum.add(part));
    sum
}

pub(super) fn rates(requests: &Requests, span_s: usize) -> DecisionRates {
    let rate = |count: u64| rounded(count as f64 / span_s as f64);
    DecisionRates {
        allowed: rate(requests.allowed),
        denied: rate(requests.denied),
        failed: rate(requests.failed),
        degraded: rate(requests.degraded),
        p50_ms: quantile_ms(&requests.latencies, 0.5).map(rounded),
        p99_ms: quantile_ms(&requests.latencies, 0.99).map(rounded),
    }
}

/// Rounds to three decimals, which keeps responses short.
pub(super) fn rounded(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}

pub(super) fn status(report: &NodeReport, all: &Reports) -> MemberStatus {
    let lag = |(group, own): (&u32, &u64)| {
        let indexes = all.iter().filter_map(|(_, other)| other.applied.get(group));
        indexes.max().map_or(0, |newest| newest.saturating_sub(*own))
    };
    MemberStatus {
        version: report.version.clone(),
        uptime_s: report.uptime_s,
        ready: report.is_ready,
        problem: report.problem.clone(),
        rates: rates(&report.recent, RECENT_S),
        disk_fill: report.disk_fill.map(rounded),
        disk_healthy: report.is_disk_healthy,
        buckets: report.buckets,
        bucket_bytes: report.bucket_bytes,
        lag_entries: report.applied.iter().map(lag).max().unwrap_or(0),
    }
}

pub(super) fn denied_limits(reports: &Reports) -> Vec<LimitDenials> {
    let limits = reports.iter().flat_map(|(_, report)| &report.denied_limits);
    let top = top(limits.map(|(name, denials)| (name.as_str(), *denials)));
    top.map(|(name, denials)| LimitDenials { name: name.to_owned(), denials }).collect()
}

pub(super) fn denied_keys(reports: &Reports) -> Vec<KeyDenials> {
    let keys = reports.iter().flat_map(|(_, report)| &report.denied_keys);
    let top = top(keys.map(|denied| ((denied.limit.as_str(), denied.key.as_str()), denied.denials)));
    top.map(|((limit, key), denials)| KeyDenials { limit: limit.to_owned(), key: key.to_owned(), denials }).collect()
}

/// Sums the counts by key, and returns the largest sums in descending order.
fn top<K: Copy + Ord>(counts: impl Iterator<Item = (K, u64)>) -> impl Iterator<Item = (K, u64)> {
    let mut sums = BTreeMap::<K, u64>::new();
    counts.for_each(|(key, count)| *sums.entry(key).or_default() += count);
    let take_largest = move || {
        let key = *sums.iter().rev().max_by_key(|(_, sum)| **sum)?.0;
        sums.remove_entry(&key)
    };
    std::iter::from_fn(take_largest).take(TOP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_weigh_nodes_by_their_traffic() {
        let [mut busy, mut slow] = [Requests::default(); 2];
        (busy.latencies[0], slow.latencies[13]) = (1_000, 1);
        assert!(rates(&sum([busy, slow].iter()), 1).p99_ms.is_some_and(|p99_ms| p99_ms <= 0.025));
    }

    #[test]
    fn rankings_use_the_sum_over_all_nodes() {
        let counts = [("c", 3), ("spread", 2), ("b", 3), ("spread", 2)];
        assert_eq!(top(counts.into_iter()).collect::<Vec<_>>(), [("spread", 4), ("b", 3), ("c", 3)]);
        assert_eq!(top((0..100).map(|key| (key, 1))).count(), TOP);
    }

    #[test]
    fn lag_compares_only_replicas_of_the_same_group() {
        let report = |applied: [(u32, u64); 2]| (1, NodeReport { applied: applied.into(), ..NodeReport::default() });
        let all = [report([(0, 10), (1, 500)]), report([(0, 7), (2, 3)]), report([(0, 9), (1, 480)])];
        assert_eq!(all.each_ref().map(|(_, report)| status(report, &all).lag_entries), [0, 3, 20]);
    }
}
