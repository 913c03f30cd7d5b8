//! A bounded map that evicts the entries that were not used recently.

use std::mem;

use hashbrown::HashMap;
use tollgate_limiter::Key;

/// Two generations of entries. When the recent one is full, it replaces the older one.
pub(super) struct Cache<V> {
    generation: usize,
    recent: HashMap<Key, V>,
    older: HashMap<Key, V>,
}

impl<V> Cache<V> {
    /// A cache of at most `capacity` entries, which retains at least the most recently used half.
    pub(super) fn new(capacity: usize) -> Self {
        Self { generation: capacity / 2, recent: HashMap::new(), older: HashMap::new() }
    }

    pub(super) fn get(&mut self, key: Key) -> Option<&V> {
        if let Some(value) = self.older.remove(&key) {
            self.insert(key, value);
        }
        self.recent.get(&key)
    }

    pub(super) fn insert(&mut self, key: Key, value: V) {
        self.remove(key);
        if self.recent.len() >= self.generation {
            self.older = mem::take(&mut self.recent);
        }
        self.recent.insert(key, value);
    }

    pub(super) fn remove(&mut self, key: Key) {
        self.recent.remove(&key);
        self.older.remove(&key);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.recent.is_empty() && self.older.is_empty()
    }

    /// Removes all values, in no particular order.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = V> {
        self.older.drain().chain(self.recent.drain()).map(|(_, value)| value)
    }
}
