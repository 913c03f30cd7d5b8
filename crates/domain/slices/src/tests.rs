//! Tests of slice usage, sizing, expiry and backoff.

use super::{Decision, Grant, MOST_REQUESTS, Slices};

const MS: i64 = 1_000_000;

fn grant(requests: u64, ttl_ms: u64) -> Grant<String> {
    Grant { requests, ttl_ms, reservation: format!("slice of {requests}") }
}

/// Slices of a client that has asked often, and waits for the answer to a request of time 0 in which it asked for a slice.
fn asking() -> Slices<String> {
    let mut slices = Slices::default();
    let asked = (0..10).filter(|_| matches!(slices.decide(0), Decision::Ask(1..))).count();
    assert_eq!(asked, 1, "one request at a time asks for a slice");
    slices
}

#[test]
fn a_slice_is_used_until_it_ends_and_no_further() {
    let mut slices = asking();
    assert_eq!(slices.granted(0, 0, grant(3, 200)), None);
    // (milliseconds, number of the request out of the slice)
    for (at, expected) in [(1, Some(1)), (197, Some(2)), (198, None), (300, None)] {
        let number = match slices.decide(at * MS) {
            Decision::Allowed(_, number) => Some(number),
            Decision::Ask(_) => None,
        };
        assert_eq!(number, expected, "{at} ms");
    }
    let settlement = slices.end_if_due(300 * MS).expect("a request is left");
    assert_eq!((settlement.reservation.as_str(), settlement.used), ("slice of 3", 2));
    assert_eq!(slices.end_if_due(300 * MS), None, "once");
}

#[test]
fn a_slice_that_is_used_up_needs_no_settlement() {
    let mut slices = asking();
    slices.granted(0, 0, grant(2, 200));
    assert!((0..2).all(|_| matches!(slices.decide(MS), Decision::Allowed(..))));
    assert!(matches!(slices.decide(MS), Decision::Ask(1..)), "the next is asked for");
    assert_eq!(slices.granted(MS, MS, grant(2, 200)), None);
}

#[test]
fn a_slice_is_as_large_as_the_pace_of_requests_asks_for() {
    for (requests, asked) in [(100, 125), (10_000, 12_500), (2 * MOST_REQUESTS, MOST_REQUESTS)] {
        let mut slices = Slices::<()> { count: requests - 1, ..Slices::default() };
        assert_eq!(slices.decide(0), Decision::Ask(asked), "after {requests} requests");
    }
}

#[test]
fn a_client_that_asks_seldom_asks_for_no_slice() {
    let mut slices = Slices::<()>::default();
    for second in 0..10 {
        assert_eq!(slices.decide(second * 1_000 * MS), Decision::Ask(0));
    }
    assert!(!slices.is_idle(9_100 * MS) && slices.is_idle(9_400 * MS));
}

#[test]
fn after_a_refusal_no_slice_is_asked_for_during_a_period() {
    let mut slices = asking();
    assert_eq!(slices.decide(199 * MS), Decision::Ask(0));
    assert_eq!(slices.decide(200 * MS), Decision::Ask(13));
}

#[test]
fn a_slice_that_its_window_cut_short_is_not_the_last() {
    let mut slices = asking();
    slices.granted(0, 0, grant(5, 0));
    assert_eq!(slices.decide(0), Decision::Ask(6));
}

#[test]
fn slices_that_are_too_short_or_arrive_too_late_are_seldom_asked_for() {
    for (ttl_ms, round_trip) in [(5, 0), (20, 20 * MS)] {
        let (mut slices, mut asked) = (Slices::default(), 0);
        for now in (0..400).map(|number| number * 25 * MS) {
            if let Decision::Ask(requests @ 1..) = slices.decide(now) {
                slices.granted(now, now + round_trip, grant(requests, ttl_ms));
                asked += 1;
            }
        }
        assert!((4..=8).contains(&asked), "{asked} slices of {ttl_ms} ms in ten seconds");
    }
}
