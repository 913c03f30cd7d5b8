//! Clients that send steps on counters to all nodes, without waiting for each other.
//!
//! Each step reveals its place in the order of its group of keys, so the oracle needs no search:
//!
//! - A write increments the group's *sequence*, moves an amount from its *debit* to its *credit*, and increments a
//!   *receipt* of its own. It also applies one random command to the *register*.
//!   In every third write, a script increments the sequence, because a leader schedules scripts separately.
//! - In every other group, the debit and the register are hashes, and the keys are in another database.
//! - Every step returns the group's [`Snapshot`] from before and after it.
//! - At the end, an *audit* reads all receipts, and so learns which writes were applied.

use std::sync::{Arc, OnceLock};

use tokio::time::Instant;
use tollgate_counters::{
    Call, CounterStep, HashOperation, Operation, Reply, Script, ScriptCall, ScriptRunner, Slot, StepClock, StepKey,
};
use tollgate_limiter::{Database, FieldName, Key, Number};
use tollgate_node::{AcquireError, Node, NodeId};

use crate::kernel::{Ms, World};
use crate::random::Random;

/// Groups of keys with one hash tag each.
pub(crate) const GROUPS: usize = 4;

/// The positions of the keys in a step. The receipts follow them.
const SEQUENCE: u16 = 0;
const DEBIT: u16 = 1;
const CREDIT: u16 = 2;
const REGISTER: u16 = 3;
const FIRST_RECEIPT: u16 = 4;

/// The number of calls that read a [`Snapshot`].
const SNAPSHOT_CALLS: usize = 6;

type Response = Result<Vec<Reply>, AcquireError>;

/// The clients and their history.
pub(crate) struct Counting {
    random: Random,
    tags: [Key; GROUPS],
    /// False while the clients send nothing.
    pub(crate) is_sending: bool,
    pub(crate) steps: Vec<Step>,
    /// The steps without a response, by their index.
    pending: Vec<(usize, Arc<OnceLock<Response>>)>,
}

/// A step and its response.
#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) node: NodeId,
    pub(crate) group: usize,
    pub(crate) kind: Kind,
    pub(crate) sent: Ms,
    /// `None` while it is in flight, and if its node has died.
    pub(crate) response: Option<(Ms, Result<Observed, AcquireError>)>,
}

/// What a step does.
#[derive(Debug)]
pub(crate) enum Kind {
    Read,
    /// Moves `amount`, and applies `command` to the register.
    Write {
        amount: i64,
        command: Operation,
    },
    /// Reads the receipts of these steps.
    Audit(Vec<usize>),
}

/// The replies to a step.
#[derive(Debug)]
pub(crate) struct Observed {
    pub(crate) before: Snapshot,
    pub(crate) after: Snapshot,
    /// A write's own receipt, or those that an audit has read.
    pub(crate) receipts: Vec<i64>,
}

/// The values of a group at one instant. An absent key counts as 0, except for the register.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Snapshot {
    pub(crate) sequence: i64,
    pub(crate) debit: i64,
    pub(crate) credit: i64,
    /// The reply to `GET` or `HGETALL`; `None` if the key is absent.
    pub(crate) register: Option<Reply>,
    /// The register's remaining lifetime, if it expires.
    pub(crate) ttl_ms: Option<i64>,
    /// The shard's clock.
    pub(crate) now_ms: i64,
}

impl Counting {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, "counting");
        let tags = [(); GROUPS].map(|()| Key::from_bits(u128::from(random.bits()) << 64));
        Self { random, tags, is_sending: true, steps: Vec::new(), pending: Vec::new() }
    }

    /// Records the responses of the last millisecond, and sometimes sends a few steps that will share entries.
    pub(crate) fn act(&mut self, world: &World) {
        self.pending.retain(|(index, response)| {
            let step = &mut self.steps[*index];
            let observe = |response: &Response| response.clone().map(|replies| Observed::new(&step.kind, &replies));
            step.response = response.get().map(|response| (world.now, observe(response)));
            response.get().is_none() && Arc::strong_count(response) > 1
        });

        // Steps often follow each other closely, so that they meet an entry in flight.
        let last = self.steps.last().filter(|last| world.now <= last.sent + 2).map(|last| last.group);
        if self.is_sending && self.random.happens(if last.is_some() { 400_000 } else { 25_000 }) {
            let group = last.unwrap_or_else(|| self.random.within(0..=GROUPS as u64 - 1) as usize);
            let node = **self.random.one_of(&Vec::from_iter(world.machines.keys()));
            let kind = self.draw_kind(has_hashes(world, group));
            self.send(world, node, group, kind);
        }
    }

    /// Stops the clients, and reads the receipts of all writes through a node.
    pub(crate) fn audit(&mut self, world: &World, node: NodeId) {
        self.is_sending = false;
        for group in 0..GROUPS {
            let is_write = |step: &Step| step.group == group && matches!(step.kind, Kind::Write { .. });
            let writes = (0..self.steps.len()).filter(|index| is_write(&self.steps[*index])).collect();
            self.send(world, node, group, Kind::Audit(writes));
        }
    }

    /// Returns whether no step can still get a response.
    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Returns the key that selects the shard of a group.
    pub(crate) fn tag(&self, group: usize) -> Key {
        self.tags[group]
    }

    fn draw_kind(&mut self, has_hashes: bool) -> Kind {
        let random = &mut self.random;
        let (amount, ttl_ms) = (random.within(0..=2_000) as i64 - 1_000, *random.one_of(&[30, 300, 3_000]));
        let writes = if has_hashes {
            hash_writes(amount).map(|write| Operation::Hash(REGISTER, write))
        } else {
            [
                Operation::increment(REGISTER, 1),
                Operation::increment(REGISTER, amount),
                Operation::set(REGISTER, amount, None),
                Operation::set(REGISTER, amount, Some(ttl_ms)),
                Operation::set_if_absent(REGISTER, amount, Some(ttl_ms)),
            ]
        };
        let lifetimes = [Operation::expire(REGISTER, ttl_ms), Operation::expire_if_unset(REGISTER, ttl_ms)];
        let commands = [&writes[..], &lifetimes, &[Operation::delete(REGISTER)]].concat();
        if random.happens(350_000) {
            Kind::Read
        } else {
            Kind::Write { amount, command: random.one_of(&commands).clone() }
        }
    }

    fn send(&mut self, world: &World, node: NodeId, group: usize, kind: Kind) {
        let (index, has_hashes) = (self.steps.len(), has_hashes(world, group));
        let (receipts, commands) = match &kind {
            Kind::Read => (Vec::new(), Vec::new()),
            Kind::Write { amount, command } => {
                let changes = [(SEQUENCE, 1), (DEBIT, -amount), (CREDIT, *amount)];
                let increments = changes.map(|(key, amount)| match key {
                    DEBIT if has_hashes => Operation::Hash(key, HashOperation::Increment(field(0), amount)),
                    _ => Operation::increment(key, amount),
                });
                (vec![index], [&increments[..], &[command.clone(), Operation::increment(FIRST_RECEIPT, 1)]].concat())
            }
            Kind::Audit(writes) => (writes.clone(), Vec::new()),
        };

        let numbers = (0..FIRST_RECEIPT.into()).chain(receipts.iter().map(|index| usize::from(FIRST_RECEIPT) + index));
        let keys = numbers.map(|number| StepKey { key: self.key(group, number), distant_window: None }).collect();
        let reads = (FIRST_RECEIPT..).take(receipts.len()).map(Operation::get);
        let calls =
            Snapshot::calls(has_hashes).into_iter().chain(commands).chain(reads).chain(Snapshot::calls(has_hashes));
        let database = Database(has_hashes.into());
        let mut step = CounterStep { keys, tenant: None, database, calls: calls.map(Call::Command).collect() };
        if matches!(kind, Kind::Write { .. }) && index.is_multiple_of(3) {
            step.calls[SNAPSHOT_CALLS] = Call::Script(SequenceScript::call());
        }

        let response = Arc::new(OnceLock::new());
        let reply = Arc::clone(&response);
        if world.machines[&node].spawn(async move |node| drop(reply.set(count(&node, step).await))) {
            self.steps.push(Step { node, group, kind, sent: world.now, response: None });
            self.pending.push((index, response));
        }
    }

    fn key(&self, group: usize, number: usize) -> Key {
        let hash = blake3::hash(format!("{group} {number}").as_bytes());
        let bits = hash.as_bytes().first_chunk().expect("a hash has 32 bytes");
        Key::from_bits(u128::from_le_bytes(*bits)).in_shard_of(self.tags[group])
    }
}

/// A cluster stores no hashes while it has a member of the previous release.
fn has_hashes(world: &World, group: usize) -> bool {
    group % 2 == 1 && world.settings.scenario.upgraded_at == 0
}

/// Returns one of five names, so that a hash is sometimes full.
fn field(number: i64) -> FieldName {
    FieldName::from(["tokens", "last", "start", "end", "count"][number.rem_euclid(5) as usize].as_bytes())
}

/// Returns writes that add, change and remove fields. Several decimals need a larger slot than integers do.
fn hash_writes(amount: i64) -> [HashOperation; 5] {
    let decimal = Number::parse(format!("{amount}.25").as_bytes()).expect("a decimal");
    [
        HashOperation::Increment(field(amount), 1),
        HashOperation::Set(vec![(field(amount), Number::Integer(amount)), (field(amount / 5), Number::Integer(1))]),
        HashOperation::Set(vec![(field(amount), decimal), (field(amount / 5), decimal)]),
        HashOperation::SetIfAbsent(Box::new((field(amount), decimal))),
        HashOperation::Delete(vec![field(amount)]),
    ]
}

/// Stands in for the interpreter, whose bound on processor time is not deterministic.
#[derive(Debug)]
pub(crate) struct SequenceScript;

impl SequenceScript {
    fn call() -> ScriptCall {
        let script = Script { source: "return redis.call('INCR', KEYS[1])".into() };
        ScriptCall { script, keys: vec![("sequence".into(), SEQUENCE)], arguments: Vec::new(), is_read_only: false }
    }
}

impl ScriptRunner for SequenceScript {
    fn run(&self, call: &ScriptCall, slots: &mut [Slot], clock: StepClock) -> Reply {
        Operation::increment(call.keys[0].1, 1).apply(slots, clock)
    }
}

/// Sends a step as the API service does.
async fn count(node: &Node, step: CounterStep) -> Response {
    let until = Instant::now() + node.router().max_count_wait();
    node.router().count(step, until.into()).await
}

impl Observed {
    fn new(kind: &Kind, replies: &[Reply]) -> Self {
        let (before, rest) = replies.split_first_chunk().expect("a step begins with a snapshot");
        let (between, after) = rest.split_last_chunk().expect("a step ends with a snapshot");
        let reads = if let Kind::Write { .. } = kind { &between[between.len() - 1..] } else { between };
        let receipts = reads.iter().map(|reply| number(reply).unwrap_or(0)).collect();
        Self { before: Snapshot::new(before), after: Snapshot::new(after), receipts }
    }
}

impl Snapshot {
    fn calls(has_hashes: bool) -> [Operation; SNAPSHOT_CALLS] {
        let [sequence, mut debit, credit, mut register] = [SEQUENCE, DEBIT, CREDIT, REGISTER].map(Operation::get);
        if has_hashes {
            debit = Operation::Hash(DEBIT, HashOperation::Get(field(0)));
            register = Operation::Hash(REGISTER, HashOperation::GetAll);
        }
        [sequence, debit, credit, register, Operation::ttl_ms(REGISTER), Operation::Time]
    }

    fn new([sequence, debit, credit, register, ttl, time]: &[Reply; SNAPSHOT_CALLS]) -> Self {
        let Reply::Array(time) = time else { panic!("TIME has replied {time:?}") };
        let [sequence, debit, credit, seconds, micros] =
            [sequence, debit, credit, &time[0], &time[1]].map(|reply| number(reply).unwrap_or(0));
        let (ttl_ms, now_ms) = (number(ttl).filter(|ttl_ms| *ttl_ms >= 0), seconds * 1_000 + micros / 1_000);
        let register = (*ttl != Reply::Integer(-2)).then(|| register.clone());
        Self { sequence, debit, credit, register, ttl_ms, now_ms }
    }
}

fn number(reply: &Reply) -> Option<i64> {
    match reply {
        Reply::Null => None,
        Reply::Integer(number) => Some(*number),
        Reply::Bulk(text) => Some(String::from_utf8_lossy(text).parse().expect("the counters are integers")),
        _ => panic!("{reply:?} is not a number"),
    }
}
