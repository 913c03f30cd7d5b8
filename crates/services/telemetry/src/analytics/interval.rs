//! Aggregates samples into an analytics interval. Does no I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::LlmTotals;
use tollgate_alerts::sample::{Batches, Requests, Sample};
use tollgate_api::{AnalyticsInterval, BatchStats, LaneStats, ModelCalls};
use tollgate_node::GuardChange;
use tollgate_upstreams::{LaneName, LaneStatus, owner_of};

use crate::analytics::INTERVAL_MS;
use crate::analytics::documents::{batch_stats, event, lane_stats, mode_of_number, model_calls, request_stats};

/// Maximum number of lanes reported per interval.
const MAX_LANES: usize = 100;

/// Maximum number of lanes tracked between samples. Exceeding it drops half of them.
const MAX_TRACKED: usize = 10_000;

/// The interval being aggregated.
#[derive(Debug, Default)]
pub(crate) struct Interval {
    from_ms: i64,
    requests: Requests,
    endpoints: BTreeMap<String, Requests>,
    batches: Batches,
    queue: f64,
    circuit_trips: u64,
    mode: u8,
    lanes: BTreeMap<String, LaneStats>,
    /// Each lane's last observed totals, counted since this node took over the lane.
    seen: BTreeMap<LaneName, LaneStats>,
    /// LLM calls in this interval, and the last observed totals.
    models: BTreeMap<String, ModelCalls>,
    seen_models: BTreeMap<String, ModelCalls>,
    /// The last change reported in an earlier interval.
    last_change: Option<GuardChange>,
}

impl Interval {
    /// Starts an interval at `from_ms`. It reports only the changes after `last_change`.
    pub(crate) fn new(from_ms: i64, last_change: Option<GuardChange>) -> Self {
        Self { from_ms, last_change, ..Self::default() }
    }

    /// True if the interval has elapsed, or the clock has jumped back before its start.
    pub(crate) fn is_over(&self, now_ms: i64) -> bool {
        !(0..INTERVAL_MS).contains(&now_ms.saturating_sub(self.from_ms))
    }

    /// Adds a sample.
    pub(crate) fn add(&mut self, sample: &Sample) {
        // The sample's own total includes steps on counters, which are no decisions.
        for (endpoint, requests) in sample.endpoints.iter().filter(|(_, requests)| requests.total() > 0) {
            self.requests.add(requests);
            self.endpoints.entry(endpoint.clone()).or_default().add(requests);
        }
        self.batches.add(&sample.batches);
        self.queue = self.queue.max(sample.queue);
        self.circuit_trips += sample.circuit_trips;
        self.mode = sample.mode;
    }

    /// Adds each lane's counts since the last call. A lane's totals restart at 0 if it moved to another node and back.
    pub(crate) fn add_lanes(&mut self, lanes: &[(LaneName, LaneStatus)]) {
        let mut seen = BTreeMap::new();
        for (name, status) in lanes {
            let now = lane_stats(status);
            let before = self.seen.remove(name).filter(|before| before.calls <= now.calls);
            let new = before.map_or(now, |before| combine(now, &before, u64::saturating_sub));
            if new.calls + new.unreported + new.batches.successful + new.batches.partial + new.batches.failed > 0 {
                let sum = self.lanes.entry(name.to_string());
                sum.and_modify(|sum| *sum = combine(new, sum, u64::saturating_add)).or_insert(new);
            }

            // A report can reclassify a batch that is already counted. The next batch of that class makes up for it.
            let reported = before.filter(|_| now.calls > 0);
            seen.insert(name.clone(), reported.map_or(now, |before| combine(now, &before, u64::max)));
        }
        self.seen = seen;
        if self.lanes.len() > MAX_TRACKED {
            self.lanes = busiest(&self.lanes, MAX_TRACKED / 2);
        }
    }

    /// Adds the LLM usage since the last call, given the totals since startup.
    pub(crate) fn add_models(&mut self, totals: Vec<((String, String), LlmTotals)>) {
        for ((provider, model), totals) in totals {
            // Clients choose model names, so replace characters that would break a CSV report.
            let name = format!("{provider}/{model}").replace([',', '"', '\n', '\r'], "_");
            let now = model_calls(&totals);
            let before = self.seen_models.insert(name.clone(), now).unwrap_or_default();
            if now.calls > before.calls {
                let sum = self.models.entry(name).or_default();
                *sum = combine_calls(sum, &combine_calls(&now, &before, u64::saturating_sub), u64::saturating_add);
            }
        }
    }

    /// Ends the interval and begins the next.
    pub(crate) fn end(&mut self, now_ms: i64, changes: &[GuardChange]) -> AnalyticsInterval {
        let document = self.document(now_ms, changes);
        let (mode, seen) = (self.mode, std::mem::take(&mut self.seen));
        let seen_models = std::mem::take(&mut self.seen_models);
        *self = Self { mode, seen, seen_models, ..Self::new(now_ms, changes.last().cloned()) };
        document
    }

    /// Returns the interval so far, including the `changes` that no earlier interval reported.
    pub(crate) fn document(&self, now_ms: i64, changes: &[GuardChange]) -> AnalyticsInterval {
        let known = self.last_change.as_ref().and_then(|last| changes.iter().rposition(|change| change == last));
        let new_changes = &changes[known.map_or(0, |known| known + 1)..];
        AnalyticsInterval {
            from_ms: self.from_ms,
            until_ms: now_ms.max(self.from_ms),
            requests: request_stats(&self.requests),
            endpoints: self.endpoints.iter().map(|(name, requests)| (name.clone(), request_stats(requests))).collect(),
            batches: batch_stats(self.batches),
            lanes: busiest(&self.lanes, MAX_LANES),
            models: self.models.clone(),
            queue_utilization: self.queue,
            breaker_trips: self.circuit_trips,
            mode: mode_of_number(self.mode),
            changes: new_changes.iter().map(event).collect(),
        }
    }
}

/// Selects up to `most` lanes: the busiest of every owner, then the second busiest, and so on.
fn busiest(lanes: &BTreeMap<String, LaneStats>, most: usize) -> BTreeMap<String, LaneStats> {
    let mut lanes: Vec<_> = lanes.iter().collect();
    lanes.sort_by_key(|(_, stats)| Reverse(stats.calls));

    let (mut owned, mut ranked) = (BTreeMap::<&str, usize>::new(), BTreeMap::new());
    for (place, (name, stats)) in lanes.into_iter().enumerate() {
        let rank = owned.entry(owner_of(name)).or_default();
        ranked.insert((*rank, place), (name, stats));
        *rank += 1;
    }
    ranked.into_values().take(most).map(|(name, stats)| (name.clone(), *stats)).collect()
}

/// Combines two sets of call counts field by field.
fn combine_calls(one: &ModelCalls, other: &ModelCalls, with: fn(u64, u64) -> u64) -> ModelCalls {
    ModelCalls {
        calls: with(one.calls, other.calls),
        failed_calls: with(one.failed_calls, other.failed_calls),
        tokens: with(one.tokens, other.tokens),
        tokens_saved: with(one.tokens_saved, other.tokens_saved),
        cost_micros: with(one.cost_micros, other.cost_micros),
    }
}

/// Combines the counters field by field, and takes the other fields from `later`.
fn combine(later: LaneStats, other: &LaneStats, with: fn(u64, u64) -> u64) -> LaneStats {
    LaneStats {
        batches: BatchStats {
            successful: with(later.batches.successful, other.batches.successful),
            partial: with(later.batches.partial, other.batches.partial),
            failed: with(later.batches.failed, other.batches.failed),
        },
        calls: with(later.calls, other.calls),
        failed_calls: with(later.failed_calls, other.failed_calls),
        unreported: with(later.unreported, other.unreported),
        ..later
    }
}

#[cfg(test)]
mod tests {
    use tollgate_adaptive::{BreakerState, Calls, Mode};
    use tollgate_node::GuardSubject;
    use tollgate_upstreams::BatchCounts;

    use super::*;

    fn lane(calls: u64, successful: u64) -> Vec<(LaneName, LaneStatus)> {
        let name = LaneName { prefix: "app".to_owned(), endpoint: "pay".to_owned() };
        let status = LaneStatus {
            size: 20,
            size_reason: None,
            calls_at_once: 4,
            breaker: BreakerState::Closed,
            trips: 0,
            queued: 0,
            queue_limit: 1_000,
            mode: Mode::Normal,
            batches: BatchCounts { successful, ..BatchCounts::default() },
            calls,
            failed_calls: 0,
            unreported: 0,
        };
        vec![(name, status)]
    }

    fn sample(allowed: u64, queue: f64) -> Sample {
        let requests = Requests { allowed, ..Requests::default() };
        let endpoints = [("pay".to_owned(), requests), ("idle".to_owned(), Requests::default())].into();
        Sample { requests, endpoints, queue, mode: 1, ..Sample::default() }
    }

    #[test]
    fn an_interval_has_what_happened_in_it() {
        let mut interval = Interval::new(1_000, None);
        interval.add(&sample(2, 0.5));
        interval.add(&sample(3, 0.1));
        interval.add_lanes(&lane(5, 1));
        interval.add_lanes(&lane(7, 2));
        let first = interval.end(2_000, &[]);
        assert_eq!((first.from_ms, first.until_ms, first.requests.allowed), (1_000, 2_000, 5));
        assert_eq!(first.endpoints.keys().collect::<Vec<_>>(), ["pay"]);
        assert_eq!((first.queue_utilization, first.lanes["app:pay"].calls), (0.5, 7));

        interval.add_lanes(&lane(7, 2));
        assert!(interval.document(3_000, &[]).lanes.is_empty(), "nothing was asked for");
        interval.add_lanes(&lane(9, 2));
        interval.add_lanes(&[]);
        interval.add_lanes(&lane(10, 3));
        let stats = interval.document(3_000, &[]).lanes["app:pay"];
        assert_eq!((stats.calls, stats.batches.successful), (2 + 10, 3), "it was elsewhere, and counts anew");
    }

    #[test]
    fn an_interval_has_the_calls_that_were_made_in_it() {
        let of = |calls, tokens| {
            let totals = LlmTotals { calls, tokens, ..LlmTotals::default() };
            vec![(("openai".to_owned(), "a,b".to_owned()), totals)]
        };
        let mut interval = Interval::new(1_000, None);
        interval.add_models(of(2, 20));
        interval.add_models(of(3, 50));
        let told =
            |interval: &AnalyticsInterval| interval.models.get("openai/a_b").map(|calls| (calls.calls, calls.tokens));
        assert_eq!(told(&interval.end(2_000, &[])), Some((3, 50)));
        interval.add_models(of(3, 50));
        assert_eq!(told(&interval.document(3_000, &[])), None, "nobody has called");
        interval.add_models(of(4, 51));
        assert_eq!(told(&interval.document(3_000, &[])), Some((1, 1)));
    }

    #[test]
    fn each_change_is_in_one_interval_whatever_the_clocks_say() {
        let change = |at_ms| {
            let subject = GuardSubject::Sizes(true);
            GuardChange { at_ms, subject, calls: Calls::default(), by: None }
        };
        let changes = [change(9_000), change(500), change(7_000)];
        let mut interval = Interval::new(1_000, Some(changes[0].clone()));
        let at = |interval: &AnalyticsInterval| interval.changes.iter().map(|change| change.at_ms).collect::<Vec<_>>();
        assert_eq!(at(&interval.end(2_000, &changes[..2])), [500]);
        assert_eq!(at(&interval.end(1_500, &changes)), [7_000]);
        assert!(at(&interval.end(3_000, &changes)).is_empty());
    }

    #[test]
    fn an_interval_is_over_after_five_minutes_or_when_the_clock_is_set_back() {
        let interval = Interval::new(1_000_000, None);
        for (now_ms, is_over) in [(1_000_000, false), (1_299_999, false), (1_300_000, true), (999_999, true)] {
            assert_eq!(interval.is_over(now_ms), is_over, "{now_ms}");
        }
    }

    #[test]
    fn a_flood_of_lanes_does_not_hide_another_owner() {
        let flood = (0..MAX_TRACKED).map(|number| LaneName { prefix: "a".to_owned(), endpoint: number.to_string() });
        let flood = flood.map(|name| (name, LaneStatus { calls: 9, ..LaneStatus::default() }));
        let mut interval = Interval::new(0, None);
        interval.add_lanes(&flood.chain(lane(1, 1)).collect::<Vec<_>>());
        assert!(interval.lanes.len() <= MAX_TRACKED);
        assert!(interval.document(1, &[]).lanes.contains_key("app:pay"));
    }
}
