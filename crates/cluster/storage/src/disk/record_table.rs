//! Implements the key-value traits for the table in a redb file.

use std::ops::{Bound, ControlFlow, Range};
use std::sync::Arc;

use redb::{Database, ReadOnlyTable, ReadableDatabase, ReadableTable, Table, TableDefinition, WriteTransaction};
use tollgate_kv::{Read, Store, StoreError, Visit};

const RECORDS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("records");

/// The records table in a write transaction.
pub(super) struct Changing<'a> {
    table: Table<'a, Bytes, Bytes>,
    pub(super) inserted_bytes: u64,
    /// Includes the records that were replaced.
    pub(super) removed_bytes: u64,
}

impl<'a> Changing<'a> {
    pub(super) fn open(transaction: &'a WriteTransaction) -> Result<Self, StoreError> {
        Ok(Self { table: transaction.open_table(RECORDS).map_err(failed)?, inserted_bytes: 0, removed_bytes: 0 })
    }
}

impl Read for Changing<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        get(&self.table, key)
    }

    fn scan(&self, range: Range<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        scan(&self.table, range, visit)
    }
}

impl Store for Changing<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let old = self.table.insert(key, value).map_err(failed)?;
        self.inserted_bytes += size(key, value);
        self.removed_bytes += old.map_or(0, |old| size(key, old.value()));
        Ok(())
    }

    fn remove(&mut self, key: &[u8]) -> Result<(), StoreError> {
        let old = self.table.remove(key).map_err(failed)?;
        self.removed_bytes += old.map_or(0, |old| size(key, old.value()));
        Ok(())
    }

    fn as_read(&self) -> &dyn Read {
        self
    }
}

/// A point-in-time view of the records.
pub(super) struct Records {
    table: ReadOnlyTable<&'static [u8], &'static [u8]>,
    /// Keeps the database open for the lifetime of the view.
    _database: Arc<Database>,
}

impl Records {
    pub(super) fn open(database: Arc<Database>) -> Result<Self, StoreError> {
        let transaction = database.begin_read().map_err(failed)?;
        let table = transaction.open_table(RECORDS).map_err(failed)?;
        Ok(Self { table, _database: database })
    }

    /// Returns whether the records have more than this many bytes. Reads no more than that.
    pub(super) fn exceed(&self, max_bytes: u64) -> Result<bool, StoreError> {
        let mut bytes = 0;
        for record in self.table.iter().map_err(failed)? {
            let (key, value) = record.map_err(failed)?;
            bytes += size(key.value(), value.value());
            if bytes > max_bytes {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Read for Records {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        get(&self.table, key)
    }

    fn scan(&self, range: Range<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        scan(&self.table, range, visit)
    }
}

type Bytes = &'static [u8];

fn get(table: &impl ReadableTable<Bytes, Bytes>, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
    Ok(table.get(key).map_err(failed)?.map(|value| value.value().to_vec()))
}

fn scan(
    table: &impl ReadableTable<Bytes, Bytes>,
    range: Range<&[u8]>,
    visit: &mut Visit<'_>,
) -> Result<(), StoreError> {
    if range.start >= range.end {
        return Ok(());
    }
    let range = (Bound::Included(range.start), Bound::Excluded(range.end));
    for record in table.range(range).map_err(failed)? {
        let (key, value) = record.map_err(failed)?;
        if visit(key.value(), value.value()) == ControlFlow::Break(()) {
            break;
        }
    }
    Ok(())
}

fn size(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64
}

pub(super) fn failed(error: impl std::fmt::Display) -> StoreError {
    StoreError::Failed { reason: error.to_string() }
}
