//! Simulates clients of the batch service. They submit batches whole or in parts, retry requests that got no response,
//! abandon uploads and cancel batches.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tollgate_jobs::query::{Found, FoundMessage, Query};
use tollgate_jobs::{
    Applied, Batch, BatchId, BatchOptions, Change, Completion, Delivery, IdempotencyKey, NewBatch, NewMessage,
    Progress, QueueName, QueueSettings, Quota, Redrive, Selection, Webhook,
};
use tollgate_node::{JobError, Node, NodeId};

use crate::callees::ProviderCall;
use crate::kernel::{Ms, World};
use crate::random::Random;
use crate::scenario::{CLIENTS_BEGIN, FAULTS_UNTIL, LENGTH, Scenario};

/// The queues, and whose batches they have.
const QUEUES: [&str; 2] = ["mail", "bulk"];
pub(crate) const TENANTS: [&str; 2] = ["ann", "bob"];

/// Most messages that a tenant may have open in a queue.
pub(crate) const QUOTA: u64 = 15;

/// Most attempts of a message.
const ATTEMPTS: u32 = 3;

/// Number of clients, and longest pause of one.
const CLIENTS: u64 = 3;
const PAUSE: Ms = 1_200;

/// Time at which all state is read for the oracles.
const READ_AT: Ms = LENGTH - 2_500;

/// Interval at which the states are checked for contradictions.
const AUDIT_PERIOD: Ms = 500;

/// A batch whose submission was acknowledged.
#[derive(Clone, Debug)]
pub(crate) struct Submitted {
    pub(crate) batch: BatchId,
    pub(crate) messages: u32,
    /// Number by which it was submitted again.
    pub(crate) key: Option<u64>,
}

/// The final state of a batch.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    pub(crate) batch: Batch,
    pub(crate) progress: Progress,
    pub(crate) messages: Vec<FoundMessage>,
    /// Webhooks of its endings, from the first on.
    pub(crate) webhooks: Vec<Option<Delivery>>,
}

/// The record of client requests and their responses.
#[derive(Debug, Default)]
pub(crate) struct JobHistory {
    queues: BTreeSet<usize>,
    pub(crate) submitted: Vec<Submitted>,
    /// Batches whose last part somebody has sent.
    pub(crate) completed: BTreeSet<BatchId>,
    /// Calls and deliveries that had been made when the batches began to be read.
    pub(crate) before: Option<Before>,
    /// All batches in the end; `None` if no group told them.
    pub(crate) seen: Option<BTreeMap<BatchId, Seen>>,
}

/// Provider calls and completion webhooks up to a given time.
#[derive(Clone, Debug)]
pub(crate) struct Before {
    pub(crate) calls: Vec<ProviderCall>,
    pub(crate) webhooks: BTreeMap<(BatchId, u32), u32>,
}

struct Client {
    random: Random,
    due: Ms,
}

/// The simulated clients and the outcomes of their batches.
pub(crate) struct Jobs {
    clients: Vec<Client>,
    keys: u64,
    /// True if failed messages are run again.
    pub(crate) redrives: bool,
    pub(crate) history: Arc<Mutex<JobHistory>>,
    /// Contradictions in a group's state.
    pub(crate) broken: Vec<String>,
}

/// A submission on its way.
struct Upload {
    queue: QueueName,
    tenant: &'static str,
    messages: Vec<NewMessage>,
    /// Number of parts in which it is sent.
    parts: usize,
    key: Option<u64>,
    has_webhook: bool,
    delay_ms: i64,
    expires_in_ms: Option<i64>,
    is_given_up: bool,
}

impl Jobs {
    pub(crate) fn new(seed: u64, scenario: &Scenario) -> Self {
        let client = |number| Client { random: Random::new(seed, &format!("jobs {number}")), due: CLIENTS_BEGIN };
        let clients = if scenario.job_groups > 0 { (0..CLIENTS).map(client).collect() } else { Vec::new() };
        let redrives = Random::new(seed, "redrives").happens(300_000);
        Self { clients, keys: 0, redrives, history: Arc::default(), broken: Vec::new() }
    }

    /// Has whoever is due act. To be called before a window of time.
    pub(crate) fn act(&mut self, world: &World, stays: impl Fn(NodeId) -> bool) {
        if self.clients.is_empty() {
            return;
        }
        if world.now == READ_AT {
            self.read(world, stays);
        }
        if world.now >= FAULTS_UNTIL {
            return;
        }
        let nodes: Vec<NodeId> = world.machines.keys().copied().collect();
        let mut clients = std::mem::take(&mut self.clients);
        for Client { random, due } in clients.iter_mut().filter(|client| world.now >= client.due) {
            *due = world.now + random.within(1..=PAUSE);
            let node = *random.one_of(&nodes);
            if self.history.lock().queues.len() < QUEUES.len() {
                make_queues(world, node, &self.history);
                continue;
            }
            match random.within(0..=99) {
                0..10 => self.cancel(world, node, random),
                10..14 => lose_worker(world, node, random),
                14..18 if self.redrives => redrive(world, node, random),
                _ => self.submit(world, node, random),
            }
        }
        self.clients = clients;
    }

    /// Looks at what the nodes have. To be called after a window of time.
    pub(crate) fn look(&mut self, world: &World) {
        if self.clients.is_empty() || !world.now.is_multiple_of(AUDIT_PERIOD) || !self.broken.is_empty() {
            return;
        }
        for (id, node) in world.machines.iter().filter_map(|(id, machine)| Some((id, machine.node()?))) {
            let audited = node.audit_jobs().map_err(|error| format!("node {id} at {}: {error}", world.now));
            self.broken.extend(audited.err());
        }
    }

    fn submit(&mut self, world: &World, node: NodeId, random: &mut Random) {
        self.keys += 1;
        let upload = Upload {
            queue: queue(*random.one_of(&[0, 0, 1])),
            tenant: random.one_of::<&str>(&TENANTS),
            messages: messages(random),
            parts: *random.one_of(&[1, 1, 2, 3]),
            key: random.happens(400_000).then_some(self.keys),
            has_webhook: random.happens(500_000),
            delay_ms: *random.one_of(&[0, 0, 0, 500]),
            expires_in_ms: *random.one_of(&[None, None, None, Some(1_500)]),
            is_given_up: random.happens(100_000),
        };
        let upload = Arc::new(upload);

        // Whoever has a key may send the same again, at another node and at the same time.
        let nodes: Vec<NodeId> = world.machines.keys().copied().collect();
        let again = upload.key.map(|_| *random.one_of(&nodes));
        for node in [node].into_iter().chain(again) {
            let (upload, history) = (Arc::clone(&upload), Arc::clone(&self.history));
            world.machines[&node].spawn(move |node| async move {
                if let Ok(Some(batch)) = upload.send(&node, &history).await {
                    let (messages, key) = (upload.messages.len() as u32, upload.key);
                    let mut history = history.lock();
                    // Those that come while all are read may not be among them.
                    if history.before.is_none() {
                        history.submitted.push(Submitted { batch, messages, key });
                    }
                }
            });
        }
    }

    fn cancel(&self, world: &World, node: NodeId, random: &mut Random) {
        let history = self.history.lock();
        if history.submitted.is_empty() {
            return;
        }
        let Submitted { batch, messages, .. } = *random.one_of(&history.submitted);
        let message = batch.message(random.within(0..=u64::from(messages) - 1) as u32);
        let change = if random.happens(500_000) { Change::Cancel(batch) } else { Change::CancelMessage(message) };
        world.machines[&node].spawn(move |node| async move {
            drop(node.jobs().change(batch.group(), change).await);
        });
    }

    /// Reads all batches, by a node that stays.
    fn read(&self, world: &World, stays: impl Fn(NodeId) -> bool) {
        let machine = world.machines.values().find(|machine| stays(machine.id) && machine.node().is_some());
        let Some(machine) = machine else { return };
        let (history, callees) = (Arc::clone(&self.history), &world.settings.callees);
        history.lock().before = Some(Before { calls: callees.calls(), webhooks: callees.webhooks() });
        machine.spawn(move |node| async move {
            let seen = read_all(&node).await.ok();
            history.lock().seen = seen;
        });
    }
}

fn queue(index: usize) -> QueueName {
    QueueName::new(QUEUES[index]).expect("a legal name")
}

fn make_queues(world: &World, node: NodeId, history: &Arc<Mutex<JobHistory>>) {
    let history = Arc::clone(history);
    world.machines[&node].spawn(move |node| async move {
        for index in 0..QUEUES.len() {
            let quota = Quota { messages: Some(QUOTA), tokens: None };
            let settings = Box::new(QueueSettings { attempts: ATTEMPTS, quota, ..QueueSettings::default() });
            let change = Change::PutQueue { queue: queue(index), settings, exists: None };
            let Ok(group) = node.jobs().group_of(&queue(index)) else { return };
            if node.jobs().change(group, change).await.is_ok() {
                history.lock().queues.insert(index);
            }
        }
    });
}

/// A group gives a worker up that lives, as it does with one that it has not heard for a minute.
fn lose_worker(world: &World, node: NodeId, random: &mut Random) {
    let choice = random.bits() as usize;
    world.machines[&node].spawn(move |node| async move {
        for group in 0..node.jobs().groups() as u8 {
            let Ok(Found::Workers(workers)) = node.jobs().query(group, Query::Workers).await else { continue };
            if let Some((worker, ..)) = workers.get(choice.checked_rem(workers.len()).unwrap_or_default()) {
                drop(node.jobs().change(group, Change::EndWorker(*worker)).await);
            }
        }
    });
}

fn redrive(world: &World, node: NodeId, random: &mut Random) {
    let queue = queue(*random.one_of(&[0, 1]));
    world.machines[&node].spawn(move |node| async move {
        let Ok(group) = node.jobs().group_of(&queue) else { return };
        let redrive = Redrive { queue, selection: Selection::All, after: None };
        drop(node.jobs().change(group, Change::Redrive(redrive)).await);
    });
}

fn messages(random: &mut Random) -> Vec<NewMessage> {
    let (count, has_keys) = (random.within(1..=10), random.happens(300_000));
    let message = |random: &mut Random| NewMessage {
        custom_id: String::new(),
        key: if has_keys { (*random.one_of(&["one", "two"])).to_owned() } else { String::new() },
        priority: if has_keys { None } else { *random.one_of(&[None, None, Some(1), Some(5)]) },
        delay_ms: *random.one_of(&[0, 0, 0, 0, 300]),
        tokens: random.within(1..=100) as u32,
        payload: Bytes::from_static(b"why?"),
    };
    (0..count).map(|_| message(random)).collect()
}

impl Upload {
    /// Sends all parts. Returns the batch as it was told, or `None` if it was given up or refused.
    async fn send(&self, node: &Node, history: &Mutex<JobHistory>) -> Result<Option<BatchId>, JobError> {
        let id = node.jobs().new_batch_id(&self.queue)?;
        let webhook =
            Webhook { url: "http://client.example/".to_owned(), secrets: Vec::new(), events: BTreeSet::new() };
        let batch = NewBatch {
            id,
            queue: self.queue.clone(),
            tenant: self.tenant.to_owned(),
            labels: BTreeMap::new(),
            priority: 3,
            delay_ms: self.delay_ms,
            expires_in_ms: self.expires_in_ms,
            webhook: self.has_webhook.then_some(webhook),
            metadata: String::new(),
            protocol: String::new(),
            options: BatchOptions::default(),
        };
        let parts: Vec<_> = self.messages.chunks(self.messages.len().div_ceil(self.parts)).collect();
        let (mut from, mut told) = (0, None);
        for (number, part) in parts.iter().enumerate() {
            let is_last = number + 1 == parts.len();
            if is_last && self.is_given_up {
                return Ok(None);
            }
            if is_last {
                history.lock().completed.insert(id);
            }
            let idempotency = self.key.map(|key| IdempotencyKey { key: key.to_string(), digest: [0; 32] });
            let completion = is_last.then_some(Completion { idempotency });
            let (batch, messages) = (Box::new(batch.clone()), part.to_vec());
            let change = match from {
                0 => Change::Submit { batch, messages, completion },
                _ => Change::Append { batch: id, from, messages, completion },
            };
            from += part.len() as u32;
            told = match node.jobs().change(id.group(), change).await? {
                Applied::Submitted(batch) => Some(batch),
                _ => return Ok(None),
            };
        }
        Ok(told)
    }
}

/// Reads all batches of all groups.
async fn read_all(node: &Node) -> Result<BTreeMap<BatchId, Seen>, JobError> {
    let mut seen = BTreeMap::new();
    for group in 0..node.jobs().groups() as u8 {
        let mut after = None;
        while let Found::Batches(page) = node.jobs().query(group, Query::Batches(after, 1_000)).await? {
            let Some((last, _)) = page.last() else { break };
            after = Some(last.submitted.id);
            for (batch, progress) in page {
                let id = batch.submitted.id;
                let query = Query::Messages { batch: id, after: None, most: 1_000, with_contents: true };
                let Found::Messages(messages) = node.jobs().query(group, query).await? else { continue };
                let mut webhooks = Vec::new();
                for ending in 1..=progress.endings {
                    if let Found::Delivery(found) = node.jobs().query(group, Query::Delivery(id, ending)).await? {
                        webhooks.push(found);
                    }
                }
                seen.insert(id, Seen { batch, progress, messages, webhooks });
            }
        }
    }
    Ok(seen)
}
