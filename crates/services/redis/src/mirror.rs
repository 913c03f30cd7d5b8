//! The write-behind buffer: admitted units within the window, and counters to write to Redis. Does no I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::intake::{Counts, Decision};
use crate::schema::{Subject, WINDOW_US};

/// Maximum number of recent units retained per endpoint. No legacy limiter counts higher.
const MAX_UNITS: u64 = 100_000;

/// Maximum numbers of mirrored endpoints and retained decisions. Reaching either evicts endpoints.
const MAX_SUBJECTS: usize = 200_000;
const MAX_RUNS: usize = 1 << 21;

/// Retention of written units under memory pressure, in microseconds. It exceeds the span that a Redis failover loses.
const KEPT_US: i64 = 10_000_000;

/// Intervals between TTL renewals and between removals of expired members, in microseconds.
const EXTENDED_EVERY_US: i64 = 60_000_000;
const TRIMMED_EVERY_US: i64 = 10_000_000;

/// The units admitted by one decision.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Run {
    /// Sequence number of the first unit. Numbers are unique per node, even across restarts.
    pub(crate) first: u64,
    pub(crate) count: u64,
    /// When they were admitted, in Unix microseconds.
    pub(crate) at_us: i64,
}

/// An endpoint's pending writes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Update {
    pub(crate) subject: Subject,
    pub(crate) runs: Vec<Run>,
    pub(crate) counts: Counts,
    /// Whether to remove expired members from the set.
    pub(crate) trims: bool,
    /// Whether to renew the keys' TTL.
    pub(crate) extends: bool,
}

/// The traffic that this node admitted within the window, by endpoint.
#[derive(Debug)]
pub(crate) struct Mirror {
    subjects: BTreeMap<Subject, Traffic>,
    changed: BTreeSet<Subject>,
    next_number: u64,
    /// Total number of runs across all endpoints.
    runs: usize,
    /// Units that expired or were evicted before they were written.
    pub(crate) dropped: u64,
}

#[derive(Debug, Default)]
struct Traffic {
    /// Oldest first. Includes written runs, so that they can be resent if Redis loses them.
    runs: VecDeque<Run>,
    /// Number of leading runs already sent to Redis.
    sent: usize,
    units: u64,
    counts: Counts,
    trimmed_us: i64,
    extended_us: i64,
}

impl Traffic {
    /// Drops the oldest run, and returns the number of unsent units lost.
    fn drop_oldest(&mut self) -> u64 {
        let Some(run) = self.runs.pop_front() else { return 0 };
        self.units -= run.count;
        let was_sent = self.sent > 0;
        self.sent = self.sent.saturating_sub(1);
        if was_sent { 0 } else { run.count }
    }

    /// Drops the oldest units in excess of `MAX_UNITS`.
    fn cut(&mut self) {
        while let Some(excess) = self.units.checked_sub(MAX_UNITS).filter(|excess| *excess > 0) {
            match self.runs.front_mut() {
                Some(oldest) if oldest.count > excess => {
                    oldest.first += excess;
                    oldest.count -= excess;
                    self.units -= excess;
                }
                _ => drop(self.drop_oldest()),
            }
        }
    }

    /// Drops runs outside the window, and sent runs older than `kept_us`. Returns the number of unsent units lost.
    fn expire(&mut self, now_us: i64, kept_us: i64) -> u64 {
        let mut dropped = 0;
        while let Some(run) = self.runs.front() {
            let kept_us = if self.sent > 0 { kept_us } else { WINDOW_US };
            if now_us.saturating_sub(run.at_us) < kept_us {
                break;
            }
            dropped += self.drop_oldest();
        }
        dropped
    }
}

impl Mirror {
    /// Creates an empty mirror. Sequence numbers start at `now_us`. They exceed those of any earlier process that used
    /// fewer than one per microsecond.
    pub(crate) fn new(now_us: i64) -> Self {
        let next_number = now_us.unsigned_abs();
        Self { subjects: BTreeMap::new(), changed: BTreeSet::new(), next_number, runs: 0, dropped: 0 }
    }

    /// Frees an eighth of the mirror if it is full. Call it before each [`count`](Self::count).
    pub(crate) fn evict_if_full(&mut self, shared: &BTreeSet<Subject>) {
        if self.subjects.len() >= MAX_SUBJECTS {
            self.evict(MAX_SUBJECTS / 8, |_| 1, shared);
        }
        if self.runs >= MAX_RUNS {
            self.evict(MAX_RUNS / 8, |traffic| traffic.runs.len(), shared);
        }
    }

    /// Evicts endpoints until their sizes add up to `wanted`. The largest prefix goes first. Within it, `shared` endpoints
    /// and those with unsent updates go last.
    fn evict(&mut self, mut wanted: usize, size: fn(&Traffic) -> usize, shared: &BTreeSet<Subject>) {
        let mut sizes = BTreeMap::<&str, usize>::new();
        for (subject, traffic) in &self.subjects {
            *sizes.entry(subject.parts().0).or_default() += size(traffic);
        }

        let ranked = self.subjects.iter().map(|(subject, traffic)| {
            let worth = (shared.contains(subject), self.changed.contains(subject));
            (Reverse(sizes[subject.parts().0]), worth, Reverse(size(traffic)), subject.clone())
        });
        for (.., subject) in ranked.collect::<BTreeSet<_>>() {
            let Some(traffic) = self.subjects.remove(&subject) else { continue };
            self.changed.remove(&subject);
            self.runs -= traffic.runs.len();
            self.dropped += traffic.runs.range(traffic.sent..).map(|run| run.count).sum::<u64>();
            wanted = wanted.saturating_sub(size(&traffic));
            if wanted == 0 {
                return;
            }
        }
    }

    /// Counts a decision.
    pub(crate) fn count(&mut self, decision: Decision) {
        let Decision { subject, at_us, units, counted_from, counts } = decision;
        let traffic = self.subjects.entry(subject.clone()).or_default();
        traffic.counts.add(&counts);
        let before = traffic.runs.len();
        if units > 0 {
            let first = counted_from.unwrap_or(self.next_number);
            self.next_number += if counted_from.is_none() { units.min(MAX_UNITS) } else { 0 };
            traffic.runs.push_back(Run { first, count: units.min(MAX_UNITS), at_us });
            traffic.units += units.min(MAX_UNITS);
            traffic.cut();
        }

        self.runs = self.runs + traffic.runs.len() - before;
        self.changed.insert(subject);
    }

    /// Returns all pending updates and marks them as sent.
    pub(crate) fn updates(&mut self, now_us: i64) -> Vec<Update> {
        let changed = std::mem::take(&mut self.changed);
        let update = |subject: Subject| {
            let traffic = self.subjects.get_mut(&subject)?;
            let before = traffic.runs.len();
            self.dropped += traffic.expire(now_us, WINDOW_US);
            self.runs -= before - traffic.runs.len();
            let runs: Vec<Run> = traffic.runs.range(traffic.sent..).copied().collect();
            traffic.sent = traffic.runs.len();

            // Trim on every TTL renewal, so that the TTL bounds the age of the remaining members.
            let extends = now_us.saturating_sub(traffic.extended_us) >= EXTENDED_EVERY_US;
            let is_due = now_us.saturating_sub(traffic.trimmed_us) >= TRIMMED_EVERY_US;
            let trims = extends || (is_due && !runs.is_empty());
            traffic.trimmed_us = if trims { now_us } else { traffic.trimmed_us };
            traffic.extended_us = if extends { now_us } else { traffic.extended_us };
            let counts = std::mem::take(&mut traffic.counts);
            Some(Update { subject, runs, counts, trims, extends })
        };
        changed.into_iter().filter_map(update).collect()
    }

    /// Marks all retained units for resending, because Redis may have lost data or failed over.
    pub(crate) fn tell_again(&mut self) {
        for (subject, traffic) in &mut self.subjects {
            (traffic.sent, traffic.extended_us) = (0, 0);
            if !traffic.runs.is_empty() {
                self.changed.insert(subject.clone());
            }
        }
    }

    /// Marks one endpoint's retained units for resending.
    pub(crate) fn tell_again_of(&mut self, subject: &Subject) {
        if let Some(traffic) = self.subjects.get_mut(subject) {
            (traffic.sent, traffic.extended_us) = (0, 0);
            self.changed.insert(subject.clone());
        }
    }

    /// Requeues the units of failed updates, and counts the failure for each endpoint.
    pub(crate) fn failed(&mut self, updates: &[Update]) {
        for update in updates {
            if let Some(traffic) = self.subjects.get_mut(&update.subject) {
                traffic.sent = traffic.sent.saturating_sub(update.runs.len());
                traffic.counts.redis_failures += 1;
                self.changed.insert(update.subject.clone());
            }
        }
    }

    /// Drops expired units. Under memory pressure, also drops older units that are already written.
    pub(crate) fn sweep(&mut self, now_us: i64) {
        let kept_us = if self.runs > MAX_RUNS / 2 { KEPT_US } else { WINDOW_US };
        let (changed, dropped) = (&self.changed, &mut self.dropped);
        self.subjects.retain(|subject, traffic| {
            *dropped += traffic.expire(now_us, kept_us);
            !traffic.runs.is_empty() || changed.contains(subject)
        });
        self.runs = self.subjects.values().map(|traffic| traffic.runs.len()).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_US: i64 = 1_000_000;

    fn decision(endpoint: &str, at_us: i64, units: u64) -> Decision {
        let counts = Counts { total: 1, ..Counts::default() };
        Decision { subject: Subject::new("app", endpoint), at_us, units, counted_from: None, counts }
    }

    /// For each update: the endpoint, its units with their times in seconds, and the number of requests counted.
    fn told(mirror: &mut Mirror, now_us: i64) -> String {
        let text = |update: Update| {
            let runs = update.runs.iter().map(|run| format!("{}×{}", run.count, run.at_us / SECOND_US));
            let runs: Vec<String> = runs.collect();
            format!("{}[{}]+{}", update.subject.parts().1, runs.join(" "), update.counts.total)
        };
        mirror.updates(now_us).into_iter().map(text).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn redis_is_told_once_and_again_of_units_but_not_of_counts() {
        let mut mirror = Mirror::new(0);
        mirror.count(decision("a", SECOND_US, 2));
        mirror.count(decision("b", 2 * SECOND_US, 0));
        assert_eq!(told(&mut mirror, 2 * SECOND_US), "a[2×1]+1 b[]+1");
        assert_eq!(told(&mut mirror, 2 * SECOND_US), "");
        mirror.count(decision("a", 3 * SECOND_US, 1));
        assert_eq!(told(&mut mirror, 3 * SECOND_US), "a[1×3]+1");
        mirror.tell_again();
        assert_eq!(told(&mut mirror, 4 * SECOND_US), "a[2×1 1×3]+0");
    }

    #[test]
    fn what_redis_did_not_take_is_told_again_or_counted_as_dropped() {
        let mut mirror = Mirror::new(0);
        mirror.count(decision("a", SECOND_US, 2));
        let updates = mirror.updates(SECOND_US);
        mirror.failed(&updates);
        let update = mirror.updates(SECOND_US).remove(0);
        assert_eq!((update.runs.len(), update.counts.total, update.counts.redis_failures), (1, 0, 1));
        mirror.failed(&[update]);
        mirror.sweep(62 * SECOND_US);
        assert_eq!(mirror.dropped, 2);
    }

    #[test]
    fn units_have_numbers_of_their_own_or_keep_theirs() {
        let mut mirror = Mirror::new(70);
        mirror.count(decision("a", SECOND_US, 2));
        mirror.count(Decision { counted_from: Some(9), ..decision("a", SECOND_US, 5) });
        mirror.count(decision("b", SECOND_US, 1));
        let updates = mirror.updates(SECOND_US);
        let numbers: Vec<u64> = updates.iter().flat_map(|update| &update.runs).map(|run| run.first).collect();
        assert_eq!(numbers, [70, 9, 72]);
    }

    #[test]
    fn only_the_latest_units_are_kept() {
        let mut mirror = Mirror::new(0);
        (1..=3).for_each(|second| mirror.count(decision("a", second * SECOND_US, 40_000)));
        mirror.count(decision("b", SECOND_US, u64::MAX));
        assert_eq!(told(&mut mirror, 9 * SECOND_US), "a[20000×1 40000×2 40000×3]+3 b[100000×1]+1");
        mirror.count(decision("a", 4 * SECOND_US, 70_000));
        mirror.tell_again();
        assert_eq!(told(&mut mirror, 9 * SECOND_US), "a[30000×3 70000×4]+1 b[100000×1]+0");
        assert_eq!((mirror.dropped, mirror.runs), (0, 3), "what drives others out is no loss");
    }

    #[test]
    fn what_leaves_the_window_unsent_is_counted_as_dropped() {
        let mut mirror = Mirror::new(0);
        mirror.count(decision("a", SECOND_US, 1));
        assert_eq!(told(&mut mirror, SECOND_US), "a[1×1]+1");
        mirror.count(decision("a", 2 * SECOND_US, 3));
        mirror.count(decision("a", 3 * SECOND_US, 1));
        assert_eq!(told(&mut mirror, 62 * SECOND_US), "a[1×3]+2");
        assert_eq!(mirror.dropped, 3);
        mirror.sweep(63 * SECOND_US);
        assert!(mirror.subjects.is_empty() && mirror.runs == 0);
    }

    #[test]
    fn a_set_is_trimmed_now_and_then_and_lives_on_each_minute() {
        let mut mirror = Mirror::new(0);
        let due = [60, 61, 70, 75, 120].map(|second| {
            mirror.count(decision("a", second * SECOND_US, 1));
            let update = mirror.updates(second * SECOND_US).remove(0);
            (update.trims, update.extends)
        });
        assert_eq!(due, [(true, true), (false, false), (true, false), (false, false), (true, true)]);
    }

    #[test]
    fn eviction_spares_small_prefixes_and_shared_endpoints() {
        let mut mirror = Mirror::new(0);
        mirror.count(decision("sent", SECOND_US, 1));
        mirror.updates(SECOND_US);
        mirror.count(Decision { subject: Subject::new("a", "quiet"), ..decision("", SECOND_US, 1) });
        ["a", "b", "c"].into_iter().for_each(|endpoint| mirror.count(decision(endpoint, SECOND_US, 1)));
        mirror.evict(2, |_| 1, &[Subject::new("app", "a")].into());
        assert_eq!(told(&mut mirror, SECOND_US), "quiet[1×1]+1 a[1×1]+1 c[1×1]+1");
        assert_eq!((mirror.dropped, mirror.runs), (1, 3));
    }
}
