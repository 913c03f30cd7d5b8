//! The context for applying one log entry, and helpers that load and save records.

use tollgate_kv::{Read, Store, StoreError};

use crate::batch::{Batch, Closed, Progress};
use crate::command::Time;
use crate::ids::{BatchId, MessageId, QueueName};
use crate::message::{Lease, Message, MessagePhase};
use crate::planted::Planted;
use crate::queue::QueueLoad;
use crate::rules::Rules;
use crate::tables::{BATCHES, LOADS, MESSAGES, OPEN, Open, PROGRESS, TIMERS};
use crate::timer::Timer;

/// The context for applying one log entry: the store, and the entry's index and time.
pub(crate) struct Transaction<'a> {
    pub(crate) store: &'a mut dyn Store,
    /// Position of the entry in the log.
    pub(crate) index: u64,
    pub(crate) time: Time,
    /// Whether the extended rules apply. The base rules must never change: see [`crate::extension`].
    pub(crate) is_extended: bool,
    /// Whether the itemized rules apply too.
    pub(crate) is_itemized: bool,
    /// Number of records processed, used to defer excess work to the next entry.
    pub(crate) work: usize,
    /// The queue and cause of each batch that this entry has ended.
    pub(crate) finalized: Vec<(QueueName, Option<Closed>)>,
    timers: u32,
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(store: &'a mut dyn Store, index: u64, time: Time, rules: Rules) -> Self {
        let (is_extended, is_itemized) = (rules >= Rules::Extended, rules >= Rules::Itemized);
        Self { store, index, time, is_extended, is_itemized, work: 0, finalized: Vec::new(), timers: 0 }
    }

    pub(crate) fn read(&self) -> &dyn Read {
        self.store.as_read()
    }

    /// Schedules a timer to fire after `wait_ms`.
    pub(crate) fn after(&mut self, wait_ms: i64, timer: &Timer) -> Result<(), StoreError> {
        let at = self.time.now_ms.saturating_add(wait_ms.max(0));
        self.timers += 1;
        TIMERS.put(self.store, &(at, self.index, self.timers), timer)
    }

    /// Updates a queue's counters.
    pub(crate) fn change_load(
        &mut self,
        queue: &QueueName,
        change: impl FnOnce(&mut QueueLoad),
    ) -> Result<(), StoreError> {
        let mut load = LOADS.get(self.read(), queue)?.unwrap_or_default();
        change(&mut load);
        LOADS.put(self.store, queue, &load)
    }

    /// Releases the tenant's quota for ended messages.
    pub(crate) fn give_back(&mut self, batch: &Batch, messages: u64, tokens: u64) -> Result<(), StoreError> {
        let key = (batch.submitted.queue.clone(), batch.submitted.tenant.clone());
        let open = OPEN.get(self.read(), &key)?.unwrap_or_default();
        debug_assert!(open.messages >= messages && open.tokens >= tokens, "{open:?} of {key:?} less {messages}");
        let left =
            Open { messages: open.messages.saturating_sub(messages), tokens: open.tokens.saturating_sub(tokens) };
        if left.messages == 0 { OPEN.remove(self.store, &key) } else { OPEN.put(self.store, &key, &left) }
    }
}

/// A batch loaded for update.
pub(crate) struct BatchRecord {
    pub(crate) id: BatchId,
    pub(crate) batch: Batch,
    pub(crate) progress: Progress,
}

impl BatchRecord {
    pub(crate) fn load(store: &dyn Read, id: BatchId) -> Result<Option<Self>, StoreError> {
        let parts = BATCHES.get(store, &id)?.zip(PROGRESS.get(store, &id)?);
        Ok(parts.map(|(batch, progress)| Self { id, batch, progress }))
    }

    pub(crate) fn save(&self, transaction: &mut Transaction<'_>) -> Result<(), StoreError> {
        PROGRESS.put(transaction.store, &self.id, &self.progress)
    }

    pub(crate) fn queue(&self) -> &QueueName {
        &self.batch.submitted.queue
    }
}

/// A message and its batch, loaded for update.
pub(crate) struct MessageRecord {
    pub(crate) id: MessageId,
    pub(crate) message: Message,
    pub(crate) of: BatchRecord,
}

impl MessageRecord {
    pub(crate) fn load(store: &dyn Read, id: MessageId) -> Result<Option<Self>, StoreError> {
        let parts = MESSAGES.get(store, &id)?.zip(BatchRecord::load(store, id.batch)?);
        Ok(parts.map(|(message, of)| Self { id, message, of }))
    }

    /// Loads a message if `token` is its current lease.
    pub(crate) fn leased(store: &dyn Read, id: MessageId, token: u64) -> Result<Option<Self>, StoreError> {
        let is_current = |lease: Lease| lease.token == token || Planted::StaleReportsCount.is_made();
        let has_lease =
            |record: &Self| matches!(record.message.phase, MessagePhase::Leased(lease) if is_current(lease));
        Ok(Self::load(store, id)?.filter(has_lease))
    }

    /// Returns whether the message has yet to end.
    pub(crate) fn is_open(&self) -> bool {
        match self.message.phase {
            MessagePhase::Leased(_) => true,
            // Closing a batch implicitly ends its waiting messages.
            MessagePhase::Waiting | MessagePhase::Delayed(_) => self.of.progress.closed.is_none(),
            MessagePhase::Ended(_) => false,
        }
    }

    pub(crate) fn save(&self, transaction: &mut Transaction<'_>) -> Result<(), StoreError> {
        MESSAGES.put(transaction.store, &self.id, &self.message)?;
        self.of.save(transaction)
    }
}
