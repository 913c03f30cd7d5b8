//! Simulates clients that decide locally from slices. They crash, pause and resume, and their clocks drift.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tollgate_limiter::{Algorithm, ClientSlices, Costs, Limit, Pace, Quota};
use tollgate_node::{Node, NodeId, Request};
use tollgate_slices::{Decision, Grant, Slices};

use crate::history::Granted;
use crate::kernel::{MS_NS, Ms, World};
use crate::random::Random;
use crate::scenario::{CLIENTS_BEGIN, FAULTS_UNTIL, Scenario, limit};
use crate::swarm::MAX_DRIFT;

/// The share of the runs in which there are such clients, in millionths: the others stay as they were.
const RUNS: u64 = 250_000;

/// Their endpoint, and their limit, which has one bucket.
const SLICED: &str = "sliced";

/// Number of clients, and the longest wait of one for an answer.
const CLIENTS: usize = 4;
const PATIENCE: Ms = 1_000;

/// The first request, at a full bucket, asks for a slice of so many. All wait until it nearly ends, and then ask at once: the most that can pass.
const FIRST_SLICE: u64 = 8;
const FIRST_PAUSE: Ms = 150;

/// The limit of these clients in the run of a seed; `None` in most.
pub(crate) fn sliced_limit(seed: u64) -> Option<Limit> {
    let mut random = Random::new(seed, "slices");
    let per_ns = 1_000 * MS_NS;
    let quota = |units, per_ns| Quota::new(units, per_ns).expect("a legal quota");
    let algorithm = match random.within(1..=4) {
        1 => Algorithm::SlidingWindow(quota(40, 2 * per_ns)),
        2 => Algorithm::FixedWindow(quota(40, 2 * per_ns), None),
        _ => Algorithm::TokenBucket(Pace::new(40, per_ns, *random.one_of(&[20, 40, 80])).expect("a legal pace")),
    };
    let slices = ClientSlices { max_permille: *random.one_of(&[100, 500, 1_000]), ttl_ns: 200 * MS_NS };
    let limit = Limit { by: Vec::new(), slices: Some(slices), ..limit(SLICED, &[SLICED], algorithm) };
    random.happens(RUNS).then_some(limit)
}

/// An answer to the client of this number, to the request that it sent at this time.
struct Answer {
    client: usize,
    sent: Ms,
    is_allowed: bool,
    grant: Option<Grant<String>>,
}

struct Client {
    random: Random,
    slices: Slices<String>,
    /// The request that it waits for.
    waits_since: Option<Ms>,
    /// When it asks next.
    due: Ms,
    /// Error of its clock, in millionths.
    drift: i64,
}

/// The simulated clients and the requests that they admitted.
pub(crate) struct SlicedClients {
    pub(crate) limit: Option<Limit>,
    clients: Vec<Client>,
    answers: Arc<Mutex<Vec<Answer>>>,
    pub(crate) passed: Vec<Granted>,
}

impl Client {
    /// The time that its clock shows, in nanoseconds.
    fn clock(&self, now: Ms) -> i64 {
        now as i64 * (MS_NS + MS_NS / 1_000 * self.drift / 1_000)
    }
}

impl SlicedClients {
    pub(crate) fn new(seed: u64, scenario: &Scenario) -> Self {
        let limit = scenario.limits.iter().find(|limit| limit.name.as_str() == SLICED).cloned();
        let client = |number| {
            let mut random = Random::new(seed, &format!("sliced client {number}"));
            let drift = random.within(0..=2 * MAX_DRIFT as u64) as i64 - MAX_DRIFT;
            let due = CLIENTS_BEGIN + if number == 0 { 0 } else { FIRST_PAUSE };
            Client { random, slices: Slices::default(), waits_since: None, due, drift }
        };
        let clients = (0..CLIENTS).filter(|_| limit.is_some()).map(client).collect();
        Self { limit, clients, answers: Arc::default(), passed: Vec::new() }
    }

    /// Has whoever is due ask. To be called before a window of time.
    pub(crate) fn act(&mut self, world: &World) {
        let nodes: Vec<NodeId> = world.machines.keys().copied().collect();
        let mut clients = std::mem::take(&mut self.clients);
        for (number, client) in clients.iter_mut().enumerate() {
            if client.waits_since.is_some_and(|since| world.now >= since + PATIENCE) {
                client.waits_since = None;
            }
            if world.now >= client.due && client.waits_since.is_none() && world.now < FAULTS_UNTIL {
                self.have_ask(number, client, world, &nodes);
            }
        }
        self.clients = clients;
    }

    fn have_ask(&mut self, number: usize, client: &mut Client, world: &World, nodes: &[NodeId]) {
        let (now, clock) = (world.now, client.clock(world.now));
        let node = *client.random.one_of(nodes);
        let is_first = now == CLIENTS_BEGIN;
        client.due = now + if is_first { FIRST_PAUSE } else { client.random.within(0..=5) };
        match client.slices.decide(clock) {
            Decision::Allowed(..) => {
                self.passed.push(Granted { sent: now, received: now, units: 1, returned: None });
            }
            Decision::Ask(requests) => {
                let requests = if is_first { FIRST_SLICE } else { requests };
                let answers = Arc::clone(&self.answers);
                let is_asked = world.machines[&node].spawn(move |node| async move {
                    let (is_allowed, grant) = ask(&node, requests).await;
                    answers.lock().push(Answer { client: number, sent: now, is_allowed, grant });
                });
                if is_asked {
                    client.waits_since = Some(now);
                }
            }
        }

        // Now and then one pauses, after which it looks first whether its slice is over, or not; or it dies, and begins anew.
        if client.random.happens(20_000) {
            client.due = now + *client.random.one_of(&[50, 250, 1_000, 3_000]);
        }
        if client.random.happens(5_000) {
            (client.slices, client.waits_since) = (Slices::default(), None);
        }
        if client.random.happens(500_000)
            && let Some(ended) = client.slices.end_if_due(clock)
        {
            settle(world, node, ended.reservation, ended.used);
        }
    }

    /// Takes the answers that have come. To be called after a window of time.
    pub(crate) fn look(&mut self, world: &World) {
        for Answer { client, sent, is_allowed, grant } in std::mem::take(&mut *self.answers.lock()) {
            // It counts whether or not the client is still there.
            if is_allowed {
                self.passed.push(Granted { sent, received: world.now, units: 1, returned: None });
            }
            let client = &mut self.clients[client];
            if client.waits_since != Some(sent) {
                continue;
            }
            client.waits_since = None;
            let (asked, now) = (client.clock(sent), client.clock(world.now));
            if let Some(ended) = grant.and_then(|grant| client.slices.granted(asked, now, grant)) {
                let node = *client.random.one_of(&world.machines.keys().copied().collect::<Vec<_>>());
                settle(world, node, ended.reservation, ended.used);
            }
            if !is_allowed {
                client.due = world.now + client.random.within(0..=500);
            }
        }
    }
}

/// Asks for one request, and a slice of so many further ones.
async fn ask(node: &Node, requests: u64) -> (bool, Option<Grant<String>>) {
    let request = Request {
        prefix: "app",
        endpoint: SLICED,
        labels: &[],
        costs: Costs::of_requests(1),
        inline: &[],
        keyed: &[],
        alias: None,
        tenant: None,
        max_wait: Duration::ZERO,
        reserve: None,
    };
    let Ok(verdict) = node.acquire(&request).await else { return (false, None) };
    let slice = node.slice(&request, &verdict, requests).await;
    let grant = slice.map(|slice| Grant {
        requests: slice.requests,
        ttl_ms: slice.ttl.as_millis() as u64,
        reservation: slice.reservation,
    });
    (verdict.allowed && !verdict.degraded, grant)
}

fn settle(world: &World, node: NodeId, reservation: String, used: u64) {
    world.machines[&node].spawn(move |node| async move {
        node.settle(&reservation, Costs::of_requests(used)).await.ok();
    });
}
