//! Tests that a probe predicts a request's decision, and changes no later one.

use proptest::prelude::*;
use tollgate_limiter::{
    AcquireInput, AcquireOrigin, Algorithm, BucketId, Decision, DecisionMode, Expiry, Key, LimitId, Pace, Quota,
};

use crate::counters::counter;
use crate::shard::{Shard, at, one_unit};

const SECOND_NS: i64 = 1_000_000_000;

fn algorithms(units: u64) -> [Algorithm; 5] {
    let pace = Pace::new(units, SECOND_NS, units).expect("a valid pace");
    let quota = Quota::new(units, SECOND_NS).expect("a valid quota");
    [
        Algorithm::TokenBucket(pace),
        Algorithm::LeakyBucket(pace),
        Algorithm::SlidingWindow(quota),
        Algorithm::FixedWindow(quota, None),
        counter(units, 1, Expiry::FromLastHit),
    ]
}

fn probe(shard: &mut Shard, input: &AcquireInput) -> Decision {
    loop {
        match shard
            .leader
            .charge(DecisionMode::Probe, &shard.state, shard.now, input, AcquireOrigin::default())
            .decision
        {
            Decision::Wait => assert!(input.inline.is_some() && shard.commit(), "the probe waits without cause"),
            decision => return decision,
        }
    }
}

proptest! {
    #[test]
    fn a_probe_denies_exactly_what_the_request_would_be_denied(
        kind in 0..5_usize,
        is_inline: bool,
        steps in prop::collection::vec((0..SECOND_NS / 5, 1..=10_u64, prop::bool::weighted(0.1)), 60),
    ) {
        let is_inline = is_inline || algorithms(20)[kind].is_counter();
        let [mut probed, mut plain] = [(); 2].map(|()| Shard::of(algorithms(20)[kind % 4], at(0)));
        for (pause_ns, cost, is_lowered) in steps {
            let mut input = AcquireInput { cost, ..one_unit(Key::from_bits(1)) };
            if is_inline {
                let algorithm = algorithms(if is_lowered { 10 } else { 20 })[kind];
                (input.bucket, input.inline) = (BucketId::new(LimitId::inline(&algorithm), input.bucket.key), Some(algorithm));
            }
            (probed.now, plain.now) = (probed.now.plus(pause_ns), plain.now.plus(pause_ns));

            let (prediction, expected) = (probe(&mut probed, &input), plain.decide(input).0);
            match (prediction, expected) {
                (Decision::Admitted(_, receipt), Decision::Admitted(..)) => assert_eq!(receipt.units, 0),
                _ => assert_eq!(prediction, expected),
            }
            assert_eq!(probed.decide(input).0, expected);
        }
    }
}
