//! Tests that the fast path for warm token buckets matches the general path.

use proptest::prelude::*;
use tollgate_limiter::{AcquireInput, AcquireOrigin, Algorithm, Decision, DecisionMode, Key, Pace};

use crate::shard::{Shard, ask, at, encoded};

proptest! {
    #[test]
    fn the_shortcut_changes_no_decision_and_no_entry(
        rate in 10..400_u64,
        burst in 10..400_u64,
        steps in prop::collection::vec((0..60_000_000_i64, 0..10_u64, 0..40_u8), 200),
    ) {
        compare(Pace::new(rate, 1_000_000_000, burst).expect("a legal pace"), &steps);
    }
}

fn compare(pace: Pace, steps: &[(i64, u64, u8)]) {
    let [mut short, mut general] = [(); 2].map(|()| Shard::of(Algorithm::TokenBucket(pace), at(0)));
    let mut shortcuts = 0;
    for &(pause_ns, cost, action) in [(0, 1, 39); 3].iter().chain(steps) {
        let ask = AcquireInput { cost, ..ask(Key::from_bits(1)) };
        for shard in [&mut short, &mut general] {
            shard.now = shard.now.plus(pause_ns);
            match action {
                0 => shard.restart(),
                1 if !shard.state.has_deposed(shard.now) => shard.leader.reset(&shard.state, ask.bucket, shard.now),
                30.. => drop(shard.commit()),
                _ => {}
            }
        }

        let mode = if action % 4 == 2 { DecisionMode::Check } else { DecisionMode::MayWait };
        let decide =
            |shard: &mut Shard| shard.leader.decide_in(mode, &shard.state, shard.now, &ask, AcquireOrigin::default());
        let expected = decide(&mut general);
        match short.leader.admit_warm(mode, &short.state, short.now, ask.bucket, cost) {
            Some(status) => {
                shortcuts += 1;
                assert!(
                    matches!(expected, Decision::Admitted(same, _) if same == status),
                    "{status:?} for {expected:?}"
                );
            }
            None => assert_eq!(decide(&mut short), expected),
        }
    }
    assert!(shortcuts > 0);
    assert_eq!(encoded(&short.log), encoded(&general.log));
}
