//! Tests boundaries that scripts cannot reach.

use super::*;
use crate::cached_denials::RemotelyCachedDenials;
use crate::queues::{QueuedRequest, Queues};
use crate::seniority::Arrival;

fn bucket(bits: u128) -> BucketId {
    BucketId::new(LimitId(1), Key::from_bits(bits))
}

#[test]
fn a_cached_denial_is_tracked_until_it_expires() {
    let (mut denials, at) = (RemotelyCachedDenials::default(), ShardTime::from_nanos);
    denials.record(bucket(1), at(100));
    assert_eq!([99, 100, 101].map(|now| denials.contains(bucket(1), at(now))), [true, false, false]);
    for (now, tracked) in [(99, 1), (100, 0)] {
        denials.remove_expired(at(now));
        assert_eq!(denials.with_key(bucket(1).key).count(), tracked);
    }
}

#[test]
fn only_an_overflow_of_cached_denials_affects_other_buckets() {
    let (mut denials, at) = (RemotelyCachedDenials::default(), ShardTime::from_nanos);
    (1..=16_384).chain([1]).for_each(|bits| denials.record(bucket(bits), at(100)));
    assert!(!denials.contains(bucket(20_000), at(0)));
    denials.record(bucket(16_385), at(100));
    assert!(denials.contains(bucket(20_000), at(0)));
}

#[test]
fn requests_that_rejoin_a_queue_keep_their_own_deadlines() {
    let (mut queues, at) = (Queues::default(), ShardTime::from_nanos);
    let arrival = Arrival::new(at(0), None);
    let turn = |until| QueuedRequest { bucket: bucket(1), units: 1, until: at(until), arrival, request: until };
    [3, 6].into_iter().for_each(|until| queues.join(turn(until), at(100)));
    [5, 1, 4, 2].into_iter().for_each(|until| queues.rejoin(turn(until), at(100)));
    let expired: Vec<_> = std::iter::from_fn(|| queues.take_expired(at(6))).map(|turn| turn.request).collect();
    assert_eq!(expired, [1, 2, 3, 4, 5, 6]);
}
