//! Simulates an operator who updates an LLM provider and invalidates cached responses. Simulated clients call a second
//! provider, which counts their tokens.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tollgate_limiter::{Costs, Limit, LimitName};
use tollgate_llm::{CacheScope, OutboundProxy, PROVIDER_LABEL, PriceOverride, Provider, ProviderKind, ProviderLimits};
use tollgate_node::{Node, NodeId, Request, ReserveOptions};

use crate::history::Granted;
use crate::kernel::{Ms, World};
use crate::random::Random;
use crate::scenario::{CLIENTS_BEGIN, FAULTS_UNTIL, Scenario, TOKENS};

/// The share of the runs in which there are providers, in millionths: the others stay as they were.
const RUNS: u64 = 300_000;

/// Longest pause of the operator between two steps.
const PAUSE: Ms = 1_500;

/// The provider that changes, and the one that is called.
const CHANGED: &str = "changed";
const CALLED: &str = "called";

/// The context whose answers are invalidated.
const CONTEXT: &str = "summarise";

/// Number of clients, and the longest wait of one for its units.
const CLIENTS: usize = 4;
const PATIENCE: Ms = 2_000;

/// A change of the provider [`CHANGED`].
#[derive(Clone, Copy, Debug)]
struct Change {
    /// Its tokens a minute from then on, which no other change gives it; `None` once it is deleted.
    tpm: Option<u64>,
    sent: Ms,
    /// When the operator was told that it is made.
    told: Option<Ms>,
    /// Tokens a minute of the provider that the operator had seen.
    seen: Option<u64>,
}

enum Answer {
    Changed { index: usize, seen: Option<u64> },
    Invalidated { epoch: u64 },
    CalledIsThere,
    Reserved { client: usize, sent: Ms, reservation: Option<String> },
}

/// Phase of a client.
enum Phase {
    Idle(Ms),
    Asked {
        sent: Ms,
        until: Ms,
        tokens: u64,
    },
    /// The call ends at this time, and has cost so many tokens.
    Calling {
        reservation: String,
        call: usize,
        ends: Ms,
        tokens: u64,
    },
}

struct Client {
    random: Random,
    phase: Phase,
}

/// The operator, the clients and the observed state of their providers.
pub(crate) struct Providers {
    random: Option<Random>,
    due: Ms,
    changes: Vec<Change>,
    /// The least epoch of answers that a node may decide by.
    epoch: u64,
    called: Provider,
    is_called_there: bool,
    clients: Vec<Client>,
    answers: Arc<Mutex<Vec<Answer>>>,
    /// Tokens of all calls.
    pub(crate) calls: Vec<Granted>,
    /// Promises that were seen broken.
    pub(crate) broken: Vec<String>,
}

impl Providers {
    pub(crate) fn new(seed: u64, scenario: &Scenario) -> Self {
        let mut random = Random::new(seed, "providers");
        let called = provider(*random.one_of(&[60, 300, 1_200]));

        // Buckets of providers are whole only after the run, so a node that is short of room would never have any again.
        let acts = random.happens(RUNS) && !scenario.is_short_of_room();
        let client = |number| Client {
            random: Random::new(seed, &format!("calls {number}")),
            phase: Phase::Idle(CLIENTS_BEGIN),
        };
        Self {
            random: acts.then_some(random),
            due: CLIENTS_BEGIN,
            changes: vec![Change { tpm: None, sent: 0, told: Some(0), seen: None }],
            epoch: 0,
            called,
            is_called_there: false,
            clients: (0..CLIENTS).filter(|_| acts).map(client).collect(),
            answers: Arc::default(),
            calls: Vec::new(),
            broken: Vec::new(),
        }
    }

    /// The limit that counts the tokens of the calls.
    pub(crate) fn limit(&self) -> Limit {
        let limits = self.called.limits(CALLED).expect("the provider's limits are valid");
        limits.into_iter().next().expect("the provider has a limit")
    }

    /// Has whoever is due act. To be called before a window of time.
    pub(crate) fn act(&mut self, world: &World) {
        let Some(mut random) = self.random.take().filter(|_| world.now < FAULTS_UNTIL) else { return };
        let nodes: Vec<NodeId> = world.machines.keys().copied().collect();
        if world.now >= self.due {
            self.due = world.now + random.within(1..=PAUSE);
            let (node, other) = (*random.one_of(&nodes), *random.one_of(&nodes));
            match random.within(1..=5) {
                _ if !self.is_called_there => self.add_called(world, node),
                1 => self.change(world, node, None),
                2 => self.invalidate(world, node, &mut random),
                3 => self.change(world, node, Some(self.next_tpm())),
                // Two operators at once, who have seen the same.
                _ => [node, other].into_iter().for_each(|node| self.change(world, node, Some(self.next_tpm()))),
            }
        }
        self.random = Some(random);
        if self.is_called_there {
            let mut clients = std::mem::take(&mut self.clients);
            clients.iter_mut().enumerate().for_each(|(number, client)| self.have_call(number, client, world, &nodes));
            self.clients = clients;
        }
    }

    /// Tokens a minute that no change before has given the provider.
    fn next_tpm(&self) -> u64 {
        100 + self.changes.len() as u64
    }

    fn add_called(&self, world: &World, node: NodeId) {
        let (answers, called) = (Arc::clone(&self.answers), self.called.clone());
        world.machines[&node].spawn(move |node| async move {
            if put(&node, CALLED, called).await.1 {
                answers.lock().push(Answer::CalledIsThere);
            }
        });
    }

    /// Has a node change the provider to one of so many tokens a minute, or delete it.
    fn change(&mut self, world: &World, node: NodeId, tpm: Option<u64>) {
        let (answers, index) = (Arc::clone(&self.answers), self.changes.len());
        let is_asked = world.machines[&node].spawn(move |node| async move {
            let (seen, is_made) = match tpm {
                Some(tpm) => put(&node, CHANGED, changed_provider(tpm)).await,
                None => (None, node.providers().delete(CHANGED.to_owned()).await.is_ok()),
            };
            if is_made {
                answers.lock().push(Answer::Changed { index, seen });
            }
        });
        self.changes.extend(is_asked.then_some(Change { tpm, sent: world.now, told: None, seen: None }));
    }

    fn invalidate(&self, world: &World, node: NodeId, random: &mut Random) {
        let nodes = world.machines.values().filter_map(|machine| machine.node());
        let epoch = 1 + nodes.map(|node| epoch_of(&node)).max().unwrap_or(0);
        let scope = random.one_of(&[CacheScope::All, CacheScope::Context(CONTEXT.to_owned())]).clone();
        let answers = Arc::clone(&self.answers);
        world.machines[&node].spawn(move |node| async move {
            if node.providers().invalidate_responses(scope).await.is_ok() {
                answers.lock().push(Answer::Invalidated { epoch });
            }
        });
    }

    fn have_call(&mut self, number: usize, client: &mut Client, world: &World, nodes: &[NodeId]) {
        let (random, now) = (&mut client.random, world.now);
        match &client.phase {
            Phase::Idle(due) if now >= *due => {
                let (node, tokens) = (*random.one_of(nodes), random.within(1..=40));
                self.reserve(world, node, number, tokens);
                client.phase = Phase::Asked { sent: now, until: now + PATIENCE, tokens };
            }
            Phase::Asked { until, .. } if now >= *until => client.phase = Phase::Idle(now),
            Phase::Calling { reservation, call, ends, tokens } if now >= *ends => {
                // A client that dies settles nothing, and the call counts in full.
                if random.happens(900_000) {
                    let call = &mut self.calls[*call];
                    call.returned = Some((now, call.units - tokens));
                    settle(world, *random.one_of(nodes), reservation.clone(), *tokens);
                }
                client.phase = Phase::Idle(now + random.within(0..=200));
            }
            Phase::Idle(_) | Phase::Asked { .. } | Phase::Calling { .. } => {}
        }
    }

    fn reserve(&self, world: &World, node: NodeId, client: usize, tokens: u64) {
        let (answers, sent) = (Arc::clone(&self.answers), world.now);
        world.machines[&node].spawn(move |node| async move {
            let (labels, tokens) = ([(PROVIDER_LABEL.into(), CALLED.into())], [(TOKENS.into(), tokens)]);
            let costs = || Costs::new(Some(1), &tokens);
            let (endpoint, reserve) = ("openai/v1/chat/completions", Some(ReserveOptions::default()));
            let request = Request {
                prefix: "app",
                endpoint,
                labels: &labels,
                costs: costs(),
                inline: &[],
                keyed: &[],
                alias: None,
                tenant: None,
                max_wait: Duration::ZERO,
                reserve,
            };
            // What a node admits alone, while nothing can be committed, is a share beside what the group counts.
            let allowed = node.acquire(&request).await.ok().filter(|verdict| verdict.allowed && !verdict.degraded);
            let reservation = allowed.map(|verdict| node.reservation(&verdict, costs()));
            answers.lock().push(Answer::Reserved { client, sent, reservation });
        });
    }

    /// Takes the answers that have come, and looks at what nodes know. To be called after a window of time.
    pub(crate) fn look(&mut self, world: &World) {
        if self.random.is_none() {
            return;
        }
        let answers = std::mem::take(&mut *self.answers.lock());
        for answer in answers {
            match answer {
                Answer::CalledIsThere => self.is_called_there = true,
                Answer::Invalidated { epoch } => self.epoch = self.epoch.max(epoch),
                Answer::Changed { index, seen } => self.note_change(index, seen, world.now),
                Answer::Reserved { client, sent, reservation } => {
                    self.note_reservation((client, sent), reservation, world.now);
                }
            }
        }
        self.look_at_nodes(world);
        self.broken.truncate(8);
    }

    /// Checks that a change has undone none that its author had not seen.
    fn note_change(&mut self, index: usize, seen: Option<u64>, now: Ms) {
        let of_same = |change: &&Change| seen.is_some() && change.seen == seen;
        if let Some(other) = self.changes.iter().find(of_same) {
            self.broken.push(format!("an update based on {seen:?} overwrote {other:?}"));
        }
        let change = &mut self.changes[index];
        (change.told, change.seen) = (Some(now), seen);
    }

    fn note_reservation(&mut self, (client, asked): (usize, Ms), reservation: Option<String>, now: Ms) {
        let Client { random, phase } = &mut self.clients[client];
        let Phase::Asked { sent, tokens, .. } = *phase else { return };
        if sent != asked {
            // The client waits for that no longer, so it counts in full.
            return;
        }
        *phase = match reservation {
            Some(reservation) => {
                self.calls.push(Granted { sent, received: now, units: tokens, returned: None });
                let (ends, tokens) = (now + random.within(20..=1_000), random.within(0..=tokens));
                Phase::Calling { reservation, call: self.calls.len() - 1, ends, tokens }
            }
            None => Phase::Idle(now + random.within(50..=500)),
        };
    }

    /// A node that may decide calls the provider that there is, by its limits, and gives no answer that was invalidated.
    fn look_at_nodes(&mut self, world: &World) {
        for (number, machine) in &world.machines {
            let Some(node) = machine.node().filter(|node| node.has_lease()) else { continue };
            let of_provider = tpm_of(&node);
            let name = LimitName::of_provider(CHANGED, "tpm").expect("a legal name");
            let of_limit = node.limits().get(name.as_str()).map(|(_, limit)| limit.algorithm.capacity());
            for (what, tpm) in [("provider", of_provider), ("provider's limit", of_limit)] {
                if !self.may_be(tpm, world.now) {
                    self.broken.push(format!("node {number} has a stale {what}: {tpm:?} at {}", world.now));
                }
            }
            if let Some(stored) = node.catalog().provider(CHANGED)
                && stored.limits.tpm.map(changed_provider).as_ref() != Some(stored)
            {
                self.broken.push(format!("node {number} has a provider that no update wrote: {stored:?}"));
            }
            if epoch_of(&node) < self.epoch {
                self.broken.push(format!("node {number} serves invalidated responses at {}", world.now));
            }
        }
    }

    /// True if no change was certainly made after the one that gave the provider so many tokens a minute.
    fn may_be(&self, tpm: Option<u64>, now: Ms) -> bool {
        let others: Vec<&Change> = self
            .changes
            .iter()
            .filter(|change| change.tpm != tpm && change.told.is_some_and(|told| told <= now))
            .collect();
        let mut made = self.changes.iter().filter(|change| change.tpm == tpm);
        made.any(|change| others.iter().all(|other| change.told.is_none_or(|told| other.sent <= told)))
    }
}

/// A provider that takes so many tokens a minute.
fn provider(tpm: u64) -> Provider {
    Provider {
        kind: ProviderKind::OpenAiCompatible,
        base_url: "http://provider.example/v1".to_owned(),
        api_key: None,
        models: BTreeMap::new(),
        limits: ProviderLimits { tpm: Some(tpm), ..ProviderLimits::default() },
        timeout: Duration::from_secs(60),
        told_limits: BTreeMap::new(),
        headers: BTreeMap::new(),
        config: String::new(),
        ..Provider::default()
    }
}

/// Returns a version of [`CHANGED`]. Every third one has the optional fields, so updates mix both stored forms.
fn changed_provider(tpm: u64) -> Provider {
    if !tpm.is_multiple_of(3) {
        return provider(tpm);
    }
    let price = PriceOverride { input: Some(tpm), output: Some(4 * tpm), ..PriceOverride::default() };
    Provider {
        prices: BTreeMap::from([("model".to_owned(), price)]),
        other_models: Some(tpm.is_multiple_of(2)),
        proxy: Some(OutboundProxy { url: format!("http://proxy.example:{tpm}"), credentials: None }),
        stream_usage: Some(!tpm.is_multiple_of(2)),
        idle_timeout: Some(Duration::from_secs(tpm)),
        ..provider(tpm)
    }
}

/// Puts a provider in the place of the one that the node knows; tells the tokens a minute of that one, and whether it was done.
async fn put(node: &Node, id: &str, after: Provider) -> (Option<u64>, bool) {
    let before = node.catalog().provider(id).cloned();
    let seen = before.as_ref().and_then(|before| before.limits.tpm);
    let limits = after.limits(id).expect("the provider's limits are valid");
    (seen, node.providers().put(id.to_owned(), (before, after), limits).await.is_ok())
}

fn settle(world: &World, node: NodeId, reservation: String, tokens: u64) {
    world.machines[&node].spawn(move |node| async move {
        node.settle(&reservation, Costs::new(Some(1), &[(TOKENS.into(), tokens)])).await.ok();
    });
}

fn tpm_of(node: &Node) -> Option<u64> {
    node.catalog().provider(CHANGED)?.limits.tpm
}

fn epoch_of(node: &Node) -> u64 {
    node.catalog().epochs().of(CONTEXT, &[])
}
