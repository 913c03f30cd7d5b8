//! Unit tests for the components of SAGE.

use super::Sage;
use super::change::ChangeDetector;
use super::estimate::Estimate;
use super::explanation::{Explanation, SlowdownTest};
use super::failures::Failures;
use super::headroom::Headroom;
use super::law::Law;
use super::noise::Noise;
use super::wall::Wall;
use super::warm_up::WarmUp;
use crate::Reason;

/// Calls of 100 items take a second: 0.4 s each, and 6 ms an item.
const LAW: Law = Law { size: 100.0, ln_latency: 0.0, overhead: 0.4, congestion: 0.0 };

fn latency_s(law: &Law, size: f64) -> f64 {
    law.ln_latency_at(size).exp()
}

#[test]
fn a_lane_takes_at_most_512_bytes() {
    assert!(size_of::<Sage>() <= 512, "{} bytes", size_of::<Sage>());
}

#[test]
fn a_law_says_the_same_around_any_size() {
    let law = Law { congestion: 0.1, ..LAW };
    for around in [30.0, 100.0, 500.0] {
        let moved = law.around(around);
        for size in [1.0, 10.0, 100.0, 400.0] {
            let (expected, found) = (latency_s(&law, size), latency_s(&moved, size));
            assert!((found / expected - 1.0).abs() < 1e-9, "{size} around {around}: {found} s, not {expected} s");
        }
    }
}

#[test]
fn an_estimate_finds_the_law_from_calls_of_several_sizes() {
    let mut noise = Noise::UNKNOWN;
    noise.variance = 0.001;
    let mut estimate = Estimate::first(100, 1.0, &noise);
    for size in [50, 25, 100].repeat(40) {
        estimate.learn(size, LAW.ln_latency_at(f64::from(size)), &noise, false, true);
    }
    for size in [25.0, 60.0, 150.0] {
        let (expected, found) = (latency_s(&LAW, size), latency_s(&estimate.law, size));
        assert!((found / expected - 1.0).abs() < 0.05, "{size} items: {found} s, not {expected} s");
    }
}

#[test]
fn the_first_call_of_a_size_counts_without_what_the_change_costs() {
    for cost in [0.0, 0.5] {
        let mut warm_up = WarmUp::UNKNOWN;
        let mut corrected = Vec::new();
        for size in [100, 100, 50, 50].repeat(10) {
            let has_changed = corrected.len() % 2 == 0 && !corrected.is_empty();
            let latency_s = if has_changed { f64::exp(cost) } else { 1.0 };
            corrected.push(warm_up.without(size, latency_s, &Noise::UNKNOWN));
        }
        assert!(corrected[30..].iter().all(|latency_s| (latency_s - 1.0).abs() < 0.01), "{corrected:?}");
    }
}

#[test]
fn failures_are_expected_where_they_were_seen() {
    let mut failures = Failures::UNKNOWN;
    for _round in 0..100 {
        failures.observe(10, false);
        failures.observe(300, true);
    }
    let [small, large] = [10.0, 300.0].map(|size| failures.probability(size));
    assert!(small < 0.2 && large > 0.8, "{small} and {large}");
}

#[test]
fn a_change_is_noticed_with_its_size_and_noise_is_not_taken_for_one() {
    for ln_factor in [0.0, 0.5, -0.5] {
        let mut changes = ChangeDetector::default();
        let mut noticed = None;
        for call in 0..40 {
            let noise = if call % 2 == 0 { 0.05 } else { -0.05 };
            let ln_mean = LAW.ln_latency + ln_factor + noise;
            noticed = noticed.or(changes.observe(LAW, LAW.size, ln_mean, (ln_factor + noise) / 0.1));
        }
        let found = noticed.map(|shift| (shift.is_slower, (shift.ln_factor * 10.0).round() / 10.0));
        assert_eq!(found, (ln_factor != 0.0).then_some((ln_factor > 0.0, ln_factor)));
    }
}

#[test]
fn smaller_calls_tell_why_calls_have_become_slower() {
    let factor = 2.0_f64.ln();
    let everything = LAW.slower(factor);
    let per_item = LAW.slower_per_item(factor);
    for (name, law_of) in [
        ("everything", (&|_| everything) as &dyn Fn(f64) -> Law),
        ("each item", &|_| per_item),
        ("a wall at 40", &|size| if size > 40.0 { everything } else { LAW }),
    ] {
        let mut test = SlowdownTest::begin(LAW, factor).expect("the size is large enough");
        let explanation = loop {
            let size = test.size();
            if let Some(explanation) = test.observe(law_of(size).ln_latency_at(size), 0.01) {
                break explanation;
            }
        };
        let found = match explanation {
            Explanation::Law(law) if law == everything => "everything",
            Explanation::Law(_) => "each item",
            Explanation::Wall { fine, slow, .. } if fine <= 40.0 && slow > 40.0 => "a wall at 40",
            Explanation::Wall { .. } => "a wall elsewhere",
        };
        assert_eq!(found, name);
    }
}

#[test]
fn a_wall_is_closed_in_on_and_tried_again_at_growing_intervals() {
    let mut wall = Wall::between(50.0, 100.0, 0.5);
    assert_eq!(wall.limit(40.0), None, "below it, anything goes");
    while let Some((size, Reason::Bisection)) = wall.limit(200.0) {
        if size > 80.0 { wall.stands(size, false) } else { wall.fine = size }
    }
    assert!(wall.fine <= 80.0 && wall.slow > 80.0 && wall.slow / wall.fine <= 1.1, "{wall:?}");

    let mut intervals = Vec::new();
    let mut calls = 0;
    while intervals.len() < 3 {
        calls += 1;
        let (size, reason) = wall.limit(200.0).expect("more is wanted than is fine");
        if reason == Reason::CeilingProbe {
            wall.stands(size, true);
            intervals.push(std::mem::take(&mut calls));
        }
    }
    assert_eq!(intervals, [4, 10, 20]);
}

#[test]
fn the_headroom_follows_what_the_upstream_takes() {
    let mut headroom = Headroom::beyond(512);
    headroom.refused(400.0, 100.0, false);
    assert_eq!(headroom.items, 85.0);
    assert_eq!(headroom.limit(80.0), None);
    assert_eq!(headroom.limit(400.0), Some((85.0, Reason::Headroom)));
    assert!(!headroom.took(85.0, false), "that was expected");
    assert!(headroom.items > 85.0);
    assert!(headroom.took(170.0, true), "there is room again");
    assert_eq!(headroom.items, 340.0);
}
