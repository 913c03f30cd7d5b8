//! Batch size and concurrency follow the goodput of the items that succeed.

use std::collections::VecDeque;
use std::time::Duration;

use fastrand::Rng;
use tollgate_adaptive::{Concurrency, Controller, LaneLimits, Outcome, Sage, Sizing};

const LIMITS: LaneLimits = LaneLimits { latency_s: 10.0, initial_size: 10, max_size: 1_000 };

/// Returns how many items of a call succeed.
type Upstream = fn(u32, &mut Rng) -> u32;

const HEALTHY: Upstream = |size, _| size;
const CLIFFS: [(&str, Upstream); 4] = [
    ("one item succeeds", |size, _| if size > 50 { 1 } else { size }),
    ("the first 50 succeed", |size, _| size.min(50)),
    ("the call fails", |size, _| if size > 50 { 0 } else { size }),
    ("one succeeds, and 10% are bad", |size, random| if size > 50 { 1 } else { survivors(size, 0.1, random) }),
];

fn survivors(size: u32, loss: f64, random: &mut Rng) -> u32 {
    (0..size).map(|_| u32::from(random.f64() >= loss)).sum()
}

struct Lane {
    name: String,
    controller: Box<dyn Controller + Send>,
    in_flight: VecDeque<u32>,
    random: Rng,
}

/// Every adaptive controller, with one caller and with four.
fn lanes() -> impl Iterator<Item = Lane> {
    Sizing::ALL.into_iter().filter(|sizing| *sizing != Sizing::Fixed).flat_map(|sizing| {
        (0..4).map(move |seed| Lane {
            name: format!("{sizing:?}, seed {seed}"),
            controller: sizing.controller(LIMITS),
            in_flight: vec![LIMITS.initial_size; seed % 2 * 3].into(),
            random: Rng::with_seed(seed as u64),
        })
    })
}

impl Lane {
    /// Returns the median size and the mean number of successful items in the second half of the calls.
    fn run(&mut self, calls: usize, upstream: impl Fn(u32, &mut Rng) -> u32) -> (u32, u32) {
        let call = |_| {
            let advised = self.controller.next().size;
            self.in_flight.push_back(advised);
            let items = self.in_flight.pop_front().expect("a call is in flight");
            let in_time = upstream(items, &mut self.random);
            let latency_s = 0.1 + 1e-5 * f64::from(items);
            let (returned, is_cut_short) = (if in_time == 0 { items } else { 0 }, items < advised);
            self.controller.observe(&Outcome { items, returned, in_time, latency_s, busy_s: latency_s, is_cut_short });
            (items, in_time)
        };
        let mut calls = (0..calls).map(call).collect::<Vec<_>>().split_off(calls / 2);
        calls.sort_unstable();
        (calls[calls.len() / 2].0, calls.iter().map(|call| call.1).sum::<u32>() / calls.len() as u32)
    }
}

#[test]
fn the_size_follows_a_cliff_that_disappears_and_returns() {
    for (cliff, upstream) in CLIFFS {
        for mut lane in lanes() {
            for round in 0..2 {
                let (size, done) = lane.run(300, upstream);
                assert!(size <= 60 && done >= 30, "{}, {cliff}, round {round}: {done} of {size}", lane.name);
                let (size, _) = lane.run(600, HEALTHY);
                assert!(size >= 150, "{}, {cliff}: recovered to {size}", lane.name);
            }
        }
    }
}

#[test]
fn gradual_failures_keep_the_size_near_the_peak_of_goodput() {
    for mut lane in lanes() {
        // The peak is 50 successful items out of 100.
        let (size, done) = lane.run(600, |size, random| survivors(size, f64::from(size) / 200.0, random));
        assert!(size <= 130 && done >= 35, "{}: {done} of {size}", lane.name);
    }
}

#[test]
fn bad_items_do_not_shrink_the_size() {
    for loss in [0.01, 0.1, 0.5] {
        for healthy_calls in [2, 300] {
            for (mut lane, mut reference) in lanes().zip(lanes()) {
                assert_eq!(lane.run(healthy_calls, HEALTHY), reference.run(healthy_calls, HEALTHY));
                let (size, _) = lane.run(600, |size, random| survivors(size, loss, random));
                let (expected, _) = reference.run(600, HEALTHY);
                assert!(size * 3 >= expected * 2, "{}, loss {loss}: {size} instead of {expected}", lane.name);
            }
        }
    }
}

#[test]
fn advice_is_unchanged_while_items_succeed() {
    let (mut plain, mut wrapped) = (Sage::new(LIMITS), Sizing::Sage.controller(LIMITS));
    let mut random = Rng::with_seed(1);
    for _call in 0..2_000 {
        let advice = plain.next();
        assert_eq!(wrapped.next(), advice);
        let (items, latency_s) = (advice.size, 1.0 + random.f64() * f64::from(advice.size) / 10.0);
        let returned = items.saturating_sub(random.u32(50..500));
        let in_time = if latency_s > LIMITS.latency_s { 0 } else { items - returned };
        let outcome = Outcome { items, returned, in_time, latency_s, busy_s: latency_s, is_cut_short: false };
        plain.observe(&outcome);
        wrapped.observe(&outcome);
    }
}

/// Returns the median advice for an upstream with 32 workers, which loses a fraction of items at each concurrency.
fn median_concurrency(concurrency: &mut Concurrency, now: &mut Duration, loss: impl Fn(u32) -> f64) -> u32 {
    let mut random = Rng::with_seed(1);
    let call = |_| {
        let calls = concurrency.advised();
        let latency = Duration::from_millis(10) * calls.max(32);
        *now += latency / calls;
        concurrency.observe_items(latency, f64::from(survivors(50, loss(calls), &mut random)) / 50.0, *now);
        calls
    };
    let mut advised = (0..10_000).map(call).collect::<Vec<_>>().split_off(5_000);
    advised.sort_unstable();
    advised[advised.len() / 2]
}

#[test]
fn concurrency_shrinks_only_for_failures_that_depend_on_it() {
    for loss in [0.0, 0.01, 0.1, 0.5] {
        let (mut concurrency, mut now) = (Concurrency::new(1, Duration::from_secs(10)), Duration::ZERO);
        let limited = median_concurrency(&mut concurrency, &mut now, |calls| if calls > 8 { 0.9 } else { loss });
        assert!((5..=8).contains(&limited), "loss {loss}: {limited}");
        let recovered = median_concurrency(&mut concurrency, &mut now, |_| loss);
        assert!((24..=48).contains(&recovered), "loss {loss}: {recovered}");
    }
}
