//! Tests direct decisions against each other, the bucket actors and Raft.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::mpsc;
use std::time::Duration;

use shuttle::scheduler::RandomScheduler;
use tokio::sync::oneshot;
use tollgate_interleavings::node::{Node, SHARDS};
use tollgate_interleavings::router::request::{Label, Request};
use tollgate_limiter::{Algorithm, BucketId, Consistency, Costs, Key, Limit, LimitName, Limits, Pace};
use tollgate_shard::{Acquire, BucketResult, Outcome, ShardRequest, ShardResponse};

use crate::race;

const LIMITS: [&str; 2] = ["org", "user"];
const BURST: u64 = 50;

/// Runs `test` under random schedules. Each of the `expected` results must occur, and no other.
fn explore<T: Debug + Ord + Send + 'static, const N: usize>(expected: [T; N], test: fn(&Node) -> T) {
    let (sender, results) = mpsc::channel();
    let mut config = shuttle::Config::new();
    config.stack_size = 1 << 20;
    shuttle::Runner::new(RandomScheduler::new_from_seed(1, 1_000), config).run(move || {
        let mut limits = Limits::default();
        for name in LIMITS {
            let algorithm = Algorithm::TokenBucket(Pace::new(10_000, 1_000_000_000, BURST).unwrap());
            limits.put(Limit { by: vec![name.into()], ..Limit::new(LimitName::new(name).unwrap(), algorithm) });
        }
        sender.send(test(&Node::new(limits))).unwrap();
    });
    assert_eq!(BTreeSet::from_iter(results.try_iter()), BTreeSet::from(expected));
}

/// Returns labels whose org and user buckets are in these shards.
fn labels(shards: [u32; 2]) -> [Label<'static>; 2] {
    [0, 1].map(|place| {
        let name = LimitName::new(LIMITS[place]).unwrap();
        let fits = |value: &String| Key::of_bucket("app", &name, [Some(value)]).shard(SHARDS) == shards[place];
        (LIMITS[place].into(), (0..100).map(|number| number.to_string()).find(fits).unwrap().into())
    })
}

fn request<'a>(labels: &'a [Label<'a>], cost: u64) -> Request<'a> {
    Request {
        prefix: "app",
        endpoint: "e",
        labels,
        costs: Costs::of_requests(cost),
        inline: &[],
        keyed: &[],
        alias: None,
        tenant: None,
        max_wait: Duration::ZERO,
        reserve: None,
    }
}

/// Returns whether the request is allowed, or `None` if it is deferred.
fn acquire(node: &Node, shards: [u32; 2], cost: u64) -> Option<bool> {
    Some(node.decide(&[request(&labels(shards), cost)]).pop()??.allowed)
}

/// Returns the units used in the org and user buckets.
fn used(node: &Node, shards: [u32; 2]) -> [u64; 2] {
    node.drain();
    let verdict = node.decide(&[request(&labels(shards), 0)]).remove(0).unwrap();
    [0, 1].map(|place| BURST - verdict.limits[place].status.remaining)
}

fn enqueue(node: &Node, bucket: BucketId, cost: u64) -> oneshot::Receiver<ShardResponse> {
    let acquire = Acquire {
        bucket,
        cost,
        consistency: Consistency::Exact,
        max_wait_ns: 0,
        version: node.limits.version(),
        is_part: false,
        hold: None,
        hold_wait_ns: 0,
        ttl_ns: None,
        claim: 0,
        inline: None,
        usable_ns: 0,
    };
    node.enqueue(bucket, ShardRequest::Acquire(acquire, tollgate_limiter::AcquireOrigin::default(), None))
}

fn enqueue_for_org(node: &Node, shard: u32, cost: u64) -> oneshot::Receiver<ShardResponse> {
    enqueue(node, request(&labels([shard; 2]), cost).matching(&node.limits)[0].bucket, cost)
}

fn is_admitted(mut response: oneshot::Receiver<ShardResponse>) -> bool {
    matches!(response.try_recv(), Ok(ShardResponse::Acquired(BucketResult { outcome: Outcome::Admitted(..), .. })))
}

/// Commits a horizon in each shard, which takes one unit of each org.
fn warm(node: &Node) {
    let responses = [0, 1].map(|shard| enqueue_for_org(node, shard, 1));
    node.drain();
    node.commit();
    assert_eq!(responses.map(is_admitted), [true; 2]);
}

#[test]
fn the_last_units_of_an_org_go_to_one_thread_and_the_other_is_charged_nothing() {
    let expected = [[Some(true), Some(false)], [Some(false), Some(true)], [Some(true), None], [None, Some(true)]];
    explore(expected, |node| {
        warm(node);
        let mut first = None;
        let second = race(|| first = acquire(node, [1, 0], 30), || acquire(node, [1, 1], 30));
        for (shards, allowed) in [([1, 0], first), ([1, 1], second)] {
            assert_eq!(used(node, shards), [31, if allowed == Some(true) { 30 } else { 0 }]);
        }
        [first, second]
    });
}

#[test]
fn requests_that_name_two_shards_in_opposite_order_do_not_deadlock() {
    explore([(Some(true), [6, 5]), (None, [1, 0])], |node| {
        warm(node);
        let allowed = race(|| assert_ne!(acquire(node, [0, 1], 5), Some(false)), || acquire(node, [1, 0], 5));
        (allowed, used(node, [1, 0]))
    });
}

#[test]
fn a_direct_decision_does_not_overtake_the_inbox() {
    explore([Some(false), None], |node| {
        warm(node);
        let earlier = enqueue_for_org(node, 1, 30);
        let later = race(|| node.drain(), || acquire(node, [1, 0], 30));
        assert!(is_admitted(earlier));
        later
    });
}

#[test]
fn a_direct_decision_does_not_take_the_grant_that_a_request_waits_for() {
    explore([Some(false), None], |node| {
        let mut earlier = enqueue_for_org(node, 0, 30);
        node.drain();
        assert!(earlier.try_recv().is_err(), "it waits for a commit");
        let later = race(|| node.commit(), || acquire(node, [0, 0], 30));
        assert!(is_admitted(earlier));
        later
    });
}

#[test]
fn a_request_that_loses_one_shard_charges_nothing_in_the_other() {
    explore([(Some(true), 6), (None, 1)], |node| {
        warm(node);
        let allowed = race(|| node.depose(1), || acquire(node, [0, 1], 5));
        (allowed, used(node, [0, 0])[0])
    });
}
