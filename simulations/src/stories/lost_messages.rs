//! One kind of message of a forwarded request is lost, late or repeated. No bucket refills and no leader changes, so
//! every unit must be accounted for: it was admitted, it is still available, or the guarantees allow its loss.

use std::time::Duration;

use tollgate_limiter::{Algorithm, CalendarUnit, Key, Limit, Pace, Quota};
use tollgate_node::Request;

use super::stage::{Stage, at_most, exactly, request};
use super::targeting::{Pending, ensure};
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::{apart, limit};
use crate::wiretap::Effect::{Delay, Drop, Repeat};
use crate::wiretap::Rule;
use crate::wiretap::Topic::{Acquire, Confirm, Refund, Return};

pub(super) const SHARDS: u32 = 2;
const CAPACITY: u64 = 4;
/// The endpoints of each limit, by [`Shape`]. The first is also the limit's name.
const ENDPOINTS: [[&str; 3]; 4] = [
    ["bucket", "bucket-open", "bucket-closed"],
    ["fixed", "fixed-open", "fixed-closed"],
    ["sliding", "sliding-open", "sliding-closed"],
    ["permits", "permits-open", "permits-closed"],
];

/// The limits that a request matches.
#[derive(Clone, Copy, Debug)]
enum Shape {
    Single,
    /// A second limit in the other shard has capacity.
    Open,
    /// A second limit in the other shard is exhausted.
    Closed,
    /// A second limit in the same shard has capacity.
    Whole,
}

impl Shape {
    /// The index into a limit's [`ENDPOINTS`].
    fn endpoint(self) -> usize {
        match self {
            Self::Single => 0,
            Self::Open | Self::Whole => 1,
            Self::Closed => 2,
        }
    }

    /// Returns whether a user's buckets lie in the shards that this shape needs.
    fn fits(self, user: u64) -> bool {
        let values = [Some(user.to_string()), None];
        let [first, second] = [1, 2].map(|labels| Key::of_caller("app", values[..labels].to_vec()).shard(SHARDS));
        match self {
            Self::Single => true,
            Self::Open | Self::Closed => first != second,
            Self::Whole => first == second,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Expected {
    Admitted,
    /// The request fails or is denied, and costs nothing.
    Free,
    /// The request fails. Its unit may stay charged, unless it is a permit.
    Charged,
}

type Case = (Shape, &'static [Rule], Expected);

const CASES: [Case; 20] = [
    (Shape::Single, &[Rule::request(Acquire, Drop)], Expected::Free),
    (Shape::Single, &[Rule::request(Acquire, Delay(2_100))], Expected::Free),
    (Shape::Single, &[Rule::response(Acquire, Drop)], Expected::Charged),
    (
        Shape::Single,
        &[Rule::response(Acquire, Drop), Rule::request(Refund, Drop), Rule::request(Return, Drop)],
        Expected::Charged,
    ),
    (Shape::Single, &[Rule::response(Acquire, Delay(400))], Expected::Admitted),
    (Shape::Single, &[Rule::response(Acquire, Delay(2_100))], Expected::Free),
    (Shape::Single, &[Rule::request(Acquire, Repeat(20)), Rule::response(Acquire, Repeat(400))], Expected::Admitted),
    (Shape::Whole, &[Rule::response(Acquire, Drop)], Expected::Charged),
    (Shape::Whole, &[Rule::response(Acquire, Delay(2_100))], Expected::Free),
    (Shape::Whole, &[Rule::request(Acquire, Repeat(20)), Rule::response(Acquire, Repeat(400))], Expected::Admitted),
    (Shape::Open, &[Rule::response(Acquire, Drop)], Expected::Free),
    (Shape::Open, &[Rule::response(Acquire, Delay(400))], Expected::Admitted),
    (Shape::Open, &[Rule::response(Acquire, Delay(2_100))], Expected::Free),
    (Shape::Open, &[Rule::request(Confirm, Drop)], Expected::Free),
    (Shape::Open, &[Rule::request(Confirm, Delay(1_400)), Rule::request(Refund, Drop)], Expected::Free),
    (Shape::Open, &[Rule::response(Confirm, Drop)], Expected::Free),
    (Shape::Open, &[Rule::request(Confirm, Repeat(400))], Expected::Admitted),
    (Shape::Closed, &[Rule::request(Refund, Drop), Rule::request(Return, Drop)], Expected::Free),
    (Shape::Closed, &[Rule::request(Refund, Delay(1_200)), Rule::response(Return, Drop)], Expected::Free),
    (Shape::Closed, &[Rule::request(Refund, Repeat(20)), Rule::request(Return, Repeat(20))], Expected::Free),
];

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let day_ns = CalendarUnit::Day.longest_ns();
    let quota = |units| Quota::new(units, day_ns).expect("a valid quota");
    let algorithms = [
        Algorithm::TokenBucket(Pace::new(1, day_ns, CAPACITY).expect("a valid pace")),
        Algorithm::FixedWindow(quota(CAPACITY), None),
        Algorithm::SlidingWindow(quota(CAPACITY)),
        Algorithm::Concurrency { permits: CAPACITY, ttl_ns: day_ns },
    ];
    for (endpoints, algorithm) in ENDPOINTS.iter().zip(algorithms) {
        stage.put_limit(&Limit { max_loss: Some(0), ..limit(endpoints[0], endpoints, algorithm) })?;
    }
    for (name, shape, units) in [("open", Shape::Open, 100), ("closed", Shape::Closed, 1)] {
        let endpoints: Vec<_> = ENDPOINTS.iter().map(|endpoints| endpoints[shape.endpoint()]).chain([name]).collect();
        stage.put_limit(&Limit {
            max_loss: Some(0),
            ..apart(1, limit(name, &endpoints, Algorithm::FixedWindow(quota(units), None)))
        })?;
    }
    stage.until_balanced()?;

    let mut cases = CASES;
    random.shuffle(&mut cases);
    let mut unused = 0..;
    cases.into_iter().try_for_each(|case| {
        let users = [0, 1].map(|parity| unused.find(|user| user % 2 == parity && case.0.fits(*user)));
        check(stage, random, users.map(|user| user.expect("the range is endless")), case)
    })
}

fn check(
    stage: &mut Stage,
    random: &mut Random,
    users: [u64; 2],
    (shape, rules, expected): Case,
) -> Result<(), Violation> {
    // Spend one unit first, because a full bucket would hide a second refund.
    for name in ENDPOINTS.map(|endpoints| endpoints[0]).into_iter().chain(["closed"]) {
        stage.decide_for(random.within(1..=3), request(name), users.to_vec());
    }

    stage.intercept(rules);
    let mut calls = Vec::new();
    for (endpoints, user) in ENDPOINTS.iter().flat_map(|endpoints| users.map(|user| (endpoints, user))) {
        calls.push((endpoints[0], user, acquire(stage, endpoints[shape.endpoint()], user)));
        // Each request gets its own frames.
        stage.pass(random.within(15..=20));
    }
    // A permit's release starts when its request has timed out, and must time out too.
    stage.pass(if expected == Expected::Charged { 6_000 } else { 2_500 });
    stage.lift_rules()?;
    stage.pass(2_500);

    for (name, user, call) in calls {
        let what = format!("{name} of user {user} after {shape:?} with {rules:?}");
        let verdicts = stage.decide_for(random.within(1..=3), request(name), vec![user; CAPACITY as usize]);
        exactly("a healthy cluster decides every request", &what, verdicts.len() as u64, CAPACITY)?;

        let left = verdicts.iter().filter(|(_, verdict)| verdict.allowed).count() as u64;
        let admitted = 1 + u64::from(call.get() == Some(&true)) + left;
        let excused = u64::from(expected == Expected::Charged && name != "permits");
        at_most(&what, admitted, CAPACITY)?;
        ensure(admitted + excused >= CAPACITY, "no capacity is lost without cause", || {
            format!("{what} admitted {admitted} of {CAPACITY}")
        })?;
        ensure(call.get() == Some(&(expected == Expected::Admitted)), "a timeout is not a success", || {
            format!("{what}: {call:?}")
        })?;
    }
    Ok(())
}

/// Starts a forwarded request, whose result is whether it was admitted. Odd users may queue.
fn acquire(stage: &Stage, endpoint: &'static str, user: u64) -> Pending<bool> {
    stage.begin(stage.forwarder(), async move |node| {
        let labels = [("user".into(), user.to_string().into())];
        let max_wait = Duration::from_millis(user % 2 * 20);
        let verdict = node.acquire(&Request { labels: &labels, max_wait, ..request(endpoint) }).await;
        verdict.is_ok_and(|verdict| verdict.allowed)
    })
}
