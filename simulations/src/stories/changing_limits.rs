//! The limits change while requests wait, permits are held and denials are cached. Each request must be judged by the
//! limits in force when it is admitted.

use std::time::Duration;

use tollgate_limiter::{Algorithm, CalendarUnit, Limit, LimitName, Pace, Quota};
use tollgate_node::{InlineLimit, NodeId, Request};

use super::stage::{Stage, at_most, exactly, request};
use super::targeting::{Pending, ensure};
use crate::kernel::{MS_NS, Ms};
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::{FAULTS_UNTIL, limit};

const IN_FORCE: &str = "the limits in force judge a request";
const NODES: [NodeId; 3] = [1, 2, 3];
/// The time in which a slow bucket regains one unit.
const PERIOD: Ms = 1_000;

fn paced(rate: u64, per: Ms) -> Algorithm {
    Algorithm::TokenBucket(Pace::new(rate, per as i64 * MS_NS, rate).expect("a valid pace"))
}

fn day() -> Ms {
    (CalendarUnit::Day.longest_ns() / MS_NS) as Ms
}

fn patient(endpoint: &'static str) -> Request<'static> {
    Request { max_wait: Duration::from_secs(20), ..request(endpoint) }
}

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    tighten_during_the_wait(stage, random)?;
    keep_order_through_a_change(stage, random)?;
    hold_a_permit_in_a_list(stage, random)?;
    move_a_denied_bucket(stage)?;
    lift_a_ban(stage, random)?;
    change_the_algorithm(stage, random)
}

/// Empties a bucket, and queues requests at it in a known order.
fn queue(stage: &mut Stage, random: &mut Random, endpoint: &'static str, node: Option<NodeId>) -> Vec<Pending<bool>> {
    stage.admitted(1, endpoint, 1);
    let mut enqueue = |_| {
        let id = node.unwrap_or_else(|| *random.one_of(&NODES));
        let waiter = stage
            .begin(id, async move |node| node.acquire(&patient(endpoint)).await.is_ok_and(|verdict| verdict.allowed));
        stage.pass(10);
        waiter
    };
    (0..4).map(&mut enqueue).collect()
}

/// A ban, a new limit, or a new endpoint of an exhausted limit must stop the requests that already wait.
fn tighten_during_the_wait(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let slow = |name| limit(name, &[name], paced(1, PERIOD));
    let spent = limit("spent", &["spent"], paced(1, day()));
    stage.put_limit(&spent)?;
    stage.admitted(1, "spent", 1);
    for (endpoint, change, allowed) in [
        ("banned", Limit { is_ban: true, ..slow("banned") }, 0),
        ("doubled", limit("second", &["doubled"], paced(1, day())), 1),
        ("widened", limit("spent", &["spent", "widened"], spent.algorithm), 0),
    ] {
        stage.put_limit(&slow(endpoint))?;
        let waiters = queue(stage, random, endpoint, None);
        stage.put_limit(&change)?;
        let undecided: Vec<_> = waiters.iter().filter(|waiter| waiter.get().is_none()).collect();
        stage.until("the requests are decided", |_| waiters.iter().all(|waiter| waiter.get().is_some()))?;
        let admitted = undecided.iter().filter(|waiter| waiter.get() == Some(&true)).count();
        ensure(admitted <= allowed, IN_FORCE, || {
            format!("{admitted} requests to {endpoint} were admitted after the change")
        })?;
    }
    Ok(())
}

/// A node's requests queue again in their order after a change of their limit.
fn keep_order_through_a_change(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    // Until then, the network can reorder frames.
    stage.pass(FAULTS_UNTIL);
    let ordered = limit("ordered", &["ordered"], paced(1, PERIOD));
    stage.put_limit(&ordered)?;
    let node = *random.one_of(&NODES);
    let waiters = queue(stage, random, "ordered", Some(node));
    stage.put_limit(&Limit { reservation_ttl_ns: ordered.reservation_ttl_ns / 2, ..ordered })?;
    for (number, waiter) in waiters.iter().enumerate() {
        stage.until("a request is decided", |_| waiters[number..].iter().any(|waiter| waiter.get().is_some()))?;
        ensure(waiter.get() == Some(&true), "queues keep order and patience", || {
            format!("request {number} was overtaken or rejected")
        })?;
    }
    Ok(())
}

/// A permit that a list reports is held for its whole lifetime, however long another item has waited.
fn hold_a_permit_in_a_list(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    stage.put_limit(&limit(
        "permit",
        &["permit"],
        Algorithm::Concurrency { permits: 1, ttl_ns: PERIOD as i64 * MS_NS },
    ))?;
    for (endpoint, wait) in [("brief", PERIOD * 3 / 4), ("long", PERIOD * 3 / 2)] {
        stage.put_limit(&limit(endpoint, &[endpoint], paced(1, wait)))?;
        stage.pass(2 * PERIOD);
        stage.admitted(1, endpoint, 1);
        let listed = stage.call(*random.one_of(&NODES), async move |node| {
            let verdicts = node.acquire_many(&[request("permit"), patient(endpoint)]).await;
            verdicts.into_iter().flatten().filter(|verdict| verdict.allowed).count() as u64
        });
        exactly(IN_FORCE, "admitted items", listed.unwrap_or(0), 2)?;
        stage.pass(PERIOD / 2);
        at_most("a permit that a list holds", stage.admitted(*random.one_of(&NODES), "permit", 1), 0)?;
    }
    Ok(())
}

/// Other parameters refill an inline bucket, so no node may go on denying it from its cache.
fn move_a_denied_bucket(stage: &mut Stage) -> Result<(), Violation> {
    let daily = |rate| Algorithm::TokenBucket(Pace::new(rate, day() as i64 * MS_NS, 10).expect("a valid pace"));
    let [slow, fast] = [10, day() as u64].map(|rate| [InlineLimit::from(Limit::new(LimitName::inline(), daily(rate)))]);
    for (id, other, endpoint) in [(1, 2, "one"), (2, 3, "two"), (3, 1, "three")] {
        let admitted = (0..12).filter(|_| stage.admit(id, endpoint, &slow).is_some()).count();
        at_most("an inline limit", admitted as u64, 10)?;
        stage.admit(other, endpoint, &fast);
        stage.pass(100);
        ensure(stage.admit(id, endpoint, &slow).is_some(), IN_FORCE, || {
            format!("node {id} denies a bucket that has refilled")
        })?;
    }
    Ok(())
}

/// A ban with the default algorithm keeps the usage of every other kind.
fn lift_a_ban(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let quota = Quota::new(3, 3_001 * CalendarUnit::Day.longest_ns()).expect("a valid quota");
    let permits = Algorithm::Concurrency { permits: 3, ttl_ns: CalendarUnit::Day.longest_ns() };
    for (name, algorithm) in [
        ("fixed", Algorithm::FixedWindow(quota, None)),
        ("sliding", Algorithm::SlidingWindow(quota)),
        ("held", permits),
    ] {
        let before = limit(name, &[name], algorithm);
        stage.put_limit(&before)?;
        let admitted = stage.admitted(*random.one_of(&NODES), name, 3);
        stage.put_limit(&Limit { is_ban: true, algorithm: paced(1, 60_000), ..before.clone() })?;
        stage.put_limit(&before)?;
        at_most(name, admitted + stage.admitted(*random.one_of(&NODES), name, 3), 3)?;
    }
    Ok(())
}

/// The usage survives changes between token buckets and windows, and the loss of any leader's memory in between.
fn change_the_algorithm(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    const UNITS: u64 = 40;
    let period = 3_001 * day();
    let quota = Quota::new(UNITS, period as i64 * MS_NS).expect("a valid quota");
    let (mut admitted, first) = (0, random.within(0..=1));
    for round in first..first + 4 {
        let window = *random.one_of(&[Algorithm::SlidingWindow(quota), Algorithm::FixedWindow(quota, None)]);
        let algorithm = if round % 2 == 0 { paced(UNITS, period) } else { window };
        stage.put_limit(&limit("converted", &["converted"], algorithm))?;
        if random.happens(500_000) {
            stage.pass(random.within(0..=20));
            stage.reboot(*random.one_of(&NODES));
            stage.until_ready()?;
        }
        admitted += stage.admitted(*random.one_of(&NODES), "converted", 14);
    }
    at_most("a limit whose algorithm changes", admitted, UNITS)
}
