//! An in-memory implementation of the store.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use crate::{Read, Store, StoreError, Visit};

/// A [`Store`] in memory.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct MemoryStore(BTreeMap<Vec<u8>, Vec<u8>>);

impl MemoryStore {
    /// Number of keys.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// True if there is no key.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Read for MemoryStore {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, range: Range<&[u8]>, visit: &mut Visit<'_>) -> Result<(), StoreError> {
        if range.start < range.end {
            let mut found = self.0.range::<[u8], _>((Bound::Included(range.start), Bound::Excluded(range.end)));
            // Stopping early is not an error.
            let _ = found.try_for_each(|(key, value)| visit(key, value));
        }
        Ok(())
    }
}

impl Store for MemoryStore {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.0.insert(key.to_vec(), value.to_vec());
        Ok(())
    }

    fn remove(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.0.remove(key);
        Ok(())
    }

    fn as_read(&self) -> &dyn Read {
        self
    }
}
