//! Failures that the size explains leave the mode alone, and outages change it as quickly as if every failure counted.

use std::time::Duration;

use fastrand::Rng;
use tollgate_adaptive::{
    Advice, CallWindow, Controller, EndedCall, LaneLimits, Mode, ModeRules, Outcome, Sizing, Triage,
};

const LIMITS: LaneLimits = LaneLimits { latency_s: 1.0, initial_size: 10, max_size: 1_000 };

/// Returns whether a call succeeds, and its latency in seconds, given its size and the round in which it starts.
type Upstream = fn(u32, u32, &mut Rng) -> (bool, f64);

/// Rejections are much faster than successes.
fn capped(size: u32, cap: u32, random: &mut Rng) -> (bool, f64) {
    let latency_s = if size <= cap { 0.05 + 1e-4 * f64::from(size) } else { 0.002 };
    (size <= cap, latency_s * (0.9 + 0.2 * random.f64()))
}

fn timed(size: u32, item_s: f64, timeout_s: f64, jitter: f64, random: &mut Rng) -> (bool, f64) {
    let latency_s = (0.25 * timeout_s + item_s * f64::from(size)) * (1.0 + jitter * (random.f64() - 0.5));
    (latency_s < timeout_s, latency_s.min(timeout_s))
}

const HEALTHY: [(&str, Upstream); 11] = [
    ("a cap of 100", |size, _, random| capped(size, 100, random)),
    ("a cap below the initial size", |size, _, random| capped(size, 4, random)),
    ("a cap that falls", |size, round, random| capped(size, if round < 200 { 100 } else { 40 }, random)),
    ("a cap that appears", |size, round, random| capped(size, if round < 200 { 1_000 } else { 40 }, random)),
    ("a cap that rises", |size, round, random| capped(size, if round < 200 { 40 } else { 300 }, random)),
    ("a cap on bytes", |size, _, random| {
        let bytes: u32 = (0..size).map(|_| random.u32(1..200)).sum();
        capped(bytes / 100, 100, random)
    }),
    ("a failure rate that grows with the size", |size, _, random| {
        capped(size, if random.f64() < f64::from(size.saturating_sub(5)) / 400.0 { 0 } else { size }, random)
    }),
    ("a timeout below the target", |size, _, random| timed(size, 0.003, 0.3, 0.1, random)),
    ("a timeout at the target", |size, _, random| timed(size, 0.01, 1.0, 0.3, random)),
    ("a sudden slowdown", |size, round, random| timed(size, if round < 200 { 5e-4 } else { 0.003 }, 0.3, 0.1, random)),
    ("a gradual slowdown", |size, round, random| timed(size, 5e-4 + 5e-6 * f64::from(round), 0.3, 0.1, random)),
];

struct Flight {
    size: u32,
    has_succeeded: bool,
    started: Duration,
    ends: Duration,
}

/// Workers that follow a lane's advice.
struct Lane {
    name: String,
    workers: u32,
    controller: Box<dyn Controller + Send>,
    advice: Advice,
    triage: Triage,
    flights: Vec<Flight>,
    random: Rng,
    now: Duration,
    calls: u32,
    /// The calls that count.
    counted: CallWindow,
}

/// Every adaptive controller, with several seeds.
fn lanes(workers: u32) -> impl Iterator<Item = Lane> {
    let sizings = Sizing::ALL.into_iter().filter(|sizing| *sizing != Sizing::Fixed);
    sizings.flat_map(|sizing| (0..6).map(move |seed| (sizing, seed))).map(move |(sizing, seed)| {
        let mut controller = sizing.controller(LIMITS);
        Lane {
            name: format!("{sizing:?}, {workers} workers, seed {seed}"),
            workers,
            advice: controller.next(),
            controller,
            triage: Triage::new(LIMITS.initial_size),
            flights: Vec::new(),
            random: Rng::with_seed(seed),
            now: Duration::ZERO,
            calls: 0,
            counted: CallWindow::default(),
        }
    })
}

fn mode_of(calls: &CallWindow, now: Duration) -> Mode {
    ModeRules::default().recompute(calls, now).to.mode
}

impl Lane {
    /// Runs until the next call ends, and returns it.
    fn call(&mut self, upstream: impl Fn(u32, u32, &mut Rng) -> (bool, f64)) -> Flight {
        let check = self.triage.test_size(self.advice);
        while self.flights.len() < self.workers as usize {
            let size = check.unwrap_or(self.advice).size;
            let (has_succeeded, latency_s) = upstream(size, self.calls / self.workers, &mut self.random);
            let ends = self.now + Duration::from_secs_f64(latency_s);
            self.flights.push(Flight { size, has_succeeded, started: self.now, ends });
        }
        self.flights.sort_by_key(|flight| flight.ends);
        let flight = self.flights.remove(0);
        let Flight { size: items, has_succeeded, started, ends } = flight;
        (self.now, self.calls) = (ends, self.calls + 1);

        let latency = ends - started;
        if check.is_none_or(|check| items > check.size) {
            let (in_time, latency_s) = (if has_succeeded { items } else { 0 }, latency.as_secs_f64());
            let (returned, is_cut_short) = (items - in_time, items < self.advice.size);
            self.controller.observe(&Outcome { items, returned, in_time, latency_s, busy_s: latency_s, is_cut_short });
            self.advice = self.controller.next();
        }
        let call =
            EndedCall { items, has_failed: !has_succeeded, affects_mode: true, started, overlaps_failure: false };
        self.counted.apply(&self.triage.observe(&call, ends));
        if has_succeeded {
            self.counted.count(false, ends);
        }
        flight
    }

    /// Lets `share` of the calls fail after `rounds`. Returns the most failures by which a mode is later than if every
    /// failure of the outage counted.
    fn delay(&mut self, cap: u32, rounds: u32, share: f64) -> u32 {
        for _call in 0..rounds * self.workers {
            self.call(|size, _, random| capped(size, cap, random));
        }
        let (mut all, began, mut delays) = (self.counted.clone(), self.now, [0; 2]);
        while mode_of(&self.counted, self.now) < Mode::Emergency && delays[1] < 100 {
            let flight = self.call(|size, _, random| {
                let (fits, latency_s) = capped(size, cap, random);
                (fits && random.f64() >= share, latency_s)
            });
            if flight.has_succeeded || (flight.started >= began && (flight.size <= cap || share == 1.0)) {
                all.count(!flight.has_succeeded, self.now);
            }
            for (delay, mode) in delays.iter_mut().zip([Mode::Reduced, Mode::Emergency]) {
                let is_late = mode_of(&all, self.now) >= mode && mode_of(&self.counted, self.now) < mode;
                *delay += u32::from(is_late && !flight.has_succeeded);
            }
        }
        delays[0].max(delays[1])
    }
}

/// Returns the delays of outages on a new lane, during growth, during the probes of a cap, and on a settled lane.
fn delays(workers: u32, share: f64) -> Vec<u32> {
    let starts = [100, 1_000].into_iter().flat_map(|cap| [0, 4, 7, 100].map(|rounds| (cap, rounds)));
    starts.flat_map(|(cap, rounds)| lanes(workers).map(move |mut lane| lane.delay(cap, rounds, share))).collect()
}

#[test]
fn failures_that_the_size_explains_never_change_the_mode() {
    for (name, upstream) in HEALTHY {
        for mut lane in [1, 4, 16].into_iter().flat_map(lanes) {
            for _call in 0..400 * lane.workers {
                lane.call(upstream);
                let counted = lane.counted.within(Duration::MAX, lane.now);
                assert!(counted.failed <= 1, "{name}, {}: {counted:?}", lane.name);
            }
        }
    }
}

#[test]
fn an_outage_changes_the_mode_with_the_same_call_as_if_every_failure_counted() {
    assert_eq!(delays(1, 1.0).into_iter().max(), Some(0));
}

#[test]
fn an_outage_of_concurrent_calls_waits_for_one_more_round_at_most() {
    let delay = delays(16, 1.0).into_iter().max();
    assert!(delay < Some(16), "{delay:?}");
}

#[test]
fn a_partial_outage_changes_the_mode_within_a_few_more_failures() {
    for (workers, mean, most) in [(1, 1, 8), (16, 3, 12)] {
        let delays = delays(workers, 0.3);
        assert!(delays.iter().sum::<u32>() <= mean * delays.len() as u32, "{workers} workers: {delays:?}");
        assert!(delays.iter().all(|delay| *delay <= most), "{workers} workers: {delays:?}");
    }
}

#[test]
fn an_earlier_failure_does_not_delay_the_first_failure_of_an_outage() {
    for successes in [3, 12, 100] {
        let mut lane = lanes(1).next().expect("a lane");
        for has_succeeded in [true, false].into_iter().chain(vec![true; successes]) {
            // Every call has a size that has worked.
            lane.advice.size = LIMITS.initial_size;
            lane.call(|_, _, _| (has_succeeded, 0.05));
        }
        lane.advice.size = LIMITS.initial_size;
        lane.call(|_, _, _| (false, 0.05));
        assert_eq!(lane.counted.within(Duration::MAX, lane.now).failed, 1, "after {successes} successes");
    }
}

#[test]
fn a_smaller_call_suspends_a_failure_only_soon_after_a_passed_check() {
    for (successes, expected) in [(12, 0), (100, 1)] {
        let mut lane = lanes(1).next().expect("a lane");
        for has_succeeded in [true, false].into_iter().chain(vec![true; successes]).chain([false, true]) {
            lane.advice.size = LIMITS.initial_size;
            lane.call(|_, _, _| (has_succeeded, 0.05));
        }
        assert_eq!(lane.counted.within(Duration::MAX, lane.now).failed, expected, "after {successes} successes");
    }
}

/// Returns the number of failures that count after each call of a sequential caller that ignores the advice.
fn counts(items: u32, failures: &str) -> Vec<usize> {
    let (mut triage, mut count) = (Triage::new(10), 0);
    let call = |(second, outcome)| {
        let started = Duration::from_secs(second);
        let call =
            EndedCall { items, has_failed: outcome == '-', affects_mode: true, started, overlaps_failure: false };
        count += triage.observe(&call, started + Duration::from_secs(1)).counted.len();
        count
    };
    (0..).zip(failures.chars()).map(call).collect()
}

#[test]
fn failures_count_if_the_caller_ignores_the_smaller_size() {
    assert_eq!(counts(10, "-----"), [1, 2, 3, 4, 5]);
    assert_eq!(counts(500, "-----"), [0, 0, 0, 4, 5]);
    assert_eq!(counts(500, "+-+-+-+-+-"), [0, 1, 1, 2, 2, 3, 3, 4, 4, 5]);
}

#[test]
fn concurrent_failures_count_if_no_smaller_call_follows() {
    let (mut triage, at) = (Triage::new(10), Duration::from_secs);
    let call = EndedCall { items: 10, has_failed: true, affects_mode: true, started: at(0), overlaps_failure: false };
    assert_eq!((0..8).map(|_| triage.observe(&call, at(1)).counted.len()).sum::<usize>(), 1);
    assert!(!triage.is_overdue(at(10), at(11)) && triage.is_overdue(at(10), at(12)));
    assert_eq!(triage.conclude_unhealthy().counted.len(), 7);
    assert!(!triage.is_overdue(at(10), at(13)));
}
