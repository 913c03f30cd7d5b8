//! Consistency checks for tests and simulations: counters match the records, and every open message can run.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use tollgate_kv::{Key, Read, StoreError, Table};

use crate::batch::{Batch, BatchPhase, Ended, NewBatch, Progress};
use crate::ids::{BatchId, MessageId, QueueName, WorkerId};
use crate::message::{Message, MessagePhase, Outcome};
use crate::queue::QueueLoad;
use crate::tables::{
    BATCHES, BUDGET_HOLDS, DEAD, HELD, KEPT_KEYS, KEY_ORDER, KEYS, LEASED, LINES, LOADS, MEMBERS, MESSAGES, OPEN,
    OPEN_BATCHES, OPTIONS, Open, PARKED, PROGRESS, PROVIDER_BATCHES, READY, RESUMING, TROUBLED, UNREPORTED, WORKERS,
};
use crate::{files, keys, provider_views};

/// Checks the invariants of the entire state.
///
/// # Errors
/// See [`StoreError`]. A violated invariant is reported as `Damaged`.
pub fn audit(store: &dyn Read) -> Result<(), StoreError> {
    let mut sums = Sums::default();
    for (id, batch) in all(store, &BATCHES)? {
        let progress = PROGRESS.get(store, &id)?;
        let Some(progress) = progress else { return Err(wrong(format!("{id} has no progress record"))) };
        let messages: Vec<_> = MESSAGES.page(store, &id, None, usize::MAX)?;
        let queue = &batch.submitted.queue;
        let load = sums.loads.entry(queue.clone()).or_default();
        let is_open = OPEN_BATCHES.get(store, &(queue.clone(), id))?.is_some();
        expect(is_open != is_over(&progress), || format!("the open batch index contradicts the phase of {id}"))?;
        load.open_batches += u64::from(is_open);

        // A batch that is being removed may already be missing some messages.
        if !is_over(&progress) || messages.len() as u32 == progress.messages() {
            check_counts(id, &progress, &messages)?;
        }
        check_state(store, &batch, &progress, &messages)?;
        load.waiting += u64::from(progress.waiting);
        load.leased += u64::from(progress.leased);
        let open: u64 = messages.iter().map(|(_, message)| open_tokens(message, &progress)).sum();
        let tenant = sums.open.entry((queue.clone(), batch.submitted.tenant.clone())).or_default();
        tenant.messages += u64::from(progress.waiting) + u64::from(progress.leased);
        tenant.tokens += open;
        for (id, message) in messages {
            check_message(store, id, &message, &progress, &batch)?;
        }
    }
    let (stored, told) = (files::stored_bytes(store)?, files::TOTAL.get(store, &0)?.unwrap_or_default());
    expect(stored == told, || format!("files have {stored} bytes, but the counter is {told}"))?;
    check_references(store)?;
    check_members(store)?;
    sums.check(store)
}

/// Checks a batch's cost reservations and account trouble.
fn check_state(
    store: &dyn Read,
    batch: &Batch,
    progress: &Progress,
    messages: &[(MessageId, Message)],
) -> Result<(), StoreError> {
    let NewBatch { id, queue, .. } = &batch.submitted;
    let leased = messages.iter().filter(|(_, message)| matches!(message.phase, MessagePhase::Leased(_)));
    let reserved: u64 = leased.map(|(_, message)| message.state.reserved_micros).sum();
    let counter = progress.state.reserved_micros;
    expect(reserved == counter, || format!("the leases of {id} reserve {reserved}, but its counter is {counter}"))?;

    let has_trouble = progress.state.trouble.is_some();
    let is_listed = TROUBLED.get(store, &(queue.clone(), *id))?.is_some();
    expect(has_trouble == is_listed && (!has_trouble || progress.phase == BatchPhase::Running), || {
        format!("{id} is {:?}, has account trouble: {has_trouble}, is listed with it: {is_listed}", progress.phase)
    })
}

/// Checks that the entries of other tables do not outlive their batches and messages.
fn check_references(store: &dyn Read) -> Result<(), StoreError> {
    for (id, _) in all(store, &OPTIONS)? {
        expect(BATCHES.get(store, &id)?.is_some(), || format!("{id} was removed, but its options remain"))?;
    }
    let kept_keys = all(store, &KEPT_KEYS)?.into_iter().map(|(id, _)| id);
    for id in all(store, &UNREPORTED)?.into_iter().map(|((id, _), _)| id.batch).chain(kept_keys) {
        expect(BATCHES.get(store, &id)?.is_some(), || format!("{id} was removed, but its key or an attempt remains"))?;
    }
    for ((.., index), batch) in all(store, &KEY_ORDER)? {
        let id = batch.message(index);
        let can_run = MESSAGES.get(store, &id)?.is_some_and(|message| !matches!(message.phase, MessagePhase::Ended(_)));
        expect(can_run, || format!("{id} has ended, but remains in the order of its key"))?;
    }
    Ok(())
}

/// Checks that each member has its provider batch, and that the budget holds are those of the members.
fn check_members(store: &dyn Read) -> Result<(), StoreError> {
    let mut holds = BTreeMap::new();
    for ((id, _), member) in all(store, &MEMBERS)? {
        expect(PROVIDER_BATCHES.get(store, &id)?.is_some(), || format!("{id} was removed, but its members remain"))?;
        for (key, units) in member.holds.into_iter().filter(|(_, units)| *units > 0) {
            *holds.entry(key).or_default() += u128::from(units);
        }
    }
    let counters: BTreeMap<_, _> = all(store, &BUDGET_HOLDS)?.into_iter().collect();
    expect(holds == counters, || format!("provider batches hold {holds:?}, but the counters are {counters:?}"))
}

fn is_over(progress: &Progress) -> bool {
    matches!(progress.phase, BatchPhase::Ended | BatchPhase::Discarded)
}

#[derive(Default)]
struct Sums {
    loads: BTreeMap<QueueName, QueueLoad>,
    open: BTreeMap<(QueueName, String), Open>,
}

impl Sums {
    fn check(mut self, store: &dyn Read) -> Result<(), StoreError> {
        for ((queue, ..), _) in all(store, &DEAD)? {
            self.loads.entry(queue).or_default().dead += 1;
        }
        let mut kept: BTreeMap<_, _> = all(store, &LOADS)?.into_iter().collect();
        kept.values_mut().for_each(|load| load.served_until = 0);
        let is_used = |load: &QueueLoad| *load != QueueLoad::default();
        self.loads.retain(|_, load| is_used(load));
        kept.retain(|_, load| is_used(load));
        expect(self.loads == kept, || format!("queues have {:?}, but the counters are {kept:?}", self.loads))?;

        self.open.retain(|_, open| open.messages > 0);
        let kept: BTreeMap<_, _> = all(store, &OPEN)?.into_iter().collect();
        expect(self.open == kept, || format!("tenants have {:?} open, but the counters are {kept:?}", self.open))
    }
}

fn check_counts(id: BatchId, progress: &Progress, messages: &[(MessageId, Message)]) -> Result<(), StoreError> {
    let (mut waiting, mut leased, mut ended) = (0, 0, Ended::default());
    for (_, message) in messages {
        let outcome = match &message.phase {
            MessagePhase::Leased(_) => {
                leased += 1;
                continue;
            }
            MessagePhase::Ended(end) => end.outcome,
            MessagePhase::Waiting | MessagePhase::Delayed(_) => match progress.closed {
                Some(closed) => closed.into(),
                None => {
                    waiting += 1;
                    continue;
                }
            },
        };
        *match outcome {
            Outcome::Succeeded => &mut ended.succeeded,
            Outcome::Failed => &mut ended.failed,
            Outcome::Cancelled => &mut ended.cancelled,
            Outcome::Expired => &mut ended.expired,
        } += 1;
    }

    let is_discarded = progress.phase == BatchPhase::Discarded;
    let found = (waiting, leased, ended);
    let kept = (progress.waiting, progress.leased, progress.ended);
    expect(is_discarded || found == kept, || format!("{id} has {found:?}, but its counters are {kept:?}"))?;
    let has_open = waiting + leased > 0;
    let may_be_open = matches!(progress.phase, BatchPhase::Uploading | BatchPhase::Running | BatchPhase::Closing);
    expect(has_open == may_be_open || progress.phase == BatchPhase::Uploading || is_discarded, || {
        format!("{id} is {:?} with {waiting} waiting and {leased} leased messages", progress.phase)
    })
}

fn open_tokens(message: &Message, progress: &Progress) -> u64 {
    let is_open = match message.phase {
        MessagePhase::Leased(_) => true,
        MessagePhase::Waiting | MessagePhase::Delayed(_) => {
            progress.closed.is_none() && progress.phase != BatchPhase::Discarded
        }
        MessagePhase::Ended(_) => false,
    };
    if is_open { u64::from(message.tokens) } else { 0 }
}

/// Checks that a waiting message is either ready or parked behind its key, and that a leased message has a worker.
fn check_message(
    store: &dyn Read,
    id: MessageId,
    message: &Message,
    progress: &Progress,
    batch: &Batch,
) -> Result<(), StoreError> {
    let NewBatch { queue, tenant, .. } = &batch.submitted;
    let key = keys::name(batch, &message.key);
    match message.phase {
        MessagePhase::Waiting if progress.phase == BatchPhase::Running => {
            let is_ready = READY.get(store, &(id.batch, message.priority, message.postponements, id.index))?.is_some();
            let place = (key.0.clone(), key.1.clone(), batch.order, id.index);
            let is_parked = PARKED.get(store, &place)?.is_some();
            let awaits_restaging = !is_ready && RESUMING.get(store, &(queue.clone(), id.batch))?.is_some();
            expect(is_ready != is_parked || awaits_restaging, || {
                format!("{id} is ready: {is_ready}, parked: {is_parked}")
            })?;
            let line = (queue.clone(), tenant.clone(), message.priority, batch.order);
            let (is_held, is_lined_up) = (progress.held_until_ms.is_some(), LINES.get(store, &line)?.is_some());
            expect(!is_ready || is_held != is_lined_up, || {
                format!("{id} is ready, and its batch is held: {is_held}, scheduled: {is_lined_up}")
            })?;
            let holder = KEYS.get(store, &key)?;
            expect(!is_parked || holder.is_some_and(|holder| holder != id), || {
                format!("{id} is parked, but no other message holds its key")
            })?;
        }
        MessagePhase::Leased(lease) if lease.worker == WorkerId::PROVIDER => {
            let is_member = provider_views::is_member(store, id, lease.token)?;
            expect(is_member, || format!("{id} is leased to a provider batch that does not have it"))?;
        }
        MessagePhase::Leased(lease) => {
            let is_held = LEASED.get(store, &(lease.worker, id))?.is_some();
            let is_alive = WORKERS.get(store, &lease.worker)?.is_some();
            expect(is_held && is_alive, || format!("{id} is leased to a worker that does not have it"))?;
        }
        MessagePhase::Waiting | MessagePhase::Delayed(_) | MessagePhase::Ended(_) => {}
    }
    let holds = HELD.get(store, &id)?.is_some();
    let is_next = !message.key.is_empty() && KEYS.get(store, &key)? == Some(id);
    expect(holds == is_next, || format!("{id} holds its key: {holds}, is listed as the key's holder: {is_next}"))
}

fn all<K: Key, V: serde::Serialize + serde::de::DeserializeOwned>(
    store: &dyn Read,
    table: &Table<K, V>,
) -> Result<Vec<(K, V)>, StoreError> {
    let mut found = Vec::new();
    table.scan(store, &(), None, |key, value| {
        found.push((key, value));
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

fn expect(holds: bool, claim: impl FnOnce() -> String) -> Result<(), StoreError> {
    if holds { Ok(()) } else { Err(wrong(claim())) }
}

fn wrong(reason: String) -> StoreError {
    StoreError::Damaged { table: 0, reason }
}
