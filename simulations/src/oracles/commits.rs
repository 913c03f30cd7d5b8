//! Checks the number of log entries during fault-free periods. A shard may commit entries for charges, refunds and
//! limit changes, and a few more each second. Denials must not need consensus, and an idle shard must not keep its
//! disks busy.

use tollgate_limiter::Consistency;
use tollgate_node::Event;

use super::Violation;
use super::charges::{CALM, Leaders};
use crate::history::{Ask, History, Operation};
use crate::kernel::{Ms, World};
use crate::scenario::{LENGTH, Scenario, has_constant_figures};

/// Most entries for one request: the grant that it waits for, and the one that is asked for ahead of the next.
const ENTRIES_PER_REQUEST: u64 = 2;

/// Longest time from a request to its entries: it may wait for its turn.
const COMMITTED_WITHIN: Ms = 2_500;

/// The work of all bucket actors, with its times.
#[derive(Debug, Default)]
pub(super) struct Commits {
    proposed: Vec<Ms>,
    decided: Vec<Ms>,
    /// Denials that a node repeated without asking the shard.
    recalled: Vec<Ms>,
    /// Version of the limits when all had healed.
    calm_version: u64,
}

impl Commits {
    /// A node told of something.
    pub(super) fn hear(&mut self, event: &Event, now: Ms) {
        match *event {
            Event::Proposed { .. } => self.proposed.push(now),
            Event::Deciding { requests, .. } => self.decided.extend(std::iter::repeat_n(now, requests)),
            Event::DenialRecalled { .. } => self.recalled.push(now),
            _ => {}
        }
    }

    /// Looks at the world after a window of time.
    pub(super) fn look(&mut self, world: &World) {
        if world.now == CALM {
            self.calm_version = limits_version(world);
        }
    }

    /// Reports if more was committed since the last change of leaders than the requests of that time account for.
    pub(super) fn judge(&self, world: &World, history: &History, leaders: &Leaders) -> Option<Violation> {
        let scenario = &world.settings.scenario;
        let asked_from = leaders.last_change(LENGTH).map_or(CALM, |change| CALM.max(change));
        let from = asked_from + COMMITTED_WITHIN;
        let seconds = LENGTH.checked_sub(from)?.div_ceil(1_000) + 1;
        let count = |times: &[Ms], from| times.iter().filter(|at| **at >= from).count() as u64;

        // Other clients than those of the history ask, too, so the requests are counted where they are decided.
        let operations = history.operations.iter().filter(|operation| operation.sent >= asked_from);
        let denied = operations.filter(|operation| is_plain_denial(scenario, operation)).count() as u64;
        let denied_by_shards = denied.saturating_sub(count(&self.recalled, asked_from));
        let requests = count(&self.decided, asked_from).saturating_sub(denied_by_shards);

        // A horizon is renewed when half of it is used, and a node that is nearly full has its shards swept once a second.
        let per_second = 2_000_u64.div_ceil(scenario.horizon_lead.as_millis() as u64) + 1;
        let changes = limits_version(world).saturating_sub(self.calm_version);
        let allowed = ENTRIES_PER_REQUEST * requests + u64::from(scenario.shards) * (seconds * per_second + changes);
        let entries = count(&self.proposed, from);
        let how = format!(
            "{entries} entries from {from} on, where {requests} requests and {changes} changes account for {allowed}"
        );
        (entries > allowed).then_some(Violation { promise: "entries are committed only for what is taken", how })
    }
}

/// The latest version of the limits that a node has.
fn limits_version(world: &World) -> u64 {
    world.machines.values().filter_map(|machine| Some(machine.node()?.limits().version())).max().unwrap_or(0)
}

/// True for a denial, without a wait, by the one limit that a request met, which its leader or a node's memory of it gave.
fn is_plain_denial(scenario: &Scenario, operation: &Operation) -> bool {
    let (Ask::Acquire { endpoint, max_wait: 0, .. }, Some((_, told))) = (&operation.ask, operation.verdict()) else {
        return false;
    };
    let is_plain = scenario
        .limits_of(endpoint)
        .all(|limit| limit.consistency == Consistency::Exact && has_constant_figures(limit));
    !told.allowed && !told.degraded && told.limits.len() == 1 && is_plain
}
