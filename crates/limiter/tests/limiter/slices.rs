//! Tests that client slices keep the limit in every time span, regardless of when their units are used.

use proptest::prelude::*;
use tollgate_limiter::{AcquireInput, Algorithm, Decision, Key, Pace, Quota, Receipt};

use crate::shard::{Shard, at, one_unit};

const MS: i64 = 1_000_000;
const SECOND: i64 = 1_000 * MS;

/// Every limit here admits this number of units a second, and at once.
const UNITS: u64 = 100;

fn bucket() -> Algorithm {
    Algorithm::TokenBucket(Pace::new(UNITS, SECOND, UNITS).expect("a legal pace"))
}

fn quota() -> Quota {
    Quota::new(UNITS, SECOND).expect("a legal quota")
}

fn take(shard: &mut Shard, cost: u64, usable_ns: i64) -> Option<Receipt> {
    match shard.decide(AcquireInput { cost, usable_ns, ..one_unit(Key::from_bits(1)) }).0 {
        Decision::Admitted(_, receipt) => Some(receipt),
        Decision::Denied(_) | Decision::Wait | Decision::Refused(_) => None,
    }
}

fn remaining(shard: &mut Shard) -> u64 {
    shard.peek(Key::from_bits(1)).remaining
}

#[test]
fn a_refund_of_earlier_units_does_not_refill_a_slice_that_is_in_use() {
    for hands_over in [false, true] {
        let mut shard = Shard::of(bucket(), at(0));
        let earlier = take(&mut shard, 50, 0).expect("the bucket is full");
        take(&mut shard, 10, 200 * MS).expect("half of it is left");
        if hands_over {
            shard.hand_over();
        }
        assert_eq!(shard.leader.give_back(&shard.state, shard.now, &earlier, 50), 30);

        shard.now = at(200 * MS);
        assert_eq!(remaining(&mut shard), 90, "the client may use its 10 units at this instant");
    }
}

#[test]
fn the_last_slice_and_later_units_are_refunded_in_full() {
    let mut shard = Shard::of(bucket(), at(0));
    let slice = take(&mut shard, 10, 200 * MS).expect("the bucket is full");
    let later = take(&mut shard, 50, 0).expect("70 units are left");
    assert_eq!(shard.leader.give_back(&shard.state, shard.now, &slice, 10), 10);
    assert_eq!(shard.leader.give_back(&shard.state, shard.now, &later, 50), 50);
}

#[test]
fn a_slice_ends_with_its_window() {
    let mut shard = Shard::of(Algorithm::FixedWindow(quota(), None), at(950 * MS));
    let slice = take(&mut shard, 10, 200 * MS).expect("the window is empty");
    assert_eq!(slice.usable_ns(200 * MS), 50 * MS - 1);
}

#[test]
fn slices_sustain_the_rate_of_the_limit() {
    let mut shard = Shard::of(bucket(), at(0));
    let granted = (0..=1_000).filter_map(|step| {
        shard.now = at(step * 10 * MS);
        take(&mut shard, 10, 200 * MS)
    });
    // The burst and ten seconds of refill, less the 200 ms of the first slice.
    assert_eq!(granted.map(|receipt| receipt.units).sum::<u64>(), 1_080);
}

#[derive(Clone, Debug)]
enum Step {
    Wait {
        ms: i64,
    },
    /// Takes units, which are used at once, or as late as they may be.
    Take {
        cost: u64,
        usable_ms: i64,
        is_late: bool,
    },
    /// Takes all that is left.
    Drain,
    /// Gives back units of the receipt that is this far from the latest.
    Refund {
        age: usize,
        units: u64,
    },
    HandOver,
    Crash,
}

fn step() -> impl Strategy<Value = Step> {
    let taking = (1..30_u64, prop_oneof![Just(0), 1..250_i64], proptest::bool::weighted(0.8));
    prop_oneof![
        12 => prop_oneof![0..250_i64, 0..1_500_i64].prop_map(|ms| Step::Wait { ms }),
        16 => taking.prop_map(|(cost, usable_ms, is_late)| Step::Take { cost, usable_ms, is_late }),
        5 => Just(Step::Drain),
        10 => (0..3_usize, 1..40_u64).prop_map(|(age, units)| Step::Refund { age, units }),
        2 => Just(Step::HandOver),
        1 => Just(Step::Crash),
    ]
}

/// The times at which units are used, with their numbers, in order.
fn uses(algorithm: Algorithm, steps: &[Step]) -> Vec<(i64, u64)> {
    let mut shard = Shard::of(algorithm, at(0));
    let (mut uses, mut open) = (Vec::new(), Vec::new());
    for step in steps {
        match *step {
            Step::Wait { ms } => shard.now = shard.now.plus(ms * MS),
            Step::Take { cost, usable_ms, is_late } => {
                let Some(receipt) = take(&mut shard, cost, usable_ms * MS) else { continue };
                let delay_ns = if is_late { receipt.usable_ns(usable_ms * MS) } else { 0 };
                open.push((uses.len(), receipt));
                uses.push((shard.now.nanos() + delay_ns, cost));
            }
            Step::Drain => {
                let left = remaining(&mut shard);
                uses.extend(take(&mut shard, left, 0).map(|_| (shard.now.nanos(), left)));
            }
            Step::Refund { age, units } => {
                let Some(place) = open.len().checked_sub(age + 1) else { continue };
                let (number, receipt) = open.remove(place);
                shard.leader.give_back(&shard.state, shard.now, &receipt, units);
                // A client stops using a slice before it settles it.
                let (used_at, used) = uses[number];
                uses[number] = (used_at.min(shard.now.nanos()), used.saturating_sub(units));
            }
            Step::HandOver => shard.hand_over(),
            Step::Crash => shard.crash(),
        }
    }

    uses.sort_unstable();
    uses
}

/// Checks every span between two uses against the most units that it may have.
fn check(algorithm: Algorithm, steps: &[Step], most: impl Fn(i64, i64) -> u64) {
    let uses = uses(algorithm, steps);
    for (first, (from, _)) in uses.iter().enumerate() {
        let mut used = 0;
        for (until, units) in &uses[first..] {
            used += units;
            assert!(used <= most(*from, *until), "{algorithm:?}: {used} units from {from} to {until}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5_000))]

    #[test]
    fn slices_and_refunds_never_exceed_the_limit(steps in proptest::collection::vec(step(), 1..60)) {
        let windows = |further: i64| UNITS * (1 + further.unsigned_abs());
        check(bucket(), &steps, |from, until| UNITS + until.abs_diff(from) * UNITS / SECOND.unsigned_abs());
        check(Algorithm::SlidingWindow(quota()), &steps, |from, until| windows((until - from) / SECOND));
        check(Algorithm::FixedWindow(quota(), None), &steps, |from, until| windows(until / SECOND - from / SECOND));
    }
}
