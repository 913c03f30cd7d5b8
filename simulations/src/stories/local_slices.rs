//! Three nodes in one region decide a global limit from slices, beside each user's limit. Then one node is lost.

use tollgate_limiter::Limit;
use tollgate_node::{Event, Location};

use super::node_slices::{self, LARGE_QUOTA, NODES, QUOTA, RATE, charged, lasting, per_second, sliced};
use super::stage::{Layout, REGIONS, Stage, at_most, exactly};
use super::steady_load::SteadyLoad;
use crate::kernel::Ms;
use crate::oracles::Violation;
use crate::random::Random;
use crate::scenario::limit;

/// Each node has a zone of its own and no region, so the steps that lose a region lose one node.
pub(super) fn layout() -> Layout {
    let founders = REGIONS.map(|zone| Location { region: None, zone: Some(zone.to_owned()) });
    Layout { founders: founders.into(), shards: Some(6), ..Layout::local(3) }
}

pub(super) fn run(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let total = sliced("total", &["warm", "narrow"], lasting(random, LARGE_QUOTA));
    for limit in [
        total.clone(),
        sliced("rate", &["rate"], per_second(RATE)),
        sliced("quota", &["quota"], lasting(random, QUOTA)),
        limit("second", &["warm", "rate", "quota"], per_second(1_000)),
        Limit { shadow: random.happens(500_000), ..limit("burst", &["warm"], per_second(2_000)) },
        limit("narrow", &["narrow"], per_second(2)),
    ] {
        stage.put_limit(&limit)?;
    }
    stage.until_placed()?;
    stage.pass(6_000);

    take_one_hop(stage, random)?;
    return_units(stage, random)?;
    node_slices::ban(stage, total)?;
    node_slices::lose_region(stage, random)
}

/// Checks that each request is forwarded only to its user's leader, which is another node for two of three.
fn take_one_hop(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    const SPAN: Ms = 2_000;
    /// The orders of three nodes, each of which needs about five slices a second.
    const MAX_ORDERS: u64 = 60;

    let (warm, gap) = (SteadyLoad::new("warm"), random.within(2..=10));
    warm.send(stage, &NODES, gap, 1_000 + SPAN);
    stage.pass(1_000);
    let mut forwarded = 0;
    for _ in 0..SPAN {
        stage.pass(1);
        forwarded += stage.events.iter().filter(|(_, event)| matches!(event, Event::Forwarded { .. })).count() as u64;
    }
    let most = 2 * SPAN / gap + MAX_ORDERS;
    if forwarded > most {
        let how = format!("{forwarded} requests were forwarded instead of at most {most}");
        return Err(Violation { promise: "a slice spares a request its holds", how });
    }

    stage.pass(2_000);
    exactly("unused units are returned", "charged units", charged(stage), warm.admitted(&NODES))?;
    warm.finish(stage);
    Ok(())
}

/// Sends requests that the users' limit mostly denies after they have drawn from a slice. Then restarts each node cleanly
/// while it holds slices.
fn return_units(stage: &mut Stage, random: &mut Random) -> Result<(), Violation> {
    let (narrow, before) = (SteadyLoad::new("narrow"), charged(stage));
    narrow.send(stage, &NODES, random.within(5..=20), 2_000);
    stage.pass(4_000);
    exactly("unused units are returned", "charged units", charged(stage) - before, narrow.admitted(&NODES))?;

    for id in NODES {
        narrow.send(stage, &[id], 10, 1_000);
        stage.pass(1_020);
        stage.restart(id)?;
    }
    let (charged, admitted) = (charged(stage) - before, narrow.admitted(&NODES));
    at_most("total, of the units that it was charged,", admitted, charged)?;
    exactly("unused units are returned", "charged units after restarts", charged, admitted)?;
    narrow.finish(stage);
    Ok(())
}
