//! The simulation's scheduler. It steps all machines one millisecond at a time, in an order drawn from the seed.
//!
//! Each node has its own runtime with a paused clock. For each millisecond of true time, a machine runs for the time
//! that passes on its own clock, so clocks and timers can drift. When a paused machine resumes, all its overdue timers
//! fire.

use std::collections::BTreeMap;

use tollgate_node::{Bootstrap, Event, NodeId};

use crate::callees::Callees;
use crate::interposer;
use crate::machine::{Machine, Settings, Start, address};
use crate::network::Network;
use crate::random::Random;
use crate::receivers::Receivers;
use crate::scenario::Scenario;
use crate::trace::Trace;

/// A point or a span of true time, in milliseconds since the simulation began.
pub(crate) type Ms = u64;

/// Nanoseconds of a millisecond.
pub(crate) const MS_NS: i64 = 1_000_000;

/// The machines, and the network between them.
pub(crate) struct World {
    pub(crate) seed: u64,
    pub(crate) now: Ms,
    pub(crate) machines: BTreeMap<NodeId, Machine>,
    pub(crate) network: Network,
    pub(crate) trace: Trace,
    pub(crate) settings: Settings,
    order: Random,
}

impl World {
    /// Machines that found a cluster together; none is started.
    pub(crate) fn new(seed: u64, scenario: &Scenario, trace: Trace) -> Self {
        let nodes = scenario.nodes;
        let founders = (1..=nodes).map(|id| (id, address(id))).collect();
        let settings = Settings {
            founders,
            scenario: scenario.clone(),
            locations: BTreeMap::new(),
            deadline: Some(scenario.deadline),
            receivers: Receivers::new(seed),
            callees: Callees::new(seed),
        };
        let forming = Bootstrap::Founders(settings.founders.clone());
        let machine = |id| (id, Machine::new(seed, id, forming.clone(), &settings));
        Self {
            seed,
            now: 0,
            machines: (1..=nodes).map(machine).collect(),
            network: Network::new(seed, trace.clone()),
            order: Random::new(seed, "order"),
            settings,
            trace,
        }
    }

    /// Adds a machine whose node joins the others.
    pub(crate) fn add(&mut self, id: NodeId, contact: NodeId) {
        self.add_drawn(self.seed, id, contact);
    }

    /// Replaces a machine with an empty one, whose node joins under the same number.
    pub(crate) fn replace(&mut self, id: NodeId, contact: NodeId) {
        self.network.accept(id);
        self.add_drawn(!self.seed, id, contact);
    }

    fn add_drawn(&mut self, seed: u64, id: NodeId, contact: NodeId) {
        let forming = Bootstrap::Join { contact, address: address(contact) };
        let machine = Machine::new(seed, id, forming, &self.settings);
        // Its wall clock shows what those of the others do.
        machine.clock.step_wall(self.now as i64 * MS_NS);
        self.machines.insert(id, machine);
    }

    /// Starts a process on a machine that has none.
    pub(crate) fn start(&mut self, id: NodeId) {
        if let Some(machine) = self.machines.get_mut(&id).filter(|machine| !machine.has_process()) {
            self.trace.event(self.now, format_args!("node {id} starts"));
            machine.start(self.now, &self.settings, &self.network);
        }
    }

    /// Kills a process.
    pub(crate) fn kill(&mut self, id: NodeId) {
        if let Some(machine) = self.machines.get_mut(&id) {
            machine.kill(&self.network);
        }
    }

    /// Cuts the power of a machine.
    pub(crate) fn lose_power(&mut self, id: NodeId) {
        if let Some(machine) = self.machines.get_mut(&id) {
            machine.lose_power(&self.network);
        }
    }

    /// Lets a millisecond pass. Returns what the nodes told of meanwhile.
    pub(crate) fn step(&mut self) -> Vec<(NodeId, Event)> {
        self.network.deliver(self.now);
        let mut order: Vec<NodeId> = self.machines.keys().copied().collect();
        self.order.shuffle(&mut order);
        let mut told = Vec::new();
        self.now += 1;
        interposer::set_clock_ns(self.now as i64 * MS_NS);
        for id in order {
            let machine = self.machines.get_mut(&id).expect("the machine exists");
            machine.step(self.now);
            let events = std::mem::take(&mut *machine.told.events.lock());
            told.extend(events.into_iter().map(|event| (id, event)));
        }

        told
    }

    /// Nodes whose process has ended by itself, each with the reason.
    pub(crate) fn ended(&self) -> Vec<(NodeId, String)> {
        let ended = |(id, machine): (&NodeId, &Machine)| match machine.progress()? {
            Start::Ended(reason) => Some((*id, reason)),
            Start::Starting | Start::Running(_) => None,
        };
        self.machines.iter().filter_map(ended).collect()
    }
}
