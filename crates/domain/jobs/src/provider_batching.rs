//! Collects messages into [provider batches](crate::provider_batch), and guards their phases.

use tollgate_kv::StoreError;

use crate::batch::BatchPhase;
use crate::command::{Applied, Refusal};
use crate::ids::{BatchId, WorkerId};
use crate::message::{Lease, MessagePhase};
use crate::provider_batch::{
    MAX_PROVIDER_BATCH_MESSAGES, Member, ProviderBatch, ProviderBatchId, ProviderPhase, ProviderStep, Throttle,
};
use crate::provider_views::is_member;
use crate::tables::{BUDGET_HOLDS, LEASED, LINGERING, MEMBERS, PROGRESS, PROVIDER_BATCHES, STUCK, THROTTLES};
use crate::timer::Timer;
use crate::transaction::{BatchRecord, MessageRecord, Transaction};
use crate::{holding, leasing, trouble, waiting};

/// A provider batch is sealed once no message has joined it for this long.
const QUIET_MS: i64 = 2_000;

/// Maximum time that a provider batch fills, while a rate limit admits its messages one by one.
const MAX_FILLING_MS: i64 = 600_000;

/// Maximum number of provider batches in a job group, and of one tenant in a queue. Further messages wait.
const MAX_OF_GROUP: usize = 1_000;
const MAX_OF_TENANT: usize = 200;

/// Maximum number of members that one log entry removes.
const REMOVED_PER_ENTRY: usize = 500;

pub(crate) fn step(transaction: &mut Transaction<'_>, step: &ProviderStep) -> Result<Applied, StoreError> {
    match step {
        ProviderStep::Join { member, destination, random } => join(transaction, member, destination, *random),
        ProviderStep::Advance(id, from, to) => advance(transaction, *id, from, to),
        ProviderStep::Note { id, problem, is_lasting } => note(transaction, *id, problem, *is_lasting),
        ProviderStep::Linger(batch, wait_ms) => linger(transaction, *batch, *wait_ms),
        ProviderStep::Confirm(id) => {
            if let Some(mut record) = running(transaction, *id)?.filter(has_trouble) {
                trouble::clear(transaction, &mut record)?;
                holding::release(transaction, &mut record)?;
            }
            Ok(Applied::Done)
        }
    }
}

fn join(
    transaction: &mut Transaction<'_>,
    member: &Member,
    destination: &str,
    random: u128,
) -> Result<Applied, StoreError> {
    // A retry must succeed even if the message was cancelled meanwhile, or the worker would refund its reservation.
    if is_member(transaction.read(), member.message, member.lease)? {
        return Ok(Applied::Done);
    }
    let Some(mut record) = MessageRecord::leased(transaction.read(), member.message, member.lease)? else {
        return Ok(Applied::Refused(Refusal::StaleLease));
    };
    let new_id = ProviderBatchId { batch: record.of.id, random };
    let Some((id, mut batch)) = place(transaction, &record.of, member, destination, new_id)? else {
        if record.of.progress.phase == BatchPhase::Running {
            holding::hold(transaction, &mut record.of, holding::PROVIDER_HOLD_MS)?;
            record.of.save(transaction)?;
        }
        return Ok(Applied::Refused(Refusal::NotDue));
    };

    batch.messages += 1;
    batch.bytes += member.bytes;
    batch.extended_ms = transaction.time.now_ms;
    if batch.messages == MAX_PROVIDER_BATCH_MESSAGES {
        batch.phase = ProviderPhase::Sealed;
    }
    PROVIDER_BATCHES.put(transaction.store, &id, &batch)?;
    MEMBERS.put(transaction.store, &(id, member.message.index), member)?;
    change_holds(transaction, member, u128::saturating_add)?;

    if let MessagePhase::Leased(lease) = record.message.phase {
        LEASED.remove(transaction.store, &(lease.worker, record.id))?;
        record.message.phase = MessagePhase::Leased(Lease { worker: WorkerId::PROVIDER, ..lease });
    }
    record.of.progress.postponed_in_a_row = 0;
    record.save(transaction)?;
    Ok(Applied::Done)
}

/// Finds or opens the provider batch for a member. Returns `None` if the member must wait for one to end.
fn place(
    transaction: &mut Transaction<'_>,
    of: &BatchRecord,
    member: &Member,
    destination: &str,
    new_id: ProviderBatchId,
) -> Result<Option<(ProviderBatchId, ProviderBatch)>, StoreError> {
    let throttle = THROTTLES.get(transaction.read(), &of.id)?.unwrap_or_default();
    let mut own = PROVIDER_BATCHES.page(transaction.read(), &of.id, None, usize::MAX)?;
    own.retain(|(_, batch)| batch.destination == destination && batch.phase != ProviderPhase::Finished);
    let is_throttled = throttle.is_serial && !own.is_empty();
    if let Some((id, batch)) = own.into_iter().find(|(_, batch)| batch.phase == ProviderPhase::Filling) {
        let is_new = MEMBERS.get(transaction.read(), &(id, member.message.index))?.is_none();
        if is_new && batch.bytes + member.bytes <= throttle.max_bytes {
            return Ok(Some((id, batch)));
        }
        PROVIDER_BATCHES.put(transaction.store, &id, &ProviderBatch { phase: ProviderPhase::Sealed, ..batch })?;
    }
    if is_throttled {
        return Ok(None);
    }

    let (queue, tenant) = (of.queue().clone(), of.batch.submitted.tenant.clone());
    let all = PROVIDER_BATCHES.page(transaction.read(), &(), None, usize::MAX)?;
    let of_tenant = all.iter().filter(|(_, batch)| batch.queue == queue && batch.tenant == tenant);
    if all.len() >= MAX_OF_GROUP || of_tenant.count() >= MAX_OF_TENANT {
        return Ok(None);
    }
    transaction.after(QUIET_MS, &Timer::ProviderBatch(new_id))?;
    let batch = ProviderBatch {
        queue,
        tenant,
        destination: destination.to_owned(),
        phase: ProviderPhase::Filling,
        messages: 0,
        bytes: 0,
        opened_ms: transaction.time.now_ms,
        opened_unix_ms: transaction.time.unix_ms,
        extended_ms: transaction.time.now_ms,
        problem: String::new(),
    };
    Ok(Some((new_id, batch)))
}

fn linger(transaction: &mut Transaction<'_>, batch: BatchId, wait_ms: i64) -> Result<Applied, StoreError> {
    if PROGRESS.get(transaction.read(), &batch)?.is_some_and(|progress| progress.phase == BatchPhase::Running) {
        let due_ms = transaction.time.now_ms.saturating_add(wait_ms);
        let latest_ms = LINGERING.get(transaction.read(), &batch)?.unwrap_or(due_ms);
        LINGERING.put(transaction.store, &batch, &latest_ms.max(due_ms))?;
    }
    Ok(Applied::Done)
}

fn advance(
    transaction: &mut Transaction<'_>,
    id: ProviderBatchId,
    from: &ProviderPhase,
    to: &ProviderPhase,
) -> Result<Applied, StoreError> {
    use ProviderPhase::{Abandoned, Finished, Returned, Running, Sealed, Sending};

    let Some(batch) = PROVIDER_BATCHES.get(transaction.read(), &id)? else {
        return Ok(Applied::Refused(Refusal::UnknownBatch));
    };
    let can_follow = matches!(
        (from, to),
        (Sealed, Sending(_) | Returned(_))
            | (Sending(_), Running(_) | Returned(_) | Abandoned(_))
            | (Running(_), Returned(_) | Abandoned(_))
            | (Running(_) | Returned(_) | Abandoned(_), Finished)
    );
    if batch.phase != *from || !can_follow {
        return Ok(if batch.phase == *to { Applied::Done } else { Applied::Refused(Refusal::NotDue) });
    }
    STUCK.remove(transaction.store, &(batch.queue.clone(), id))?;
    PROVIDER_BATCHES.put(
        transaction.store,
        &id,
        &ProviderBatch { phase: to.clone(), problem: String::new(), ..batch },
    )?;
    if *to == Finished {
        transaction.after(0, &Timer::ProviderBatch(id))?;
    }

    let Some(mut record) = running(transaction, id)? else { return Ok(Applied::Done) };
    match to {
        Finished if !has_trouble(&record) => holding::release(transaction, &mut record)?,
        Returned(rejection) if rejection.throttle != Throttle::default() => {
            let (old, new) = (THROTTLES.get(transaction.read(), &id.batch)?.unwrap_or_default(), rejection.throttle);
            let (max_bytes, is_serial) = (old.max_bytes.min(new.max_bytes), old.is_serial || new.is_serial);
            THROTTLES.put(transaction.store, &id.batch, &Throttle { max_bytes, is_serial })?;
        }
        _ => {}
    }
    Ok(Applied::Done)
}

fn note(
    transaction: &mut Transaction<'_>,
    id: ProviderBatchId,
    problem: &str,
    is_lasting: bool,
) -> Result<Applied, StoreError> {
    let open = PROVIDER_BATCHES.get(transaction.read(), &id)?.filter(|batch| batch.phase != ProviderPhase::Finished);
    let Some(batch) = open else { return Ok(Applied::Done) };
    let (key, problem) = ((batch.queue.clone(), id), waiting::shortened(problem));
    if is_lasting {
        STUCK.put(transaction.store, &key, &problem)?;
    } else {
        STUCK.remove(transaction.store, &key)?;
    }
    PROVIDER_BATCHES.put(transaction.store, &id, &ProviderBatch { problem, ..batch })?;
    Ok(Applied::Done)
}

/// Loads a provider batch's batch, unless it was closed or has ended.
fn running(transaction: &Transaction<'_>, id: ProviderBatchId) -> Result<Option<BatchRecord>, StoreError> {
    let record = BatchRecord::load(transaction.read(), id.batch)?;
    Ok(record.filter(|record| record.progress.phase == BatchPhase::Running))
}

fn has_trouble(record: &BatchRecord) -> bool {
    record.progress.state.trouble.is_some()
}

/// Seals a provider batch that has filled for long enough, or continues to remove a finished one.
pub(crate) fn check(transaction: &mut Transaction<'_>, id: ProviderBatchId) -> Result<(), StoreError> {
    let Some(batch) = PROVIDER_BATCHES.get(transaction.read(), &id)? else { return Ok(()) };
    let last_ms = LINGERING.get(transaction.read(), &id.batch)?.unwrap_or(i64::MIN).max(batch.extended_ms);
    let left_ms = (last_ms.saturating_add(QUIET_MS)).min(batch.opened_ms + MAX_FILLING_MS) - transaction.time.now_ms;
    match batch.phase {
        ProviderPhase::Filling if left_ms > 0 && running(transaction, id)?.is_some() => {
            transaction.after(left_ms.min(QUIET_MS), &Timer::ProviderBatch(id))
        }
        ProviderPhase::Filling => {
            PROVIDER_BATCHES.put(transaction.store, &id, &ProviderBatch { phase: ProviderPhase::Sealed, ..batch })
        }
        ProviderPhase::Finished => remove(transaction, id),
        _ => Ok(()),
    }
}

fn remove(transaction: &mut Transaction<'_>, id: ProviderBatchId) -> Result<(), StoreError> {
    let page = MEMBERS.page(transaction.read(), &id, None, REMOVED_PER_ENTRY)?;
    transaction.work += page.len();
    for (key, member) in &page {
        MEMBERS.remove(transaction.store, key)?;
        change_holds(transaction, member, u128::saturating_sub)?;

        // No heartbeat would ever free a message that was not reported.
        if let Some(record) = MessageRecord::leased(transaction.read(), member.message, member.lease)? {
            leasing::put_back(transaction, record, 0)?;
        }
    }
    if page.len() == REMOVED_PER_ENTRY {
        return transaction.after(0, &Timer::ProviderBatch(id));
    }
    PROVIDER_BATCHES.remove(transaction.store, &id)
}

fn change_holds(
    transaction: &mut Transaction<'_>,
    member: &Member,
    change: fn(u128, u128) -> u128,
) -> Result<(), StoreError> {
    for (key, units) in &member.holds {
        match change(BUDGET_HOLDS.get(transaction.read(), key)?.unwrap_or_default(), u128::from(*units)) {
            0 => BUDGET_HOLDS.remove(transaction.store, key)?,
            total => BUDGET_HOLDS.put(transaction.store, key, &total)?,
        }
    }
    Ok(())
}
