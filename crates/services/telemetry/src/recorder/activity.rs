//! Aggregates records by limit, time and bucket, and merges the results of several nodes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use serde::{Deserialize, Serialize};
use tollgate_api::{DecisionCounts, DecisionSeries, KeyActivity, LimitActivity, VerdictRates};
use tollgate_text::redact;

use super::record::{LimitRecord, Record};

/// Length of a step of a series, in seconds.
pub(super) const STEP_S: u32 = 5;

/// The number of latest steps over which rates are averaged.
const RATE_STEPS: u32 = 2;

/// A node reports this multiple of the requested limits and keys, because its ranking differs from the cluster's.
const SURPLUS: usize = 2;

/// The scope and size of an activity report.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct ActivityQuery {
    /// The limits to report; empty for the most active ones.
    pub(super) names: BTreeSet<String>,
    /// The prefix under which every node reports a bucket that spans prefixes.
    pub(super) shared_prefix: String,
    pub(super) steps: u32,
    pub(super) max_limits: usize,
    pub(super) max_keys: usize,
}

/// One limit's verdict, and the record that it belongs to.
type Entry<'a> = (&'a Record, &'a LimitRecord);

impl ActivityQuery {
    /// Aggregates one node's records, which come newest first and are complete for the `known_s` seconds before `now_us`.
    pub(super) fn summarize(
        &self,
        records: &mut dyn Iterator<Item = &Record>,
        now_us: i64,
        known_s: f64,
    ) -> Vec<LimitActivity> {
        let mut limits: BTreeMap<&str, (DecisionCounts, Vec<Entry<'_>>)> = BTreeMap::new();
        for record in records {
            for limit in &record.limits {
                if self.names.is_empty() || self.names.contains(limit.name.as_str()) {
                    let (total, entries) = limits.entry(limit.name.as_str()).or_default();
                    total.include(limit.outcome.times(record.weight));
                    entries.push((record, limit));
                }
            }
        }

        let limits = top(limits.into_iter().collect(), self.max_limits * SURPLUS, |(_, (total, _))| *total);
        let describe = |(name, (total, entries)): (&str, (DecisionCounts, Vec<Entry<'_>>))| {
            let steps = self.count_steps(&entries, now_us);
            LimitActivity {
                name: name.to_owned(),
                total,
                per_second: rates(&steps, known_s),
                series: DecisionSeries::of_steps(&steps),
                keys: top_keys(&entries, &self.shared_prefix, self.max_keys * SURPLUS),
            }
        };
        limits.into_iter().map(describe).collect()
    }

    fn count_steps(&self, entries: &[Entry<'_>], now_us: i64) -> Vec<DecisionCounts> {
        let mut steps = vec![DecisionCounts::default(); self.steps as usize];
        for (record, limit) in entries {
            let age = usize::try_from((now_us - record.at_us) / (i64::from(STEP_S) * 1_000_000)).unwrap_or(0);
            if let Some(step) = steps.get_mut(age) {
                step.include(limit.outcome.times(record.weight));
            }
        }
        steps.reverse();
        steps
    }

    /// Sums the reports of all nodes. Also returns whether limits were omitted.
    pub(super) fn merge(&self, reports: Vec<Vec<LimitActivity>>) -> (Vec<LimitActivity>, bool) {
        let mut limits: Vec<LimitActivity> = Vec::new();
        for limit in reports.into_iter().flatten() {
            match limits.binary_search_by(|other| other.name.cmp(&limit.name)) {
                Ok(index) => add(&mut limits[index], limit),
                Err(index) => limits.insert(index, limit),
            }
        }
        let is_truncated = limits.len() > self.max_limits;
        let trim =
            |limit: LimitActivity| LimitActivity { keys: top(limit.keys, self.max_keys, |key| key.total), ..limit };
        (top(limits, self.max_limits, |limit| limit.total).into_iter().map(trim).collect(), is_truncated)
    }
}

fn rates(steps: &[DecisionCounts], known_s: f64) -> VerdictRates {
    let mut recent = DecisionCounts::default();
    steps.iter().rev().take(RATE_STEPS as usize).for_each(|step| recent.include(*step));
    let rate = |count: u64| count as f64 / known_s.clamp(1.0, f64::from(RATE_STEPS * STEP_S));
    VerdictRates {
        allowed: rate(recent.allowed),
        denied: rate(recent.denied),
        shadow_denied: rate(recent.shadow_denied),
    }
}

fn top_keys(entries: &[Entry<'_>], shared_prefix: &str, count: usize) -> Vec<KeyActivity> {
    let mut keys = BTreeMap::new();
    for entry @ (record, limit) in entries {
        let prefix = if limit.spans_prefixes { "" } else { record.prefix() };
        // Comparing hashes first avoids a cache miss for each string in the search path.
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&*limit.key);
        let (total, _) = keys.entry((hash, &*limit.key, prefix)).or_insert((DecisionCounts::default(), *entry));
        total.include(limit.outcome.times(record.weight));
    }
    let describe = |(total, (record, limit)): (DecisionCounts, Entry<'_>)| KeyActivity {
        prefix: if limit.spans_prefixes { shared_prefix } else { record.prefix() }.to_owned(),
        labels: limit
            .labels()
            .map(|(name, value)| (name.to_owned(), redact(name, value, limit.is_configured())))
            .collect(),
        total,
        last_ms: record.at_us / 1_000,
        limit: limit.capacity,
        remaining: limit.remaining,
    };
    top(keys.into_values().collect(), count, |(total, _)| *total).into_iter().map(describe).collect()
}

fn add(sum: &mut LimitActivity, other: LimitActivity) {
    sum.total.include(other.total);
    sum.per_second.allowed += other.per_second.allowed;
    sum.per_second.denied += other.per_second.denied;
    sum.per_second.shadow_denied += other.per_second.shadow_denied;

    let add_column =
        |sums: &mut [u64], counts: &[u64]| sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
    add_column(&mut sum.series.allowed, &other.series.allowed);
    add_column(&mut sum.series.denied, &other.series.denied);
    add_column(&mut sum.series.shadow_denied, &other.series.shadow_denied);

    for mut key in other.keys {
        match sum.keys.iter_mut().find(|known| known.labels == key.labels && known.prefix == key.prefix) {
            Some(known) => {
                if key.last_ms > known.last_ms {
                    std::mem::swap(known, &mut key);
                }
                known.total.include(key.total);
            }
            None => sum.keys.push(key),
        }
    }
}

/// Returns the `count` items with the most denials, and then the most requests. Ties keep their order.
fn top<T>(items: Vec<T>, count: usize, total: fn(&T) -> DecisionCounts) -> Vec<T> {
    // Sorting the ranks, and not the items, compiles the sort once for all item types.
    let rank = |total: DecisionCounts| Reverse((total.denied + total.shadow_denied, total.allowed));
    let mut ranks: Vec<_> = items.iter().map(total).map(rank).zip(0_usize..).collect();
    ranks.sort_unstable();
    let mut items: Vec<_> = items.into_iter().map(Some).collect();
    ranks.iter().take(count).filter_map(|(_, index)| items[*index].take()).collect()
}
