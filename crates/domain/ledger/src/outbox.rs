//! A node's uncommitted entries.

use std::collections::{BTreeMap, VecDeque};
use std::mem;

use crate::batch::{LedgerBatch, MAX_BATCH_PINS, MAX_BATCH_ROWS};
use crate::folding::{LEVELS, Level, Tenant, tenant_of};
use crate::pins::{PinId, ResponsePin};
use crate::spend::{SpendAmount, SpendKey, SpendLabels};

const MS_PER_DAY: i64 = 86_400_000;

/// Pins in memory, committed or not. Beyond this, the oldest is dropped.
const MAX_PINS: usize = 20_000;

/// Fits an owner with the maximum number of labels.
const MAX_PIN_BYTES: usize = 8 << 10;

/// More batches than a full outbox yields, so only repeated restarts without a commit reach it. Beyond this, new spend
/// loses its labels and new pins are not saved.
const MAX_BACKLOG: usize = 2_048;

/// The position of an entry in an [`Outbox`].
pub type Ticket = u64;

/// Sums entries until they are sealed into batches. Unsealed rows have the same bounds as one day of the ledger.
#[derive(Debug, Default)]
pub struct Outbox {
    writer: u128,
    sequence: u64,
    rows: BTreeMap<SpendKey, SpendAmount>,
    /// Row counts by level and tenant. The empty tenant holds the total.
    counts: BTreeMap<(u8, Tenant), u32>,
    pins: BTreeMap<PinId, (Ticket, ResponsePin)>,
    pin_order: BTreeMap<Ticket, PinId>,
    /// Sealed batches never change, because an attempt with an unknown outcome may have applied them.
    batches: VecDeque<LedgerBatch>,
    recorded: Ticket,
    sealed: Ticket,
    committed: Ticket,
}

impl Outbox {
    /// Creates the outbox of a process. `writer` must be unique, and `saved` is an earlier [`Outbox::uncommitted`].
    pub fn new(writer: u128, saved: Vec<LedgerBatch>) -> Self {
        let mut outbox = Self { writer, recorded: saved.len() as Ticket, ..Self::default() };
        for (id, pin) in saved.iter().flat_map(|batch| &batch.pins) {
            outbox.pin(*id, pin.clone());
        }
        Self { sealed: outbox.recorded, batches: saved.into(), ..outbox }
    }

    /// Adds spend at a time in Unix milliseconds.
    pub fn record(&mut self, at_ms: i64, mut labels: SpendLabels, amount: SpendAmount) {
        labels.truncate();
        let day = at_ms.div_euclid(MS_PER_DAY).clamp(0, i32::MAX.into()) as i32;
        let mut key = SpendKey { day, labels };
        for level in &LEVELS {
            if self.rows.contains_key(&key) || self.allocate(level, &key.labels) {
                break;
            }
            (level.fold)(&mut key.labels);
        }

        *self.rows.entry(key).or_default() += amount;
        self.recorded += 1;
    }

    /// Adds or replaces a pin. Returns `false` if the pin exceeds 8 KiB.
    pub fn pin(&mut self, id: PinId, pin: ResponsePin) -> bool {
        if pin.provider.len() + pin.route.len() + pin.model.len() + pin.owner.len() > MAX_PIN_BYTES {
            return false;
        }

        self.recorded += 1;
        self.pin_order.insert(self.recorded, id);
        if let Some((replaced, _)) = self.pins.insert(id, (self.recorded, pin)) {
            self.pin_order.remove(&replaced);
        }
        if self.pins.len() > MAX_PINS
            && let Some((_, oldest)) = self.pin_order.pop_first()
        {
            self.pins.remove(&oldest);
        }
        debug_assert_eq!(self.pins.len(), self.pin_order.len(), "every pin has one ticket");
        true
    }

    /// Returns a recent pin of this node, with its ticket.
    pub fn pinned(&self, id: PinId) -> Option<(Ticket, ResponsePin)> {
        self.pins.get(&id).cloned()
    }

    /// Returns the ticket of the latest entry.
    pub fn recorded(&self) -> Ticket {
        self.recorded
    }

    /// Returns the batch to commit. It stays the same until [`Outbox::acknowledge`].
    pub fn next_batch(&mut self) -> Option<LedgerBatch> {
        if self.batches.is_empty() {
            self.seal();
        }
        self.batches.front().cloned()
    }

    /// Removes the committed batch, and returns the ticket up to which all entries are committed.
    pub fn acknowledge(&mut self) -> Ticket {
        self.batches.pop_front();
        if self.batches.is_empty() {
            self.committed = self.sealed;
        }
        debug_assert!(self.committed <= self.sealed && self.sealed <= self.recorded, "tickets are out of order");
        self.committed
    }

    /// Seals all entries, and returns the batches that are not known to be committed.
    pub fn uncommitted(&mut self) -> Vec<LedgerBatch> {
        self.seal();
        self.batches.iter().cloned().collect()
    }

    /// Counts a new row if the level has capacity for it.
    fn allocate(&mut self, level: &Level, labels: &SpendLabels) -> bool {
        let keys = [(level.number, Tenant::default()), (level.number, tenant_of(labels))];
        let [rows, tenant_rows] = keys.each_ref().map(|key| self.counts.get(key).copied().unwrap_or_default());
        let fits = level.has_capacity(rows, tenant_rows) && self.batches.len() < MAX_BACKLOG;
        if fits {
            self.counts.extend(keys.into_iter().zip([rows + 1, tenant_rows + 1]));
        }
        fits
    }

    fn seal(&mut self) {
        let max_pins = if self.batches.len() < MAX_BACKLOG { MAX_BATCH_PINS } else { 0 };
        let mut rows = mem::take(&mut self.rows).into_iter();
        let mut pins = self.pin_order.range(self.sealed + 1..).map(|(_, id)| (*id, self.pins[id].1.clone()));
        loop {
            let rows: Vec<_> = rows.by_ref().take(MAX_BATCH_ROWS).collect();
            let pins: Vec<_> = pins.by_ref().take(max_pins).collect();
            if rows.is_empty() && pins.is_empty() {
                break;
            }
            self.sequence += 1;
            self.batches.push_back(LedgerBatch { writer: self.writer, sequence: self.sequence, rows, pins });
        }

        self.counts.clear();
        self.sealed = self.recorded;
    }
}
