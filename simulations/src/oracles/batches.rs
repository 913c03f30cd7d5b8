//! Checks that batches stay within their limit, that a failing upstream receives only a bounded number of probes across
//! failovers, and that a mode triggered by errors is not lost.

use tollgate_adaptive::BreakerState;
use tollgate_node::GuardSubject;

use super::Violation;
use super::admission;
use super::charges::{DEPOSED_KNOWS, Leaders};
use crate::batches::{Batches, ENDPOINT, options};
use crate::kernel::{Ms, World};
use crate::scenario::Scenario;

/// Time in which a change of the mode reaches every node, once all faults have healed.
const MODE_SPREADS: Ms = 1_000;

/// A failed probe that its size may explain is repeated with a smaller call. A new lane needs up to two such rounds.
const PROBE_ROUNDS: u64 = 3;

pub(super) fn judge(scenario: &Scenario, world: &World, batches: &Batches, leaders: &Leaders) -> Vec<Violation> {
    if !scenario.has_batches {
        return Vec::new();
    }
    let limit = admission::judge_granted(scenario.limit(ENDPOINT), &batches.granted, leaders);
    limit.into_iter().chain(probes(world, batches)).chain(mode(world, batches)).collect()
}

/// From when on the breaker is known to be open, each time that it half opens lets so many calls through. All of them fail, so it never closes.
fn probes(world: &World, batches: &Batches) -> Option<Violation> {
    // A leader that was deposed may not know it yet.
    let known = batches.opened? + DEPOSED_KNOWS;
    let half_openings = world.machines.values().filter_map(|machine| machine.node()).map(|node| {
        let guard = node.guards().state();
        let half_opens =
            |subject: &GuardSubject| matches!(subject, GuardSubject::Breaker(_, _, BreakerState::HalfOpen));
        guard.changes().iter().filter(|change| half_opens(&change.subject)).count() as u64
    });
    let allowed = half_openings.max()? * u64::from(options().breaker.probes) * PROBE_ROUNDS;
    let calls = batches.granted.iter().filter(|granted| granted.sent >= known).count() as u64;
    (calls > allowed).then(|| Violation {
        promise: "a failing upstream gets a bounded number of probes",
        how: format!("{calls} calls since {known}, and {allowed} were allowed"),
    })
}

/// No mode is eased before five minutes are over.
fn mode(world: &World, batches: &Batches) -> Option<Violation> {
    let (highest, since) = batches.modes.iter().rfind(|(_, since)| **since + MODE_SPREADS <= world.now)?;
    let ready = world.machines.iter().filter_map(|(id, machine)| Some((id, machine.node()?)));
    let mut lost = ready.filter(|(_, node)| node.has_lease() && node.guards().mode() < *highest);
    lost.next().map(|(id, node)| Violation {
        promise: "a mode is not lost",
        how: format!("node {id} is in mode {:?} after {highest:?} at {since}", node.guards().mode()),
    })
}
