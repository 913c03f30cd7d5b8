//! Tests that the fast path for warm token buckets matches the general path.

use std::ops::Range;

use proptest::prelude::*;
use tollgate_limiter::{AcquireInput, AcquireOrigin, Algorithm, BucketId, Decision, DecisionMode, Key, LimitId, Pace};

use crate::shard::{Shard, at, encoded, one_unit};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn the_fast_path_changes_no_decision_and_no_entry(
        rate in prop_oneof![10..400_u64, whole_rates(10..400)],
        burst in 10..400_u64,
        steps in prop::collection::vec((0..60_000_000_i64, 0..10_u64, 0..40_u8), 200),
    ) {
        compare(token_bucket(rate, burst), &steps, |_, _| one_unit(Key::from_bits(1)));
    }

    /// One key depends on its ceiling. Several keys make the limit busy, which gives it a horizon.
    #[test]
    fn the_fast_path_is_exact_for_inline_limits_whose_rate_changes(
        rate in prop_oneof![1_000..4_000_u64, whole_rates(1_000..4_000)],
        burst in 400..4_000_u64,
        keys in 1..4_usize,
        steps in prop::collection::vec((0..8_000_000_i64, 0..30_u64, 0..=u8::MAX), 1_000),
    ) {
        compare(token_bucket(rate, burst), &steps, |step, action| {
            let algorithm = token_bucket(if action == 3 { rate / 2 } else { rate }, burst);
            let key = Key::from_bits(1 + (step / 3 % keys) as u128);
            AcquireInput { bucket: BucketId::new(LimitId::inline(&algorithm), key), inline: Some(algorithm), ..one_unit(key) }
        });
    }
}

#[test]
fn the_fast_path_is_exact_for_costs_around_the_burst_and_beyond_63_bits() {
    for (rate, burst) in [(1_000, 40), (1_000, 3_000_000_000_000), (3_000, 40)] {
        let costs = [burst + 1, burst, burst - 1, 1 << 63, u64::MAX, u64::MAX / 1_000_000 + 1];
        let steps = costs.map(|cost| [(50_000_000, 1, 39), (50_000_000, cost, 39), (0, cost, 2), (0, 1, 39)]);
        compare(token_bucket(rate, burst), steps.as_flattened(), |_, _| one_unit(Key::from_bits(1)));
    }
}

/// The rates whose interval is a whole number of nanoseconds. They use other arithmetic.
fn whole_rates(rates: Range<u64>) -> impl Strategy<Value = u64> {
    prop::sample::select(rates.filter(|rate| 1_000_000_000 % rate == 0).collect::<Vec<_>>())
}

pub(crate) fn token_bucket(rate: u64, burst: u64) -> Algorithm {
    Algorithm::TokenBucket(Pace::new(rate, 1_000_000_000, burst).expect("a legal pace"))
}

/// Runs the steps on two shards, of which one tries the fast path. `input` receives a step's number and action.
fn compare(algorithm: Algorithm, steps: &[(i64, u64, u8)], input: impl Fn(usize, u8) -> AcquireInput) {
    let [mut short, mut general] = [(); 2].map(|()| Shard::of(algorithm, at(0)));
    let mut shortcuts = 0;
    for (step, &(pause_ns, cost, action)) in [(0, 1, 39); 12].iter().chain(steps).enumerate() {
        let input = AcquireInput { cost, ..input(step, action) };
        for shard in [&mut short, &mut general] {
            shard.now = shard.now.plus(pause_ns);
            match action {
                0 => shard.restart(),
                1 if !shard.state.has_deposed(shard.now) => shard.leader.reset(&shard.state, input.bucket, shard.now),
                40 => {
                    shard.leader.tick(&shard.state, shard.now, 1_000);
                }
                41..60 => shard.leader.permit_allowances(),
                30.. => drop(shard.commit()),
                _ => {}
            }
        }

        let mode = if action % 4 == 2 { DecisionMode::Check } else { DecisionMode::Take };
        let decide =
            |shard: &mut Shard| shard.leader.charge(mode, &shard.state, shard.now, &input, AcquireOrigin::default());
        let expected = decide(&mut general);
        match short.leader.admit_warm(mode, &short.state, short.now, input.bucket, cost) {
            Some(status) => {
                shortcuts += 1;
                assert!(
                    matches!(expected.decision, Decision::Admitted(same, _) if same == status)
                        && !expected.awaits_commit,
                    "{status:?} for {expected:?}"
                );
            }
            None => assert_eq!(decide(&mut short), expected),
        }
    }
    assert!(shortcuts > 0);
    assert_eq!(encoded(&short.log), encoded(&general.log));
}
