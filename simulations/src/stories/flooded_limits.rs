//! Concurrent requests at all nodes flood a shared bucket and the buckets of a few users, first in a healthy cluster and
//! then across failovers. Each also matches a quota that never runs out, and so shows what denied requests have taken.

use std::sync::Arc;

use tollgate_limiter::{Algorithm, CalendarUnit, Costs, Limit, Pace, Quota};
use tollgate_node::{InlineLimit, Request};

use super::stage::{Stage, exactly, request, within_pace};
use super::targeting::{Pending, ensure};
use crate::kernel::{MS_NS, Ms};
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

const USERS: u64 = 8;
const QUOTA: u64 = 100_000;

/// The burst of all token buckets in requests, and their milliseconds for one request.
const BURST: u64 = 50;
const SHARED_INTERVAL: Ms = 5;
const USER_INTERVAL: Ms = 100;

/// The endpoints of each token bucket.
const SHARED: [&str; 2] = ["shared", "both"];
const USER: [&str; 2] = ["user", "both"];
const ENDPOINTS: [&str; 3] = ["shared", "user", "both"];

const HEALTHY: Ms = 3_000;

/// What all requests of a run have in common.
struct Load {
    cost: u64,
    /// The users' limit, unless it is configured. An inline limit has separate buckets for each endpoint.
    inline: Arc<[InlineLimit]>,
}

struct Call {
    endpoint: &'static str,
    user: u64,
    sent: Ms,
    /// The time of the response, and whether the request was admitted; `None` for an error.
    response: Pending<Option<(Ms, bool)>>,
}

impl Call {
    /// Returns when the request was sent and admitted.
    fn admission(&self) -> Option<(Ms, Ms)> {
        let (received, allowed) = (*self.response.get()?)?;
        allowed.then_some((self.sent, received))
    }
}

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let (cost, is_inline) = (*random.one_of(&[1, 3]), random.happens(500_000));
    let pace = |interval: Ms| {
        Algorithm::TokenBucket(Pace::new(cost, interval as i64 * MS_NS, BURST * cost).expect("a valid pace"))
    };
    let quota = Algorithm::SlidingWindow(Quota::new(QUOTA, CalendarUnit::Day.longest_ns()).expect("a valid quota"));
    stage.put_limit(&Limit { by: Vec::new(), ..limit("global", &SHARED, pace(SHARED_INTERVAL)) })?;
    let inline = is_inline.then(|| limit("inline", &[], pace(USER_INTERVAL)).into());
    let load = &Load { cost, inline: inline.into_iter().collect() };
    if !is_inline {
        stage.put_limit(&limit("user", &USER, pace(USER_INTERVAL)))?;
    }
    let max_loss = *random.one_of(&[None, None, Some(0)]);
    stage.put_limit(&Limit { max_loss, ..limit("quota", &[&ENDPOINTS[..], &["quota"]].concat(), quota) })?;
    stage.until_balanced()?;

    let mut calls = flood(stage, random, load, HEALTHY);
    stage.pass(1_500);
    check_limits(load, &calls)?;
    check_healthy(stage, load, &calls)?;

    for _ in 0..3 {
        calls.extend(flood(stage, random, load, 1_000));
        let id = random.within(1..=3);
        let links = stage.isolate(id);
        if random.happens(500_000) {
            stage.reboot(id);
        }
        let span = random.within(0..=2_000);
        calls.extend(flood(stage, random, load, span));
        stage.world.network.mend(&links);
    }
    calls.extend(flood(stage, random, load, 2_000));
    stage.count_requests(calls.len() as u64, calls.iter().filter_map(Call::admission).count() as u64);
    check_limits(load, &calls)
}

/// Starts one request in each millisecond.
fn flood(stage: &mut Stage, random: &mut Random, load: &Load, span: Ms) -> Vec<Call> {
    let send = |_| {
        let (endpoint, user, sent) = (*random.one_of(&ENDPOINTS), random.within(0..=USERS - 1), stage.world.now);
        let costs = Costs::of_requests(load.cost);
        let inline = if USER.contains(&endpoint) { Arc::clone(&load.inline) } else { Arc::default() };
        let response = stage.begin(random.within(1..=3), async move |node| {
            let (labels, begun) = ([("user".into(), user.to_string().into())], tokio::time::Instant::now());
            let verdict =
                node.acquire(&Request { labels: &labels, costs, inline: &inline, ..request(endpoint) }).await.ok()?;
            Some((sent + begun.elapsed().as_millis() as Ms + 1, verdict.allowed))
        });
        stage.pass(1);
        Call { endpoint, user, sent, response }
    };
    (0..span).map(send).collect()
}

fn check_healthy(stage: &mut Stage, load: &Load, calls: &[Call]) -> Result<(), Violation> {
    let decided = calls.iter().filter(|call| matches!(call.response.get(), Some(Some(_)))).count();
    exactly("a healthy cluster decides every request", "decisions", decided as u64, calls.len() as u64)?;

    let admitted = || calls.iter().filter(|call| call.admission().is_some());
    let shared = admitted().filter(|call| SHARED.contains(&call.endpoint)).count() as u64;
    ensure(shared >= HEALTHY / SHARED_INTERVAL, "no capacity is lost without cause", || {
        format!("the shared bucket admitted {shared}")
    })?;

    let peeks = stage.decide_for(1, Request { costs: Costs::of_requests(0), ..request("quota") }, (0..USERS).collect());
    let spent = peeks.iter().map(|(_, verdict)| QUOTA - verdict.limits[0].status.remaining).sum();
    exactly("a denied request takes nothing", "spent units of the quota", spent, admitted().count() as u64 * load.cost)
}

fn check_limits(load: &Load, calls: &[Call]) -> Result<(), Violation> {
    let shared = calls.iter().filter(|call| SHARED.contains(&call.endpoint));
    within_pace("the shared bucket", BURST, SHARED_INTERVAL, shared.filter_map(Call::admission))?;
    for endpoints in USER.chunks(if load.inline.is_empty() { USER.len() } else { 1 }) {
        for user in 0..USERS {
            let own = calls.iter().filter(|call| call.user == user && endpoints.contains(&call.endpoint));
            within_pace("a user's bucket", BURST, USER_INTERVAL, own.filter_map(Call::admission))?;
        }
    }
    Ok(())
}
