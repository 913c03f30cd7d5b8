//! Three regions decide global limits from slices with the default settings. Then one region is lost.

use std::collections::BTreeMap;

use tollgate_limiter::{Algorithm, CalendarUnit, ClientSlices, Limit, Pace, Quota, Scope};
use tollgate_node::NodeId;

use super::stage::{REGIONS, Stage, at_most, exactly};
use super::steady_load::{SteadyLoad, until_led_at_home};
use crate::kernel::MS_NS;
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

pub(super) const NODES: [NodeId; 3] = [1, 2, 3];
pub(super) const RATE: u64 = 200;
pub(super) const QUOTA: u64 = 1_000;
pub(super) const LARGE_QUOTA: u64 = 100_000;

pub(super) fn sliced(name: &str, endpoints: &[&str], algorithm: Algorithm) -> Limit {
    let slices = Some(ClientSlices { max_permille: 100, ttl_ns: 200 * MS_NS });
    Limit { slices, by: Vec::new(), ..limit(name, endpoints, algorithm) }
}

pub(super) fn per_second(rate: u64) -> Algorithm {
    Algorithm::TokenBucket(Pace::new(rate, 1_000 * MS_NS, rate).expect("a legal pace"))
}

/// Returns an algorithm that refills nothing during the story.
pub(super) fn lasting(random: &mut Random, units: u64) -> Algorithm {
    let day_ns = CalendarUnit::Day.longest_ns();
    *random.one_of(&[
        Algorithm::TokenBucket(Pace::new(24, day_ns, units).expect("a legal pace")),
        Algorithm::SlidingWindow(Quota::new(units, 3_001 * day_ns).expect("a legal quota")),
    ])
}

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let total = sliced("total", &["warm", "narrow", "own"], lasting(random, LARGE_QUOTA));
    for limit in [
        total.clone(),
        sliced("fast", &["warm"], per_second(1_000)),
        sliced("rate", &["rate"], per_second(RATE)),
        sliced("quota", &["quota"], lasting(random, QUOTA)),
        Limit { scope: Scope::Region, ..limit("wide", &["warm"], per_second(100)) },
        Limit { scope: Scope::Region, ..limit("narrow", &["narrow"], per_second(2)) },
        limit("own", &["own"], per_second(10)),
    ] {
        stage.put_limit(&limit)?;
    }
    until_led_at_home(stage)?;
    decide_locally(stage, random)?;
    deny_across_regions(stage)?;
    ban(stage, total)?;
    lose_region(stage, random)
}

/// Sends requests that match sliced and regional limits. `narrow` denies most of its requests.
fn decide_locally(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let ([warm, narrow], started) = (["warm", "narrow"].map(SteadyLoad::new), stage.world.now);
    warm.send(stage, &NODES, random.within(5..=100), 6_000);
    narrow.send(stage, &NODES, 40, 6_000);
    stage.pass(9_000);

    let charged = charged(stage);
    let admitted = warm.admitted(&NODES) + narrow.admitted(&NODES);
    at_most("total, of the units that it was charged,", admitted, charged)?;
    exactly("unused units are returned", "charged units", charged, admitted)?;
    warm.check_warm(started + 2_000)?;
    [warm, narrow].into_iter().for_each(|load| load.finish(stage));
    Ok(())
}

/// Sends requests that a global limit denies a round trip after they have drawn from a slice, which may end meanwhile.
fn deny_across_regions(stage: &mut Stage) -> Result<(), Violation> {
    let (own, before) = (SteadyLoad::new("own"), charged(stage));
    own.send(stage, &NODES, 10, 3_000);
    stage.pass(8_000);
    exactly("unused units are returned", "charged units", charged(stage) - before, own.admitted(&NODES))?;
    own.finish(stage);
    Ok(())
}

pub(super) fn charged(stage: &mut Stage) -> u64 {
    let status = stage.call(1, async |node| node.buckets().status("total", "app", &BTreeMap::new()).await);
    status.and_then(Result::ok).flatten().map_or(0, |status| LARGE_QUOTA - status.remaining)
}

/// Checks that no node uses a slice after a change of its limit has returned.
pub(super) fn ban(stage: &mut Stage, total: Limit) -> Result<(), Violation> {
    SteadyLoad::new("warm").send(stage, &NODES, 20, 2_000);
    stage.pass(1_500);
    stage.put_limit(&Limit { is_ban: true, ..total })?;
    at_most("a ban", NODES.iter().map(|id| stage.admitted(*id, "warm", 1)).sum(), 0)
}

/// Loses a region while it holds slices. Bursts on top of the steady load keep emptying the bucket of `rate`.
pub(super) fn lose_region(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let ([rate, quota], region) = (["rate", "quota"].map(SteadyLoad::new), *random.one_of(&REGIONS));
    let load = |stage: &mut Stage, random: &mut Random, rounds: u64| {
        for _ in 0..rounds {
            rate.send(stage, &NODES, 40, 2_500);
            quota.send(stage, &NODES, 25, 2_500);
            let calm = random.within(1_200..=2_200);
            stage.pass(calm);
            rate.send(stage, &NODES, 2, 200);
            stage.pass(2_500 - calm);
        }
    };
    load(stage, random, 1);
    let links = stage.cut_off(region);
    if random.happens(500_000) {
        stage.power_off(region);
    }
    load(stage, random, 3);
    stage.world.network.mend(&links);
    stage.power_on(region);
    stage.until_ready()?;
    load(stage, random, 3);
    stage.pass(1_000);

    rate.check_rate(RATE)?;
    let admitted = quota.admitted(&NODES);
    at_most("quota", admitted, QUOTA)?;
    if admitted < QUOTA / 2 {
        return Err(Violation { promise: "unused units are returned", how: format!("only {admitted} were admitted") });
    }
    [rate, quota].into_iter().for_each(|load| load.finish(stage));
    Ok(())
}
