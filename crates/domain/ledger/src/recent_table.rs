//! A bounded table that evicts the least recently written record.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tollgate_kv::{Read, Store, StoreError, Table};

pub(crate) struct RecentTable<V> {
    /// Each record with the number of its last write.
    records: Table<u128, (u64, V)>,
    by_write: Table<u64, u128>,
    /// The numbers of writes and of records.
    counts: Table<(), (u64, u64)>,
    capacity: u64,
}

impl<V: Serialize + DeserializeOwned> RecentTable<V> {
    pub(crate) const fn new(tables: [u8; 3], capacity: u64) -> Self {
        Self {
            records: Table::new(tables[0]),
            by_write: Table::new(tables[1]),
            counts: Table::new(tables[2]),
            capacity,
        }
    }

    pub(crate) fn get(&self, store: &dyn Read, id: u128) -> Result<Option<V>, StoreError> {
        Ok(self.records.get(store, &id)?.map(|(_, value)| value))
    }

    pub(crate) fn put(&self, store: &mut dyn Store, id: u128, value: V) -> Result<(), StoreError> {
        let (writes, mut records) = self.counts.get(store.as_read(), &())?.unwrap_or_default();
        match self.records.get(store.as_read(), &id)? {
            Some((write, _)) => self.by_write.remove(store, &write)?,
            None => records += 1,
        }
        self.records.put(store, &id, &(writes, value))?;
        self.by_write.put(store, &writes, &id)?;
        self.counts.put(store, &(), &(writes + 1, records))?;

        if records > self.capacity {
            self.evict_if(store, |_| true)?;
        }
        Ok(())
    }

    /// Removes the oldest record if it meets the condition, and returns whether it did.
    pub(crate) fn evict_if(
        &self,
        store: &mut dyn Store,
        condition: impl FnOnce(V) -> bool,
    ) -> Result<bool, StoreError> {
        let Some((write, id)) = self.by_write.first(store.as_read(), &())? else { return Ok(false) };
        if !self.get(store.as_read(), id)?.is_some_and(condition) {
            return Ok(false);
        }

        let (writes, records) = self.counts.get(store.as_read(), &())?.unwrap_or_default();
        debug_assert!(records > 0, "the record of {id} is not counted");
        self.by_write.remove(store, &write)?;
        self.records.remove(store, &id)?;
        self.counts.put(store, &(), &(writes, records.saturating_sub(1)))?;
        Ok(true)
    }
}
