//! Stores the instant at which the single grant of a sliding window's bucket stops counting.

use crate::{Key, ShardTime, Table};

/// A [`Table`] whose keys are in a different order than those of other tables.
///
/// Sweeps move long runs of buckets between this table and that of their full usage. With the same order in both, a run
/// would pile up in one part of a small segment, and the move would take quadratic time.
#[derive(Debug, Default)]
pub(super) struct WindowEnds(Table<ShardTime>);

impl WindowEnds {
    pub(super) fn sized_for(keys: impl Iterator<Item = Key>) -> Self {
        Self(Table::sized_for(keys.map(Key::mirrored)))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn get(&self, key: Key) -> Option<ShardTime> {
        self.0.get(key.mirrored()).copied()
    }

    pub(super) fn insert(&mut self, key: Key, end: ShardTime) {
        self.0.insert(key.mirrored(), end);
    }

    pub(super) fn remove(&mut self, key: Key) -> Option<ShardTime> {
        self.0.remove(key.mirrored())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Key, ShardTime)> {
        self.0.iter().map(|(key, end)| (key.mirrored(), *end))
    }

    pub(super) fn sweep(&mut self, keys: usize, mut should_evict: impl FnMut(Key, ShardTime) -> bool) {
        self.0.sweep(keys, |key, end| should_evict(key.mirrored(), *end));
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.0.bytes()
    }
}
