//! The oracles, each of which checks one guarantee. They must be sound: every violation is a bug in the code or in the
//! stated guarantee.

mod access;
mod admission;
mod alerts;
mod batches;
mod calendars;
mod charges;
mod commits;
pub(crate) mod counters;
mod degraded;
pub(crate) mod durability;
mod failover_cost;
mod groups;
mod jobs;
mod liveness;
mod members;
pub(crate) mod placement;
mod providers;
mod queues;
mod registers;
mod replicas;
mod reservations;
mod restores;
mod retries;
mod settlements;
mod slices;
pub(crate) mod spend;
pub(crate) mod versions;

use std::fmt;

use tollgate_node::{Event, NodeId};

use crate::access::Access;
use crate::alert_conditions::AlertConditions;
use crate::batches::Batches;
use crate::chaos::Chaos;
use crate::history::History;
use crate::jobs::Jobs;
use crate::kernel::{Ms, World};
use crate::providers::Providers;
use crate::scenario::Scenario;
use crate::slices::SlicedClients;

/// After how long a change that was not answered is not made any more: what a node takes to give it up, and a leader that it waits for.
const GIVEN_UP_AFTER: Ms = 30_000;

/// A violation of a guarantee.
#[derive(Debug)]
pub(crate) struct Violation {
    /// Which promise.
    pub(crate) promise: &'static str,
    /// The way in which it was broken.
    pub(crate) how: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.promise, self.how)
    }
}

/// All promises that were broken.
pub(crate) type Judged = Vec<Violation>;

/// The oracles of a run.
pub(crate) struct Oracles<'a> {
    scenario: &'a Scenario,
    replicas: replicas::Replicas,
    groups: groups::Groups,
    leaders: charges::Leaders,
    commits: commits::Commits,
    alerts: alerts::Alerts,
    seen: Judged,
}

impl<'a> Oracles<'a> {
    /// Nothing was seen yet.
    pub(crate) fn new(scenario: &'a Scenario) -> Self {
        Self {
            scenario,
            replicas: replicas::Replicas::default(),
            groups: groups::Groups::default(),
            leaders: charges::Leaders::default(),
            commits: commits::Commits::default(),
            alerts: alerts::Alerts::default(),
            seen: Judged::new(),
        }
    }

    /// A node told of something.
    pub(crate) fn hear(&mut self, node: NodeId, event: &Event, world: &World) {
        if world.machines[&node].replaced.is_some() {
            return self.seen.extend(restores::hear(node, event));
        }
        let now = world.now;
        self.leaders.hear(event, now);
        self.commits.hear(event, now);
        self.alerts.hear(node, event, now);
        self.seen.extend(self.replicas.hear(node, event));
        self.groups.hear(node, event);
    }

    /// Looks at the world after a window of time.
    pub(crate) fn look(&mut self, world: &World) {
        self.seen.extend(self.replicas.look(world));
        self.seen.extend(self.groups.look(world));
        self.seen.extend(restores::look(world));
        self.seen.extend(versions::look(world));
        self.seen.extend(world.network.wiretap().durability.violation.take());
        self.alerts.look(world);
        self.commits.look(world);
    }

    /// True if something was seen that no later moment mends.
    pub(crate) fn has_failed(&self) -> bool {
        !self.seen.is_empty()
    }

    /// Judges the whole run.
    pub(crate) fn judge(
        self,
        world: &World,
        history: &History,
        chaos: &Chaos,
        (alert_conditions, batches, access, providers, slices, jobs): (
            &AlertConditions,
            &Batches,
            &Access,
            &Providers,
            &SlicedClients,
            &Jobs,
        ),
    ) -> Judged {
        if self.has_failed() {
            return self.seen;
        }

        let mut judged = self.seen;
        judged.extend(admission::judge(
            self.scenario,
            &admission::before_freezes(history, &chaos.freezes),
            &self.leaders,
        ));
        judged.extend(reservations::judge(history));
        judged.extend(settlements::judge(self.scenario, history));
        judged.extend(liveness::judge(world, history, chaos));

        // The other promises rest on leases and timeouts, and so on clocks that run.
        if !chaos.freezes.is_empty() {
            return judged;
        }
        judged.extend(calendars::judge(self.scenario, world, history));
        judged.extend(degraded::judge(self.scenario, history, chaos.fewest_nodes(self.scenario.nodes)));
        judged.extend(access::judge(access));
        judged.extend(providers::judge(providers, &self.leaders));
        judged.extend(slices::judge(slices, &self.leaders));
        judged.extend(jobs::judge(world, jobs, chaos));
        judged.extend(batches::judge(self.scenario, world, batches, &self.leaders));
        let buckets = charges::buckets(self.scenario, history, &self.leaders);
        judged.extend(failover_cost::judge(self.scenario, &buckets, &self.leaders));
        judged.extend(retries::judge(&buckets, &self.leaders));
        judged
            .extend(queues::judge(history, &buckets, &self.leaders, |operation| !chaos.may_be_removed(operation.node)));
        judged.extend(self.commits.judge(world, history, &self.leaders));
        judged.extend(members::judge(self.scenario.nodes, history));
        judged.extend(registers::judge(history));
        judged.extend(self.alerts.judge(world, &world.settings.receivers.arrivals(), alert_conditions));
        judged
    }
}
