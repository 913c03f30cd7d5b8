//! Checks what a crash costs limits with default settings, configured or inline. It costs a quota only the requests in
//! flight. It costs a throttle at most a tenth, for at most its period.

use std::ops::Range;

use tollgate_limiter::{Algorithm, Costs, Limit, Pace, Quota};
use tollgate_node::{InlineLimit, NodeId, Request, Reservation, ReserveOptions, Verdict};

use super::stage::{Stage, at_most, exactly, request};
use crate::kernel::{MS_NS, Ms};
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

const PROMISE: &str = "a failover costs what is stated";

const UNITS: u64 = 200;
const TENTH: u64 = UNITS / 10;

const HOUR: Ms = 3_600_000;
const SHORT_PERIOD: Ms = 24_000;

/// Users who spend before the limit is busy, users who spend just before the fault, and users who never call.
const EARLY: Range<u64> = 0..4;
const ACTIVE: Range<u64> = 4..12;
const STRANGERS: Range<u64> = 12..20;

/// The units that each active user reserves, and those of them that it uses.
const RESERVED: u64 = 60;
const USED: u64 = 5;

/// A limit, and what its users have taken from it.
#[derive(Clone)]
struct Subject {
    endpoint: &'static str,
    algorithm: Algorithm,
    is_inline: bool,
    admitted: [u64; STRANGERS.end as usize],
}

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let mut subject = |endpoint, period| {
        let (algorithm, is_inline) = (algorithm(random.within(0..=1) == 0, UNITS, period), random.within(0..=1) == 0);
        Subject { endpoint, algorithm, is_inline, admitted: Default::default() }
    };
    let mut subjects = [subject("quota", 720 * HOUR), subject("throttle", HOUR), subject("short", SHORT_PERIOD)];
    subjects.iter().try_for_each(|subject| subject.define(stage))?;
    stage.pass(5_000);
    let started = stage.world.now;

    let mut reservations = Vec::new();
    for (index, subject) in subjects[..2].iter_mut().enumerate() {
        for user in ACTIVE {
            reservations.push((index, user, subject.reserve(stage, user)?));
        }

        // A reset voids the first user's reservation.
        subject.reset(stage, ACTIVE.start)?;
        subject.spend(stage, ACTIVE.start, RESERVED)?;
    }
    for subject in &mut subjects {
        EARLY.into_iter().try_for_each(|user| subject.spend(stage, user, 1))?;
        for list in 0..9 {
            subject.decide(stage, 1 + list % 3, 1, (1_000 + 50 * list..).take(50).collect());
        }
    }

    // The throttle's users are last, so that the fault hides some of their usage.
    let [quota, throttle, short] = &mut subjects;
    for subject in [short, quota, throttle] {
        ACTIVE.into_iter().try_for_each(|user| subject.spend(stage, user, random.within(1..=TENTH - 1)))?;
    }
    let crashed = stage.world.now;
    fail(stage, random)?;

    for (index, user, reservation) in reservations {
        settle(stage, &reservation)?;
        subjects[index].admitted[user as usize] -= if user == ACTIVE.start { 0 } else { RESERVED - USED };
    }
    let [quota, throttle, short] = &mut subjects;
    quota.check(stage, started, 0)?;
    throttle.check(stage, started, TENTH)?;
    check_relief(stage, throttle, started)?;

    // The last leader can have spent until its lease ended, and a sliding window counts in 32 slices.
    stage.pass((crashed + 5_000 + SHORT_PERIOD * 33 / 32).saturating_sub(stage.world.now));
    short
        .remaining(stage, 0..STRANGERS.end)?
        .into_iter()
        .try_for_each(|left| exactly(PROMISE, "a period later", left, UNITS))
}

fn algorithm(is_window: bool, units: u64, period: Ms) -> Algorithm {
    let period_ns = period as i64 * MS_NS;
    if is_window {
        Algorithm::SlidingWindow(Quota::new(units, period_ns).expect("a legal quota"))
    } else {
        Algorithm::TokenBucket(Pace::new(units, period_ns, units).expect("a legal pace"))
    }
}

/// Cuts the power of one node or all, or stops them one after another. Then waits until the horizons have passed.
fn fail(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    match random.within(0..=3) {
        0 => stage.reboot(random.within(1..=3)),
        1 => {
            (1..=3).try_for_each(|id| stage.stop(id))?;
            (1..=3).for_each(|id| stage.world.start(id));
        }
        _ => (1..=3).for_each(|id| stage.reboot(id)),
    }
    stage.until_ready().map(|()| stage.pass(4_000))
}

/// A higher rate keeps what the crash may have hidden. A reset and a lower rate remove the lost allowance.
fn check_relief(stage: &mut Stage, throttle: &mut Subject, started: Ms) -> Result<(), Violation> {
    let is_window = throttle.algorithm.pace().is_none();
    throttle.algorithm = algorithm(is_window, UNITS + 1, HOUR);
    throttle.define(stage)?;
    throttle.check(stage, started, TENTH)?;

    throttle.reset(stage, ACTIVE.start)?;
    exactly(PROMISE, "after a reset", throttle.remaining(stage, ACTIVE)?[0], UNITS + 1)?;

    throttle.algorithm = algorithm(is_window, TENTH / 2, HOUR);
    throttle.define(stage)?;
    let left = throttle.remaining(stage, STRANGERS)?;
    left.into_iter().try_for_each(|left| exactly(PROMISE, "under a lowered rate", left, TENTH / 2))
}

fn settle(stage: &mut Stage, reservation: &Reservation) -> Result<(), Violation> {
    stage.until("the reservation is settled", |stage| {
        let reservation = reservation.clone();
        let settled = stage
            .call(1, async move |node| node.router().settle_own(&reservation, Costs::of_requests(USED)).await.is_ok());
        settled == Some(true)
    })
}

impl Subject {
    fn limit(&self) -> Limit {
        limit(self.endpoint, &[self.endpoint], self.algorithm)
    }

    fn define(&self, stage: &mut Stage) -> Result<(), Violation> {
        if self.is_inline { Ok(()) } else { stage.put_limit(&self.limit()) }
    }

    fn inline(&self) -> Vec<InlineLimit> {
        Vec::from_iter(self.is_inline.then(|| self.limit().into()))
    }

    /// Returns the verdicts of the users whose requests were decided.
    fn decide(&self, stage: &mut Stage, id: NodeId, cost: u64, users: Vec<u64>) -> Vec<(u64, Verdict)> {
        stage.decide_inline(
            id,
            Request { costs: Costs::of_requests(cost), ..request(self.endpoint) },
            self.inline(),
            users,
        )
    }

    fn spend(&mut self, stage: &mut Stage, user: u64, cost: u64) -> Result<(), Violation> {
        let verdicts = self.decide(stage, 1 + user % 3, cost, vec![user]);
        self.admitted[user as usize] += cost;
        exactly(PROMISE, "admissions", verdicts.iter().filter(|(_, verdict)| verdict.allowed).count() as u64, 1)
    }

    fn reserve(&mut self, stage: &mut Stage, user: u64) -> Result<Reservation, Violation> {
        let (costs, reserve) = (Costs::of_requests(RESERVED), Some(ReserveOptions::default()));
        let request = Request { costs, reserve, ..request(self.endpoint) };
        let verdicts = stage.decide_inline(1, request, self.inline(), vec![user]);
        self.admitted[user as usize] += RESERVED;
        let reservation = verdicts.first().map(|(_, verdict)| verdict.reservation(u128::from(stage.world.now), costs));
        reservation.ok_or(Violation { promise: PROMISE, how: "a reservation was not decided".to_owned() })
    }

    fn reset(&mut self, stage: &mut Stage, user: u64) -> Result<(), Violation> {
        self.admitted[user as usize] = 0;
        stage.until("the bucket is reset", |stage| {
            let (endpoint, inline) = (self.endpoint, self.inline());
            let is_reset = stage.call(1, async move |node| {
                let labels = [("user".into(), user.to_string().into())];
                let (request, limits) =
                    (Request { labels: &labels, inline: &inline, ..request(endpoint) }, node.limits());
                node.router().reset(&request.matching(&limits)[0]).await.is_ok()
            });
            is_reset == Some(true)
        })
    }

    fn remaining(&self, stage: &mut Stage, users: Range<u64>) -> Result<Vec<u64>, Violation> {
        let mut left = Vec::new();
        stage.until("the buckets are read", |stage| {
            let verdicts = self.decide(stage, 1, 0, users.clone().collect());
            left = verdicts.iter().map(|(_, verdict)| verdict.limits[0].status.remaining).collect();
            left.len() == users.clone().count()
        })?;
        Ok(left)
    }

    /// Compares each bucket with what its user has taken since the story `started`.
    fn check(&self, stage: &mut Stage, started: Ms, most_lost: u64) -> Result<(), Violation> {
        let (left, capacity) = (self.remaining(stage, 0..STRANGERS.end)?, self.algorithm.capacity());
        let elapsed_ns = (stage.world.now - started) as i64 * MS_NS;
        let refilled = self.algorithm.pace().map_or(0, |pace| elapsed_ns / pace.interval_ns()) as u64;
        left.into_iter().zip(self.admitted).enumerate().try_for_each(|(user, (left, admitted))| {
            at_most(self.endpoint, admitted + left, capacity + refilled)?;
            let lost = capacity.saturating_sub(admitted + left);
            let how = format!("user {user} of the {} lost {lost} units instead of at most {most_lost}", self.endpoint);
            if lost > most_lost { Err(Violation { promise: PROMISE, how }) } else { Ok(()) }
        })
    }
}
