//! Property tests that run every controller on arbitrary outcomes.

use fastrand::Rng;
use tollgate_adaptive::{Aimd, Controller, Fixed, Gradient2, LaneLimits, Outcome, Sage, Sizing, UnimodalBandit, Vegas};

const LIMITS: LaneLimits = LaneLimits { latency_s: 1.0, initial_size: 10, max_size: 512 };

fn controllers() -> [(&'static str, Box<dyn Controller>); 8] {
    [
        ("fixed", Box::new(Fixed::new(10))),
        ("AIMD", Box::new(Aimd::new(LIMITS))),
        ("Gradient2", Box::new(Gradient2::new(LIMITS))),
        ("Gradient2 with misses", Box::new(Gradient2::counting_misses(LIMITS))),
        ("Vegas", Box::new(Vegas::new(LIMITS))),
        ("unimodal bandit", Box::new(UnimodalBandit::new(LIMITS))),
        ("SAGE", Box::new(Sage::new(LIMITS))),
        ("AIMD with a success ceiling", Sizing::Aimd.controller(LIMITS)),
    ]
}

/// An outcome that no upstream would give, or one that many do.
fn any_outcome(size: u32, random: &mut Rng) -> Outcome {
    let items = if random.u8(..10) == 0 { random.u32(..=size) } else { size };
    let returned = match random.u8(..8) {
        0 => items,
        1 => random.u32(..=items),
        _ => 0,
    };
    let latency_s = match random.u8(..20) {
        0 => f64::MIN_POSITIVE,
        1 => 1e9,
        2 => 0.0,
        3 => f64::INFINITY,
        _ => 10.0_f64.powf(4.0 * random.f64() - 3.0),
    };
    let in_time = if latency_s <= LIMITS.latency_s { items - returned } else { 0 };
    let in_time = if random.u8(..4) == 0 { random.u32(..=in_time) } else { in_time };
    Outcome { items, returned, in_time, latency_s, busy_s: latency_s, is_cut_short: items < size }
}

/// Calls of each controller; twelve million in all.
const CALLS: u32 = 1_500_000;

#[test]
fn no_outcome_breaks_a_controller_or_its_largest_size() {
    for (name, mut controller) in controllers() {
        let mut random = Rng::with_seed(1);
        for call in 0..CALLS {
            let size = controller.next().size;
            assert!((1..=LIMITS.max_size).contains(&size), "{name}: {size} at call {call}");
            controller.observe(&any_outcome(size, &mut random));
        }
    }
}

#[test]
fn the_same_outcomes_give_the_same_sizes() {
    for ((name, mut one), (_, mut other)) in controllers().into_iter().zip(controllers()) {
        let mut random = Rng::with_seed(2);
        for _call in 0..5_000 {
            let advice = one.next();
            assert_eq!(advice, other.next(), "{name}");
            let outcome = any_outcome(advice.size, &mut random);
            one.observe(&outcome);
            other.observe(&outcome);
        }
    }
}
