//! The state of one lane on its leader. Performs no I/O: callers pass in time and randomness.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tollgate_adaptive::{
    Advice, Breaker, BreakerOptions, BreakerState, CallKind, Concurrency, Controller, EndedCall, FairQueue, Findings,
    LaneLimits, Outcome, PenaltyRule, Reason, Sizing, SporadicFailures, Triage,
};
use tollgate_node::{BreakerRecord, SizeBounds};

use crate::goodput::Goodput;
use crate::idle_callers::IdleCallers;
use crate::request::{BatchCounts, CallReport, LaneName, ReportError};

/// How long after its grant a batch accepts reports.
pub(crate) const REPORT_WITHIN: Duration = Duration::from_secs(600);

/// Maximum number of open batches per lane. Beyond it, the oldest counts as unreported.
const MAX_OPEN: usize = 65_536;

/// Consecutive failed calls of one batch that weigh as one round while their size may explain them, because a caller
/// may keep the size of its grant. Three more rounds make them count, so an outage counts with the 20th call.
const REPEATED_CALLS: u32 = 17;

/// Settings of lanes.
#[derive(Clone, Debug, PartialEq)]
pub struct LaneOptions {
    /// The algorithm that sizes calls.
    pub sizing: Sizing,
    /// Number of items in the first call.
    pub initial_size: u32,
    /// Maximum number of items in a call.
    pub max_size: u32,
    /// The latency target. Items in slower calls count as late.
    pub latency: Duration,
    /// Maximum number of queued requests per lane.
    pub max_queued: usize,
    /// Queue weights by `tier` label. Weight 2 receives twice as many units as the default of 1.
    pub weights: BTreeMap<String, u64>,
    /// Settings of the circuit breakers.
    pub breaker: BreakerOptions,
    /// When to temporarily block users who are often denied, or `None` for never.
    pub penalty: Option<PenaltyRule>,
}

impl Default for LaneOptions {
    fn default() -> Self {
        Self {
            sizing: Sizing::default(),
            initial_size: 10,
            max_size: 1_000,
            latency: Duration::from_secs(10),
            max_queued: 1_000,
            weights: BTreeMap::new(),
            breaker: BreakerOptions::default(),
            penalty: None,
        }
    }
}

impl LaneOptions {
    /// The size bounds of a lane that has none of its own.
    pub fn bounds(&self) -> SizeBounds {
        SizeBounds { min: 1, max: self.max_size.max(1) }
    }

    /// The latency above which a call is late. The controller must also avoid calls that the breaker counts as slow.
    fn target(&self) -> Duration {
        self.breaker.slow_call.filter(|slow| !slow.is_zero()).map_or(self.latency, |slow| slow.min(self.latency))
    }

    fn controller(&self, initial_size: u32, bounds: SizeBounds) -> Box<dyn Controller + Send> {
        let limits = LaneLimits {
            latency_s: self.target().as_secs_f64(),
            initial_size: bounds.nearest(initial_size),
            max_size: bounds.max,
        };
        self.sizing.controller(limits)
    }
}

/// The ID of a granted batch. The caller receives it as a signed token.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct BatchId {
    pub(crate) lane: LaneName,
    /// Distinguishes this lane state from that of an earlier leader.
    pub(crate) instance: u64,
    pub(crate) number: u64,
    /// Number of granted items.
    pub(crate) items: u32,
    /// When it was granted, in Unix milliseconds.
    pub(crate) granted_ms: i64,
    /// Whether the batch's calls are breaker probes. Valid only for the instance that granted it.
    pub(crate) kind: CallKind,
}

/// What a lane knows of a reported call from its grant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GrantedCall {
    pub(crate) kind: CallKind,
    /// Whether it is the last call of its batch.
    pub(crate) is_last: bool,
    /// The earliest time at which it can have started.
    pub(crate) started: Duration,
}

/// The result of processing a report.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Reported {
    pub(crate) findings: Findings,
    /// The permit reservations to release.
    pub(crate) permits: Vec<String>,
}

/// A granted batch with unreported items.
#[derive(Debug)]
struct OpenBatch {
    left: u32,
    since: Duration,
    /// When the batch's next call is assumed to start: at the grant, after the previous report, or when its caller
    /// received an outdated size.
    next_call: Duration,
    /// The number of consecutive failed calls that do not count yet, and when the first of them started.
    deferred: Option<(u32, Duration)>,
    permits: Vec<String>,
    /// `None` if another node counted the batch.
    tally: Option<Tally>,
}

impl OpenBatch {
    fn new(items: u32, permits: Vec<String>, now: Duration) -> Self {
        Self { left: items, since: now, next_call: now, deferred: None, permits, tally: None }
    }

    /// Returns when the call that is being reported is assumed to have started.
    fn call_started(&self, has_failed: bool) -> Duration {
        match self.deferred {
            Some((calls, started)) if has_failed && calls < REPEATED_CALLS => started,
            _ => self.next_call,
        }
    }

    fn end_call(&mut self, is_deferred: bool, now: Duration) {
        let (calls, started) = self.deferred.unwrap_or((0, self.next_call));
        self.deferred = is_deferred.then_some((calls + 1, started));
        self.next_call = now;
    }
}

/// The item counts that make a batch successful, partial or failed.
#[derive(Clone, Copy, Debug)]
struct Tally {
    requested: usize,
    /// Granted items that have succeeded or are not reported yet.
    viable: usize,
}

impl Tally {
    fn counter(self, counts: &mut BatchCounts) -> &mut u64 {
        debug_assert!(self.viable <= self.requested, "{self:?}");
        match self.viable {
            0 => &mut counts.failed,
            viable if viable < self.requested => &mut counts.partial,
            _ => &mut counts.successful,
        }
    }
}

/// A lane. `W` is the handle that wakes a queued request.
pub(crate) struct Lane<W> {
    options: Arc<LaneOptions>,
    controller: Box<dyn Controller + Send>,
    advice: Advice,
    /// The last non-exploratory advice, used while sizes are frozen.
    settled: Advice,
    bounds: SizeBounds,
    concurrency: Concurrency,
    triage: Triage,
    /// Used only for the calls of the LLM proxy.
    pub(crate) sporadic: SporadicFailures,
    idle_callers: IdleCallers,
    /// The tile of the last request. Its caller is never advised a smaller size.
    pub(crate) tile: u32,
    /// When a call of any lane on this node last failed.
    pub(crate) last_failure_on_node: Duration,
    /// Whether sizes are frozen, so that reports do not change the advice.
    pub(crate) has_frozen_size: bool,
    pub(crate) breaker: Breaker,
    /// The last known committed state of the breaker, or `None` if it was closed.
    pub(crate) written: Option<BreakerRecord>,
    /// Whether the breaker has an uncommitted change.
    pub(crate) is_unwritten: bool,
    pub(crate) trips: u64,
    pub(crate) queue: FairQueue<W>,
    pub(crate) counts: BatchCounts,
    pub(crate) calls: u64,
    pub(crate) failed_calls: u64,
    pub(crate) unreported: u64,
    pub(crate) goodput: Goodput,
    /// Time of the last request or report.
    pub(crate) last_used: Duration,
    /// Whether any batch has held permits.
    uses_permits: bool,
    instance: u64,
    next_number: u64,
    /// Batches below this number were either reported or evicted.
    given_up_below: u64,
    /// Open batches by instance and number. Another node granted those with a different instance.
    open: BTreeMap<(u64, u64), OpenBatch>,
}

impl<W> Lane<W> {
    pub(crate) fn new(options: Arc<LaneOptions>, instance: u64) -> Self {
        let mut controller = options.controller(options.initial_size, options.bounds());
        let advice = controller.next();
        Self {
            advice,
            settled: advice,
            bounds: options.bounds(),
            controller,
            concurrency: Concurrency::new(1, options.target()),
            triage: Triage::new(options.initial_size),
            sporadic: SporadicFailures::default(),
            idle_callers: IdleCallers::default(),
            tile: 1,
            last_failure_on_node: Duration::ZERO,
            has_frozen_size: false,
            breaker: Breaker::new(options.breaker),
            written: None,
            is_unwritten: false,
            trips: 0,
            queue: FairQueue::new(options.max_queued),
            counts: BatchCounts::default(),
            calls: 0,
            failed_calls: 0,
            unreported: 0,
            goodput: Goodput::default(),
            last_used: Duration::ZERO,
            uses_permits: false,
            instance,
            next_number: 0,
            given_up_below: 0,
            open: BTreeMap::new(),
            options,
        }
    }

    /// Adopts a breaker state that another leader committed.
    pub(crate) fn follow(&mut self, written: Option<BreakerRecord>, wall_ms: i64, now: Duration) {
        if self.is_unwritten || written == self.written {
            return;
        }
        self.written = written;
        self.breaker = written.map_or(Breaker::new(self.options.breaker), |record| {
            let left_ms = record.until_ms.saturating_sub(wall_ms).max(0).unsigned_abs();
            Breaker::restored(self.options.breaker, record.openings, Duration::from_millis(left_ms), now)
        });
    }

    /// Returns whether eviction could lose queued requests, permits or an uncommitted breaker change.
    pub(crate) fn is_busy(&self) -> bool {
        !self.queue.is_empty() || self.is_unwritten || (self.uses_permits && !self.open.is_empty())
    }

    /// Returns the advised size of the next call.
    pub(crate) fn advice(&self) -> Advice {
        let advice =
            if self.has_frozen_size { self.settled } else { self.triage.test_size(self.advice).unwrap_or(self.advice) };
        Advice { size: self.bounds.nearest(advice.size), ..advice }
    }

    /// Returns the largest size that the lane may advise.
    pub(crate) fn max_size(&self) -> u32 {
        self.bounds.max
    }

    /// Adopts an operator's bounds, or else the configured ones. A change restarts the search from the current size.
    pub(crate) fn set_bounds(&mut self, bounds: Option<SizeBounds>) {
        let bounds = bounds.unwrap_or(self.options.bounds());
        if bounds != self.bounds {
            let size = if self.options.sizing == Sizing::Fixed { self.options.initial_size } else { self.settled.size };
            self.bounds = bounds;
            self.controller = self.options.controller(size, bounds);
            self.advice = self.controller.next();
        }
    }

    /// Returns the advised number of concurrent calls across all callers.
    pub(crate) fn calls_at_once(&self) -> u32 {
        self.concurrency.advised()
    }

    /// Counts a request for `items` items by its grant. Reports may reclassify it.
    pub(crate) fn count(&mut self, grant: Option<&BatchId>, items: usize) {
        let tally = Tally { requested: items, viable: grant.map_or(0, |id| id.items) as usize };
        *tally.counter(&mut self.counts) += 1;
        if let Some(batch) = grant.and_then(|id| self.open.get_mut(&(id.instance, id.number))) {
            batch.tally = Some(tally);
        }
    }

    /// Records a granted batch with its item count, call kind and permit reservations. Returns its ID.
    pub(crate) fn grant(
        &mut self,
        lane: &LaneName,
        (items, kind, permits): (u32, CallKind, Vec<String>),
        granted_ms: i64,
        now: Duration,
    ) -> BatchId {
        let number = self.next_number;
        self.next_number += 1;
        self.uses_permits |= !permits.is_empty();
        let next_call = self.idle_callers.remove(items).filter(|_| items > self.advice().size).unwrap_or(now);
        self.open_batch((self.instance, number), OpenBatch { next_call, ..OpenBatch::new(items, permits, now) });
        BatchId { lane: lane.clone(), instance: self.instance, number, items, granted_ms, kind }
    }

    fn open_batch(&mut self, key: (u64, u64), batch: OpenBatch) {
        if self.open.len() >= MAX_OPEN
            && let Some(((instance, number), _)) = self.open.pop_first()
        {
            self.unreported += 1;
            if instance == self.instance {
                self.given_up_below = number + 1;
            }
        }
        self.open.insert(key, batch);
    }

    /// Validates and records the outcome of one of a batch's calls.
    pub(crate) fn report(
        &mut self,
        id: &BatchId,
        report: &CallReport,
        now: Duration,
        chance: f64,
    ) -> Result<Reported, ReportError> {
        let key = (id.instance, id.number);
        if !self.open.contains_key(&key) {
            if id.instance == self.instance {
                let is_given_up = id.number < self.given_up_below;
                return Err(if is_given_up { ReportError::Expired } else { ReportError::Reported });
            }

            // Another node granted the batch, and its reports are unknown here.
            self.open_batch(key, OpenBatch::new(id.items, Vec::new(), now));
        }

        let has_failed = self.has_failed(report);
        let Some(batch) = self.open.get_mut(&key) else { return Err(ReportError::Unknown) };
        let items = report.items();
        if batch.left == 0 {
            return Err(ReportError::Reported);
        }
        if items > batch.left {
            return Err(ReportError::TooMany { left: batch.left });
        }

        if let Some(tally) = batch.tally.as_mut().filter(|_| !report.is_release()) {
            *tally.counter(&mut self.counts) -= 1;
            tally.viable -= (items - report.succeeded) as usize;
            *tally.counter(&mut self.counts) += 1;
        }

        // Retain a finished batch from another node, to detect duplicate reports.
        batch.left -= items;
        let (is_last, started) = (batch.left == 0, batch.call_started(has_failed));
        let permits = if is_last { std::mem::take(&mut batch.permits) } else { Vec::new() };
        if is_last && id.instance == self.instance {
            self.open.remove(&key);
        }

        // Probes granted by another instance count as ordinary calls.
        let kind = if id.instance == self.instance { id.kind } else { CallKind::Usual };
        let findings = self.learn(GrantedCall { kind, is_last, started }, report, now, chance);

        if let Some(batch) = self.open.get_mut(&key) {
            batch.end_call(findings.is_deferred, now);
        }
        if is_last {
            self.idle_callers.add(self.advice().size, now);
        }
        Ok(Reported { findings, permits })
    }

    /// Updates the circuit breaker and the advised size from a call. Returns the failures that count for the mode.
    pub(crate) fn learn(&mut self, call: GrantedCall, report: &CallReport, now: Duration, chance: f64) -> Findings {
        self.goodput.add(report.succeeded, now);

        // The failure of an isolating call is due to a bad item, and its size was not advised.
        if !report.is_isolating {
            self.observe(report, now);
        }
        let is_evidence = report.items() > report.throttled && !(report.is_isolating && report.has_failed());
        let has_failed = self.has_failed(report);
        let affects_mode = report.has_failed() && report.affects_mode();
        let (started, overlaps_failure) = (call.started, call.started < self.last_failure_on_node);
        let ended = EndedCall { items: report.items(), has_failed, affects_mode, started, overlaps_failure };
        self.triage.set_smallest(self.smallest_size());
        let findings = if is_evidence { self.triage.observe(&ended, now) } else { Findings::default() };

        let is_conclusive = is_evidence && !findings.is_deferred;
        let kind = if is_conclusive && has_failed { call.kind } else { CallKind::Usual };
        self.count_failures(&findings, kind, now, chance);
        if is_conclusive && !has_failed {
            self.update_breaker(false, call.kind, now, chance);
        } else if !is_conclusive && call.is_last {
            // The probe was inconclusive, so allow another.
            self.breaker.give_back(call.kind);
        }
        findings
    }

    fn has_failed(&self, report: &CallReport) -> bool {
        report.has_failed() || self.breaker.is_slow(report.latency)
    }

    /// Returns the smallest size that callers can be advised, or `u32::MAX` if the size cannot follow failures.
    fn smallest_size(&self) -> u32 {
        if self.has_frozen_size || !self.controller.adapts() { u32::MAX } else { self.bounds.nearest(self.tile) }
    }

    /// Returns whether failures have waited longer than the latency target for the result of a smaller call.
    pub(crate) fn has_overdue_failures(&self, now: Duration) -> bool {
        self.triage.is_overdue(self.options.target(), now)
    }

    /// Counts overdue failures for the circuit breaker, and returns them.
    pub(crate) fn count_overdue(&mut self, now: Duration, chance: f64) -> Findings {
        let findings =
            if self.has_overdue_failures(now) { self.triage.conclude_unhealthy() } else { Findings::default() };
        self.count_failures(&findings, CallKind::Usual, now, chance);
        findings
    }

    fn count_failures(&mut self, findings: &Findings, kind: CallKind, now: Duration, chance: f64) {
        for failure in &findings.counted {
            if failure.is_consecutive {
                self.update_breaker(true, kind, now, chance);
            } else {
                self.breaker.observe_earlier_failure(failure.at);
            }
        }
        for failure in &findings.excused {
            self.breaker.retract_failure(failure.at);
        }
    }

    /// Records the outcomes of single requests. If `kind` is a probe, the first one decides it.
    pub(crate) fn record_outcomes(&mut self, failed: &[bool], kind: CallKind, now: Duration, chance: f64) {
        self.last_used = now;
        for has_failed in failed {
            self.calls += 1;
            self.failed_calls += u64::from(*has_failed);
            self.update_breaker(*has_failed, kind, now, chance);
        }
    }

    fn update_breaker(&mut self, has_failed: bool, kind: CallKind, now: Duration, chance: f64) {
        let was_open = self.breaker.state() == BreakerState::Open;
        self.breaker.observe(has_failed, kind, now, chance);
        self.trips += u64::from(!was_open && self.breaker.state() == BreakerState::Open);
    }

    fn observe(&mut self, report: &CallReport, now: Duration) {
        self.last_used = now;
        self.calls += 1;
        self.failed_calls += u64::from(report.has_failed());
        if self.has_frozen_size {
            return;
        }

        let succeeded = if report.throttled == 0 { report.succeeded } else { 0 };
        self.concurrency.observe_items(report.latency, f64::from(succeeded) / f64::from(report.items().max(1)), now);
        if self.triage.test_size(self.advice).is_some_and(|test| report.items() <= test.size) {
            return;
        }

        let is_late = report.latency > self.options.target();
        let outcome = Outcome {
            items: report.items(),
            returned: if report.has_failed() { report.items() } else { report.throttled },
            in_time: if is_late { 0 } else { report.succeeded },
            latency_s: report.latency.as_secs_f64(),
            busy_s: report.latency.saturating_add(report.retry_after).as_secs_f64(),
            is_cut_short: report.items() < self.advice.size,
        };
        self.controller.observe(&outcome);
        self.advice = self.controller.next();
        if matches!(self.advice.reason, Reason::Best | Reason::Growth | Reason::Ceiling | Reason::Headroom) {
            self.settled = self.advice;
        }
        debug_assert!((1..=self.bounds.max).contains(&self.advice.size), "{:?}", self.advice);
    }

    /// Drops the batches whose reporting deadline has passed.
    pub(crate) fn expire(&mut self, now: Duration) {
        let before = self.open.len();
        let mut finished = 0;
        self.open.retain(|_, batch| {
            let is_live = now.saturating_sub(batch.since) < REPORT_WITHIN;
            finished += usize::from(!is_live && batch.left == 0);
            is_live
        });
        self.unreported += (before - self.open.len() - finished) as u64;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tollgate_adaptive::Permission;

    use super::*;

    fn lane() -> Lane<()> {
        Lane::new(Arc::default(), 7)
    }

    fn name() -> LaneName {
        LaneName { prefix: "app".to_owned(), endpoint: "pay".to_owned() }
    }

    fn call(succeeded: u32, failed: u32) -> CallReport {
        let latency = Duration::from_millis(100);
        CallReport {
            succeeded,
            failed,
            throttled: 0,
            latency,
            retry_after: Duration::ZERO,
            is_bound: false,
            is_isolating: false,
        }
    }

    #[test]
    fn each_item_of_a_batch_has_one_outcome() {
        let mut lane = lane();
        let id = lane.grant(&name(), (10, CallKind::Usual, vec!["permit".to_owned()]), 0, Duration::ZERO);
        let elsewhere = BatchId { instance: 8, ..id.clone() };
        let ended = |has_failed, permits| Ok((has_failed, vec!["permit".to_owned(); permits]));
        for (claim, id, report, expected) in [
            ("more than the batch has", &id, call(8, 3), Err(ReportError::TooMany { left: 10 })),
            ("the first call", &id, call(6, 0), ended(false, 0)),
            ("more than is left", &id, call(5, 0), Err(ReportError::TooMany { left: 4 })),
            ("the second call", &id, call(0, 4), ended(true, 1)),
            ("the same again", &id, call(0, 4), Err(ReportError::Reported)),
            ("a batch of another node", &elsewhere, call(10, 0), ended(false, 0)),
            ("the same again", &elsewhere, call(10, 0), Err(ReportError::Reported)),
        ] {
            let reported = lane.report(id, &report, Duration::ZERO, 0.5);
            assert_eq!(reported.map(|it| (!it.findings.counted.is_empty(), it.permits)), expected, "{claim}");
        }
        assert_eq!((lane.calls, lane.failed_calls), (3, 1));
    }

    #[test]
    fn a_batch_that_is_not_reported_is_neither_a_success_nor_a_failure() {
        let mut lane = lane();
        let id = lane.grant(&name(), (10, CallKind::Usual, vec!["permit".to_owned()]), 0, Duration::ZERO);
        let size = lane.advice();
        lane.expire(REPORT_WITHIN - Duration::from_secs(1));
        assert_eq!(lane.unreported, 0);
        lane.expire(REPORT_WITHIN);
        assert_eq!((lane.unreported, lane.calls, lane.advice()), (1, 0, size));
        assert_eq!(lane.report(&id, &call(10, 0), REPORT_WITHIN, 0.5), Err(ReportError::Reported));
    }

    #[test]
    fn a_probe_that_is_refused_for_a_limit_makes_room_for_another() {
        let mut lane = lane();
        lane.breaker.probe(Duration::ZERO);
        let ask = |lane: &mut Lane<()>| match lane.breaker.ask(Duration::ZERO, 1.0) {
            Permission::Granted(kind) => Some(kind),
            Permission::Refused(_) | Permission::AfterHalfOpening => None,
        };
        let granted: Vec<CallKind> = std::iter::from_fn(|| ask(&mut lane)).collect();
        assert!(!granted.is_empty());
        for (is_last, expected) in [(false, None), (true, Some(granted[0]))] {
            let refused = CallReport { throttled: 1, ..call(0, 0) };
            lane.learn(
                GrantedCall { kind: granted[0], is_last, started: Duration::ZERO },
                &refused,
                Duration::ZERO,
                0.5,
            );
            assert_eq!(ask(&mut lane), expected);
        }
        assert_eq!(ask(&mut lane), None);
    }

    #[test]
    fn a_frozen_size_stays_whatever_calls_do_and_adapts_from_there() {
        let mut lane = lane();
        let mut sizes_of = |has_frozen_size| {
            lane.has_frozen_size = has_frozen_size;
            let sizes = (0..20).map(|_call| {
                let id = lane.grant(&name(), (10, CallKind::Usual, Vec::new()), 0, Duration::ZERO);
                lane.report(&id, &call(10, 0), Duration::ZERO, 0.5).expect("it is taken");
                lane.advice().size
            });
            sizes.collect::<BTreeSet<_>>()
        };
        assert_eq!(sizes_of(true), BTreeSet::from([10]));
        let adapted = sizes_of(false);
        assert!(!adapted.contains(&10), "{adapted:?}");
        assert_eq!(sizes_of(true).len(), 1);
    }

    #[test]
    fn absurd_latencies_break_no_controller() {
        for sizing in Sizing::ALL {
            let options = LaneOptions { sizing, ..LaneOptions::default() };
            let max_size = options.max_size;
            let mut lane: Lane<()> = Lane::new(Arc::new(options), 7);
            for latency in [Duration::ZERO, Duration::MAX, Duration::from_nanos(1), Duration::from_secs(1 << 40)] {
                for _call in 0..50 {
                    let id = lane.grant(&name(), (5, CallKind::Usual, Vec::new()), 0, Duration::ZERO);
                    let report = CallReport { latency, retry_after: Duration::MAX, ..call(4, 1) };
                    lane.report(&id, &report, Duration::ZERO, 0.5).expect("it is taken");
                    assert!((1..=max_size).contains(&lane.advice().size), "{sizing:?} {latency:?}");
                }
            }
        }
    }
}
