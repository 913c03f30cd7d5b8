//! Detects keys whose request rate, summed over all nodes, far exceeds their baseline.
//!
//! The score is the cumulative sum that [`Spike`](crate::Spike) uses. A key without history starts from the baseline
//! of its limit's typical key. Counts are approximate, so scores use their lower bound and baselines their upper bound.

use std::collections::BTreeMap;

use super::{REPORT_PERIOD_S, TrafficKey, TrafficReport};
use crate::Values;
use crate::spike::{CEILING, LEAST, MOST, SLACK};

/// Maximum number of baselines in each table. Beyond it, the lowest are evicted, so one-off keys cannot displace busy ones.
const MAX_BASELINES: usize = 4_096;

/// Maximum number of scores returned. The highest are retained.
const MAX_SCORES: usize = 100;

/// Steps with traffic in which a limit's keys only learn: two minutes.
const WARM_UP_STEPS: u64 = 12;

/// Steps in which all keys only learn after a node's first report, which reveals traffic that is not new.
const JOIN_STEPS: u64 = 3;

/// Idle steps after which a baseline expires: eight days, so that a weekly job keeps its own.
const EXPIRY_STEPS: u64 = 8 * 86_400 / REPORT_PERIOD_S;

/// A key's assumed standard deviation, relative to its baseline. With the slack, twice the baseline is normal.
const DEVIATION_SHARE: f64 = 0.5;

/// Weight of a normal rate above the baseline, which follows gradual growth.
const GROWTH_WEIGHT: f64 = 0.02;

/// Weight of any other rate. A lasting spike becomes the baseline within half an hour.
const WEIGHT: f64 = 0.005;

/// A spike detector for the busiest keys of a cluster.
#[derive(Debug, Default)]
pub struct KeySpikes {
    step: u64,
    /// The step in which the newest node first reported.
    joined_step: u64,
    /// Each node's latest report, and the step in which it arrived.
    reports: BTreeMap<u64, (u64, TrafficReport)>,
    keys: BTreeMap<TrafficKey, Baseline>,
    /// The baseline of a typical key, by prefix and limit.
    typical: BTreeMap<(String, String), Baseline>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Baseline {
    /// Usual requests per second while active. Idle time is ignored, so that resuming after an outage is not a spike.
    rate: f64,
    score: f64,
    active_steps: u64,
    last_active_step: u64,
    /// The last step of the key's warm-up.
    learns_until_step: u64,
}

impl KeySpikes {
    /// Replaces the latest report of `node`.
    pub fn record(&mut self, node: u64, report: TrafficReport) {
        if self.reports.insert(node, (self.step, report)).is_none() {
            self.joined_step = self.step;
        }
    }

    /// Discards the reports of nodes that have left the cluster.
    pub fn retain_nodes(&mut self, is_member: impl Fn(u64) -> bool) {
        self.reports.retain(|node, _| is_member(*node));
    }

    /// Advances by one report period, and returns the positive scores.
    pub fn step(&mut self) -> Values {
        let (rates, error) = self.rates();
        self.step += 1;
        let rates: Vec<_> = rates.into_iter().collect();
        for of_limit in rates.chunk_by(|(a, _), (b, _)| a.prefix == b.prefix && a.limit == b.limit) {
            self.update_limit(of_limit, error);
        }
        age(&mut self.keys, self.step);
        age(&mut self.typical, self.step);

        let mut unusual: Vec<_> = self.keys.iter().filter(|(_, baseline)| baseline.score > 0.0).collect();
        unusual.sort_by(|(_, a), (_, b)| b.score.total_cmp(&a.score));
        unusual.into_iter().take(MAX_SCORES).map(|(key, baseline)| (key.labels(), Some(baseline.score))).collect()
    }

    /// Returns each key's rate in the cluster and the error of those rates, in requests per second.
    fn rates(&self) -> (BTreeMap<TrafficKey, f64>, f64) {
        let (mut rates, mut error) = (BTreeMap::new(), 0.0);

        // Nodes are not synchronized, so a report also stands in for a successor that is slightly late.
        for (_, report) in self.reports.values().filter(|(step, _)| self.step - step <= 1) {
            let per_second = |count: u64| count as f64 * 1e3 / report.span_ms.max(1) as f64;
            error += per_second(report.error);
            for (key, count) in &report.keys {
                *rates.entry(key.clone()).or_default() += per_second(*count);
            }
        }
        (rates, error)
    }

    /// Updates the active keys of one limit, and its typical key.
    fn update_limit(&mut self, rates: &[(TrafficKey, f64)], error: f64) {
        let Some((first, _)) = rates.first() else { return };
        let typical = self.typical.entry((first.prefix.clone(), first.limit.clone())).or_default();
        let is_learning = typical.active_steps < WARM_UP_STEPS || self.step <= self.joined_step + JOIN_STEPS;
        let initial = if is_learning {
            // A key's first reports may cover only part of a period.
            Baseline { learns_until_step: self.step + 2, ..Baseline::default() }
        } else {
            Baseline { rate: typical.rate, ..Baseline::default() }
        };

        let step = Step { number: self.step, error, is_learning };
        for (key, rate) in rates {
            self.keys.entry(key.clone()).or_insert(initial).update(*rate, step);
        }

        let mut sorted: Vec<f64> = rates.iter().map(|(_, rate)| *rate).collect();
        sorted.sort_by(f64::total_cmp);
        let upper_quartile = sorted[(sorted.len() - 1) * 3 / 4];
        typical.update(upper_quartile, step);
    }
}

/// The conditions that all keys of a limit share in one step.
#[derive(Clone, Copy)]
struct Step {
    number: u64,
    /// Requests per second that a rate may lack.
    error: f64,
    is_learning: bool,
}

impl Baseline {
    fn update(&mut self, rate: f64, step: Step) {
        self.active_steps += 1;
        self.last_active_step = step.number;
        let upper_bound = rate + step.error;
        if step.is_learning || step.number <= self.learns_until_step {
            // A spike in progress must not become the baseline.
            if self.score <= 0.0 {
                self.rate = self.rate.max(upper_bound);
            }
            return;
        }

        let deviation = (self.rate * DEVIATION_SHARE).max(LEAST).max(step.error);
        let excess = ((rate - self.rate) / deviation - SLACK).min(MOST);
        self.score = (self.score + excess).clamp(0.0, CEILING);
        let weight = if excess <= 0.0 && upper_bound > self.rate { GROWTH_WEIGHT } else { WEIGHT };
        self.rate += weight * (upper_bound - self.rate);
    }
}

/// Lowers the scores of idle baselines, and removes those that have expired or exceed the table's bound.
fn age<K: Ord>(baselines: &mut BTreeMap<K, Baseline>, step: u64) {
    baselines.retain(|_, baseline| {
        if baseline.last_active_step < step {
            baseline.score = (baseline.score - MOST).max(0.0);
        }
        step - baseline.last_active_step < EXPIRY_STEPS
    });

    if baselines.len() > MAX_BASELINES {
        let is_idle = |baseline: &Baseline| baseline.last_active_step < step;
        let mut ranked: Vec<_> = std::mem::take(baselines).into_iter().collect();
        ranked.sort_by(|(_, a), (_, b)| is_idle(a).cmp(&is_idle(b)).then(b.rate.total_cmp(&a.rate)));
        baselines.extend(ranked.into_iter().take(MAX_BASELINES));
    }
    debug_assert!(baselines.len() <= MAX_BASELINES, "{} baselines", baselines.len());
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::spike::FIRE;

    /// A number of steps, a number of nodes, and the requests per second of each `prefix/user` on each node.
    type Phase<'a> = (u64, u64, &'a [(&'a str, u64)]);

    /// Returns the keys that fire at any time during the phases.
    fn run(spikes: &mut KeySpikes, phases: &[Phase<'_>]) -> String {
        let mut fired = BTreeSet::new();
        for (steps, nodes, rates) in phases {
            let keys = rates.iter().map(|(name, rate)| {
                let (prefix, key) = name.split_once('/').expect("a prefix and a user");
                (TrafficKey { prefix: prefix.to_owned(), limit: "api".to_owned(), key: key.to_owned() }, rate * 10)
            });
            let report = TrafficReport { span_ms: 10_000, keys: keys.collect(), ..TrafficReport::default() };
            for _ in 0..*steps {
                (0..*nodes).for_each(|node| spikes.record(node, report.clone()));
                let firing = spikes.step().into_iter().filter(|(_, score)| *score > Some(FIRE));
                fired.extend(firing.map(|(labels, _)| format!("{}/{}", labels["prefix"], labels["key"])));
            }
        }
        Vec::from_iter(fired).join(" ")
    }

    const USUAL: &[(&str, u64)] = &[("a/heavy", 5_000), ("a/1", 1), ("a/42", 1), ("b/42", 300)];
    const SPIKE: &[(&str, u64)] = &[("a/heavy", 4_980), ("a/1", 1), ("a/42", 21), ("b/42", 300)];

    #[test]
    fn only_unusual_keys_fire() {
        let cases: &[(&str, &[Phase<'_>], &str)] = &[
            ("steady traffic", &[(500, 3, USUAL)], ""),
            ("a spike of one tenant's key in a constant total", &[(12, 1, USUAL), (3, 1, SPIKE)], "a/42"),
            ("a short burst", &[(12, 1, USUAL), (2, 1, SPIKE), (20, 1, USUAL)], ""),
            ("a small rise on one node", &[(12, 1, &[("a/1", 0)]), (9, 1, &[("a/1", 2)])], ""),
            ("the same rise on five nodes", &[(12, 5, &[("a/1", 0)]), (9, 5, &[("a/1", 2)])], "a/1"),
            ("new keys", &[(12, 1, USUAL), (9, 1, &[("a/new", 300), ("b/new", 300)])], "a/new"),
            ("traffic that starts late", &[(100, 1, &[]), (100, 1, USUAL)], ""),
            ("a day's outage", &[(20, 3, USUAL), (8_640, 0, &[]), (20, 3, USUAL)], ""),
            ("nodes that start to report", &[(20, 1, USUAL), (50, 9, USUAL)], ""),
        ];
        for (claim, phases, expected) in cases {
            assert_eq!(run(&mut KeySpikes::default(), phases), *expected, "{claim}");
        }
    }

    #[test]
    fn spike_resolves_when_it_ends_or_becomes_the_baseline() {
        for (steps, rates) in [(3, &[][..]), (10, USUAL), (180, SPIKE)] {
            let mut spikes = KeySpikes::default();
            assert_eq!(run(&mut spikes, &[(12, 1, USUAL), (6, 1, SPIKE), (steps, 1, rates)]), "a/42");
            assert_eq!(run(&mut spikes, &[(1, 1, rates)]), "", "after {steps} steps");
        }
    }

    #[test]
    fn one_off_keys_do_not_evict_a_heavy_user_or_hide_a_spike() {
        let mut spikes = KeySpikes::default();
        let names: Vec<_> = (0..2 * MAX_BASELINES).map(|number| format!("a/once-{number}")).collect();
        let flood: Vec<_> = names.iter().map(|name| (name.as_str(), 1)).collect();
        run(&mut spikes, &[(12, 1, USUAL)]);
        flood.chunks(1_024).for_each(|keys| assert_eq!(run(&mut spikes, &[(1, 1, keys)]), ""));
        assert_eq!(spikes.keys.len(), MAX_BASELINES);
        assert_eq!(run(&mut spikes, &[(4, 1, SPIKE)]), "a/42");
    }
}
