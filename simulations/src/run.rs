//! Executes one run: forms the cluster, sends requests while injecting faults, heals all faults, and checks the
//! responses.

use std::collections::BTreeMap;

use tollgate_node::Event;

use crate::access::Access;
use crate::alert_conditions::AlertConditions;
use crate::batches::Batches;
use crate::chaos::Chaos;
use crate::counting::{Counting, Step};
use crate::fault::Fault;
use crate::jobs::Jobs;
use crate::kernel::{Ms, World};
use crate::oracles::{Judged, Oracles, Violation, counters};
use crate::providers::Providers;
use crate::scenario::{CLIENTS_BEGIN, FAULTS_UNTIL, LENGTH, PROBED_AT, Scenario};
use crate::scripts::Scripts;
use crate::slices::SlicedClients;
use crate::stories::Story;
use crate::swarm;
use crate::trace::Trace;
use crate::tripwires;
use crate::workload::Workload;

/// Interval at which it is looked whether somebody has started a thread.
const LOOK_FOR_THREADS: Ms = 1_000;

/// The run.
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) scenario: Scenario,
    /// Replaces the scenario and its faults.
    pub(crate) story: Option<Story>,
    /// Each fault with its number.
    pub(crate) faults: Vec<(usize, Fault)>,
}

impl Plan {
    /// The run of a seed, without the faults of these numbers.
    pub(crate) fn new(seed: u64, without: &[usize]) -> Self {
        let scenario = Scenario::new(seed);
        let story = Story::of(seed);
        let faults = swarm::draw(seed, &scenario).into_iter().filter(|_| story.is_none()).enumerate();
        Self { seed, story, faults: faults.filter(|(number, _)| !without.contains(number)).collect(), scenario }
    }

    /// Runs it.
    pub(crate) fn run(&self, trace: &Trace) -> Outcome {
        self.story.map_or_else(|| self.run_scenario(trace), |story| story.run(self.seed, trace))
    }

    fn run_scenario(&self, trace: &Trace) -> Outcome {
        let Scenario { nodes, power_fails, .. } = self.scenario;
        let mut world = World::new(self.seed, &self.scenario, trace.clone());
        let mut workload = Workload::new(self.seed, &self.scenario);
        let mut chaos = Chaos::new(self.faults.iter().map(|(_, fault)| fault.clone()).collect(), power_fails);
        let alert_conditions = AlertConditions::new(self.seed, &self.scenario);
        let mut batches = Batches::new(self.seed, &self.scenario);
        let mut access = Access::new(self.seed);
        let mut providers = Providers::new(self.seed, &self.scenario);
        let mut slices = SlicedClients::new(self.seed, &self.scenario);
        let mut jobs = Jobs::new(self.seed, &self.scenario);
        let mut scripts = Scripts::new(self.seed, &self.scenario);
        let mut counting = self.scenario.has_counters.then(|| Counting::new(self.seed));
        let mut oracles = Oracles::new(&self.scenario);
        let mut takeovers = 0;
        (1..=nodes).for_each(|id| world.start(id));
        while world.now < LENGTH && !oracles.has_failed() {
            if world.now == FAULTS_UNTIL {
                trace.event(world.now, format_args!("all faults heal"));
                chaos.heal(&mut world, &mut workload);
            }

            chaos.act(&mut world, &mut workload);
            workload.ask(&world);
            batches.act(&world);
            access.act(&world);
            providers.act(&world);
            slices.act(&world);
            scripts.act(&world);
            counting.iter_mut().for_each(|counting| count(counting, &world, &chaos));
            jobs.act(&world, |node| !chaos.may_be_removed(node));
            alert_conditions.measure(&world);
            if self.scenario.is_probed_at(world.now) {
                workload.probe(&world, |node| !chaos.may_be_removed(node));
            }

            for (node, event) in world.step() {
                takeovers += u64::from(matches!(event, Event::TookOver { .. }));
                note(&world, node, &event);
                chaos.hear(node, &event, world.now);
                oracles.hear(node, &event, &world);
            }

            workload.take_answers(&world);
            batches.look(&world);
            access.look(&world);
            providers.look(&world);
            slices.look(&world);
            jobs.look(&world);
            oracles.look(&world);
            if world.now.is_multiple_of(LOOK_FOR_THREADS) {
                tripwires::count_threads();
            }
        }

        let counted = counting.filter(|_| !oracles.has_failed()).and_then(|counting| judge_counts(&counting, &chaos));
        let judged = oracles.judge(
            &world,
            &workload.history,
            &chaos,
            (&alert_conditions, &batches, &access, &providers, &slices, &jobs),
        );
        let verdicts = workload.history.operations.iter().filter_map(|operation| operation.verdict());
        let admitted = verdicts.filter(|(_, told)| told.allowed).count() as u64;
        Outcome {
            requests: workload.history.operations.len() as u64,
            admitted,
            takeovers,
            simulated_ms: world.now,
            faults: chaos.injected.into_iter().map(|(name, times)| (name.to_owned(), times)).collect(),
            judged: judged.into_iter().chain(scripts.violations).chain(counted).collect(),
        }
    }
}

/// Outcome of a run.
pub(crate) struct Outcome {
    pub(crate) requests: u64,
    pub(crate) admitted: u64,
    pub(crate) takeovers: u64,
    pub(crate) simulated_ms: u64,
    /// Number of faults of each kind.
    pub(crate) faults: BTreeMap<String, u64>,
    pub(crate) judged: Judged,
}

/// Lets the clients of counters act, and audits their writes once all faults have long healed.
fn count(counting: &mut Counting, world: &World, chaos: &Chaos) {
    if world.now >= CLIENTS_BEGIN {
        counting.act(world);
    }
    if world.now == PROBED_AT {
        let node = world.machines.keys().find(|node| !chaos.may_be_removed(**node));
        counting.audit(world, *node.expect("some nodes stay"));
    }
}

fn judge_counts(counting: &Counting, chaos: &Chaos) -> Option<Violation> {
    let is_healed = |step: &Step| step.sent >= PROBED_AT - 500 && !chaos.may_be_removed(step.node);
    counters::judge(counting).and_then(|()| counters::all_succeed(counting, is_healed)).err()
}

fn note(world: &World, node: u64, event: &Event) {
    // What happens many times a second would hide the rest.
    if !matches!(
        event,
        Event::Deciding { .. }
            | Event::Forwarded { .. }
            | Event::DenialRecalled { .. }
            | Event::Proposed { .. }
            | Event::Committed { .. }
            | Event::Stored { .. }
            | Event::Voting { .. }
    ) {
        world.trace.event(world.now, format_args!("node {node}: {event:?}"));
    }
}
