//! The ledger's log entry, and its deduplication.

use serde::{Deserialize, Serialize};
use tollgate_kv::{Read, Store, StoreError, Table};

use crate::pins::{self, PinId, ResponsePin};
use crate::planted::Planted;
use crate::recent_table::RecentTable;
use crate::rows;
use crate::spend::{SpendAmount, SpendKey};

/// Keep a batch below 1 MiB.
pub(crate) const MAX_BATCH_ROWS: usize = 128;
pub(crate) const MAX_BATCH_PINS: usize = 64;

/// Expired records that a batch removes from each table. A batch cannot add more than this.
pub(crate) const MAX_EXPIRED: usize = 256;

const VERSION: Table<(), u64> = Table::new(64);

/// The last sequence number of each writer. Every process that records spend is a writer.
const WRITERS: RecentTable<u64> = RecentTable::new([69, 70, 71], 100_000);

/// Entries that commit atomically. A writer must retry a batch until it succeeds before it sends the next one.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LedgerBatch {
    pub(crate) writer: u128,
    pub(crate) sequence: u64,
    pub(crate) rows: Vec<(SpendKey, SpendAmount)>,
    pub(crate) pins: Vec<(PinId, ResponsePin)>,
}

/// Applies a batch, unless it is a duplicate.
///
/// # Errors
/// See [`StoreError`].
pub fn apply(store: &mut dyn Store, batch: &LedgerBatch) -> Result<(), StoreError> {
    let is_duplicate = WRITERS.get(store.as_read(), batch.writer)?.is_some_and(|last| batch.sequence <= last);
    if is_duplicate && !Planted::SpendCountedTwice.is_made() {
        return Ok(());
    }
    WRITERS.put(store, batch.writer, batch.sequence)?;
    let version = version(store.as_read())?;
    VERSION.put(store, &(), &(version + 1))?;

    for (key, amount) in &batch.rows {
        rows::add(store, key.clone(), *amount)?;
    }
    for (id, pin) in &batch.pins {
        pins::put(store, *id, pin.clone())?;
    }

    rows::expire(store)?;
    pins::expire(store)
}

/// Returns the number of applied batches.
pub(crate) fn version(store: &dyn Read) -> Result<u64, StoreError> {
    Ok(VERSION.get(store, &())?.unwrap_or_default())
}
