//! Tests that usage carries over between token buckets and windows.

use proptest::prelude::*;
use tollgate_limiter::{
    AcquireInput, Algorithm, BucketId, Calendar, CalendarUnit, Decision, Key, LimitId, Pace, Quota,
};

use crate::allowances::{busy, limits, remaining};
use crate::cluster::key;
use crate::shard::{Shard, at, one_unit};

const SECOND: i64 = 1_000_000_000;
const DAY: i64 = 86_400 * SECOND;

fn paced(units: u64, per_ns: i64) -> Algorithm {
    Algorithm::TokenBucket(Pace::new(units, per_ns, units).expect("a legal pace"))
}

fn windows(units: u64) -> [Algorithm; 3] {
    let quota = Quota::new(units, DAY).expect("a legal quota");
    let calendar = Some(Calendar::utc(CalendarUnit::Day));
    [Algorithm::SlidingWindow(quota), Algorithm::FixedWindow(quota, None), Algorithm::FixedWindow(quota, calendar)]
}

#[test]
fn the_units_that_count_carry_over_and_then_expire_by_the_new_algorithm() {
    for window in windows(1_000) {
        for (old, new) in [(paced(1_000, DAY), window), (window, paced(1_000, DAY))] {
            for end in [|_: &mut Shard| {}, Shard::hand_over] {
                let mut shard = Shard::of(old, at(SECOND));
                (0..7).for_each(|_| assert!(shard.acquire(key(1), 1).is_ok()));
                shard.now = at(2 * SECOND);
                shard.convert(new);
                end(&mut shard);
                assert_eq!([1, 2].map(|user| shard.peek(key(user)).remaining), [993, 1_000], "{old:?} to {new:?}");
                shard.now = at(2 * DAY);
                assert_eq!(shard.peek(key(1)).remaining, 1_000, "{old:?} to {new:?}");
            }
        }
    }
}

#[test]
fn usage_that_only_the_horizon_covers_survives_a_conversion_and_a_crash() {
    for (buckets, entries) in [(3, 1), (70_000, 2)] {
        let mut shard = Shard::of(paced(10, SECOND), at(SECOND));
        let keys =
            (1..=buckets).map(|it: u128| Key::from_bits(it.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)));
        assert!(keys.clone().all(|key| shard.acquire(key, 4).is_ok()));
        while shard.commit() {}
        assert_eq!(shard.convert(windows(10)[0]), entries);
        shard.crash();
        assert!(keys.into_iter().all(|key| shard.peek(key).remaining == 6));
    }
}

#[test]
fn an_allowance_that_a_crash_has_lost_stays_lost() {
    let [bucket, sliding, fixed] = limits(1_000, 365 * DAY);
    for (old, new) in [(&bucket, &sliding), (&bucket, &fixed), (&sliding, &bucket), (&fixed, &bucket)] {
        let mut shard = busy(old);
        shard.crash();
        assert_eq!(remaining(&mut shard), [990, 990]);
        shard.convert(new.algorithm);
        assert_eq!(remaining(&mut shard), [990, 990], "{old:?} to {new:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// The steps take less time than one unit needs to refill.
    #[test]
    fn no_sequence_of_conversions_and_crashes_admits_more_than_the_limit(
        steps in prop::collection::vec((0..8_u8, 1..30_u64), 0..60),
    ) {
        let mut shard = Shard::of(paced(200, DAY), at(SECOND));
        let (mut admitted, mut has_crashed, mut is_paced) = (0, false, true);
        for (step, number) in steps {
            match step {
                0 | 1 => {
                    is_paced = !is_paced;
                    shard.now = shard.now.plus(3 * SECOND);
                    shard.convert(if is_paced { paced(200, DAY) } else { windows(200)[number as usize % 3] });
                }
                2 => shard.hand_over(),
                3 if number < 10 => {
                    shard.crash();
                    has_crashed = true;
                }
                _ => admitted += shard.acquire(key(1), number).map_or(0, |_| number),
            }
            let left = shard.peek(key(1)).remaining;
            prop_assert!(admitted + left <= 200 && (has_crashed || admitted + left == 200), "{admitted} and {left}");
        }
    }
}

#[test]
fn a_receipt_refunds_the_units_that_counted_at_the_conversion() {
    let (bucket, [sliding, ..]) = (paced(10, DAY), windows(10));
    for (algorithms, converted_at, expected) in [
        (&[bucket, sliding][..], SECOND, 6),
        (&[sliding, bucket], SECOND, 6),
        (&[bucket, sliding, bucket], SECOND, 6),
        (&[sliding, windows(10)[1], bucket], SECOND, 6),
        (&[bucket, sliding], DAY / 2, 1),
        (&[sliding, bucket], DAY / 2, 6),
        (&[sliding, bucket], DAY + SECOND, 0),
    ] {
        let mut shard = Shard::of(algorithms[0], at(0));
        let (Decision::Admitted(_, receipt), _) = shard.decide(AcquireInput { cost: 6, ..one_unit(key(1)) }) else {
            panic!("a full bucket admits six units")
        };
        shard.now = at(converted_at);
        for pair in algorithms.windows(2) {
            if pair[0].needs_conversion_to(&pair[1]) {
                shard.convert(pair[1]);
            } else {
                shard.set_limit(LimitId(0), pair[1]);
            }
        }
        assert!(shard.acquire(key(1), 3).is_ok());
        assert_eq!(shard.leader.give_back(&shard.state, shard.now, &receipt, 6), expected, "{algorithms:?}");
        assert_eq!(shard.peek(key(1)).remaining, 7, "{algorithms:?} at {converted_at}");
    }
}

#[test]
fn an_inline_bucket_refills_although_denied_requests_alternate_between_the_algorithms() {
    let (mut shard, mut admitted) = (Shard::of(paced(1, SECOND), at(SECOND)), [0; 3]);
    for (minute, algorithm) in (0..3 * 1_440).zip([paced(10, DAY), windows(10)[0]].into_iter().cycle()) {
        shard.now = at(SECOND + minute * 60 * SECOND);
        let bucket = BucketId::new(LimitId::inline(&algorithm), key(1));
        let (decision, _) = shard.decide(AcquireInput { bucket, inline: Some(algorithm), ..one_unit(key(1)) });
        admitted[minute as usize / 1_440] += u64::from(matches!(decision, Decision::Admitted(..)));
    }
    assert!(
        admitted[0] >= 10 && admitted[1] + admitted[2] >= 10 && admitted.iter().all(|day| *day <= 20),
        "{admitted:?}"
    );
}
