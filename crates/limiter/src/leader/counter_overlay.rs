//! The writes to plain counters that have not committed. They overlay the replicated state.
//!
//! # Invariants
//!
//! - A read sees the latest write: the queued one, the one in flight, or the committed one, in that order.
//! - An entry carries all writes from before its proposal, as the latest value of each key.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::memory_cap::{Budget, MemoryUsage};
use crate::state::{CounterRecord, CounterTable, CounterWrites, disown};
use crate::{Key, Planted, State, TenantId};

/// The uncommitted writes of a leader, and the shares that it has claimed for counters.
#[derive(Debug)]
pub(super) struct CounterOverlay {
    memory_cap: Budget,
    pub(super) queued: EntryWrites,
    in_flight: EntryWrites,
    /// True if a response waits for the next entry, even if it carries no write.
    pub(super) is_awaited: bool,
    /// The number of counters that count against each tenant's share.
    pub(super) claimed: BTreeMap<TenantId, u64>,
}

/// The writes of one log entry.
#[derive(Debug, Default)]
pub(super) struct EntryWrites {
    /// `None` deletes a counter.
    pub(super) records: FxHashMap<Key, Option<CounterRecord>>,
    /// The number of counters that they create, minus those that they delete.
    pub(super) added: isize,
    /// The number of hashes among them.
    pub(super) hashes: usize,
}

impl CounterOverlay {
    pub(super) fn new(memory_cap: Budget) -> Self {
        let (queued, in_flight) = Default::default();
        Self { memory_cap, queued, in_flight, is_awaited: false, claimed: BTreeMap::new() }
    }

    /// Returns a key's latest record, even if it has expired.
    #[inline]
    pub(super) fn record(&self, state: &State, key: Key) -> Option<CounterRecord> {
        self.written(key).map_or_else(|| state.counters().get(key), Clone::clone)
    }

    /// Returns a key's latest uncommitted write.
    #[inline]
    pub(super) fn written(&self, key: Key) -> Option<&Option<CounterRecord>> {
        self.queued.records.get(&key).or_else(|| self.in_flight.records.get(&key))
    }

    /// Takes the writes for the next entry. They stay readable until [`CounterOverlay::committed`].
    pub(super) fn propose(&mut self) -> CounterWrites {
        assert!(self.in_flight.records.is_empty(), "an entry was proposed while counters are in flight");
        std::mem::swap(&mut self.queued, &mut self.in_flight);
        self.is_awaited = false;
        let mut writes: Vec<_> = self.in_flight.records.iter().map(|(key, record)| (*key, record.clone())).collect();
        writes.sort_unstable_by_key(|(key, _)| *key);
        CounterWrites(writes)
    }

    /// Forgets the writes of the entry that has committed.
    pub(super) fn committed(&mut self) {
        let EntryWrites { records, added, hashes } = &mut self.in_flight;
        if Planted::CommitDropsNewerWrites.is_made() {
            self.queued.records.retain(|key, _| !records.contains_key(key));
        }
        let written = records.len();
        records.clear();
        records.shrink_to(2 * written);
        (*added, *hashes) = (0, 0);
    }

    /// Claims the shares of all counters that have an owner, and releases those of the counters that are gone.
    pub(super) fn update_shares(&mut self, state: &State) {
        let mut owned = state.counters().owned().clone();
        let in_flight = self.in_flight.records.iter().filter(|(key, _)| !self.queued.records.contains_key(key));
        for (key, record) in in_flight.chain(&self.queued.records) {
            disown(&mut owned, state.counters().get(*key).and_then(|record| record.owner));
            record.iter().flat_map(|record| record.owner).for_each(|owner| *owned.entry(owner).or_default() += 1);
        }
        self.memory_cap.counters().shares.replace(&mut self.claimed, owned);
    }

    /// Frees the spare capacity after a burst.
    pub(super) fn release_memory(&mut self) {
        [&mut self.queued, &mut self.in_flight].into_iter().for_each(|writes| writes.records.shrink_to_fit());
    }

    /// Memory used by the uncommitted writes, in bytes.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        (self.queued.records.capacity() + self.in_flight.records.capacity()) * size_of::<(Key, Option<CounterRecord>)>()
    }

    /// Adds the counters to a leader's memory usage. A deleted one counts until its deletion has committed.
    pub(super) fn add_to(&self, usage: MemoryUsage, state: &State) -> MemoryUsage {
        let added = (self.queued.added.max(0) + self.in_flight.added.max(0)).cast_unsigned();
        let bytes = state.counters().estimated_bytes() + added * CounterTable::BYTES_PER_COUNTER;
        let counters = (state.counters().len() + added) as u64;
        MemoryUsage { counters, counter_bytes: self.memory_cap.replicated(bytes), ..usage }
    }
}

impl Drop for CounterOverlay {
    fn drop(&mut self) {
        self.memory_cap.counters().shares.replace(&mut self.claimed, BTreeMap::new());
    }
}
