//! Users spend part of a daily quota with `max_loss`, some fall idle, and all nodes lose power. The idle users must lose
//! nothing, and the others at most `max_loss`. Then users come back just while their advances are being returned.

use std::ops::Range;

use tollgate_limiter::{Algorithm, CalendarUnit, Costs, Limit, Pace, Quota};
use tollgate_node::Request;

use super::stage::{Stage, at_most, request};
use crate::disk::Condition;
use crate::kernel::Ms;
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

const QUOTA: u64 = 1_000;

/// A bucket has returned its advance after this long.
const IDLE: Ms = 4_000;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let day_ns = CalendarUnit::Day.longest_ns();
    let quota = |window_ns| Quota::new(QUOTA, window_ns).expect("a legal quota");
    let algorithm = *random.one_of(&[
        Algorithm::TokenBucket(Pace::new(1, day_ns, QUOTA).expect("a legal pace")),
        Algorithm::SlidingWindow(quota(day_ns)),
        Algorithm::FixedWindow(quota(36_500 * day_ns), None),
    ]);
    let capped = *random.one_of(&[0, 1, 7]);
    for (round, max_loss) in (0..).zip([capped, QUOTA / 10]) {
        stage.put_limit(&Limit { max_loss: Some(max_loss), ..limit("quota", &["quota"], algorithm) })?;
        stage.pass(1_000);
        crash_after_spending(stage, random, 10 * round, max_loss)?;
    }
    spend_during_returns(stage, random, 100..124)
}

fn crash_after_spending(stage: &mut Stage, random: &mut Random, first: u64, max_loss: u64) -> Result<(), Violation> {
    let users = first..first + 6;
    for user in users.clone() {
        if user == first + 3 {
            stage.pass(IDLE);
        }
        for _ in 0..random.within(1..=6) {
            stage.decide_for(1 + user % 3, request("quota"), vec![user; random.within(1..=50) as usize]);
        }
    }
    let before = remaining(stage, users.clone())?;
    crash(stage)?;
    for (index, (before, after)) in before.into_iter().zip(remaining(stage, users)?).enumerate() {
        at_most("a crash left the quota, which", after, before)?;
        let (kind, stated) = if index < 3 { ("idle", 0) } else { ("active", max_loss) };
        if before - after > stated {
            let how = format!("an {kind} bucket lost {} units instead of at most {stated}", before - after);
            return Err(Violation { promise: "a failover costs what is stated", how });
        }
    }
    Ok(())
}

/// Slow disks keep the returns in flight for long enough that some of the second requests meet them.
fn spend_during_returns(stage: &mut Stage, random: &mut Random, users: Range<u64>) -> Result<(), Violation> {
    let mut admitted = vec![0; users.clone().count()];
    let mut spend = |stage: &mut Stage, spenders| {
        for (user, verdict) in stage.decide_for(1, request("quota"), spenders) {
            admitted[(user - users.start) as usize] += u64::from(verdict.allowed && !verdict.degraded);
        }
    };
    spend(stage, users.clone().collect());
    stage.pass(random.within(1_900..=2_100));
    stage.set_disks(Condition::Slow(150));
    for user in users.clone() {
        spend(stage, vec![user]);
        stage.pass(50);
    }
    stage.set_disks(Condition::Well);
    stage.pass(random.within(200..=IDLE));
    crash(stage)?;
    let left = remaining(stage, users)?;
    admitted.iter().zip(left).try_for_each(|(admitted, left)| at_most("the quota", admitted + left, QUOTA))
}

fn remaining(stage: &mut Stage, users: Range<u64>) -> Result<Vec<u64>, Violation> {
    let mut left = Vec::new();
    stage.until("the buckets are read", |stage| {
        let peek = Request { costs: Costs::of_requests(0), ..request("quota") };
        let exact = stage.decide_for(1, peek, users.clone().collect()).into_iter().filter(|(_, told)| !told.degraded);
        left = exact.map(|(_, verdict)| verdict.limits[0].status.remaining).collect();
        left.len() == users.clone().count()
    })?;
    Ok(left)
}

/// Waits until the horizon has passed, which would round a token bucket's remaining units down.
fn crash(stage: &mut Stage) -> Result<(), Violation> {
    (1..=3).for_each(|id| stage.reboot(id));
    stage.until_ready().map(|()| stage.pass(6_000))
}
