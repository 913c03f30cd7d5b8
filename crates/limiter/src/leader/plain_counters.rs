//! Reads and writes plain counters. They have no grants: the leader holds only the writes that have not committed.
//!
//! # Invariants
//!
//! - The writes of one call take effect together or not at all.
//! - A counter is never evicted. Only its expiry or a write removes it.

use super::Leader;
use super::limit_usage::LimitUsage;
use super::memory_cap::MemoryUsage;
use crate::state::{CounterRecord, CounterTable};
use crate::window::{WindowRule, WindowUsage};
use crate::{Counter, Database, Key, ShardTime, State, TenantId};

/// An entry with this many counters takes no further call. It then has less than 1 MB of them.
pub(super) const FULL_ENTRY_COUNTERS: usize = 16_384;

/// The largest hash takes as much of an entry as this many further numbers.
const HASH_SURCHARGE: usize = 7;

/// Why [`Leader::write_counters`] has changed nothing.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CounterRefusal {
    /// The counters have used up their half of the memory cap, or the tenant its share of that.
    #[error("no capacity for a new counter under max_buckets or max_memory")]
    NoRoom,
    /// The call can be repeated once the next entry has been proposed.
    #[error("the next log entry is full")]
    EntryFull,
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
            if let Some(LimitUsage::Windowed(_, usages)) = self.limits.get(limit) { usages.get(key) } else { None };
        let by_grants = || WindowUsage::from_grants(rule, granted.slices(key)).count(now);
        known.map_or_else(by_grants, |used| used.count(now)).map(|count| (count.units, count.until))
    }

    /// Sets the counters of distinct keys in a database, and deletes those without a value. New ones count against the
    /// share of `tenant`.
    ///
    /// This makes the next [`Leader::proposal`] due, even without writes. Neither the writes nor the reads before them
    /// may be reported until it has committed, because another leader may have taken over.
    ///
    /// # Errors
    /// Fails, and changes nothing, if the new counters and fields do not all fit in the memory cap, or the next entry is full.
    pub fn write_counters(
        &mut self,
        state: &State,
        now: ShardTime,
        tenant: Option<TenantId>,
        database: Database,
        writes: &[(Key, Option<Counter>)],
    ) -> Result<(), CounterRefusal> {
        let (counters, memory_cap) = (&mut self.counters, &self.options.budget);
        let queued = counters.queued.records.len() + HASH_SURCHARGE * counters.queued.hashes;
        if !writes.is_empty() && queued >= FULL_ENTRY_COUNTERS {
            return Err(CounterRefusal::EntryFull);
        }
        let (mut new, mut has_new_names) = (0, false);
        for (key, after) in writes.iter().filter_map(|(key, counter)| Some((*key, counter.as_ref()?))) {
            match counters.record(state, key) {
                None => new += 1,
                Some(before) => {
                    has_new_names |= after.names().any(|name| before.counter.names().all(|old| old != name))
                }
            }
        }
        // A new field name can take more memory than a new key.
        if (new > 0 || has_new_names) && !memory_cap.counters().has_capacity_for(tenant, new.max(1)) {
            self.request_sweep(now);
            return Err(CounterRefusal::NoRoom);
        }

        // The whole call is rationed if its last counter is, so that a large one cannot avoid its tenant's share.
        let new_owner = tenant.filter(|_| new > 0 && memory_cap.counters().is_rationed_after(new - 1));
        for (key, counter) in writes {
            let earlier_owner = counters.record(state, *key).map(|before| before.owner);
            let (existed, owner) = (earlier_owner.is_some(), earlier_owner.unwrap_or(new_owner));
            let record = counter.clone().map(|counter| CounterRecord { counter, database, owner });
            let replaced = counters.queued.records.insert(*key, record).flatten();
            counters.queued.hashes += usize::from(counter.as_ref().is_some_and(Counter::is_hash));
            counters.queued.hashes -= usize::from(replaced.is_some_and(|record| record.counter.is_hash()));
            counters.queued.added += isize::from(counter.is_some()) - isize::from(existed);
            if let Some(owner) = owner.filter(|_| !existed && counter.is_some()) {
                memory_cap.counters().shares.claim(owner);
                *counters.claimed.entry(owner).or_default() += 1;
            }
        }
        counters.is_awaited = true;

        if new > 0 {
            let usage = self.memory_usage;
            let counter_bytes = usage.counter_bytes + new * memory_cap.replicated(CounterTable::BYTES_PER_COUNTER);
            let more = MemoryUsage { counters: usage.counters + new, counter_bytes, ..usage };
            memory_cap.replace(&mut self.memory_usage, more);
        }
        Ok(())
    }

    /// Returns whether a read or write of counters waits for the next [`Leader::proposal`].
    pub fn has_counter_waiting(&self) -> bool {
        self.counters.is_awaited
    }
}
