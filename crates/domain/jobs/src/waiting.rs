//! Records and explains why batches and messages are waiting.

use tollgate_kv::{Read, StoreError};

use crate::batch::{Batch, Progress};
use crate::ids::MessageId;
use crate::message::{Message, MessagePhase};
use crate::queue::QueuePhase;
use crate::tables::{KEYS, QUEUES};
use crate::transaction::{MessageRecord, Transaction};
use crate::{keys, provider_views};

/// Maximum length of a stored reason. Every waiting message can have one.
const MAX_REASON_CHARACTERS: usize = 500;

const NOT_BEFORE: &str = "waiting for its not_before time";

/// Truncates a reason for storage.
pub(crate) fn shortened(reason: &str) -> String {
    reason.chars().take(MAX_REASON_CHARACTERS).collect()
}

/// Records why a message is requeued. Its batch shows the same reason, unless it has account trouble.
pub(crate) fn note(transaction: &Transaction<'_>, record: &mut MessageRecord, reason: &str) {
    let progress = &mut record.of.progress;
    if !transaction.is_extended || reason.is_empty() || progress.closed.is_some() {
        return;
    }
    record.message.state.reason = shortened(reason);
    if progress.state.trouble.is_none() {
        progress.details.waiting_reason.clone_from(&record.message.state.reason);
    }
}

/// Returns why a batch's messages are waiting, or an empty string.
pub(crate) fn of_batch(store: &dyn Read, batch: &Batch, progress: &Progress) -> Result<String, StoreError> {
    let has_trouble = progress.state.trouble.is_some();
    if progress.leased > 0
        && !has_trouble
        && let Some(reason) = provider_views::waiting_reason(store, batch.submitted.id)?
    {
        let of_others =
            Some(&progress.details.waiting_reason).filter(|other| progress.waiting > 0 && !other.is_empty());
        return Ok(of_others.map_or_else(|| reason.clone(), |other| format!("{reason}; {other}")));
    }
    if progress.waiting == 0 {
        return Ok(String::new());
    }
    if QUEUES.get(store, &batch.submitted.queue)?.is_some_and(|queue| queue.phase == QueuePhase::Paused) {
        return Ok("the queue is paused".to_owned());
    }
    // Any other hold begins after the initial delay has elapsed.
    let delayed_until_ms = progress.touched_ms.saturating_add(batch.submitted.delay_ms);
    let is_delayed = progress.held_until_ms.is_some_and(|until_ms| until_ms <= delayed_until_ms);
    let reason = &progress.details.waiting_reason;
    Ok(if is_delayed && reason.is_empty() { NOT_BEFORE } else { reason }.to_owned())
}

/// Returns why a message is waiting, or an empty string. `progress` must have the result of [`of_batch`].
pub(crate) fn of_message(
    store: &dyn Read,
    id: MessageId,
    message: &Message,
    batch: &Batch,
    progress: &Progress,
) -> Result<String, StoreError> {
    let (own, shared) = (&message.state.reason, &progress.details.waiting_reason);
    match message.phase {
        MessagePhase::Leased(_) | MessagePhase::Ended(_) => return Ok(String::new()),
        MessagePhase::Delayed(_) if !own.is_empty() => return Ok(own.clone()),
        MessagePhase::Delayed(_) if message.attempts == 0 && message.postponements == 0 => {
            return Ok(NOT_BEFORE.to_owned());
        }
        MessagePhase::Delayed(_) | MessagePhase::Waiting => {}
    }

    let has_trouble = progress.state.trouble.is_some();
    let holder = if message.key.is_empty() { None } else { KEYS.get(store, &keys::name(batch, &message.key))? };
    Ok(match holder {
        Some(holder) if holder != id && !has_trouble => format!("waiting for {holder}, which has the same key"),
        _ if own.is_empty() || has_trouble => shared.clone(),
        _ => own.clone(),
    })
}
