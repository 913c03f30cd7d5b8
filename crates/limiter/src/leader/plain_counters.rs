//! Reads and writes plain counters. They have no grants: the leader holds only the writes that have not committed.
//!
//! # Invariants
//!
//! - A read sees the latest write: the queued one, the one in flight, or the committed one, in that order.
//! - An entry carries all writes from before its proposal, as the latest value of each key.
//! - The writes of one call take effect together or not at all.
//! - A counter is never evicted. Only its expiry or a write removes it.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::Leader;
use super::limit_usage::LimitUsage;
use super::memory_cap::{Budget, MemoryUsage};
use crate::state::{CounterRecord, CounterTable, CounterWrites, disown};
use crate::window::{WindowRule, WindowUsage};
use crate::{Counter, Key, Planted, ShardTime, State, TenantId};

/// An entry with this many counters takes no further call. It then has less than 1 MB of them.
const FULL_ENTRY_COUNTERS: usize = 16_384;

/// Why [`Leader::write_counters`] has changed nothing.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CounterRefusal {
    /// The node has reached its memory cap, or the tenant its share.
    #[error("no capacity for a new counter under max_buckets or max_memory")]
    NoRoom,
    /// The call can be repeated once the next entry has been proposed.
    #[error("the next log entry is full")]
    EntryFull,
}

/// The uncommitted writes of a leader, and the shares that it has claimed for counters.
#[derive(Debug)]
pub(super) struct PlainCounters {
    memory_cap: Budget,
    queued: EntryWrites,
    in_flight: EntryWrites,
    /// True if a response waits for the next entry, even if it carries no write.
    is_awaited: bool,
    /// The number of counters that count against each tenant's share.
    claimed: BTreeMap<TenantId, u64>,
}

/// The writes of one log entry.
#[derive(Debug, Default)]
struct EntryWrites {
    /// `None` deletes a counter.
    records: FxHashMap<Key, Option<CounterRecord>>,
    /// The number of counters that they create, minus those that they delete.
    added: isize,
}

impl PlainCounters {
    pub(super) fn new(memory_cap: Budget) -> Self {
        let (queued, in_flight) = Default::default();
        Self { memory_cap, queued, in_flight, is_awaited: false, claimed: BTreeMap::new() }
    }

    /// Returns a key's latest record, even if it has expired.
    #[inline]
    fn record(&self, state: &State, key: Key) -> Option<CounterRecord> {
        let written = self.queued.records.get(&key).or_else(|| self.in_flight.records.get(&key));
        written.map_or_else(|| state.counters().get(key), |record| *record)
    }

    /// Takes the writes for the next entry. They stay readable until [`PlainCounters::committed`].
    pub(super) fn propose(&mut self) -> CounterWrites {
        assert!(self.in_flight.records.is_empty(), "an entry was proposed while counters are in flight");
        std::mem::swap(&mut self.queued, &mut self.in_flight);
        self.is_awaited = false;
        let mut writes: Vec<_> = self.in_flight.records.iter().map(|(key, record)| (*key, *record)).collect();
        writes.sort_unstable_by_key(|(key, _)| *key);
        CounterWrites(writes)
    }

    /// Forgets the writes of the entry that has committed.
    pub(super) fn committed(&mut self) {
        let EntryWrites { records, added } = &mut self.in_flight;
        if Planted::CommitDropsNewerWrites.is_made() {
            self.queued.records.retain(|key, _| !records.contains_key(key));
        }
        let written = records.len();
        records.clear();
        records.shrink_to(2 * written);
        *added = 0;
    }

    /// Claims the shares of all counters that have an owner, and releases those of the counters that are gone.
    pub(super) fn update_shares(&mut self, state: &State) {
        let mut owned = state.counters().owned().clone();
        let in_flight = self.in_flight.records.iter().filter(|(key, _)| !self.queued.records.contains_key(key));
        for (key, record) in in_flight.chain(&self.queued.records) {
            disown(&mut owned, state.counters().get(*key).and_then(|record| record.owner));
            record.iter().flat_map(|record| record.owner).for_each(|owner| *owned.entry(owner).or_default() += 1);
        }
        self.memory_cap.replace_shares(&mut self.claimed, owned);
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
        let buckets = usage.buckets + (state.counters().len() + added) as u64;
        MemoryUsage { buckets, bucket_bytes: usage.bucket_bytes + self.memory_cap.replicated(bytes), ..usage }
    }
}

impl Drop for PlainCounters {
    fn drop(&mut self) {
        self.memory_cap.replace_shares(&mut self.claimed, BTreeMap::new());
    }
}

impl Leader {
    /// Returns the value of a plain counter, including uncommitted writes, or `None` if it does not exist or has
    /// expired. Call [`Leader::write_counters`] before reporting it, even without a write.
    #[inline]
    pub fn counter(&self, state: &State, key: Key, now: ShardTime) -> Option<Counter> {
        let counter = self.counters.record(state, key)?.counter;
        (!counter.is_expired(now.millis())).then_some(counter)
    }

    /// Returns the count and the exclusive end of the open window of an inline
    /// [`Algorithm::counter`](crate::Algorithm::counter). Its key must not get a plain counter until then.
    pub fn open_window(&self, state: &State, key: Key, now: ShardTime) -> Option<(u64, ShardTime)> {
        let limit = self.inline_limits.table_of(key)?;
        let granted = state.limit(limit).filter(|granted| granted.algorithm.is_counter())?;
        let rule = WindowRule::of(&granted.algorithm)?;
        let known =
            if let Some(LimitUsage::Windowed(_, usages)) = self.limits.get(&limit) { usages.get(key) } else { None };
        let by_grants = || WindowUsage::from_grants(rule, granted.slices(key)).count(now);
        known.map_or_else(by_grants, |used| used.count(now)).map(|count| (count.units, count.until))
    }

    /// Sets the counters of distinct keys, and deletes those without a value. New ones count against the share of
    /// `tenant`. Every node must support encoding extension 14.
    ///
    /// This makes the next [`Leader::proposal`] due, even without writes. Neither the writes nor the reads before them
    /// may be reported until it has committed, because another leader may have taken over.
    ///
    /// # Errors
    /// Fails, and changes nothing, if the new counters do not all fit in the memory cap, or the next entry is full.
    pub fn write_counters(
        &mut self,
        state: &State,
        now: ShardTime,
        tenant: Option<TenantId>,
        writes: &[(Key, Option<Counter>)],
    ) -> Result<(), CounterRefusal> {
        let (counters, memory_cap) = (&mut self.counters, &self.options.budget);
        if !writes.is_empty() && counters.queued.records.len() >= FULL_ENTRY_COUNTERS {
            return Err(CounterRefusal::EntryFull);
        }
        let is_new =
            |(key, counter): &&(Key, Option<Counter>)| counter.is_some() && counters.record(state, *key).is_none();
        let new = writes.iter().filter(is_new).count() as u64;
        if new > 0 && !memory_cap.has_capacity_for(tenant, new) {
            self.request_sweep(now);
            return Err(CounterRefusal::NoRoom);
        }

        // The whole call is rationed if its last counter is, so that a large one cannot avoid its tenant's share.
        let new_owner = tenant.filter(|_| new > 0 && memory_cap.is_rationed_after(new - 1));
        for &(key, counter) in writes {
            let before = counters.record(state, key);
            let owner = before.map_or(new_owner, |before| before.owner);
            counters.queued.records.insert(key, counter.map(|counter| CounterRecord { counter, owner }));
            counters.queued.added += isize::from(counter.is_some()) - isize::from(before.is_some());
            if let Some(owner) = owner.filter(|_| before.is_none() && counter.is_some()) {
                memory_cap.claim_share(owner);
                *counters.claimed.entry(owner).or_default() += 1;
            }
        }
        counters.is_awaited = true;

        if new > 0 {
            let more = self.memory_usage.with_buckets(new, memory_cap.replicated(CounterTable::BYTES_PER_COUNTER));
            memory_cap.replace(&mut self.memory_usage, more);
        }
        Ok(())
    }

    /// Returns whether a read or write of counters waits for the next [`Leader::proposal`].
    pub fn has_counter_waiting(&self) -> bool {
        self.counters.is_awaited
    }
}
