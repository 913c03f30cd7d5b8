//! Sums the cluster's traffic from one daily digest to the next.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{TrafficKey, TrafficReport};
use crate::MOST_NAMED;

/// Maximum number of keys in each ranking. Beyond it, keys are evicted as in [`Ranking::add`].
const MAX_KEYS: usize = 512;

/// The cluster's traffic in the period of a digest.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct TrafficSummary {
    /// How long the node was running and counting, in milliseconds.
    pub observed_ms: u64,
    /// Allowed requests.
    pub allowed: u64,
    /// Denied requests.
    pub denied: u64,
    /// Requests that got no decision.
    pub failed: u64,
    /// Estimated request counts of the busiest keys, highest first.
    pub keys: Vec<(TrafficKey, u64)>,
    /// Estimated denial counts of the most denied keys, highest first.
    pub denied_keys: Vec<(TrafficKey, u64)>,
}

/// The traffic since the latest digest, and the summary for that digest.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct DailyTraffic {
    /// The day of the latest digest, as `2026-11-23`.
    day: Option<String>,
    closed: Option<TrafficSummary>,
    /// The running totals. Their keys are filled in when the period closes.
    open: TrafficSummary,
    keys: Ranking,
    denied_keys: Ranking,
}

impl DailyTraffic {
    /// Adds the report of any node.
    pub fn add(&mut self, report: &TrafficReport) {
        self.open.allowed = self.open.allowed.saturating_add(report.allowed);
        self.open.denied = self.open.denied.saturating_add(report.denied);
        self.open.failed = self.open.failed.saturating_add(report.failed);
        self.keys.add(&report.keys);
        self.denied_keys.add(&report.denied_keys);
    }

    /// Extends the observed time.
    pub fn observe(&mut self, span_ms: u64) {
        self.open.observed_ms = self.open.observed_ms.saturating_add(span_ms);
    }

    /// Closes the period if the digest of `day` is new. Returns that digest's summary, if this node has one.
    pub fn close(&mut self, day: &str) -> Option<&TrafficSummary> {
        if self.day.get_or_insert_with(|| day.to_owned()).as_str() < day {
            let Self { open, keys, denied_keys, .. } = std::mem::take(self);
            self.closed = Some(TrafficSummary { keys: keys.top(), denied_keys: denied_keys.top(), ..open });
            self.day = Some(day.to_owned());
        }
        self.closed.as_ref().filter(|_| self.day.as_deref() == Some(day))
    }
}

/// The keys with the highest counts.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
struct Ranking {
    /// Each key with its count, and the value of `floor` when it was added.
    keys: Vec<(TrafficKey, (u64, u64))>,
    /// The highest count that an evicted key may have had.
    floor: u64,
}

impl Ranking {
    /// Adds counts. Eviction is by upper bound, so that a key that starts late in the day can enter a full table.
    fn add(&mut self, counts: &[(TrafficKey, u64)]) {
        let mut keys: BTreeMap<_, _> = self.keys.drain(..).collect();
        for (key, more) in counts {
            let (count, _) = keys.entry(key.clone()).or_insert((0, self.floor));
            *count = count.saturating_add(*more);
        }

        let upper_bound = |(_, (count, missed)): &(TrafficKey, (u64, u64))| count.saturating_add(*missed);
        self.keys.extend(keys);
        self.keys.sort_by_key(|entry| Reverse(upper_bound(entry)));
        self.floor = self.keys.get(MAX_KEYS).map_or(self.floor, upper_bound);
        self.keys.truncate(MAX_KEYS);
    }

    fn top(mut self) -> Vec<(TrafficKey, u64)> {
        self.keys.sort_by_key(|(_, (count, _))| Reverse(*count));
        self.keys.into_iter().take(MOST_NAMED).map(|(key, (count, _))| (key, count)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> TrafficKey {
        TrafficKey { key: name.to_owned(), ..TrafficKey::default() }
    }

    #[test]
    fn each_report_counts_in_one_digest_and_retries_get_the_same_summary() {
        let mut daily = DailyTraffic::default();
        let report = TrafficReport { allowed: 5, denied: 2, keys: vec![(key("a"), 7)], ..TrafficReport::default() };
        for (day, expected) in [
            ("2026-11-22", None),
            ("2026-11-23", Some((10, 4, 14))),
            ("2026-11-23", Some((10, 4, 14))),
            ("2026-11-22", None),
            ("2026-11-24", Some((15, 6, 21))),
        ] {
            daily.add(&report);
            assert_eq!(daily.close(day).map(|sum| (sum.allowed, sum.denied, sum.keys[0].1)), expected, "{day}");
        }
    }

    #[test]
    fn late_key_enters_a_full_ranking() {
        let mut ranking = Ranking::default();
        ranking.add(&(0..2 * MAX_KEYS).map(|number| (key(&number.to_string()), 50)).collect::<Vec<_>>());
        (0..10).for_each(|_| ranking.add(&[(key("late"), 10)]));
        assert_eq!(ranking.keys.len(), MAX_KEYS);
        assert_eq!(ranking.top()[0], (key("late"), 100));
    }
}
