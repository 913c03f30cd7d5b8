//! The ledger's log entries, and their deduplication.

use serde::{Deserialize, Serialize};
use tollgate_kv::{Read, Store, StoreError, Table};

use crate::pins::{self, PinId, ResponsePin};
use crate::planted::Planted;
use crate::recent_table::RecentTable;
use crate::spend::{SpendAmount, SpendKey};
use crate::usage::{UsageAmount, UsageKey};
use crate::warnings::{self, Crossing};
use crate::{rows, usage_rows};

/// Keep a batch below 1 MiB.
pub(crate) const MAX_BATCH_ROWS: usize = 128;
pub(crate) const MAX_BATCH_PINS: usize = 64;

/// Bound the time for which a batch of usage occupies the job group, and keep it below 1 MiB.
const MAX_USAGE_ROWS: usize = 1_000;
const MAX_USAGE_BYTES: usize = 256 << 10;

const VERSION: Table<(), u64> = Table::new(64);

/// The last sequence number of each writer. A process has one for spend and one for usage.
const WRITERS: RecentTable<u64> = RecentTable::new([69, 70, 71], 100_000);

/// Entries that commit atomically. A writer must retry a batch until it succeeds before it sends the next one.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LedgerBatch {
    pub(crate) writer: u128,
    pub(crate) sequence: u64,
    pub(crate) rows: Vec<(SpendKey, SpendAmount)>,
    pub(crate) pins: Vec<(PinId, ResponsePin)>,
}

/// The usage that a node has seen. It has the same rules as a [`LedgerBatch`], but a writer of its own, so that no LLM
/// call waits behind it.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct UsageBatch {
    writer: u128,
    sequence: u64,
    rows: Vec<(UsageKey, UsageAmount)>,
    crossings: Vec<Crossing>,
}

impl UsageBatch {
    /// Splits entries into batches. `sequence` is the writer's last number, and advances with each.
    pub fn seal(
        (writer, sequence): (u128, &mut u64),
        rows: impl IntoIterator<Item = (UsageKey, UsageAmount)>,
        crossings: impl IntoIterator<Item = Crossing>,
    ) -> Vec<Self> {
        let (mut rows, mut crossings, mut batches) = (rows.into_iter(), crossings.into_iter(), Vec::new());
        loop {
            let (mut batch, mut bytes) =
                (Self { writer, sequence: *sequence + 1, rows: Vec::new(), crossings: Vec::new() }, 0);
            while bytes < MAX_USAGE_BYTES && batch.rows.len() + batch.crossings.len() < MAX_USAGE_ROWS {
                if let Some((key, amount)) = rows.next() {
                    bytes += key.subject.as_str().len();
                    batch.rows.push((key, amount));
                } else if let Some(crossing) = crossings.next() {
                    bytes +=
                        crossing.warning.labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
                    batch.crossings.push(crossing);
                } else {
                    break;
                }
            }
            if batch.rows.is_empty() && batch.crossings.is_empty() {
                return batches;
            }
            *sequence += 1;
            batches.push(batch);
        }
    }
}

/// Applies a batch, unless it is a duplicate.
///
/// # Errors
/// See [`StoreError`].
pub fn apply(store: &mut dyn Store, batch: &LedgerBatch) -> Result<(), StoreError> {
    if !register(store, batch.writer, batch.sequence)? && !Planted::SpendCountedTwice.is_made() {
        return Ok(());
    }
    for (key, amount) in &batch.rows {
        rows::add(store, key.clone(), *amount)?;
    }
    for (id, pin) in &batch.pins {
        pins::put(store, *id, pin.clone())?;
    }

    rows::expire(store)?;
    pins::expire(store)
}

/// Like [`apply`], for usage.
///
/// # Errors
/// See [`StoreError`].
pub fn apply_usage(store: &mut dyn Store, batch: &UsageBatch) -> Result<(), StoreError> {
    if !register(store, batch.writer, batch.sequence)? && !Planted::UsageCountedTwice.is_made() {
        return Ok(());
    }
    usage_rows::add(store, &batch.rows)?;
    batch.crossings.iter().try_for_each(|crossing| warnings::add(store, crossing))
}

/// Records a writer's sequence number. Returns `false` if its batch was applied before.
fn register(store: &mut dyn Store, writer: u128, sequence: u64) -> Result<bool, StoreError> {
    if WRITERS.get(store.as_read(), writer)?.is_some_and(|last| sequence <= last) {
        return Ok(false);
    }
    WRITERS.put(store, writer, sequence)?;
    let version = version(store.as_read())?;
    VERSION.put(store, &(), &(version + 1))?;
    Ok(true)
}

/// Returns the number of applied batches.
pub(crate) fn version(store: &dyn Read) -> Result<u64, StoreError> {
    Ok(VERSION.get(store, &())?.unwrap_or_default())
}
