//! Simulates clients that send batches to an upstream and report each outcome. The upstream starts to fail during the
//! run.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tollgate_adaptive::{BreakerOptions, BreakerState, Mode};
use tollgate_node::NodeId;
use tollgate_upstreams::{BatchRequest, CallReport, ItemCosts, LaneName, LaneOptions};

use crate::history::Granted;
use crate::kernel::{Ms, World};
use crate::random::Random;
use crate::scenario::{CLIENTS_BEGIN, FAULTS_UNTIL, Scenario};

/// The endpoint of the batches, and the limit that counts them.
pub(crate) const ENDPOINT: &str = "batched";

/// Longest wait of a client for an answer.
const PATIENCE: Ms = 8_000;

/// Number of clients.
const CLIENTS: usize = 4;

/// The lanes of all nodes: breakers that open soon, and let few probes through.
pub(crate) fn options() -> LaneOptions {
    let timeout = Duration::from_millis(1_500);
    LaneOptions {
        breaker: BreakerOptions { threshold: 3, timeout, probes: 2, ..BreakerOptions::default() },
        ..LaneOptions::default()
    }
}

/// Answer of a node to a client.
enum Answer {
    Granted(String, u64),
    Nothing,
    Reported,
}

/// Phase of a client.
enum Phase {
    /// It asks for a batch at this time.
    Idle(Ms),
    /// It has asked, and waits until then.
    Asked { sent: Ms, until: Ms },
    /// Its call ends at this time.
    Calling { id: String, items: u64, ends: Ms },
    /// It has reported, and waits until then.
    Reported(Ms),
}

struct Client {
    random: Random,
    phase: Phase,
}

/// The batching clients of a run, and the observed circuit breaker and mode states.
pub(crate) struct Batches {
    clients: Vec<Client>,
    /// From when on all calls fail.
    fails_from: Ms,
    answers: Arc<Mutex<Vec<(usize, Answer)>>>,
    pub(crate) granted: Vec<Granted>,
    /// When a node first knew that the breaker was open.
    pub(crate) opened: Option<Ms>,
    /// When a node first knew each mode.
    pub(crate) modes: BTreeMap<Mode, Ms>,
}

impl Batches {
    pub(crate) fn new(seed: u64, scenario: &Scenario) -> Self {
        let mut random = Random::new(seed, "batches");
        let fails_from = random.within(2_000..=FAULTS_UNTIL / 2);
        let client = |number| Client {
            random: Random::new(seed, &format!("batches {number}")),
            phase: Phase::Idle(CLIENTS_BEGIN),
        };
        Self {
            clients: (0..CLIENTS).filter(|_| scenario.has_batches).map(client).collect(),
            fails_from,
            answers: Arc::default(),
            granted: Vec::new(),
            opened: None,
            modes: BTreeMap::new(),
        }
    }

    /// Has whoever is due act. To be called before a window of time.
    pub(crate) fn act(&mut self, world: &World) {
        let mut clients = std::mem::take(&mut self.clients);
        for (number, client) in clients.iter_mut().enumerate() {
            self.have_act(number, client, world);
        }
        self.clients = clients;
    }

    fn have_act(&self, number: usize, client: &mut Client, world: &World) {
        let now = world.now;
        let nodes: Vec<NodeId> = world.machines.keys().copied().collect();
        let pause = client.random.within(10..=200);
        match &client.phase {
            Phase::Idle(due) if now >= *due => {
                let items = client.random.within(1..=8);
                let is_asked = self.acquire(number, world, *client.random.one_of(&nodes), items);
                client.phase =
                    if is_asked { Phase::Asked { sent: now, until: now + PATIENCE } } else { Phase::Idle(now + pause) };
            }
            Phase::Calling { id, items, ends } if now >= *ends => {
                let has_failed = now >= self.fails_from;
                let is_asked =
                    self.report(number, world, *client.random.one_of(&nodes), (id.clone(), *items, has_failed));
                if is_asked {
                    client.phase = Phase::Reported(now + PATIENCE);
                }
            }
            Phase::Asked { until, .. } | Phase::Reported(until) if now >= *until => {
                client.phase = Phase::Idle(now + pause);
            }
            Phase::Idle(_) | Phase::Asked { .. } | Phase::Calling { .. } | Phase::Reported(_) => {}
        }
    }

    fn acquire(&self, number: usize, world: &World, node: NodeId, items: u64) -> bool {
        let answers = Arc::clone(&self.answers);
        let request = BatchRequest {
            lane: LaneName { prefix: "app".to_owned(), endpoint: ENDPOINT.to_owned() },
            labels: Vec::new(),
            costs: ItemCosts::Same(items as usize, 1),
            unit_costs: Vec::new(),
            keys: Vec::new(),
            max_wait: Duration::from_millis(500),
            attempts: 3,
            priority: None,
            tile: 1,
            inline: Vec::new(),
        };
        world.machines[&node].spawn_with_lanes(move |lanes| async move {
            let answer = match lanes.acquire(request).await {
                // The oracles of batches hold only with a quorum.
                Ok(grant) if grant.is_degraded => Answer::Nothing,
                Ok(grant) => grant.id.map_or(Answer::Nothing, |id| Answer::Granted(id, grant.granted.len() as u64)),
                Err(_) => Answer::Nothing,
            };
            answers.lock().push((number, answer));
        })
    }

    fn report(&self, number: usize, world: &World, node: NodeId, (id, items, has_failed): (String, u64, bool)) -> bool {
        let answers = Arc::clone(&self.answers);
        let (succeeded, failed) = if has_failed { (0, items as u32) } else { (items as u32, 0) };
        let latency = Duration::from_millis(20);
        let report = CallReport {
            succeeded,
            failed,
            throttled: 0,
            latency,
            retry_after: Duration::ZERO,
            is_bound: false,
            is_isolating: false,
        };
        world.machines[&node].spawn_with_lanes(move |lanes| async move {
            lanes.report(&id, report).await.ok();
            answers.lock().push((number, Answer::Reported));
        })
    }

    /// Takes the answers that have come, and looks at what nodes know. To be called after a window of time.
    pub(crate) fn look(&mut self, world: &World) {
        if self.clients.is_empty() {
            return;
        }

        for (number, answer) in std::mem::take(&mut *self.answers.lock()) {
            let client = &mut self.clients[number];
            client.phase = match (answer, &client.phase) {
                (Answer::Granted(id, items), Phase::Asked { sent, .. }) => {
                    world
                        .trace
                        .event(world.now, format_args!("batches: client {number} is granted {items} since {sent}"));
                    self.granted.push(Granted { sent: *sent, received: world.now, units: items, returned: None });
                    Phase::Calling { id, items, ends: world.now + 20 }
                }
                (Answer::Nothing, Phase::Asked { .. }) | (Answer::Reported, Phase::Reported(_)) => {
                    Phase::Idle(world.now + client.random.within(10..=200))
                }
                // It waits for that no longer.
                (_, Phase::Idle(due)) => Phase::Idle(*due),
                (_, _) => continue,
            };
        }

        for node in world.machines.values().filter_map(|machine| machine.node()) {
            self.modes.entry(node.guards().mode()).or_insert_with(|| {
                world.trace.event(world.now, format_args!("batches: mode {:?} is known", node.guards().mode()));
                world.now
            });
            let breaker = node.guards().breaker(&format!("app:{ENDPOINT}"));
            if self.opened.is_none() && breaker.is_some_and(|breaker| breaker.state != BreakerState::Closed) {
                self.opened = Some(world.now);
            }
        }
    }
}
