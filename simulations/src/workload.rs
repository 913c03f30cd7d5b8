//! Simulates clients that acquire units, settle reservations and change limits. They record every request and response.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tollgate_limiter::{Costs, UnitCost};
use tollgate_node::{
    AcquireError, Duty, InlineLimit, Label, Node, NodeId, Request, ReserveOptions, SettleReservationError, Verdict,
};

use crate::history::{Answer, Ask, History, Operation, Told, ToldOfLimit};
use crate::kernel::{MS_NS, Ms, World};
use crate::random::Random;
use crate::scenario::{self, CLIENTS_BEGIN, Scenario};

/// Longest wait of a client for an answer.
const PATIENCE: Ms = 8_000;

/// Longest wait of a client whose request no node takes.
const REFUSED_PAUSE: Ms = 50;

/// Longest wait of a client before it asks again.
const LONGEST_WAIT: Ms = 5_000;

/// The clients of a run.
pub(crate) struct Workload {
    pub(crate) history: History,
    clients: Vec<Client>,
    scenario: Arc<Scenario>,
    operator: Operator,
    answers: Answers,
    /// The tokens of what was reserved, by the operation that it was.
    tokens: BTreeMap<usize, String>,
}

/// Answers that came in the present window of time, each with the operation, and with the token if something was reserved.
type Answers = Arc<Mutex<Vec<(usize, Answer, Option<String>)>>>;

struct Client {
    random: Random,
    /// When it asks next.
    due: Ms,
    /// Operations that it waits for, and until when.
    waiting: Vec<usize>,
    late: Ms,
    /// Reservations to settle, when, and for how many units.
    to_settle: VecDeque<(Ms, usize, u64)>,
    /// Requests to be repeated, and when.
    to_repeat: VecDeque<(Ms, usize)>,
    scenario: Arc<Scenario>,
}

/// A request for units.
struct Acquire {
    ask: Ask,
    /// True if what it takes is to be settled.
    reserves: bool,
}

impl Acquire {
    /// The request as a node takes it; `None` if it is for no units.
    fn request<'a>(
        &self,
        (labels, tokens): (&'a [Label<'a>], &'a [UnitCost<'a>]),
        limit: Option<&'a InlineLimit>,
    ) -> Option<Request<'a>> {
        let Ask::Acquire { endpoint, cost, max_wait, .. } = self.ask else { return None };
        let (max_wait, reserve) = (Duration::from_millis(max_wait), self.reserves.then(ReserveOptions::default));
        let costs = Costs::new(Some(cost), tokens);
        Some(Request {
            prefix: "app",
            endpoint,
            labels,
            costs,
            inline: limit.map_or(&[], std::slice::from_ref),
            keyed: &[],
            alias: None,
            tenant: None,
            max_wait,
            reserve,
        })
    }
}

/// Operator that changes the limit `changing`.
struct Operator {
    random: Random,
    due: Ms,
    version: u64,
    /// Longest pause between two changes; `None` if it changes nothing.
    pause: Option<Ms>,
}

impl Workload {
    /// Clients that have not asked yet.
    pub(crate) fn new(seed: u64, scenario: &Scenario) -> Self {
        let mut random = Random::new(seed, "operator");
        let scenario = Arc::new(scenario.clone());
        let client = |number| Client {
            random: Random::new(seed, &format!("client {number}")),
            due: CLIENTS_BEGIN,
            waiting: Vec::new(),
            late: 0,
            to_settle: VecDeque::new(),
            to_repeat: VecDeque::new(),
            scenario: Arc::clone(&scenario),
        };

        let pause = *random.one_of(&[None, Some(500), Some(2_000), Some(5_000)]);
        Self {
            history: History::default(),
            clients: (0..scenario.clients).map(client).collect(),
            scenario,
            operator: Operator { random, due: 2_000, version: 0, pause },
            answers: Answers::default(),
            tokens: BTreeMap::new(),
        }
    }

    /// Has whoever is due ask. To be called before a window of time.
    pub(crate) fn ask(&mut self, world: &World) {
        if world.now >= self.scenario.asks_until() {
            return;
        }
        let mut clients = std::mem::take(&mut self.clients);
        clients.iter_mut().for_each(|client| self.have_ask(client, world));
        self.clients = clients;
        self.have_change(world);
    }

    /// Takes the answers that have come. To be called after a window of time.
    pub(crate) fn take_answers(&mut self, world: &World) {
        let answers = std::mem::take(&mut *self.answers.lock());
        for (index, answer, token) in answers {
            world.trace.event(world.now, format_args!("#{index} receives {answer:?}"));
            self.history.answer(index, world.now, answer);
            if let Some(token) = token {
                self.tokens.insert(index, token);
            }
        }
    }

    /// Asks a node for something; returns the operation, or `None` if the node takes no requests.
    pub(crate) fn ask_for(&mut self, world: &World, node: NodeId, ask: Ask, reserves: bool) -> Option<usize> {
        let machine = world.machines.get(&node).filter(|machine| machine.node().is_some())?;
        let token = match &ask {
            Ask::Settle { acquired, .. } => self.tokens.get(acquired).cloned().unwrap_or_default(),
            _ => String::new(),
        };

        world
            .trace
            .event(world.now, format_args!("#{} is sent to node {node}: {ask:?}", self.history.operations.len()));
        let index = self.history.ask((node, machine.starts), world.now, ask.clone());
        let answers = Arc::clone(&self.answers);
        machine.spawn(move |node| async move {
            let (answer, token) = answer(&node, ask, reserves, &token).await;
            answers.lock().push((index, answer, token));
        });

        Some(index)
    }

    fn have_ask(&mut self, client: &mut Client, world: &World) {
        if !self.is_done(client, world.now) {
            return;
        }

        self.note_answers(client, world.now);
        if world.now < client.due {
            return;
        }

        client.due = world.now + client.random.within(0..=client.scenario.pause);
        client.late = world.now + PATIENCE;
        let nodes: Vec<NodeId> = world.machines.keys().copied().collect();
        let node = *client.random.one_of(&nodes);
        let settles = client.to_settle.pop_front_if(|(due, ..)| *due <= world.now);
        let asked = match settles {
            Some((_, acquired, actual)) => self.settle(client, world, node, (acquired, actual)),
            None => match client.to_repeat.pop_front_if(|(due, _)| *due <= world.now) {
                Some((_, asked)) => self.repeat(world, node, asked),
                None => self.acquire(client, world, node),
            },
        };

        if asked.is_empty() {
            client.due = world.now + REFUSED_PAUSE;
        }

        client.waiting = asked;
    }

    /// True if all that the client has asked is answered, or it waits no longer.
    fn is_done(&self, client: &Client, now: Ms) -> bool {
        let is_answered = |index: &usize| self.history.operations[*index].answered.is_some();
        now >= client.late || client.waiting.iter().all(is_answered)
    }

    /// Plans to settle what was reserved, and to ask again for what was not answered, or denied.
    fn note_answers(&self, client: &mut Client, now: Ms) {
        for index in std::mem::take(&mut client.waiting) {
            let operation = &self.history.operations[index];
            let cost = match operation.ask {
                Ask::Acquire { cost, .. } => cost,
                Ask::Settle { acquired, actual } => {
                    if !operation.is_settled() && client.random.happens(client.scenario.repeats) {
                        client.to_settle.push_back((now + REFUSED_PAUSE, acquired, actual));
                    }

                    continue;
                }
                Ask::Change { .. } | Ask::Drain { .. } | Ask::Remove { .. } | Ask::Reset { .. } | Ask::Look => continue,
            };

            if let Some(due) = repeats_at(operation, client, now) {
                client.to_repeat.push_back((due, index));
                client.due = client.due.max(due);
            }

            if self.tokens.contains_key(&index) {
                let due = now + *client.random.one_of(&[0, 50, 500, 3_000, 6_000]);
                let far_more = client.random.happens(client.scenario.overdraws);
                let actual =
                    if far_more { cost + client.random.within(2..=8) } else { client.random.within(0..=cost + 1) };
                client.to_settle.push_back((due, index, actual));
                if client.random.happens(100_000) {
                    // Somebody who settles twice.
                    let again = due + *client.random.one_of(&[0, 500, 3_000]);
                    let actual = *client.random.one_of(&[actual, 0, cost + 1]);
                    client.to_settle.push_back((again, index, actual));
                }
            }
        }
    }

    fn settle(
        &mut self,
        client: &mut Client,
        world: &World,
        node: NodeId,
        (acquired, actual): (usize, u64),
    ) -> Vec<usize> {
        let asked = self.ask_for(world, node, Ask::Settle { acquired, actual }, false);
        if asked.is_none() {
            client.to_settle.push_back((world.now + REFUSED_PAUSE, acquired, actual));
        }

        // Somebody else settles the same at the same time, at another node and for something else.
        let overlaps = client.random.happens(100_000);
        let nodes: Vec<NodeId> = world.machines.keys().copied().filter(|_| overlaps).collect();
        let actual = if actual > 0 { 0 } else { 1 };
        let settle = Ask::Settle { acquired, actual };
        let other = nodes.last().and_then(|node| self.ask_for(world, *node, settle, false));
        asked.into_iter().chain(other).collect()
    }

    /// Asks again for what was asked for before, of whichever node.
    fn repeat(&mut self, world: &World, node: NodeId, asked: usize) -> Vec<usize> {
        let ask = self.history.operations[asked].ask.clone();
        self.ask_for(world, node, ask, true).into_iter().collect()
    }

    fn acquire(&mut self, client: &mut Client, world: &World, node: NodeId) -> Vec<usize> {
        if client.random.happens(20_000) {
            return self.ask_for(world, node, Ask::Look, false).into_iter().collect();
        }
        if client.random.happens(client.scenario.resets) {
            return self.reset(client, world, node).into_iter().collect();
        }
        let many = if client.random.happens(100_000) { client.random.within(2..=8) } else { 1 };
        let acquires: Vec<Acquire> = (0..many).map(|_| acquire_one(client)).collect();
        match acquires.as_slice() {
            [Acquire { ask, reserves }] => self.ask_for(world, node, ask.clone(), *reserves).into_iter().collect(),
            _ => self.ask_for_many(world, node, acquires),
        }
    }

    /// Asks a node for several decisions in one call; returns the operations, none if the node takes no requests.
    fn ask_for_many(&mut self, world: &World, node: NodeId, acquires: Vec<Acquire>) -> Vec<usize> {
        let Some(machine) = world.machines.get(&node).filter(|machine| machine.node().is_some()) else {
            return Vec::new();
        };

        let first = self.history.operations.len();
        let asked = acquires.iter().map(|Acquire { ask, .. }| {
            world
                .trace
                .event(world.now, format_args!("#{} in a batch to {node}: {ask:?}", self.history.operations.len()));

            self.history.ask((node, machine.starts), world.now, ask.clone())
        });

        let asked: Vec<usize> = asked.collect();
        self.history.calls_of_several.push(first..first + asked.len());
        let (operations, answers) = (asked.clone(), Arc::clone(&self.answers));
        machine.spawn(move |node| async move {
            let figures: Vec<_> =
                acquires.iter().map(|Acquire { ask, .. }| (labels_of(ask), tokens_of(ask), inline_of(ask))).collect();
            let requests = acquires.iter().zip(&figures);
            let requests: Vec<_> = requests
                .filter_map(|(acquire, (labels, tokens, limit))| acquire.request((labels, tokens), limit.as_ref()))
                .collect();
            let verdicts = node.acquire_many(&requests).await;
            assert_eq!(verdicts.len(), operations.len(), "each request has a response");
            for ((operation, acquire), verdict) in operations.into_iter().zip(&acquires).zip(verdicts) {
                let (answer, token) = judged(&node, verdict, acquire);
                answers.lock().push((operation, answer, token));
            }
        });

        asked
    }

    /// Makes a bucket whole, of a limit that has one for each user.
    fn reset(&mut self, client: &mut Client, world: &World, node: NodeId) -> Option<usize> {
        let endpoint = *client.random.one_of(&client.scenario.endpoints);
        // An inline limit has no name by which it could be reset.
        let limit = if matches!(endpoint, "both" | "mixed" | scenario::INLINE) { "slow" } else { endpoint };
        let user = client.random.within(0..=client.scenario.users - 1);
        self.ask_for(world, node, Ask::Reset { limit, user }, false)
    }

    /// Asks for every bucket once, of one node that stays after the other. Where one takes no requests, nobody answers.
    pub(crate) fn probe(&mut self, world: &World, stays: impl Fn(NodeId) -> bool) {
        let scenario = Arc::clone(&self.scenario);
        let mut nodes = world.machines.values().filter(|machine| stays(machine.id)).cycle();
        for user in scenario.probed_users() {
            for endpoint in &scenario.endpoints {
                let machine = nodes.next().expect("somebody stays");
                let inline_burst = scenario::inline_burst(endpoint, &mut self.operator.random);
                let ask = Ask::Acquire { endpoint, user, cost: 1, max_wait: 0, inline_burst };
                if self.ask_for(world, machine.id, ask.clone(), false).is_none() {
                    self.history.ask((machine.id, machine.starts), world.now, ask);
                }
            }
        }
    }

    fn have_change(&mut self, world: &World) {
        let operator = &mut self.operator;
        let Some(pause) = operator.pause.filter(|_| world.now >= operator.due) else { return };
        operator.due = world.now + operator.random.within(0..=pause);
        operator.version += 1;
        let (version, nodes) = (operator.version, world.machines.keys().copied().collect::<Vec<NodeId>>());
        let node = *operator.random.one_of(&nodes);
        self.ask_for(world, node, Ask::Change { version }, false);
    }
}

/// The next request for units of a client.
fn acquire_one(client: &mut Client) -> Acquire {
    let random = &mut client.random;
    let endpoint = *random.one_of(&client.scenario.endpoints);
    let Scenario { users, popularity, .. } = *client.scenario;
    let user = (0..users - 1).find(|_| random.happens(popularity)).unwrap_or(users - 1);
    let cost = if random.happens(100_000) { *random.one_of(&[0, 2, 3]) } else { 1 };
    let max_wait = if matches!(endpoint, "leaky" | "queued") { *random.one_of(&[0, 300, 2_000]) } else { 0 };
    let reserves = client.scenario.limits_of(endpoint).any(|limit| limit.algorithm.is_of_permits())
        || random.happens(client.scenario.reserves);
    let inline_burst = scenario::inline_burst(endpoint, random);
    Acquire { ask: Ask::Acquire { endpoint, user, cost, max_wait, inline_burst }, reserves }
}

/// When a client asks again for the same; `None` if it does not.
fn repeats_at(operation: &Operation, client: &mut Client, now: Ms) -> Option<Ms> {
    let Some((_, told)) = operation.verdict() else {
        return client.random.happens(client.scenario.repeats).then_some(now);
    };
    if told.allowed || !client.random.happens(client.scenario.waits) {
        return None;
    }
    let wait_ns = told.limits.iter().map(|limit| limit.retry_after_ns).max()?;
    let wait = wait_ns.unsigned_abs().div_ceil(MS_NS.unsigned_abs());
    // A clock may be slow.
    (wait < LONGEST_WAIT).then_some(now + wait + wait / 500 + 2)
}

/// Asks a node, as its HTTP API does.
async fn answer(node: &Arc<Node>, ask: Ask, reserves: bool, token: &str) -> (Answer, Option<String>) {
    match ask {
        Ask::Acquire { .. } => {
            let (labels, tokens, limit) = (labels_of(&ask), tokens_of(&ask), inline_of(&ask));
            let acquire = Acquire { ask, reserves };
            let request = acquire.request((&labels, &tokens), limit.as_ref()).expect("it is for units");
            judged(node, node.acquire(&request).await, &acquire)
        }
        Ask::Reset { limit, user } => {
            let labels = BTreeMap::from([("user".to_owned(), user.to_string())]);
            (changed(node.buckets().reset(limit, "app", &labels).await), None)
        }
        Ask::Settle { actual, .. } => (settled(node, token, actual).await, None),
        Ask::Change { version } => (changed(node.limit_admin().put(scenario::changing(version)).await), None),
        Ask::Drain { node: drained, draining } => {
            (changed(node.membership().set_draining(drained, draining).await), None)
        }
        Ask::Remove { node: removed } => (changed(node.membership().remove_node(removed).await), None),
        Ask::Look => (nodes(node), None),
    }
}

/// The cost of a request in requests; `None` if it is for no units.
fn cost_of(ask: &Ask) -> Option<u64> {
    if let Ask::Acquire { cost, .. } = ask { Some(*cost) } else { None }
}

/// The inline limit of a request for units.
fn inline_of(ask: &Ask) -> Option<InlineLimit> {
    let Ask::Acquire { inline_burst: Some(burst), .. } = ask else { return None };
    Some(scenario::inline(*burst).into())
}

/// The labels of a request for units.
fn labels_of(ask: &Ask) -> Vec<Label<'static>> {
    let user = if let Ask::Acquire { user, .. } = ask { Some(("user".into(), user.to_string().into())) } else { None };
    user.into_iter().collect()
}

/// The cost of a request in tokens.
fn tokens_of(ask: &Ask) -> [UnitCost<'static>; 1] {
    tokens(cost_of(ask).unwrap_or(0))
}

/// As many tokens as go with so many requests.
fn tokens(requests: u64) -> [UnitCost<'static>; 1] {
    [(scenario::TOKENS.into(), requests * scenario::TOKENS_PER_REQUEST)]
}

/// The answer to a request for units, with the token of what was reserved.
fn judged(node: &Node, verdict: Result<Verdict, AcquireError>, acquire: &Acquire) -> (Answer, Option<String>) {
    match verdict {
        Ok(verdict) => {
            let tokens = tokens_of(&acquire.ask);
            let costs = || Costs::new(cost_of(&acquire.ask), &tokens);
            let reserved = (acquire.reserves && verdict.allowed).then(|| node.reservation(&verdict, costs()));
            (Answer::Verdict(told(&verdict)), reserved)
        }
        Err(error) => (Answer::Failed(error.to_string()), None),
    }
}

async fn settled(node: &Node, token: &str, actual: u64) -> Answer {
    match node.settle(token, Costs::new(Some(actual), &tokens(actual))).await {
        Ok(units) => {
            let (returned, charged) = units.first().map_or((0, 0), |requests| (requests.returned, requests.charged));
            Answer::Settled { returned, charged }
        }
        Err(SettleReservationError::AlreadySettled) => Answer::SettledBefore,
        Err(error) => Answer::Failed(error.to_string()),
    }
}

fn changed<T, E: std::fmt::Display>(made: Result<T, E>) -> Answer {
    match made {
        Ok(_) => Answer::Changed,
        Err(error) => Answer::Failed(error.to_string()),
    }
}

fn nodes(node: &Node) -> Answer {
    let had_lease = node.has_lease();
    let status = node.cluster_status();
    let nodes = status.nodes.iter().map(|node| (node.id, node.duty != Duty::Serving)).collect();
    if had_lease { Answer::Nodes(nodes) } else { Answer::Failed("the node has no lease".to_owned()) }
}

fn told(verdict: &Verdict) -> Told {
    let limits = verdict.limits.iter().map(|limit| ToldOfLimit {
        name: limit.limit.name.as_str().to_owned(),
        capacity: limit.status.limit,
        allowed: limit.allowed,
        remaining: limit.status.remaining,
        retry_after_ns: limit.status.retry_after_ns,
        reset_after_ns: limit.status.reset_after_ns,
    });
    Told { allowed: verdict.allowed, degraded: verdict.degraded, limits: limits.collect() }
}
