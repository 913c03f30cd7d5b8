//! A standalone node's process crashes with grants outstanding. Its successor must count them as spent, and slow commits
//! must not have made them larger than the stated cost of a failover.

use std::time::Duration;

use tollgate_limiter::{Algorithm, Costs, Pace};
use tollgate_node::Request;

use super::stage::{Stage, at_most, exactly, request};
use crate::disk::Condition;
use crate::kernel::{MS_NS, Ms};
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

const BURST: u64 = 10;

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    stage.world.settings.scenario.horizon_lead = Duration::from_secs(5);
    crash(stage)?;
    crash_within_horizon(stage, random.within(100..=400))?;
    crash_after_slow_commits(stage)
}

/// The bucket fills within the horizon, so nothing about it is committed.
fn crash_within_horizon(stage: &mut Stage, interval: Ms) -> Result<(), Violation> {
    stage.put_limit(&limit("quick", &["quick"], paced(interval)))?;
    stage.pass(10_000);
    let began = stage.world.now;
    let before = stage.admitted(1, "quick", 2 * BURST);
    crash(stage)?;
    let admitted = before + stage.admitted(1, "quick", 2 * BURST);
    at_most("the quick limit", admitted, BURST + (stage.world.now - began) / interval + 1)
}

fn crash_after_slow_commits(stage: &mut Stage) -> Result<(), Violation> {
    const USERS: u64 = 20;
    let costing = |cost| Request { costs: Costs::of_requests(cost), ..request("slow") };
    stage.put_limit(&limit("slow", &["slow"], paced(1_000)))?;
    stage.world.machines[&1].disk.set_condition(Condition::Slow(3_000));
    for user in 0..USERS {
        // This reaches beyond the horizon, so it asks for a grant, although it probably times out.
        stage.decide_for(1, costing(BURST - 2), vec![user]);
        stage.pass(1_500);
    }
    stage.world.machines[&1].disk.set_condition(Condition::Well);
    stage.pass(3_000);
    crash(stage)?;

    // A grant reaches at most two seconds and one unit beyond its request.
    stage.pass(2_000 + (BURST + 1) * 1_000);
    let verdicts = stage.decide_for(1, costing(BURST), (0..USERS).collect());
    let full = verdicts.iter().filter(|(_, verdict)| verdict.allowed).count() as u64;
    exactly("a failover costs what is stated", "full buckets", full, USERS)
}

fn paced(interval: Ms) -> Algorithm {
    Algorithm::TokenBucket(Pace::new(1, interval as i64 * MS_NS, BURST).expect("a legal pace"))
}

fn crash(stage: &mut Stage) -> Result<(), Violation> {
    stage.world.kill(1);
    stage.world.start(1);
    stage.count_fault("crash");
    stage.until_ready()
}
