//! Requests of mixed costs queue at one bucket from all nodes, while commits are slow, clients disconnect and a reset
//! frees capacity. The remaining requests must be admitted in arrival order, and without idle time between them.

use std::time::Duration;

use tokio::time::timeout;
use tollgate_limiter::{Algorithm, Costs, Pace, Quota};
use tollgate_node::Request;

use super::stage::{Stage, request};
use super::targeting::{Pending, ensure};
use crate::kernel::{MS_NS, Ms};
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;
use crate::wiretap::{Effect, Rule, Topic};

const PROMISE: &str = "queues keep order and patience";
const CAPACITY: u64 = 3;
/// The time in which a bucket regains its capacity. The last requests wait long enough to depend on their heartbeats.
const PERIOD: Ms = 600;
const REQUESTS: u64 = 24;
/// The longest transit of a request or a response.
const TRANSIT: Ms = 4;
const COMMIT_DELAY: Ms = 25;

struct Waiter {
    is_admitted: Pending<bool>,
    /// Whether the client waits for as long as it takes.
    is_patient: bool,
    admitted_at: Option<Ms>,
}

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let period_ns = PERIOD as i64 * MS_NS;
    let limits = [
        ("bucket", Algorithm::TokenBucket(Pace::new(CAPACITY, period_ns, CAPACITY).expect("a valid pace"))),
        ("window", Algorithm::FixedWindow(Quota::new(CAPACITY, period_ns).expect("a valid quota"), None)),
        ("permits", Algorithm::Concurrency { permits: CAPACITY, ttl_ns: period_ns }),
    ];
    limits.iter().try_for_each(|(name, algorithm)| stage.put_limit(&limit(name, &[name], *algorithm)))?;
    stage.pass(2_000);
    stage.intercept(&[Rule::request(Topic::Append, Effect::Delay(COMMIT_DELAY))]);

    let mut queues = limits.map(|(name, _)| (name, Vec::new()));
    let (began, reset_at) = (stage.world.now, random.within(8..=16));
    for number in 0..REQUESTS {
        for (name, queue) in &mut queues {
            let name = *name;
            if number == reset_at {
                stage.begin(1, async move |node| node.buckets().reset(name, "app", &[].into()).await);
            }
            queue.push(enqueue(stage, random, name, number));
        }
        (0..random.within(TRANSIT..=COMMIT_DELAY)).for_each(|_| step(stage, &mut queues));
    }
    let mut probed = stage.world.now;
    stage.until("the queues are empty", |stage| {
        if stage.world.now >= probed + PERIOD / 4 {
            probed = stage.world.now;
            queues.iter_mut().for_each(|(name, queue)| try_to_overtake(stage, random, name, queue));
        }
        step(stage, &mut queues);
        queues.iter().flat_map(|(_, queue)| queue).all(|waiter| waiter.is_admitted.get().is_some())
    })?;

    queues.iter().try_for_each(|(name, queue)| check(name, queue, began))?;
    stage.lift_rules()
}

fn enqueue(stage: &Stage, random: &mut Random, endpoint: &'static str, number: u64) -> Waiter {
    const LONG: Ms = 60_000;
    let (max_wait, disconnect) = match number % 12 {
        3 => (0, LONG),
        7 => (random.within(1..=2 * PERIOD), LONG),
        11 => (LONG, random.within(1..=2 * PERIOD)),
        _ => (LONG, LONG),
    };
    let costs = Costs::of_requests(random.within(1..=CAPACITY));
    let request = Request { costs, max_wait: Duration::from_millis(max_wait), ..request(endpoint) };
    let is_admitted = stage.begin(random.within(1..=3), async move |node| {
        matches!(timeout(Duration::from_millis(disconnect), node.acquire(&request)).await, Ok(Ok(verdict)) if verdict.allowed)
    });
    Waiter { is_admitted, is_patient: max_wait.min(disconnect) == LONG, admitted_at: None }
}

/// Requests a single unit without waiting. It often fits while the head of the queue needs more.
fn try_to_overtake(stage: &Stage, random: &mut Random, endpoint: &'static str, queue: &mut Vec<Waiter>) {
    if queue.iter().any(|waiter| waiter.is_admitted.get().is_none()) {
        let is_admitted = stage.begin(random.within(1..=3), async move |node| {
            node.acquire(&request(endpoint)).await.is_ok_and(|verdict| verdict.allowed)
        });
        queue.push(Waiter { is_admitted, is_patient: false, admitted_at: None });
    }
}

/// Advances time by a millisecond, and records the admissions.
fn step(stage: &mut Stage, queues: &mut [(&str, Vec<Waiter>)]) {
    stage.pass(1);
    for waiter in
        queues.iter_mut().flat_map(|(_, queue)| queue).filter(|waiter| waiter.is_admitted.get() == Some(&true))
    {
        waiter.admitted_at.get_or_insert(stage.world.now);
    }
}

fn check(name: &str, queue: &[Waiter], mut previous: Ms) -> Result<(), Violation> {
    for (number, waiter) in queue.iter().enumerate() {
        let Some(at) = waiter.admitted_at else {
            ensure(!waiter.is_patient, PROMISE, || format!("{name} rejected request {number}"))?;
            continue;
        };
        let how = || format!("{name} admitted request {number} at {at}, and an earlier one at {previous}");
        // An admitted request can still wait for its commit while a later one is served from a committed grant. The
        // permit of a long wait is renewed before its response, which takes up to two commits.
        let commits = if name == "permits" { 2 } else { 1 };
        ensure(at + TRANSIT + commits * (COMMIT_DELAY + 2 * TRANSIT) >= previous, PROMISE, how)?;
        ensure(at <= previous + PERIOD + 6 * COMMIT_DELAY, "no capacity is lost without cause", how)?;
        previous = previous.max(at);
    }
    Ok(())
}
